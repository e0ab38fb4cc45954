"""Lets any computer of a ring's user take the ring up: the hosts keep its keys and its list of hosts.

Theory
------
`up` and `down` end by leaving a copy of `ring.json` on the hosts, with a higher revision. They begin by
looking at the hosts, before they change anything there:

this computer has     the hosts have                       so the command
--------------------  -----------------------------------  ------------------------------------------------
no keys               one ring of this name                takes its keys and list, and begins again
no keys               no ring, or `--port` names another   makes keys
no keys, in `--keys`  a ring that is not in the way        warns and makes keys, unless given `--take-up`
the ring's keys       a higher revision                    takes that list, and begins again
the ring's keys       the same, with hosts not named here  fails, and names them
the ring's keys       a known host under a new name        renames it, and begins again
other keys            a ring, on a host that is new to us  warns, and goes on
former keys           new ones, and no lower revision      fails

Each new beginning has more than the last: keys, a higher revision or one more known name. So they end.

Names, jump hosts and the route belong to a computer, so a host is recognised by its alias. Keys that were
renewed here, and have not reached the hosts yet, are kept. A copy vouches for the keys beside it, so a host
that has missed a renewal gets both together. Nothing locks the ring against another computer: of two commands
at the same time, the later one's list wins.

Any job can rewrite a copy, and the list decides where the user's login installs a peer. So a computer that
has a list takes a further host only from its own command line, and no copy changes or adds its `localhost`.

Release 0.6 and earlier left no copy. Then the list is rebuilt from how the named hosts' peers were started.
"""

from __future__ import annotations

import contextlib
import copy
import time
from dataclasses import dataclass
from hashlib import blake2b
from pathlib import Path
from typing import Any

import msgspec
from msgspec import Struct

from mapreduce.errors import UsageError
from p2p.errors import BadConfig, KeysUnusable, NewerFormat
from p2p.extensions.hosts.fleet import Fleet, Host
from p2p.extensions.hosts.login import HostFailed, is_local
from p2p.extensions.hosts.ssh_access import IDENTITY_FILE, store_identity
from p2p.transport import keys, saved_ring
from p2p.transport.addresses import parse_address
from p2p.transport.keys import KeySet, Token
from p2p.transport.peer_routes import SshRoutes
from p2p.transport.saved_ring import SavedHost, SavedRing
from p2p.transport.ssh import check_host

_NOT_OPTIONS = ("--listen", "--advertise", "--bulk-port", "--working-folder", "--ssh-routes")


class TakenUp(Exception):
    """The keys or `ring.json` were replaced, so the command must begin again. No host was changed."""


class _Copy(Struct):
    """The file on a host. `host` is that host's alias."""

    host: str
    ring: SavedRing


@dataclass(frozen=True, slots=True)
class _Found:
    """A ring on one host. `facts` are those of `Agent.describe_ring`."""

    host: Host
    keys: KeySet
    copy: _Copy | None
    facts: dict[str, Any]

    @property
    def arguments(self) -> dict[str, str]:
        words = self.facts["last_start"].get("arguments", [])
        return {flag: value for flag, _, value in (word.partition("=") for word in words)}

    @property
    def address(self) -> str:
        return self.arguments.get("--advertise") or self.arguments["--listen"]

    @property
    def port(self) -> int:
        return parse_address(self.address).port

    @property
    def is_in_the_way(self) -> bool:
        return self.facts["is_running"] and self.port == self.host.saved.port

    @property
    def revision(self) -> int:
        return self.copy.ring.revision if self.copy else 0


def digest_of(held: KeySet) -> str:
    """Return what `SavedRing.keys_digest` holds for these keys."""
    return blake2b(Token(held).to_text().encode(), digest_size=8).hexdigest()


def meet_hosts(
    fleet: Fleet, directory: Path, *, has_keys: bool, parent: str, port: int | None, prefers_new_ring: bool
) -> None:
    """Look for the user's rings on the hosts of an `up`. The last arguments are those of its `Wishes`.

    Raises:
        TakenUp: The keys or `ring.json` were replaced, so the command must begin again.
        UsageError: more hosts must be named, or another computer has replaced all keys.
    """
    found = _rings_on(fleet, parent)
    _refuse_former_keys(fleet, directory, found)
    candidates = [one for one in found if one.is_in_the_way or not prefers_new_ring]
    ring = fleet.keys.ring.public if has_keys else _choose(candidates, fleet.keys.cluster, port)
    own = [one for one in found if one.keys.ring.public == ring]
    if own and not has_keys:
        _take(fleet, directory, own, has_keys=False)
    _follow(fleet, directory, own)
    for one in found:
        if one not in own and not one.host.saved.address:  # a known host is about to get new keys
            _warn_of_rival(fleet, directory, one)


