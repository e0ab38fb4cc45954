"""Have a peer leave from elsewhere, and follow it until its process has ended (`p2p.peer.draining`).

Shell: looks whether a port and a process are still there.
"""

from __future__ import annotations

import contextlib
import os
import socket
import time
from collections.abc import Callable, Sequence

from mapreduce.engines.ring.replicas.placement import can_hold
from mapreduce.errors import UsageError
from mapreduce.system.peer_names import name_of
from mapreduce.system.plain_text import counted
from membership.view import Member, Status
from p2p.client.connection import Client
from p2p.client.host_names import members_called
from p2p.errors import NoPeerReached, PeerError
from p2p.messages.ring import AskDrain, DrainIs
from p2p.transport.addresses import parse_address

ASK_EVERY_S = 0.5
END_LIMIT_S = 10.0  # between the goodbye and the end of the process
UNHEARD_OF_S = 0.5


class DrainFailed(PeerError):
    """The peer died before it had handed on everything."""

    exit_code = 1


def member_of(members: Sequence[Member], wanted: str) -> Member:
    """Return the member that the user means.

    Args:
        members: The members in one peer's view.
        wanted: It is a host, a node id or its prefix, or an address. Members in the ring are preferred.

    Raises:
        UsageError: there is none, or several.
    """
    if not wanted:
        raise UsageError("NODE is empty: give a node id or id prefix; 'ringreduce members' shows them")
    found = members_called(members, wanted) or [one for one in members if one.id.startswith(wanted)]
    found = [one for one in found if one.status.in_ring] or found
    if len(found) > 1:
        raise UsageError(f"{wanted} may be {', '.join(sorted(one.id for one in found))}: give one id")
    if not found:
        raise UsageError(f"there is no peer {wanted}: 'ringreduce members' shows all")
    return found[0]


def drain(
    client: Client,
    node: str,
    *,
    is_forced: bool,
    tell: Callable[[DrainIs], None],
    warn: Callable[[str], None],
) -> Member:
    """Have a peer hand on what it holds, and wait until it has stopped.

    Args:
        client: It may be connected to any peer.
        node: It names the peer, as for `member_of`.
        is_forced: If true, the peer is drained even if too few others remain for all copies.
        tell: It receives a line of progress now and then.
        warn: It gets a line if the peer takes data with it.

    Returns:
        The peer.

    Raises:
        UsageError: there is no such peer, or too few others remain.
        DrainFailed: it died meanwhile.
        PeerError: no peer answers; the drain continues.
    """
    members = client.ask_members().members
    member = member_of(members, node)
    if member.status is Status.LEFT:
        return member
    if member.status is Status.DEAD:
        raise UsageError(f"peer {member.id} is dead and cannot be drained")
    others = [peer.address for peer in members if peer.status.in_ring and peer.id != member.id]
    client.add_addresses(others)  # the one that was asked may be the one that leaves
    begin = AskDrain(number=0, node=member.id, begins=True, is_forced=is_forced)
    state = client.ask(begin, DrainIs)
    if state.refusal:
        raise UsageError(
            f"peer {member.id} stays: {state.refusal}; start another peer first, or lose copies with --force"
        )
    if not any(can_hold(peer) for peer in members if peer.id != member.id):
        name = name_of(member.id)
        warn(
            f"warning: no other peer can take copies: files and results that only peer {name} holds "
            "are unavailable until it is restarted; keep its --data directory"
        )
    while _is_here(client, member, has_others=bool(others)):
        tell(state)
        time.sleep(ASK_EVERY_S)
        with contextlib.suppress(NoPeerReached):  # it may just have gone
            answer = client.ask(AskDrain(number=0, node=member.id), DrainIs)
            if not answer.refusal:
                state = answer
        if not state.is_draining:
            raise DrainFailed(f"peer {member.id} was restarted and is serving again: repeat the command")
    _await_end(member)
    return member


def left_text(state: DrainIs) -> str:
    """Say what a draining peer has yet to hand over, or what it waits for."""
    left = {"block": state.blocks, "result": state.results, "job": state.jobs, "task": state.tasks}
    named = ", ".join(counted(number, name) for name, number in left.items() if number)
    return f"waits: {state.waits_for}" if state.waits_for else f"{named or 'nothing'} left"


def _is_here(client: Client, member: Member, *, has_others: bool) -> bool:
    """Whether a peer has not said goodbye yet."""
    try:
        members = client.ask_members().members
    except NoPeerReached:
        if has_others:
            raise
        return False  # it was the last one
    now = next((one for one in members if one.id == member.id), None)
    if now is not None and now.status is Status.DEAD:
        raise DrainFailed(
            f"peer {member.id} died before it was drained: the others restore the missing copies"
        )
    return now is not None and now.status.in_ring


def _await_end(member: Member) -> None:
    """Wait until a peer's process is gone, as far as can be seen from here."""
    address = parse_address(member.address)
    began_at = time.monotonic()
    while (waited_s := time.monotonic() - began_at) < END_LIMIT_S:
        try:
            if address.is_loopback:
                with contextlib.suppress(PermissionError):  # another user's
                    os.kill(member.pid, 0)
            # A process that has ended exists until its parent reaps it, but its port is closed.
            if not address.is_loopback or waited_s >= UNHEARD_OF_S:
                socket.create_connection((address.host, address.port), timeout=1.0).close()
        except OSError:
            return
        time.sleep(0.05)
