"""What happens when hosts leave a ring for good.

`down` deletes data only after the hosts that stay have shown that they hold everything. A stopped peer is
started for that, because only it knows what it holds. After a refusal, the peers run as they did before.

When no running host stays, deleting ends all work, and loses the results of `cache=`. Both are named first,
and a person at a terminal is asked.

`down --forget` gives the user's word that hosts are lost. The ring takes that word only for all its absent
peers at once, so it is passed on only if no other peer is absent: that one may merely be cut off.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Sequence

from mapreduce.system.plain_text import some_of
from mapreduce.system.yes_or_no import is_person_there, is_yes
from membership.view import Status, View
from p2p.client.caches.tables import cache_names
from p2p.client.files import FileClient
from p2p.errors import PeerError
from p2p.extensions.hosts.fleet import Fleet, Host
from p2p.extensions.hosts.job_lists import unfinished_work
from p2p.extensions.hosts.login import HostFailed, is_local
from p2p.extensions.hosts.retiring import DataWouldBeLost, Retirement
from p2p.extensions.hosts.ssh_access import SshAccess
from p2p.jobs.recovery.pair_rules import counted_dead
from p2p.transport import tunnel
from p2p.transport.addresses import parse_address
from p2p.transport.saved_ring import SavedHost

VERDICT_LIMIT_S = 20.0  # for the ring to notice a loss
LOGIN_LIMIT_S = 20.0


def declare_lost(fleet: Fleet, lost: Sequence[SavedHost]) -> None:
    """Have the running peers stop counting those of some hosts, or warn that they still do."""
    if not lost or not fleet.saved.addresses:
        return
    addresses = {saved.address for saved in lost}.difference(fleet.saved.addresses)
    try:
        with FileClient(fleet.keys, fleet.saved.addresses) as client:
            obstacle = _obstacle(fleet, _await_verdict(client, addresses), addresses)
            if not obstacle:
                client.forget_absent()
                return
    except PeerError:
        obstacle = "no peer answers"
    fleet.warn(
        f"warning: the ring may still count {', '.join(saved.name for saved in lost)}, because {obstacle}:"
        " run 'ringreduce forget-absent' when it lacks exactly the hosts that are gone"
    )


def _await_verdict(client: FileClient, lost: set[str]) -> View:
    deadline = time.monotonic() + VERDICT_LIMIT_S
    while True:
        view = View.of(client.ask_members().members)
        if lost.isdisjoint(one.address for one in view.ring_members) or time.monotonic() >= deadline:
            return view
        time.sleep(0.5)


def _obstacle(fleet: Fleet, view: View, lost: set[str]) -> str:
    """Return why the absent peers are not exactly those at the lost addresses; "" if they are."""
    if running := [one.address for one in view.ring_members if one.address in lost]:
        return f"a peer still runs at {', '.join(running)}"
    counted = {one.address for one in (*view.ring_members, *counted_dead(view))}.union(fleet.saved.addresses)
    absent = counted - lost - {one.address for one in view if one.status is Status.ALIVE}
    names = {saved.address: saved.name for saved in fleet.saved.hosts}
    return f"it also lacks {', '.join(sorted(names.get(one, one) for one in absent))}" if absent else ""


def confirm_end_of_work(fleet: Fleet, *, may_ask: bool) -> None:
    """Name the unfinished jobs and the caches of a ring that is about to be deleted.

    Raises:
        DataWouldBeLost: a person was asked, and has not agreed.
    """
    running = [host for host in fleet.working if host.is_running and host.saved.address]
    if not running:
        return
    if fleet.saved.over_ssh:
        _await_logins(fleet, running[:1])
    work: Sequence[str] = ()
    caches: Sequence[str] = ()
    addresses = [host.saved.address for host in running]
    # A broken ring must be deletable.
    with contextlib.suppress(PeerError), FileClient(fleet.keys, addresses) as client:
        work = unfinished_work(client)
        caches = cache_names(client)
    remedies = []
    if work:
        fleet.warn(
            f"warning: deleting the data ends what still runs, and loses its results: {some_of(work, 5)}"
        )
        remedies.append("wait for that work, cancel it")
    if caches:
        fleet.warn(
            "warning: deleting the data loses the results of cache=, whose calls are then paid for again: "
            f"{some_of(caches, 5)}"
        )
        remedies.append("save those results with 'ringreduce kept --fetch NAME'")
    if remedies and may_ask and is_person_there() and not is_yes("Delete all the same?"):
        raise DataWouldBeLost(f"nothing is deleted: {', '.join(remedies)}, or add --force")


def hand_over(fleet: Fleet, access: SshAccess, others: Sequence[SavedHost]) -> None:
    """Move the data of the hosts to the peers that stay, if any do; see `p2p.extensions.hosts.retiring`."""
    holding = [host for host in fleet.working if host.facts["has_data"] and host.saved.address]
    if not holding:
        return
    leaving = {host.saved.address: host.saved.name for host in fleet.hosts if host.saved.address}
    retirement = Retirement(fleet.keys, leaving, [one.address for one in others if one.is_up], fleet.tell)
    were_running = [host for host in holding if host.is_running]
    # A running ring may have peers that are not among the saved hosts.
    has_staying_peers = others or (were_running and retirement.staying())
    if not has_staying_peers:
        return
    stopped = [host for host in holding if not host.is_running]
    woken = wake(fleet, access, stopped)
    running = [*were_running, *woken]
    if fleet.saved.over_ssh:
        _await_logins(fleet, running)
    else:
        _choose_gateway(fleet, retirement, running)
    try:
        if retirement.drain([host.saved.address for host in running]):
            fleet.each(lambda host: host.call("stop"), running)
        if not (lost := retirement.lost()):
            return
        problem = f"the hosts that stay lack {some_of(lost)}"
        remedy = "make room there or add a host"
    except PeerError as error:
        problem = f"the ring cannot say what the hosts that stay lack ({error})"
        remedy = "repeat the command"
    fleet.each(lambda host: host.call("stop"), woken)
    _wake(fleet, were_running)
    staying = retirement.staying()
    absent = " ".join(saved.name for saved in others if saved.address not in staying)
    if absent:
        remedy = f"start them with 'ringreduce up {absent}'"
    raise DataWouldBeLost(f"nothing is deleted: {problem}; {remedy}, or lose this data with --force")


def wake(
    fleet: Fleet, access: SshAccess, stopped: Sequence[Host], *, is_any_version: bool = True
) -> list[Host]:
    """Like `_wake`, and first give the hosts their access to a ring over SSH again."""
    if stopped and fleet.saved.over_ssh:
        _grant_access(access, stopped)
    return _wake(fleet, [host for host in stopped if not host.failure], is_any_version=is_any_version)


def _grant_access(access: SshAccess, stopped: Sequence[Host]) -> None:
    """Give stopped hosts their access to the ring over SSH again, at their saved addresses."""
    for host in stopped:
        host.ip = parse_address(host.saved.address).host
        host.target = host.saved.target
    access.grant(stopped)
    access.publish()


def _choose_gateway(fleet: Fleet, retirement: Retirement, running: Sequence[Host]) -> None:
    """Tunnel through a leaving host, if this machine reaches only some of the peers."""
    gateways = [host.saved.jump or host.saved.name for host in running if not is_local(host.saved)]
    if not gateways or retirement.reaches_staying():
        return
    tunnel.choose(gateways[0], fleet.keys.ring.public)
    if not retirement.staying():  # the tunnel does not help
        tunnel.choose(fleet.saved.via, fleet.keys.ring.public)


def _await_logins(fleet: Fleet, hosts: Sequence[Host]) -> None:
    """Wait for an answer of each peer: the login to its host may take longer than a question may."""
    deadline = time.monotonic() + LOGIN_LIMIT_S

    def ask(host: Host) -> None:
        while time.monotonic() < deadline:
            with contextlib.suppress(PeerError), FileClient(fleet.keys, [host.saved.address]) as client:
                client.ask_members()
                return
            time.sleep(0.5)

    fleet.each(ask, hosts)


def _wake(fleet: Fleet, hosts: Sequence[Host], *, is_any_version: bool = True) -> list[Host]:
    """Start stopped peers as they last ran, and return the hosts where a peer runs."""
    running = []

    def start_as_before(host: Host) -> None:
        facts = fleet.open(host, is_any_version=is_any_version)
        try:
            if facts["started"] is None:
                arguments = host.routed(facts["last_start"]["arguments"])  # the ring may have switched since
                start = facts["last_start"] | {"arguments": arguments}
                host.call("start", **start, join=fleet.saved.seeds_for(host.saved.address))
            running.append(host)
        except HostFailed as error:
            fleet.warn(f"warning: {host.saved.name}: {error}")
            fleet.open(host, is_any_version=is_any_version)

    fleet.each(start_as_before, [host for host in hosts if host.facts["last_start"]])
    return running