def follow_hosts(fleet: Fleet, directory: Path) -> None:
    """Look for what another computer has changed, on the hosts of a `down`.

    Raises: as `meet_hosts`.
    """
    found = _rings_on(fleet, "")
    _refuse_former_keys(fleet, directory, found)
    _follow(fleet, directory, [one for one in found if one.keys.ring.public == fleet.keys.ring.public])


def leave_copies(fleet: Fleet, directory: Path) -> None:
    """Give `ring.json` a new revision, and the hosts that keep their data a copy."""
    ring = fleet.saved
    if fleet.working:  # a list that no host has confirmed must not outrank theirs
        ring.revision = max(ring.revision + 1, int(time.time()))  # so two computers hardly choose the same
    saved_ring.store(ring, directory)
    shared = copy.deepcopy(ring)
    shared.via = ""
    for saved in shared.hosts:
        saved.alias = saved.lasting_name
        if is_local(saved) and saved.address:  # for another computer, this one is not localhost
            saved.name = parse_address(saved.address).host
    are_keys_in_use = ring.keys_digest == digest_of(fleet.keys)  # only `up` hands out a renewal
    keys_text = (directory / keys.KEY_FILE).read_text() if are_keys_in_use else ""

    def leave(host: Host) -> None:
        text = msgspec.json.encode(_Copy(host.saved.lasting_name, shared)).decode()
        try:
            host.call("store_copy", text=text, cluster=fleet.keys.cluster, keys=keys_text)
        except HostFailed as error:  # its peer is not the worse for it
            fleet.warn(f"warning: {host.saved.name}: another computer cannot find the ring there: {error}")

    fleet.each(leave, [host for host in fleet.working if host.saved in ring.hosts])


def _rings_on(fleet: Fleet, parent: str) -> list[_Found]:
    """Return all rings on new hosts, and ours on the others. A peer that never started counts as none."""
    found: dict[Host, list[_Found]] = {host: [] for host in fleet.working if host.facts}

    def look(host: Host) -> None:
        listed = (
            [host.call("describe_ring")] if host.saved.address else host.call("find_rings", parent=parent)
        )
        for facts in listed:
            with contextlib.suppress(KeysUnusable):
                held = keys.from_text(facts["keys"])
                one = _Found(
                    host, held, _copy_in(facts) if held.cluster == fleet.keys.cluster else None, facts
                )
                if "--listen" in one.arguments:
                    found[host].append(one)

    fleet.each(look, list(found))
    return [one for rings in found.values() for one in rings]


def _copy_in(facts: dict[str, Any]) -> _Copy | None:
    """Return None for a missing or damaged file, which the next `up` replaces."""
    try:
        written = msgspec.json.decode(facts["copy"])["ring"]["format"]
        if written > saved_ring.FORMAT:
            raise BadConfig(str(NewerFormat(facts["directory"], written, saved_ring.FORMAT)))
        return msgspec.json.decode(facts["copy"], type=_Copy)
    except (msgspec.DecodeError, LookupError, TypeError):
        return None


def _choose(found: list[_Found], cluster: str, port: int | None) -> str:
    """Return the public key of the one ring that the user can mean; "" if there is not exactly one."""
    fitting = [one for one in found if one.keys.cluster == cluster and port in (None, one.port)]
    running = [one for one in fitting if one.facts["is_running"]]
    in_the_way = [one for one in running if one.is_in_the_way]
    rings = {one.keys.ring.public for one in in_the_way or running or fitting}
    return rings.pop() if len(rings) == 1 else ""


