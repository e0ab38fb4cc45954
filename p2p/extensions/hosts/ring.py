"""Brings the peers on a list of hosts up and down.

Theory
------
`up` compares each host with what it should run, so it can be repeated at any time. Its steps:

1. Log in to all hosts, and take up what another computer has left there (`p2p.extensions.hosts.taking_up`).
   Refuse an unwanted downgrade. Send a Python to those without ours. Refuse to change the release beside
   unfinished jobs (`p2p.extensions.hosts.upgrading`). Choose each peer's address.
2. Install what is missing, build the compiled core, and make a real call with it
   (`p2p.extensions.hosts.proof`). A running peer keeps its own environment meanwhile.
3. Probe both ports between all hosts, directly or through SSH (`p2p.extensions.hosts.ssh_access`). A peer
   that no other host can reach would hang jobs, so it is not started.
4. Stop the peers that change their release or their network. Start the peers that do not run. If none runs,
   one starts first, so that all others join one ring. Then choose the clients' route.
5. Restart the peers whose packages or settings have changed, one at a time, each after all peers have seen
   the one before. The first failure ends this step, and a peer that did not start is started as it was.
6. Wait until every peer sees all others.
7. Have the hosts start their peers at boot, or no longer, and leave the list of hosts there.

A ring switches to or from SSH only if all its running peers have passed step 3. That step proves only the new
network. The old one may be closed already, although connections in it still work. So peers never run in both:
all that change stop before any starts.

A host that fails is left out of the later steps, and keeps the settings that it had. A host is saved before
it gets the keys, and again before its peer starts, so `down` finds both even if `up` was interrupted.
"""

from __future__ import annotations

import contextlib
import copy
import os
import re
import tempfile
import time
from collections.abc import Callable, Collection, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from mapreduce.errors import UsageError
from mapreduce.system.plain_text import plain, size_text, some_of
from mapreduce.system.sharing.outside import is_system_folder
from mapreduce.system.sharing.paths import configured_paths
from mapreduce.system.sharing.readonly_paths import configured_readonly, with_readonly
from membership.features import RELEASE
from membership.view import Status
from p2p.client.connection import Client
from p2p.errors import PeerError
from p2p.extensions.hosts.fleet import MAX_HOSTS, Fleet, Host
from p2p.extensions.hosts.leaving import confirm_end_of_work, declare_lost, hand_over, wake
from p2p.extensions.hosts.login import HostFailed, is_local
from p2p.extensions.hosts.network import choose_addresses, hold_ports, probe_links, probe_ports
from p2p.extensions.hosts.packages import Packages
from p2p.extensions.hosts.pythons import Pythons
from p2p.extensions.hosts.retiring import DataWouldBeLost
from p2p.extensions.hosts.ssh_access import SshAccess
from p2p.extensions.hosts.taking_up import TakenUp, digest_of, follow_hosts, leave_copies, meet_hosts
from p2p.extensions.hosts.upgrading import check_jobs, hold_back, is_change_due, outdated_hosts
from p2p.storage.disk import LOW_FREE_BYTES
from p2p.transport import keys as key_files
from p2p.transport import saved_ring, tunnel
from p2p.transport.addresses import parse_address
from p2p.transport.keys import KEY_FILE, KeySet
from p2p.transport.saved_ring import SavedHost

JOIN_LIMIT_S = 30.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Wishes:
    """What the command line of `up` says about the whole ring.

    Attributes:
        named: The command line names these hosts.
        parent: New hosts get their directory below this one. "" means the user's state directory.
        port: The peers listen on this port. It is None if the user gave none.
        via: Clients reach the ring through this SSH host. If it is "", `up` finds out whether they need one.
        over_ssh: Peers dial each other through SSH. None keeps the ring's setting.
        prefers_new_ring: If this machine has no keys, `up` takes up an existing ring only if that holds the
            wanted port.
        downgrades: This release may replace a later one.
    """

    named: Collection[str]
    parent: str
    port: int | None
    via: str
    over_ssh: bool | None
    prefers_new_ring: bool
    downgrades: bool = False


