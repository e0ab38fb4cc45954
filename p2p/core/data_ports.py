"""Finds data ports that cannot be reached, and leaves out as few peers as it takes.

Theory
------
Membership tests only the control port. Behind a firewall that closes the data port, a peer is alive but gets
no data, and jobs would wait for it for ever. So each peer probes the others' data ports, end to end: it sends
an empty chunk (`Bulk.probe`), and the answer returns over the control port. This treats dropped, rejected and
misdirected connections alike, and follows the same detours as data.

While a probe is unanswered, the sender repeats it each `RETRY_S` and says so over the control port
(`ProbeUnanswered`). The *receiver* judges, for each sender:

state     event                                              next
--------  -------------------------------------------------  --------
open      `COMPLAINTS` complaints, `RETRY_S` / 2 apart       closed
any       a bulk message from the sender                     open
any       no complaint for `FORGET_S`, or the sender's end   open

A complaint proves that both processes run and that the control port works. So neither a pause nor a
partition closes a port. Neither does a slow link, as any chunk counts as an answer. After a partition, the
data connection may recover later than the control connection. So for `RECOVERY_S` after a peer was last
suspected or dead, it gets no complaints, and its own are ignored.

The receiver gossips the senders that do not reach it. All peers thus know the closed directions and compute
the same peers to leave out (`to_leave_out`): the one with most closed directions, until none remains. That
is the receiver for a closed port, and the sender for a firewall on outgoing connections. Some peer always
remains. A peer that finds itself among them marks itself `CLOSED`, and gets no tasks and no copies.

While its ports are open, a peer gossips its link's speed in the same entry (`p2p.core.own_link`).

Marks only steer placement, like that of a full disk, so a wrong one costs time and changes no answer. Peers
on loopback are not probed.

Sends probes through `p2p.transfers.bulk`. Time comes in as `now`.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import inf
from pathlib import Path
from typing import Final

from msgspec import Struct

from mapreduce.engines.ring.replicas.closed_ports import (
    CLOSED,
    MAX_SENDERS,
    SLOW,
    UNREACHED,
    closed_directions,
    describe,
    is_left_out,
    is_slow,
    short_id,
    to_leave_out,
)
from mapreduce.engines.ring.replicas.link_shares import LINK
from membership.bounds import NodeId, UInt
from membership.view import Status
from p2p.core.context import Context
from p2p.core.own_link import OwnLink, is_on_network
from p2p.core.part import JobPart
from p2p.transfers.bulk import Bulk
from p2p.transfers.outgoing import Transfers

PROBE_EVERY_S: Final = 5.0
RETRY_S: Final = 1.0
COMPLAINTS: Final = 4
FORGET_S: Final = 30.0
RECOVERY_S: Final = 15.0  # below FORGET_S, so that one suspicion does not open a closed port
SATURATED_S: Final = 1.0
PROBED: Final = 12  # successors by id; in a larger ring, others are probed while data goes to them


class ProbeUnanswered(Struct, frozen=True, kw_only=True, array_like=True):
    """The sender's probes of the receiver's data port get no answer."""


class LinkSaturated(Struct, frozen=True, kw_only=True, array_like=True):
    """The sender's link to the receiver is saturated, far below the sender's recent peak."""

    peak_bytes_per_s: UInt


@dataclass(slots=True)
class _Probe:
    due_at: float
    unanswered_since: float = inf


@dataclass(slots=True)
class _Complaints:
    count: int = 0
    last_at: float = -inf


class DataPorts(JobPart):
    """One peer's probes, and its verdict on its own data port.

    Args:
        bulk: It sends the probes.
        transfers: It is notified of transfers that fail at a closed port.
        link_file: See `OwnLink`.
    """

    def __init__(self, context: Context, bulk: Bulk, transfers: Transfers, link_file: Path | None) -> None:
        self._context = context
        self._bulk = bulk
        self._transfers = transfers
        self._probes: dict[NodeId, _Probe] = {}
        self._complaints: dict[NodeId, _Complaints] = {}
        self._recovering: dict[NodeId, float] = {}  # until when
        self._logged: dict[NodeId, str] = {}
        self._due_at = 0.0
        self.link = OwnLink(context, bulk, self._mark, link_file)

    def answered(self, node: NodeId, now: float) -> None:
        """A peer has answered a probe or a chunk."""
        if node in self._probes:
            self._probes[node] = _Probe(now + PROBE_EVERY_S)

    def reached_by(self, node: NodeId) -> None:
        """A peer's bulk message has arrived."""
        self._complaints.pop(node, None)

    def complained(self, node: NodeId, now: float) -> None:
        """A peer does not reach our data port."""
        if node in self._recovering:
            return
        known = self._complaints.setdefault(node, _Complaints())
        if now - known.last_at >= RETRY_S / 2:  # not those that piled up during a pause
            known.count, known.last_at = known.count + 1, now
            if known.count == COMPLAINTS:
                self._due_at = now

    def peer_is_gone(self, node: NodeId, _now: float, /) -> None:
        """See `JobPart`."""
        self._probes.pop(node, None)
        self._complaints.pop(node, None)

    def next_deadline(self) -> float:
        """See `JobPart`."""
        return self._due_at if self._probes or self._complaints else inf

    def tick(self, now: float) -> None:
        """Probe, gossip our verdict, and act on those of all. The engine ticks at least once a second."""
        if now < self._due_at or self._context.swim.stopped:
            return
        self._due_at = now + RETRY_S
        self._note_suspicions(now)
        self._probe(now)
        self._report_saturation(now)
        self._mark(now)
        self._log_changes()
        for sender, receiver in closed_directions(self._context.view):
            if sender == self._context.me:
                self._transfers.ended(self._bulk.give_up(receiver, "its data port cannot be reached"), now)

    def _note_suspicions(self, now: float) -> None:
        self._recovering = {node: until for node, until in self._recovering.items() if until > now}
        for member in self._context.view:
            if member.status in (Status.SUSPECT, Status.DEAD):
                self._recovering[member.id] = now + RECOVERY_S

    def _probe(self, now: float) -> None:
        me = self._context.me
        graces_s = {node: pace.grace_s for node, pace in self._bulk.paces().items()}
        others = [one for one in self._context.view.ring_members if one.id != me and is_on_network(one)]
        successors = sorted((one.id for one in others), key=lambda node: (node < me, node))[:PROBED]
        silent = [node for node, probe in self._probes.items() if probe.unanswered_since < inf]
        wanted = {*successors, *graces_s, *silent}
        self._probes = {one.id: self._probes.get(one.id) or _Probe(now) for one in others if one.id in wanted}
        for node, probe in self._probes.items():
            if now < probe.due_at:
                continue
            if now > probe.unanswered_since + graces_s.get(node, 0.0) and node not in self._recovering:
                self._context.send(node, ProbeUnanswered())
            probe.unanswered_since = min(probe.unanswered_since, now)
            self._bulk.probe(node)

    def _report_saturation(self, now: float) -> None:
        for node, pace in self._bulk.paces().items():
            is_saturated = pace.saturated_s(now) >= SATURATED_S and node in self._probes
            if is_saturated and (peak := self._bulk.traffic.unused_peak(now)):
                self._context.send(node, LinkSaturated(peak_bytes_per_s=peak))

    def _mark(self, now: float) -> None:
        context = self._context
        if context.swim.stopped:
            return
        self._complaints = {
            node: one for node, one in self._complaints.items() if now - one.last_at < FORGET_S
        }
        senders = sorted(short_id(node) for node, one in self._complaints.items() if one.count >= COMPLAINTS)
        value = " ".join(senders[:MAX_SENDERS])
        # The choice is made from the view, so our own senders go there first.
        if senders or is_left_out(context.swim.me):
            self._say(CLOSED if is_left_out(context.swim.me) else UNREACHED, value, now)
        self._say(CLOSED if context.me in to_leave_out(context.view) else UNREACHED, value, now)

    def _say(self, key: str, value: str, now: float) -> None:
        before = self._context.swim.me.meta
        meta = [item for item in before if item[0] not in (CLOSED, UNREACHED, SLOW, LINK)]
        if value or key == CLOSED:
            meta.append((key, value))
        elif (note := self.link.note(now)) is not None:
            meta.append(note)
            if note[0] == SLOW and not is_slow(self._context.swim.me):
                self._context.log("this peer's link is much slower than others: jobs and puts avoid it")
        if sorted(meta) != sorted(before):
            self._context.set_own_meta(tuple(sorted(meta)), now)

    def _log_changes(self) -> None:
        view = self._context.view
        lines = {one.id: describe(one, view) for one in view.ring_members if is_left_out(one)}
        for node, line in lines.items():
            if self._logged.get(node) != line:
                self._context.warn(f"peer {node} {line}; it gets no tasks and no copies until that is open")
        for member in view.ring_members:
            if member.id in self._logged and member.id not in lines:
                self._context.log(f"peer {member.id} gets tasks and copies again")
        self._logged = lines