def _refuse_former_keys(fleet: Fleet, directory: Path, found: list[_Found]) -> None:
    """Keep this computer from bringing back keys that may have been replaced because they were stolen."""
    if fleet.saved.keys_digest != digest_of(fleet.keys):  # they were replaced here
        return
    for one in found:
        has_other_keys = one.keys.ring.public != fleet.keys.ring.public
        if one.host.saved.address and has_other_keys and one.revision >= fleet.saved.revision:
            raise UsageError(
                f"another computer has replaced all keys of the ring: move {directory} away,"
                f" and run 'ringreduce up {one.host.saved.name} --take-up'"
            )


def _follow(fleet: Fleet, directory: Path, own: list[_Found]) -> None:
    stored = saved_ring.load(directory)
    is_list_lost = not stored.hosts and not stored.revision
    if own and (is_list_lost or any(one.revision > stored.revision for one in own)):
        _take(fleet, directory, own, has_keys=True)
    if _rename(fleet, stored, own):
        saved_ring.store(stored, directory)
        raise TakenUp


def _take(fleet: Fleet, directory: Path, own: list[_Found], *, has_keys: bool) -> None:
    newest = max(own, key=lambda one: (one.revision, bool(one.facts["identity"])))
    stored = saved_ring.load(directory)
    if newest.copy and not stored.revision:
        _reconcile_unrevised(stored, newest.copy.ring)
    ring = _localised(newest.copy.ring, stored) if newest.copy else _rebuilt(own)
    # The other computer may never have heard of a host that was added here.
    listed = {saved.lasting_name for saved in ring.hosts}
    unlisted = {one.host.saved.lasting_name for one in own if one.facts["is_running"]} - listed
    ring.hosts += [saved for saved in stored.hosts if saved.lasting_name in unlisted]
    if not stored.hosts and newest.host.saved.jump:  # this computer needs it for the others too
        for saved in ring.hosts:
            saved.jump = "" if saved.name == newest.host.saved.jump else newest.host.saved.jump
    _rename(fleet, ring, own, is_told=False)
    if stored.hosts:
        _refuse_unnamed_hosts(fleet, ring, stored)
    ring.keys_digest = digest_of(newest.keys)
    may_be_renewed_here = newest.copy is None or stored.keys_digest not in ("", digest_of(fleet.keys))
    if not has_keys:
        keys.store(newest.keys, directory, replaces=True)
    elif newest.keys != fleet.keys and not may_be_renewed_here:
        keys.store(newest.keys, directory, replaces=True)
        fleet.warn(f"{newest.host.saved.name}: the ring's keys have changed; this computer now has them too")
    if newest.facts["identity"]:
        store_identity(directory, newest.facts["identity"])
    saved_ring.store(ring, directory)  # last: after a crash before it, all of this is done again
    names = ", ".join(saved.name for saved in ring.hosts)
    where = newest.host.saved.name
    if stored.hosts:
        fleet.tell(f"{where}: another computer has worked on the ring; its hosts are {names}")
    else:
        more = "" if newest.copy else "; name any others that it has with 'ringreduce up HOST'"
        fleet.warn(f"{where}: found your ring '{newest.keys.cluster}', and took it up with {names}{more}")
    raise TakenUp


def _reconcile_unrevised(stored: SavedRing, copied: SavedRing) -> None:
    """Match a list that release 0.6 has written: it has no aliases, and a rebuilt list has no packages."""
    aliases = {
        (saved.address, saved.directory): saved.lasting_name for saved in copied.hosts if saved.address
    }
    for saved in stored.hosts:
        saved.alias = saved.alias or aliases.get((saved.address, saved.directory), "")
    copied.packages = list(dict.fromkeys([*copied.packages, *stored.packages]))


def _refuse_unnamed_hosts(fleet: Fleet, ring: SavedRing, stored: SavedRing) -> None:
    known = {saved.lasting_name for saved in stored.hosts}
    added = [saved.name for saved in ring.hosts if saved.lasting_name not in known]
    if not {host.saved.name for host in fleet.hosts}.issuperset(added):
        raise UsageError(
            f"another computer has added {', '.join(added)} to the ring:"
            f" run 'ringreduce up {' '.join(added)}' here first, if you know of that"
        )