class LockedRing(contextlib.AbstractContextManager["LockedRing"]):
    """The saved ring of a directory of keys, locked against other commands. Use it as a context manager.

    Args:
        directory: It holds `keys.json` and `ring.json`.
        keys: They come from `keys.json`. If that is missing, `up` writes them there for a new ring.
        tell: It takes a line of progress.
        warn: It takes a line about a failure.

    Attributes:
        left_out: Instead of failing, `up` has stopped the peers of these hosts.

    Raises:
        BadConfig: another command holds the lock, or `ring.json` cannot be read.
    """

    def __init__(
        self, directory: Path, keys: KeySet, tell: Callable[[str], None], warn: Callable[[str], None]
    ) -> None:
        self._directory = directory
        self._keys = keys
        self._tell = tell
        self._warn = warn
        self.left_out: list[SavedHost] = []
        with contextlib.ExitStack() as stack:
            stack.enter_context(saved_ring.locked(directory))
            self.saved = saved_ring.load(directory)
            tunnel.follow(directory, keys.ring.public)
            stack.callback(tunnel.follow, directory, keys.ring.public)
            self._fleet = Fleet(self.saved, keys, tell, warn)
            stack.callback(self._fleet.close)
            self._stack = stack.pop_all()
        self._access = SshAccess(self._fleet, directory)
        self._undoing = Undoing(self._fleet, self._access)

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def up(self, hosts: Sequence[SavedHost], wishes: Wishes) -> list[SavedHost]:
        """Have an up-to-date peer run on each of these saved or new hosts; return those where one does.

        Raises:
            TakenUp: The keys or `ring.json` were replaced, so the command must begin again.
            UsageError: the release may not change.
        """
        scratch = Path(self._stack.enter_context(tempfile.TemporaryDirectory(prefix="ringreduce-up-")))
        packages = Packages(self.saved.packages, scratch)
        for name in packages.editable:
            self._tell(
                f"{name} is installed as editable, so each job that imports it sends its current files"
            )
        self._tell(f"logging in to {some_of([host.name for host in hosts])}")
        self._fleet.log_in(hosts, wishes.parent, is_any_version=False)
        if not self._settle_keys(wishes):
            return []
        check_downgrade(self._fleet, is_wanted=wishes.downgrades)
        self._fleet.provide_pythons(Pythons(scratch))
        changes_release = is_change_due(self._fleet)
        if changes_release:
            self._wake_outdated()
            check_jobs(self._fleet)
        mark_trial_ring(self._fleet, wishes.named)
        choose_addresses(self._fleet)
        self._fleet.each(hold_ports, self._fleet.working)
        self._save_new_hosts()
        self._fleet.each(lambda host: self._install(host, packages), self._fleet.working)
        self._fleet.each(self._build_core, self._fleet.working)
        self._fleet.each(self._prove, self._fleet.working)
        living = check_jobs(self._fleet) if changes_release else set()  # again, since installing takes long
        self._connect(self.saved.over_ssh if wishes.over_ssh is None else wishes.over_ssh)
        self.left_out = leave_out_trial_ring(self._fleet)
        if changes_release:
            hold_back(self._fleet, living)
        to_restart = self._stop_and_start(changes_release=changes_release)
        self._choose_route(wishes.via)
        self._restart_in_turn(to_restart)
        for host, reason in self._await_ring().items():
            self._fleet.fail(host, reason)
        self._fleet.each(self._arrange_boot, self._fleet.working)
        self._fleet.each(self._report_space, self._fleet.working)
        self._fleet.each(lambda host: report_paths(host, self._warn), self._fleet.working)
        self._undoing.undo_failures()
        self._settle_access()
        ready = [host.saved for host in self._fleet.working]
        self.saved.hosts.sort(key=lambda saved: saved not in ready)  # clients try them in this order
        if ready:
            self.saved.keys_digest = digest_of(self._keys)
        leave_copies(self._fleet, self._directory)
        return ready

    def down(self, hosts: Sequence[SavedHost], *, deletes_data: bool, is_forced: bool) -> list[SavedHost]:
        """Stop the peers on these hosts, and return the hosts where that has succeeded.

        Raises:
            DataWouldBeLost: the hosts that stay lack something, or a person says no; unless `is_forced`.
            TakenUp: The keys or `ring.json` were replaced, so the command must begin again.
        """
        others = [saved for saved in self.saved.hosts if saved not in hosts]
        stop = partial(self._stop_host, others, deletes_data=deletes_data)
        bare = [saved for saved in hosts if not saved.directory]  # nothing is there
        if deletes_data:
            self.saved.hosts = [saved for saved in self.saved.hosts if saved not in bare]
        self._fleet.log_in([saved for saved in hosts if saved not in bare])
        follow_hosts(self._fleet, self._directory)
        staying = self._consult(others)
        try:
            if deletes_data:
                self._prepare_deletion(others, is_forced=is_forced)
            self._fleet.each(stop, self._fleet.working)
        except DataWouldBeLost:
            self._settle_access()
            raise
        else:
            self._settle_access()
            leave_copies(self._fleet, self._directory)
            leave_copies(staying, self._directory)
        finally:
            self.store()
        return [*bare, *(host.saved for host in self._fleet.working)]

    def _prepare_deletion(self, others: Sequence[SavedHost], *, is_forced: bool) -> None:
        """Confirm the end of the ring's work if no host takes it over, and hand over unless forced."""
        is_any_up = any(saved.is_up for saved in others)
        ends_all_work = not others or (is_forced and not is_any_up)
        if ends_all_work:
            confirm_end_of_work(self._fleet, may_ask=not is_forced)
        if not is_forced:
            hand_over(self._fleet, self._access, [saved for saved in others if saved.address])

    def _stop_host(self, others: Sequence[SavedHost], host: Host, *, deletes_data: bool) -> None:
        host.call("never_at_boot")
        said = "stopped" if host.call("stop") or host.is_running else "no peer was running"
        host.saved.is_up = False
        self._access.revoke(host)
        if deletes_data:
            host.call("delete")
            self.saved.hosts.remove(host.saved)
        elif any(saved.is_up for saved in others) and (words := host.call("left_behind")):
            self._warn(f"warning: {host.saved.name}: it {words}")
        kept = "data deleted" if deletes_data else f"data stays in {host.saved.directory}"
        self._tell(f"{host.saved.name}: {said}; {kept}")

    def forget(self, hosts: Sequence[SavedHost]) -> None:
        """Drop hosts that are gone from the list and from the ring, without logging in to them.

        Raises:
            TakenUp: The keys or `ring.json` were replaced, so the command must begin again.
        """
        others = [saved for saved in self.saved.hosts if saved not in hosts]
        staying = self._consult(others)
        self.saved.hosts = others
        leave_copies(staying, self._directory)
        declare_lost(self._fleet, [saved for saved in hosts if saved.address])
        self._settle_access()
        self.store()
        for saved in hosts:
            if saved.sshd:
                line = f"the line with 'ringreduce-{self._fleet.ring_id}'"
                self._tell(f"{saved.name}: if it returns, {line} is still in its ~/.ssh/authorized_keys")

    def store(self) -> None:
        """Write `ring.json`."""
        saved_ring.store(self.saved, self._directory)

    # ---- the steps -----------------------------------------------------------------------------------------

    def _settle_keys(self, wishes: Wishes) -> bool:
        """Return whether there are keys. New ones would hide the ring on a host that has not answered yet."""
        has_keys = (self._directory / KEY_FILE).exists()
        meet_hosts(
            self._fleet,
            self._directory,
            has_keys=has_keys,
            parent=wishes.parent,
            port=wishes.port,
            prefers_new_ring=wishes.prefers_new_ring,
        )
        if has_keys or not self._fleet.working:
            return has_keys
        if not key_files.store(self._keys, self._directory):  # a peer has just made some
            raise TakenUp
        return True

    def _consult(self, others: Sequence[SavedHost]) -> Fleet:
        """Log in to the running ones among these hosts: only they are sure to have the latest list."""
        running = [saved for saved in others if saved.is_up]
        staying = self._stack.enter_context(self._fleet.others(running, may_ask=False))
        follow_hosts(staying, self._directory)
        return staying

    def _save_new_hosts(self) -> None:
        """Leave the rest of the file as it is: the other settings of this command are not proven yet."""
        for host in self._fleet.working:
            self._fleet.enlist(host.saved)
        ring = saved_ring.load(self._directory)
        ring.hosts += [saved for saved in self.saved.hosts if saved.name not in self._undoing.before]
        saved_ring.store(ring, self._directory)

    def _install(self, host: Host, packages: Packages) -> None:
        # A package that was compiled here may need libraries that the host lacks.
        for copies_compiled in (True, False):
            bundle = packages.bundle(host.facts["platform"], copies_compiled=copies_compiled)
            host.digest = bundle.digest
            problem = ""
            if bundle.digest not in host.facts["installed"]:
                archive = packages.archive(bundle)
                size_bytes = archive.stat().st_size
                self._tell(f"{host.saved.name}: installing ({size_bytes / 1e6:.0f} MB)")
                problem = host.call("install", upload=archive, digest=bundle.digest, size_bytes=size_bytes)
            if not problem:
                host.call("store_keys", text=(self._directory / KEY_FILE).read_text())
                return
            self._tell(f"{host.saved.name}: the packages do not run there: {problem}")
        raise HostFailed(f"the packages do not run there: {problem}")

    def _build_core(self, host: Host) -> None:
        if reason := host.call("build_core", digest=host.digest):
            self._warn(
                f"warning: {host.saved.name}: jobs run slower without the compiled core ({reason}); install "
                "a C compiler and Python's headers there, then run 'ringreduce down' and 'ringreduce up'"
            )

    def _prove(self, host: Host) -> None:
        is_proven = host.is_running and host.facts["started"].get("digest") == host.digest
        if not is_proven and not host.call("prove", digest=host.digest):
            self._warn(f"warning: {host.saved.name}: a trial call timed out there; it may be overloaded")

    def _connect(self, over_ssh: bool) -> None:
        """Prepare and probe the links between the hosts. The ring takes the new way only if that works."""
        fleet = self._fleet
        for host in fleet.hosts:
            host.over_ssh = over_ssh
        if over_ssh and fleet.working:
            self._access.grant(fleet.working)
            fleet.each(self._access.check_sshd, [host for host in fleet.working if host.is_new])
        probe_links(fleet, self._access.probe if over_ssh else probe_ports)
        failed = [host for host in fleet.hosts if host.failure and not host.is_expendable]
        stuck = ", ".join(host.saved.name for host in failed if host.is_switching)
        if stuck and over_ssh != self.saved.over_ssh:
            for host in fleet.working:
                fleet.fail(host, f"it stays as it was, because {stuck} cannot switch")
        if not fleet.working:
            return
        is_switching = over_ssh != self.saved.over_ssh
        self.saved.over_ssh = over_ssh
        self.store()
        if is_switching:  # the route of this command's clients is of the old network
            tunnel.follow(self._directory, self._keys.ring.public)
        if over_ssh:
            self._access.publish(fleet.working)

    def _start(self, hosts: Sequence[Host]) -> None:
        def start(host: Host) -> None:
            host.call("start", **host.wanted, join=[one for one in seeds if one != host.address])
            host.is_running = host.has_started = True
            self._tell(f"{host.saved.name}: started at {host.address}")

        running = [host.address for host in self._fleet.working if host.is_running]
        seeds = list(dict.fromkeys([*running, *self.saved.addresses]))[:MAX_HOSTS]
        for host in hosts:
            self._remember(host)
        self.store()
        self._fleet.each(start, hosts)

    def _choose_route(self, via: str) -> None:
        """Have clients use a tunnel if it reaches more peers than direct connections do."""
        if not self._fleet.working:
            return
        if self.saved.over_ssh:  # each peer is reached through its own host
            self.saved.via = ""
            return
        answers = self._try_routes(via)
        self.saved.via = max(answers, key=answers.__getitem__)
        tunnel.choose(self.saved.via, self._keys.ring.public)
        self.store()
        if self.saved.via and not via:
            self._tell(f"peers cannot be reached directly: commands connect through {self.saved.via}")
        if not via and not any(answers.values()):
            self._warn(
                "warning: no peer answers this machine, directly or through a host: open the peers' port"
                " to it, or give one host's sshd 'AllowTcpForwarding yes'"
            )

    def _try_routes(self, via: str) -> dict[str, int]:
        """Return how many peers answer through each gateway that was tried; "" is the direct route."""
        hosts = [host.saved for host in self._fleet.working]
        gateways = [saved.name for saved in hosts if not saved.jump and not is_local(saved)]
        jumps = [saved.jump for saved in hosts if saved.jump]
        answers: dict[str, int] = {}
        for candidate in [via] if via else ["", *gateways, *jumps[:1]]:
            # Hosts reach each other, so another one helps only if these forbid forwarding.
            if candidate in gateways and candidate not in jumps and any(map(answers.get, gateways)):
                continue
            tunnel.choose(candidate, self._keys.ring.public)
            answers[candidate] = sum(isinstance(view, set) for view in self._views().values())
            if answers[candidate] == len(hosts):
                break
        return answers

    def _wake_outdated(self) -> None:
        """Start stopped peers with the release that they have: only then can they name their jobs."""
        stopped = [host for host in outdated_hosts(self._fleet) if not host.is_running and host.saved.address]
        woken = wake(self._fleet, self._access, stopped, is_any_version=False)
        if not woken:
            return
        for host in woken:
            host.is_running = host.was_woken = host.saved.is_up = True
            last_start = host.facts["last_start"]
            host.facts["started"] = last_start | {"arguments": host.routed(last_start["arguments"])}
            host.facts["installed"] = [last_start["digest"]]  # a start deletes the other environments
            self._tell(f"{host.saved.name}: started with the release that it has")
        ring = saved_ring.load(self._directory)  # the other settings of this command are not proven yet
        for saved in ring.hosts:
            saved.is_up |= any(host.saved.name == saved.name for host in woken)
        saved_ring.store(ring, self._directory)
        self._await_ring(outdated_hosts(self._fleet))

    def _stop_and_start(self, *, changes_release: bool) -> list[Host]:
        """Do step 4, and return the hosts for step 5."""
        fleet = self._fleet
        outdated = outdated_hosts(fleet)
        self._stop(outdated, "a ring runs one release")
        moving = [host for host in fleet.working if host.is_switching or host.is_moving]
        self._stop(moving, "the network changes; jobs continue when they are back")
        untouched = [host for host in fleet.working if host.is_running and not host.has_started]
        to_restart = [host for host in untouched if host.facts["started"] != host.wanted]
        for host in untouched:
            if host not in to_restart:
                self._remember(host)
                self._tell(f"{host.saved.name}: already running at {host.address}")
        while fleet.stopped and fleet.stopped == fleet.working:
            self._start(fleet.stopped[:1])
        self._start(fleet.stopped)
        is_undone = changes_release and not any(host.has_started for host in fleet.hosts)
        for host in outdated if is_undone else moving:
            if host.failure and not host.is_running:
                self._undoing.roll_back(host)
        return to_restart

    def _stop(self, hosts: Sequence[Host], reason: str) -> None:
        def stop(host: Host) -> None:
            host.call("stop")
            host.is_running = False

        running = [host for host in hosts if host.is_running]
        if not running:
            return
        self._tell(f"stopping the peers of {', '.join(host.saved.name for host in running)}: {reason}")
        self._fleet.each(stop, running)

    def _restart_in_turn(self, hosts: Sequence[Host]) -> None:
        def stop(host: Host) -> None:
            self._tell(f"{host.saved.name}: restarting, because its software or settings have changed")
            host.call("stop")
            host.is_running = False

        for number, host in enumerate(hosts):
            self._fleet.each(stop, [host])
            if not host.failure:
                self._start([host])
                if host.failure:
                    self._undoing.roll_back(host)
            if not host.failure and (problems := self._await_ring()):
                self._fleet.fail(host, problems.get(host) or "the ring is incomplete after its restart")
            if host.failure:
                for other in hosts[number + 1 :]:
                    self._fleet.fail(
                        other, f"it runs unchanged, because the restart of {host.saved.name} failed"
                    )
                return

    def _arrange_boot(self, host: Host) -> None:
        if host.saved.at_boot:
            means = host.call("at_boot", **host.wanted, join=self.saved.seeds_for(host.address))
            self._tell(f"{host.saved.name}: starts at boot, by {means}")
        else:
            host.call("never_at_boot")

    def _report_space(self, host: Host) -> None:
        report_space(host.saved, host.call("free_bytes"), self._tell, self._warn)

    def _settle_access(self) -> None:
        unswitched = [one for one in self._fleet.hosts if one.ran_over_ssh and not one.has_started]
        self._access.settle(is_used=self.saved.over_ssh or bool(unswitched))

    def _await_ring(self, hosts: Collection[Host] = ()) -> dict[Host, str]:
        """Wait until all peers, or those of `hosts`, see each other; return what is wrong with the rest."""
        deadline = time.monotonic() + JOIN_LIMIT_S
        while True:
            views = {host: view for host, view in self._views().items() if not hosts or host in hosts}
            answering = [host for host, view in views.items() if isinstance(view, set)]
            problems = {}
            for host, view in views.items():
                if isinstance(view, str):
                    problems[host] = f"its peer runs, but {view}"
                elif missing := [one.saved.name for one in answering if one.saved.address not in view]:
                    log = f"{host.saved.directory}/peer.log"
                    problems[host] = f"its peer runs, but does not see {', '.join(missing)} (see {log})"
            if not problems or time.monotonic() > deadline:
                return problems
            time.sleep(0.2)

    # ---- helpers -------------------------------------------------------------------------------------------

    def _remember(self, host: Host) -> None:
        host.saved.address = host.address
        host.saved.target = host.target
        host.saved.is_up = True

    def _views(self) -> dict[Host, set[str] | str]:
        """Return the addresses that each peer believes alive, or why it does not answer."""

        def view(host: Host) -> set[str] | str:
            try:
                with Client(self._keys, [host.saved.address or host.address]) as client:
                    answer = client.ask_members()
            except PeerError as error:
                return f"does not answer this machine: {error}"
            return {member.address for member in answer.members if member.status is Status.ALIVE}

        running = [host for host in self._fleet.working if host.is_running]
        with ThreadPoolExecutor(MAX_HOSTS) as pool:
            return dict(zip(running, pool.map(view, running), strict=True))


# -- disk space -----------------------------------------------------------------------------------------
#
# What `up` says about a host's disk.


def report_space(
    host: SavedHost, free_bytes: int, tell: Callable[[str], None], warn: Callable[[str], None]
) -> None:
    """Show a host's free space; as a warning if its peer counts as full."""
    line = f"{host.name}: {size_text(free_bytes)} free in {host.directory}"
    if free_bytes < LOW_FREE_BYTES:
        warn(f"warning: {line}; other hosts take its tasks and copies until you free some space")
    else:
        tell(line)


# -- downgrades -----------------------------------------------------------------------------------------
#
# Keeps an `up` from an old environment from replacing a later release by accident.


def check_downgrade(fleet: Fleet, *, is_wanted: bool) -> None:
    """Name the hosts whose peers run a later release, or last ran one. Call it before any host is changed.

    Raises:
        UsageError: there are some, and the user has not asked for a downgrade.
    """
    releases = {host.saved.name: host.facts.get("release", "") for host in fleet.working}
    later = [f"{name} ({found})" for name, found in releases.items() if _numbers(found) > _numbers(RELEASE)]
    if not later:
        return
    change = f"{some_of(later)} to ringreduce {RELEASE}, which may not read all data there"
    if not is_wanted:
        raise UsageError(
            f"this would downgrade {change}: upgrade ringreduce on this computer, or follow 'Going back' in"
            " the later release's docs/rings/upgrade.md and add --downgrade"
        )
    fleet.warn(f"warning: downgrading {change}")