def _localised(ring: SavedRing, stored: SavedRing) -> SavedRing:
    """Give a copy the names and routes that this computer has."""
    known = {saved.lasting_name: saved for saved in stored.hosts}
    ring.hosts = [saved for saved in ring.hosts if not is_local(saved) or saved.lasting_name in known]
    for place, saved in enumerate(ring.hosts):
        check_host(saved.name)
        ours = known.get(saved.lasting_name)
        if ours is not None and is_local(ours):
            ring.hosts[place] = ours
        elif ours is not None:
            saved.name = ours.name
            saved.jump = ours.jump
    ring.via = stored.via
    _part_namesakes(ring, [saved for saved in ring.hosts if saved.lasting_name in known])
    return ring


def _rename(fleet: Fleet, ring: SavedRing, own: list[_Found], *, is_told: bool = True) -> bool:
    """Call hosts by the new names under which they were reached, and return whether there was one."""
    reached = {one.host.saved.lasting_name for one in own if one.host.saved.address}
    unreached = {
        one.lasting_name: one for one in ring.hosts if one.address and one.lasting_name not in reached
    }
    renamed: list[SavedHost] = []
    for one in own:
        new = one.host.saved
        saved = unreached.pop(one.copy.host, None) if one.copy and not new.address else None
        if saved is None:
            continue
        if is_told:
            fleet.warn(f"{new.name}: it is the ring's host {saved.name}, which now has this name")
        saved.alias = saved.lasting_name
        saved.name = new.name
        saved.jump = new.jump
        renamed.append(saved)
    _part_namesakes(ring, renamed)
    return bool(renamed)


def _part_namesakes(ring: SavedRing, certain: list[SavedHost]) -> None:
    """Call a host by its IP address if its name means another host on this computer."""
    taken = {saved.name for saved in certain}
    namesakes = [saved for saved in ring.hosts if saved.name in taken and saved not in certain]
    for saved in namesakes:
        if saved.address:
            saved.alias = saved.lasting_name
            saved.name = parse_address(saved.address).host
        else:  # it has never had a peer
            ring.hosts.remove(saved)


def _rebuilt(own: list[_Found]) -> SavedRing:
    hosts = {one.address: _rebuilt_host(one) for one in own}
    tables = [msgspec.json.decode(one.facts["routes"], type=SshRoutes) for one in own if one.facts["routes"]]
    if unnamed := sorted(
        {peer.host for table in tables for peer in table.peers if peer.address not in hosts}
    ):
        # The named hosts would lose their routes to these.
        raise UsageError(
            f"{own[0].host.saved.name} has a ring of yours from an earlier release:"
            f" to take it up, also name its hosts at {', '.join(unnamed)}"
        )
    over_ssh = any("--ssh-routes" in one.arguments for one in own)
    return SavedRing(hosts=list(hosts.values()), over_ssh=over_ssh, identity=IDENTITY_FILE if tables else "")


def _rebuilt_host(one: _Found) -> SavedHost:
    ip = parse_address(one.address).host
    return SavedHost(
        name=one.host.saved.name,
        jump=one.host.saved.jump,
        directory=one.facts["directory"],
        fixed_ip="" if ip == one.host.facts["ip"] or is_local(one.host.saved) else ip,
        port=one.port,
        address=one.address,
        target=parse_address(one.arguments["--listen"]).host if "--advertise" in one.arguments else "",
        options={flag: value for flag, value in one.arguments.items() if flag not in _NOT_OPTIONS},
        is_up=one.facts["is_running"],
        at_boot=one.facts["at_boot"],
        nice=one.facts["last_start"].get("nice", 0),
    )


def _warn_of_rival(fleet: Fleet, directory: Path, one: _Found) -> None:
    name = one.host.saved.name
    is_running = one.facts["is_running"]
    if one.keys.cluster == fleet.keys.cluster:
        other_port = "" if one.port == one.host.saved.port else f" --port {one.port}"
        remedy = f"run 'ringreduce up {name}{other_port} --take-up --keys DIR' with a new DIR"
        if not fleet.saved.hosts and (directory / keys.KEY_FILE).exists():
            remedy += f", or move {directory} away if you do not need its keys"
    elif is_running and abs(one.port - one.host.saved.port) < 2:
        remedy = f"add --cluster {one.keys.cluster}"
    else:
        return
    fleet.warn(
        f"warning: {name}: you have another ring '{one.keys.cluster}' there,"
        f" {'running' if is_running else 'stopped'} in {one.facts['directory']}; to use that one, {remedy}"
    )