def _numbers(release: str) -> list[int]:
    return [int(digits) for digits in re.findall(r"[0-9]{1,9}", release)[:3]]


# -- path advice ----------------------------------------------------------------------------------------
#
# What `up` says about a host on which calls cannot use this machine's absolute paths.


def report_paths(host: Host, warn: Callable[[str], None]) -> None:
    """Name the command that would let a host show the project and what its settings share. Run nothing."""
    if is_local(host.saved):
        return
    blocked, remedy = host.call("blocked_paths", digest=host.digest, inodes=_likely_places())
    if blocked:
        advice = (
            f"; to allow it, run there: {remedy}"
            if remedy
            else " (docs/reference/share-rules.md#absolute-paths)"
        )
        finding = f"it forbids mounts, so calls there cannot take paths in {some_of(blocked)} as text"
        warn(plain(f"warning: {host.saved.name}: {finding}, only as a Path or a relative path{advice}"))


def _likely_places() -> dict[str, int]:
    """Return each with its inode, by which a host knows a folder that both machines mount."""
    places = []
    with suppress(OSError, UsageError):  # the command that shares them reports that
        home = os.path.realpath(os.path.expanduser("~"))
        is_project = os.getcwd() != home and not is_system_folder(os.getcwd())
        places = [os.getcwd() if is_project else os.path.join(home, "PROJECT")]
        shared = with_readonly(configured_paths(), configured_readonly())
        places += [shared.location(place) for place in shared.places if place != shared.project_name]
    return {place: os.stat(place).st_ino if os.path.exists(place) else 0 for place in places}


# -- trial ring -----------------------------------------------------------------------------------------
#
# Keeps an earlier `up localhost` from holding up the real hosts, which often cannot reach a laptop.
#
# Its peer joins them if it can. Otherwise it is stopped: it would go on as a second ring with the same keys.


def mark_trial_ring(fleet: Fleet, named: Collection[str]) -> None:
    """Let the command leave out a peer on loopback, if it names other hosts."""
    for host in fleet.working:
        saved = host.saved
        was_alone = bool(saved.address) and parse_address(saved.address).is_loopback
        host.is_expendable = is_local(saved) and was_alone and bool(named) and saved.name not in named


def leave_out_trial_ring(fleet: Fleet) -> list[SavedHost]:
    """Stop that peer if it has failed a step that others have passed, and return its host."""
    left_out: list[SavedHost] = []

    def stop(host: Host) -> None:
        fleet.open(host, is_any_version=True)
        host.call("never_at_boot")
        host.call("stop")
        host.is_running = host.saved.is_up = False
        left_out.append(host.saved)
        fleet.warn(
            f"warning: localhost cannot join the others, so its peer is stopped ({host.failure});"
            f" its data stays in {host.saved.directory}"
        )

    for host in [one for one in fleet.hosts if one.is_expendable]:
        host.is_expendable = False
        if host.failure and fleet.working:
            fleet.each(stop, [host])
        if host.failure and host.saved not in left_out:
            reason, host.failure = host.failure, ""
            fleet.fail(host, reason)
    return left_out


# -- undoing --------------------------------------------------------------------------------------------
#
# Returns the hosts on which an `up` has failed to the state that they had before it.


class Undoing:
    """Undoes a failed `up`. Make it before the command changes any setting.

    Attributes:
        before: It maps each saved host's name to its settings before the command.
    """

    def __init__(self, fleet: Fleet, access: SshAccess) -> None:
        self._fleet = fleet
        self._access = access
        self.before = {host.name: host for host in copy.deepcopy(fleet.saved.hosts)}

    def roll_back(self, host: Host) -> None:
        """Start a peer with the software and arguments that it had."""
        before = self.before.get(host.saved.name)
        started = host.facts["started"]
        if before is None or not started:
            return
        try:
            self._fleet.open(host)
            host.saved.address = before.address
            host.call("start", **started, join=self._fleet.saved.seeds_for(before.address))
        except HostFailed as error:
            self._fleet.warn(f"error: {before.name}: it does not start as before either: {error}")
        else:
            self._fleet.warn(f"{before.name}: started as before, at {before.address}")

    def undo_failures(self) -> None:
        """Take back what the command has noted or placed for the hosts that have failed."""
        for host in self._fleet.hosts:
            if host.failure:
                host.saved.at_boot = host.saved.name in self.before and self.before[host.saved.name].at_boot
            if host.failure and not host.has_started:
                self._restore_settings(host.saved)
                if host.is_placed and not host.facts.get("has_data"):
                    self._forget_directory(host)

    def _restore_settings(self, saved: SavedHost) -> None:
        """A mistyped option must not be remembered: it would make every later command fail."""
        if (before := self.before.get(saved.name)) is not None:
            saved.jump = before.jump
            saved.python = before.python
            saved.fixed_ip = before.fixed_ip
            saved.port = before.port
            saved.options = before.options
            saved.nice = before.nice
            saved.sshd = before.sshd or saved.sshd
            if before.address:
                saved.address = before.address
                saved.target = before.target

    def _forget_directory(self, host: Host) -> None:
        """Undo a --remote-dir with which a new host has failed: it may be full, or mistyped."""
        saved = host.saved
        try:
            if saved.directory and saved in self._fleet.saved.hosts:
                self._fleet.open(host, is_any_version=True)
                host.call("stop")
                self._access.revoke(host)
                host.call("delete")
        except HostFailed:
            if saved.is_up or saved.sshd:  # `down` must find the peer or the key's line
                return
        saved.directory = ""
        saved.address = ""
        saved.is_up = False
