"""Transfers: how segments go from one peer's disk to another's.

Theory
------
A transfer brings one segment (see `p2p.storage.segments`): a header, then its body in chunks over the bulk
link.  This is the sending end; the other is `p2p.transfers.inbound`.

    sender                                   receiver
    -------------------------------------------------------------------------------------
    chunk 0 (with the header)      ->        opens a file under a temporary name
    chunks, while the window is open ->      writes them, in order
                                   <-        Received: so many bytes of the body are here
    waits when the window is full
                                   <-        Stored: checked, renamed, in the index (or why not)

A message has three parts: a head, the segment's header (only at offset 0) and an optional chunk. The head is
msgpack: sender, session, transfer number, offset in the body and optional file ranges. A sixth item, true,
marks a compressed chunk. An eighth, true, asks for a sync before `Stored`. The window, the size of
chunks and their compression follow the link's speed (`p2p.transfers.pace`).

*On one machine* the first message *offers* the body's file ranges instead of the first chunk, and the
receiver reads them directly (`p2p.transfers.short_circuit`). If it cannot, it replies `NotReadable` and the
transfer falls back to chunks.

*Any message may be lost.* The receiver accepts only the next expected chunk and answers every chunk with its
offset. Silence does not tell a lost chunk from a slow one, so after `ASK_AFTER_S` the sender *asks*: it sends
an empty chunk, which arrives behind all that was sent before.

    the receiver's offset                              the sender
    -------------------------------------------------------------------------------------
    is higher than before                              goes on
    is the same, and one at which it was asked         goes on: all had arrived
    is the same, and lower than where it was asked     resumes from there: a chunk was lost
    is 0 again: it has restarted                       starts over

So a connection that loses nothing carries nothing twice. A transfer fails if its peer dies or it makes no
progress for `GIVE_UP_AFTER_S`, not counting the wait for its turn on a link that works; retrying is up to the
caller. A late chunk of a finished transfer is answered with `Stored` again.

*A cancelled transfer* ends with an empty chunk whose head has a seventh item, true. The receiver then removes
its partial file. If that notice is lost, a timeout does so.

*Memory is bounded.*  The sender reads a chunk when it may send it. What is being read or on its way is at
most `WINDOW_BYTES` for one peer, and `ALL_WINDOWS_BYTES` for all together.

*Damage* is found by the receiver, since the header has the producers' digests. Only then does the sender
check its own copy (`p2p.storage.body_checks`).

*The loop only steers.* Threads read and compress the chunks (`p2p.storage.io_threads`). Those to one peer
leave in the order in which they were begun. A transfer that ends or resumes drops its unsent chunks. Threads
also copy what stays on this peer, and search for damage.

*Fairness.* Transfers to one peer take turns, one chunk each, so a large one does not delay a small one.
But the outputs that one stage's tasks push go oldest first, or all of them would end together at the last.
Repairs share one throttle. They are always sent and never offered, because a receiver's direct reads are not
throttled.

This module reads files.  Time comes in as `now`.
"""

from __future__ import annotations

import os
from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Generator, Iterator, Sequence
from dataclasses import InitVar, dataclass, field
from functools import partial
from itertools import accumulate
from math import inf
from typing import Final, NamedTuple

import msgpack

from mapreduce.engines.protocol.failures import NO_ROOM
from mapreduce.system.failpoints import failpoint
from mapreduce.system.link_names import file_of
from membership.bounds import NodeId
from p2p.storage.body_checks import DamagedOutput
from p2p.storage.file_ranges import FileRange, read_ranges
from p2p.storage.io_threads import Step
from p2p.storage.room import is_lack_of_room
from p2p.storage.segments import (
    ROW_COST_BYTES,
    Covers,
    DamagedSegment,
    EntrySource,
    are_compressed,
    ranges_of,
)
from p2p.storage.store import Store
from p2p.storage.syncing import SYNCING
from p2p.transfers.chunk_codec import compress
from p2p.transfers.compression import Delivered
from p2p.transfers.inbound import Answer, Inbound, NotReadable, Received, Stored
from p2p.transfers.pace import WINDOW_BYTES, Flight, Pace
from p2p.transfers.repair_budget import RepairBudget
from p2p.transfers.short_circuit import LEAST_OFFERED_BYTES, MAX_OFFERED_RANGES, is_tellable
from p2p.transfers.traffic import Traffic
from p2p.transport.interface import MAX_BULK_BYTES

CHUNK_BYTES: Final = 1 << 20
ALL_WINDOWS_BYTES: Final = 64 << 20
ASK_AFTER_S: Final = 1.0
RESEND_AFTER_S: Final = 2.0  # of a transfer without chunks: an offer, or an empty body
GIVE_UP_AFTER_S: Final = 20.0
MAX_NOTICES: Final = 64  # of cancelled transfers, waiting for full links; older ones are dropped
# Read and digested, or copied, in one turn of the loop: a few milliseconds.
STEP_BYTES: Final = 4 << 20
STEP_PAUSE_S: Final = 0.001
# Threads wake the loop. This polling is only a fallback, and each poll ticks all parts.
SYNC_PAUSE_S: Final = 0.5
# The space reserved in a message for the transfer's head.
HEAD_ROOM_BYTES: Final = 1 << 10
MAX_SENT_HEADER_BYTES: Final = MAX_BULK_BYTES - CHUNK_BYTES - HEAD_ROOM_BYTES


@dataclass(frozen=True, slots=True, kw_only=True)
class Sent:
    """A transfer has arrived and was checked there."""

    tag: object
    size_bytes: int


@dataclass(frozen=True, slots=True, kw_only=True)
class SendFailed:
    """A transfer did not arrive, and why.

    Attributes:
        damaged_attempt: This attempt's output file is corrupt. It is 0 if no such file is known.
    """

    tag: object
    reason: str
    damaged_attempt: int = 0


BulkEvent = Sent | SendFailed
_Line = tuple[str, int]  # the job and the stage of transfers that go oldest first


@dataclass(slots=True, kw_only=True)
class _Transfer:
    number: int
    to: NodeId
    tag: object
    header: bytes
    size: int
    sources: Sequence[EntrySource]
    body: Body
    is_compressed: bool  # by its producers
    is_repair: bool
    syncs_first: bool
    line: _Line | None
    # The receiver is to read the ranges itself.
    is_offered: bool
    read: int = 0  # the end of the last chunk that was begun
    all_read: bool = False
    # The unacknowledged chunks, each with the offset of its end.
    flights: deque[tuple[int, Flight]] = field(default_factory=deque)
    asked: set[int] = field(default_factory=set)  # offsets of the unanswered empty chunks
    sent: int = 0
    acked: int = 0
    all_sent: bool = False
    heard_at: float = 0.0
    moved_at: float = 0.0

    def next_bytes(self, chunk_bytes: int) -> int:
        """Return the plain size of the next chunk. It includes a short remainder, as blocks have."""
        if self.is_offered:
            return 0
        left_bytes = self.size - self.read
        extra_bytes = chunk_bytes // 8 if self.read else 0  # the first message needs its room for the header
        return left_bytes if left_bytes <= chunk_bytes + extra_bytes else chunk_bytes


@dataclass(slots=True, kw_only=True)
class _Preparing:
    """A transfer in preparation. `steps` returns the header and size, or None after a local copy.

    With a `failure`, the transfer is over, and `steps` looks for the cause.
    """

    to: NodeId
    tag: object
    sources: Sequence[EntrySource]
    is_repair: bool
    line: _Line | None
    steps: Generator[int, None, tuple[bytes, int] | None]
    size_bytes: int
    syncs_first: bool = False
    failure: str = ""

    def row_cost(self, read_bytes: int) -> int:
        """Return what the runs in so many bytes cost besides, in bytes: tiny runs take time too."""
        return (
            ROW_COST_BYTES * len(self.sources) * min(read_bytes, self.size_bytes) // max(1, self.size_bytes)
        )


@dataclass(frozen=True, slots=True)
class _Unsent:
    """A chunk that is being read, or that the link has not taken yet."""

    transfer: _Transfer
    plain_bytes: int
    step: Step[Chunk]


@dataclass(slots=True)
class _Lane:
    """The transfers to one peer, in turn."""

    pace: Pace
    turns: deque[int] = field(default_factory=deque)
    moved_at: float = -inf
    # By line, the transfers that have not begun their last chunk. Only the first may send.
    lines: dict[_Line, list[int]] = field(default_factory=dict)
    unsent: deque[_Unsent] = field(default_factory=deque)
    unsent_bytes: int = 0

    @property
    def has_chunk(self) -> bool:
        """Whether the next chunk has been read."""
        return bool(self.unsent) and self.unsent[0].step.is_over

    def is_behind(self, transfer: _Transfer) -> bool:
        """Whether a transfer waits for an older one."""
        return transfer.line is not None and self.lines[transfer.line][0] != transfer.number

    def leave_line(self, transfer: _Transfer) -> None:
        """Let the next transfer of this one's line send."""
        line, transfer.line = transfer.line, None
        if line is not None:
            self.lines[line].remove(transfer.number)
            if not self.lines[line]:
                del self.lines[line]


@dataclass(eq=False, repr=False, kw_only=True)
class Bulk:
    """This peer's transfers: those it sends, and in `inbound` those that come to it.

    Args:
        session: It distinguishes this process's transfers from those before a restart.
        send_chunk: It sends parts to a peer's bulk inbox, and returns False if the link is full.
        refuse: It says why an output of a stage of a job is not wanted from a peer, or "".
        is_beside: It tells whether a peer is on this machine; None disables short-circuit reads.
        is_far: It tells whether a peer is on another machine, so that its link may be slow.
        is_link_idle: See `p2p.transport.idle_links`.
        clock: It times the codec, in seconds.
    """

    me: NodeId
    session: int
    store: Store
    send_chunk: Callable[[NodeId, Sequence[bytes]], bool]
    refuse: InitVar[Callable[[str, int, NodeId], str]] = lambda _job, _stage, _sender: ""
    is_beside: Callable[[NodeId], bool] | None = None
    is_far: Callable[[NodeId], bool] = lambda _node: False
    is_link_idle: Callable[[NodeId], bool] = lambda _node: False
    clock: Callable[[], float] = float

    def __post_init__(self, refuse: Callable[[str, int, NodeId], str]) -> None:
        self._paces: dict[NodeId, Pace] = {}  # they outlast their lanes
        self.delivered = Delivered()  # to other machines
        # Peers that share our host but cannot read our files, as in containers. They get no more offers.
        self._apart: set[NodeId] = set()
        self.traffic = Traffic()
        self.speed = LinkSpeed()
        self.inbound = Inbound(
            self.store, refuse, short_circuits=self.is_beside is not None, count=self._count
        )
        self._number = 0
        self._preparing: deque[_Preparing] = deque()
        self._awaits_disk = False  # every preparation waited for a sync when it was last advanced
        self._step_at = -inf
        self._step_left = 0
        self._transfers: dict[int, _Transfer] = {}
        self._lanes: dict[NodeId, _Lane] = {}
        self._cancelled: deque[tuple[NodeId, int]] = deque(maxlen=MAX_NOTICES)  # receivers to be told
        self._out_bytes = 0
        self.repairs = RepairBudget()
        self.bytes_sent = 0

    # -- sending ---------------------------------------------------------------------------------------

    def send(
        self,
        job: str,
        stage: int,
        sources: Sequence[EntrySource],
        to: NodeId,
        tag: object,
        now: float,
        *,
        covers: Covers | None = None,
        is_repair: bool = False,
        is_in_line: bool = False,
        syncs_first: bool = False,
    ) -> list[BulkEvent]:
        """Start sending outputs to a peer, or copying them if it is this peer.

        Args:
            sources: They say where the outputs are stored.
            tag: It comes back in the event that says how the transfer ended.
            covers: It says what the sources hold completely. The default is whole outputs.
            is_repair: If true, the transfer is throttled.
            is_in_line: The transfer waits for older such transfers of its stage to that peer.
            syncs_first: See `Store.receive`.

        Returns:
            The events of all transfers that ended during the call, possibly including this one.
        """
        if not sources and covers is None:
            return [Sent(tag=tag, size_bytes=0)]
        taking = partial(self.store.taking, syncs_first=syncs_first)
        steps = (taking if to == self.me else self.store.offering)(job, stage, sources, covers)
        size = sum(source.entry.length for source in sources)
        line = (job, stage) if is_in_line else None
        self._preparing.append(
            _Preparing(
                to=to,
                line=line,
                tag=tag,
                sources=sources,
                is_repair=is_repair,
                steps=steps,
                size_bytes=size,
                syncs_first=syncs_first,
            )
        )
        return self.pump(now)

    def _prepare(self, now: float) -> list[BulkEvent]:
        """Advance the preparations by one step, and start the transfers that are ready."""
        if now != self._step_at:
            self._step_at = now
            self._step_left = STEP_BYTES
        events: list[BulkEvent] = []
        idle = 0  # in a row; a copy that waits for the disk must not use up the step of the others
        while idle < len(self._preparing) and self._step_left > 0:
            one = self._preparing.popleft()
            try:
                step_bytes = next(one.steps)
                self._preparing.append(one)
                if step_bytes == SYNCING:
                    idle += 1
                    self._step_left -= ROW_COST_BYTES
                else:
                    idle = 0
                    self._step_left -= step_bytes + one.row_cost(step_bytes)
            except StopIteration as end:
                self._step_left -= len(one.sources) * ROW_COST_BYTES
                if one.failure:
                    events.append(SendFailed(tag=one.tag, reason=one.failure))
                elif end.value is None:
                    events.append(Sent(tag=one.tag, size_bytes=0))
                elif (header_bytes := len(end.value[0])) > MAX_SENT_HEADER_BYTES:
                    reason = f"its header of {header_bytes} bytes fits no message; send fewer outputs at once"
                    events.append(SendFailed(tag=one.tag, reason=reason))
                else:
                    self._begin(one, end.value[0], end.value[1], now)
            except (OSError, DamagedSegment) as error:
                damaged = error.attempt if isinstance(error, DamagedOutput) else 0
                reason = NO_ROOM if is_lack_of_room(error) else f"it cannot be read here: {error}"
                events.append(SendFailed(tag=one.tag, reason=reason, damaged_attempt=damaged))
        self._awaits_disk = idle == len(self._preparing)
        return events

    def copy(self, now: float) -> list[tuple[NodeId, Answer]]:
        """Copy a little of what peers on this machine have offered, and see what has been synced.

        Returns:
            The replies to the senders.
        """
        # A separate budget, so that inbound and outbound transfers cannot starve each other.
        return [*self.inbound.copy(STEP_BYTES, now), *self.inbound.synced()]

    def _begin(self, one: _Preparing, header: bytes, size: int, now: float) -> None:
        failpoint("push.begin")
        self._number += 1
        absolute = {path: os.path.abspath(path) for path in {source.path for source in one.sources}}
        ranges = [
            FileRange(file_of(absolute[path]), offset, size) for path, offset, size in ranges_of(one.sources)
        ]
        self._transfers[self._number] = _Transfer(
            number=self._number,
            to=one.to,
            tag=one.tag,
            header=header,
            size=size,
            sources=one.sources,
            body=Body(ranges, self.clock),
            is_compressed=are_compressed(one.sources),
            is_repair=one.is_repair,
            syncs_first=one.syncs_first,
            line=one.line,
            is_offered=not one.is_repair and self._may_offer(one.to, size, ranges),
            heard_at=now,
            moved_at=now,
        )
        if not one.is_repair:
            self.speed.began(self._number, size, now)
        if one.to not in self._paces:
            self._paces[one.to] = self._new_pace(one.to)
        lane = self._lanes.setdefault(one.to, _Lane(self._paces[one.to]))
        lane.turns.append(self._number)
        if one.line is not None:
            lane.lines.setdefault(one.line, []).append(self._number)

    def _new_pace(self, to: NodeId) -> Pace:
        if self.is_far(to):
            return Pace(is_near=False, by_all=self.delivered, is_link_idle=partial(self.is_link_idle, to))
        return Pace(is_near=True, first_bytes=WINDOW_BYTES, least_bytes=WINDOW_BYTES)

    def _find_damage(self, transfer: _Transfer, reason: str) -> None:
        """End a transfer. Its failure is reported once its sources are checked, so no retry meets them."""
        self._end(transfer)
        self._preparing.append(
            _Preparing(
                to=transfer.to,
                line=None,
                tag=transfer.tag,
                sources=transfer.sources,
                is_repair=transfer.is_repair,
                steps=self.store.checks.checking(transfer.sources),
                size_bytes=transfer.size,
                failure=reason,
            )
        )
        self._awaits_disk = False

    def _may_offer(self, to: NodeId, size: int, ranges: Sequence[FileRange]) -> bool:
        """Whether a peer is to read a transfer's bytes itself."""
        return (
            self.is_beside is not None
            and to not in self._apart
            and size >= LEAST_OFFERED_BYTES
            and len(ranges) <= MAX_OFFERED_RANGES
            # The ranges take the place of a chunk in the message.
            and all(is_tellable(one.path) for one in ranges)
            and sum(len(one.path.encode()) + 32 for one in ranges) <= CHUNK_BYTES
            and self.is_beside(to)
        )

    def _unprepare(self, unwanted: Callable[[_Preparing], bool]) -> list[_Preparing]:
        """Cancel the matching preparations."""
        dropped = [one for one in self._preparing if unwanted(one)]
        self._preparing = deque(one for one in self._preparing if not unwanted(one))
        for one in dropped:
            one.steps.close()
        return dropped

    def cancel(self, tag: object) -> None:
        """Cancel a transfer without an event."""
        self._unprepare(lambda one: one.tag == tag)
        for transfer in [one for one in self._transfers.values() if one.tag == tag]:
            self._end(transfer)
            if transfer.sent and not transfer.all_sent:
                self._cancelled.append((transfer.to, transfer.number))
                self._tell_cancelled()

    def _tell_cancelled(self) -> None:
        for to, number in list(self._cancelled):
            head: bytes = msgpack.packb([self.me, self.session, number, 1, (), False, True])
            if self.send_chunk(to, (head, b"", b"")):
                self._cancelled.remove((to, number))

    def peer_is_gone(self, node: NodeId) -> list[BulkEvent]:
        """Give up all transfers to a peer that is dead or has left, and forget what came from it."""
        self.inbound.peer_is_gone(node)
        self._apart.discard(node)
        return self.give_up(node, "the peer is gone")

    def give_up(self, node: NodeId, reason: str) -> list[BulkEvent]:
        """Fail all transfers to a peer."""
        tags = [one.tag for one in self._unprepare(lambda one: one.to == node)]
        for transfer in [one for one in self._transfers.values() if one.to == node]:
            self._end(transfer)
            tags.append(transfer.tag)
        self._paces.pop(node, None)
        self._cancelled = deque((one for one in self._cancelled if one[0] != node), maxlen=MAX_NOTICES)
        return [SendFailed(tag=tag, reason=reason) for tag in tags]

    def probe(self, node: NodeId) -> None:
        """Send a peer an empty chunk of no transfer, which any release answers with `Received`."""
        self._ask(node, 0, 1)

    def _ask(self, node: NodeId, number: int, offset: int) -> bool:
        head: bytes = msgpack.packb([self.me, self.session, number, offset, ()])
        return self.send_chunk(node, (head, b"", b""))

    def paces(self) -> dict[NodeId, Pace]:
        """Return the peers with transfers under way, and the pace of each."""
        return {node: lane.pace for node, lane in self._lanes.items()}

    def _count(self, node: NodeId, wire_bytes: int, now: float) -> None:
        if self.is_far(node):
            self.traffic.add(wire_bytes, now, node)

    @property
    def may_go_on(self) -> bool:
        """Whether `pump` may find that a thread has done something."""
        return bool(self._preparing) or any(lane.has_chunk for lane in self._lanes.values())

    def pump(self, now: float) -> list[BulkEvent]:
        """Read and send what windows and links allow."""
        events = self._prepare(now)
        for lane in list(self._lanes.values()):
            has_moved = True
            while has_moved:
                has_moved = self._send_next(lane, now) if lane.has_chunk else self._read_next(lane, now)
        return events

    def _read_next(self, lane: _Lane, now: float) -> bool:
        """Begin one chunk; return False if all transfers have to wait."""
        pace = lane.pace
        if pace.out_bytes + lane.unsent_bytes >= pace.window_bytes or self._out_bytes >= ALL_WINDOWS_BYTES:
            return False
        transfer = self._next_in_turn(lane, now)
        if transfer is None:
            return False
        pace.shares_link = len(self._lanes) > 1
        size = transfer.next_bytes(min(CHUNK_BYTES, pace.chunk_bytes))
        may_compress = not transfer.is_compressed and pace.tries_compressing(size)
        read = partial(transfer.body.read, transfer.read, size, may_compress=may_compress)
        lane.unsent.append(_Unsent(transfer, size, self.store.threads.run(read, size)))
        lane.unsent_bytes += size
        self._out_bytes += size
        if transfer.is_repair:
            self.repairs.spend(size)
        transfer.read += size
        if transfer.is_offered or transfer.read >= transfer.size:
            transfer.all_read = True
            lane.leave_line(transfer)
        return True

    def _next_in_turn(self, lane: _Lane, now: float) -> _Transfer | None:
        for _ in range(len(lane.turns)):
            transfer = self._transfers[lane.turns[0]]
            lane.turns.rotate(-1)
            if transfer.all_read or lane.is_behind(transfer):
                continue
            if not transfer.is_repair or self.repairs.has_room(now):
                return transfer
        return None

    def _send_next(self, lane: _Lane, now: float) -> bool:
        """Send the chunk that has been read; return False if the link is full."""
        unsent = lane.unsent[0]
        transfer, size = unsent.transfer, unsent.plain_bytes
        try:
            data, compressing_s = unsent.step.result()
        except (OSError, MemoryError) as error:
            self._find_damage(transfer, f"it cannot be read here: {error}")
            return True
        first = transfer.header if transfer.sent == 0 else b""
        ranges = transfer.body.ranges if transfer.is_offered else ()
        failpoint("push.chunk")
        items = [self.me, self.session, transfer.number, transfer.sent, ranges]
        flags = [len(data) < size, False, transfer.syncs_first]
        head: bytes = msgpack.packb([*items, *flags] if any(flags) else items)
        if not self.send_chunk(transfer.to, (head, first, data)):
            return False
        lane.unsent.popleft()
        lane.unsent_bytes -= size
        self._out_bytes -= size
        if compressing_s is not None:
            lane.pace.tried_compressing(size, len(data), compressing_s)
        if not transfer.flights:
            transfer.heard_at = now  # no answer was due before
        if transfer.is_offered:
            transfer.all_sent = True
            return True
        transfer.sent += size
        flight = lane.pace.sent(len(first) + len(data), size, now)
        transfer.flights.append((transfer.sent, flight))
        self._out_bytes += flight.wire_bytes
        self.bytes_sent += size
        transfer.all_sent = transfer.sent >= transfer.size
        return True

    def receive(self, message: Answer, sender: NodeId, now: float) -> list[BulkEvent]:
        """Handle a reply from the receiver of a transfer."""
        transfer = self._transfers.get(message.transfer)
        if message.session != self.session or transfer is None or transfer.to != sender:
            return []
        transfer.heard_at = now
        events: list[BulkEvent] = []
        match message:
            case Stored(reason=""):
                self._acknowledge(transfer, transfer.size, now)
                self._end(transfer)
                events.append(Sent(tag=transfer.tag, size_bytes=transfer.size))
            case Stored(reason=reason, is_damaged=True):
                self._find_damage(transfer, reason)
            case Stored(reason=reason):
                self._end(transfer)
                events.append(SendFailed(tag=transfer.tag, reason=reason))
            case NotReadable():
                self._apart.add(sender)
                if transfer.is_offered:
                    transfer.is_offered = False
                    transfer.moved_at = now
                self._rewind(transfer, 0)
            case Received(bytes_here=here, sent_at_s=sent_at_s):
                if transfer.is_offered:
                    # The receiver has the offer but reads offers in sequence, so this one may wait long.
                    transfer.moved_at = now
                elif here > transfer.acked:
                    other_way_s = None if sent_at_s is None else now - sent_at_s
                    self._acknowledge(transfer, min(here, transfer.sent), now, other_way_s)
                elif here == 0 and transfer.acked:
                    self._rewind(transfer, 0)  # the receiver has lost what it had
                elif here in transfer.asked:
                    transfer.asked.remove(here)
                elif here == transfer.acked and here < max(transfer.asked, default=0):
                    self._rewind(transfer, here)
        return [*events, *self.pump(now)]

    def tick(self, now: float) -> list[BulkEvent]:
        """Ask about the transfers that are silent, and fail stalled ones."""
        events: list[BulkEvent] = []
        for transfer in list(self._transfers.values()):
            lane = self._lanes[transfer.to]
            if not transfer.flights and not transfer.all_sent:  # it waits for its turn
                transfer.moved_at = max(transfer.moved_at, lane.moved_at)
            silent_s = now - transfer.heard_at
            if now - transfer.moved_at > GIVE_UP_AFTER_S + lane.pace.grace_s:
                self._end(transfer)
                events.append(SendFailed(tag=transfer.tag, reason="no answer"))
            elif transfer.sent and (transfer.flights or transfer.all_sent):
                if silent_s > ASK_AFTER_S and self._ask(transfer.to, transfer.number, transfer.sent):
                    transfer.heard_at = now
                    transfer.asked.add(transfer.sent)
            elif transfer.all_sent and silent_s > RESEND_AFTER_S:
                transfer.heard_at = now
                self._rewind(transfer, 0)
        self._tell_cancelled()
        self.inbound.tick(now)
        self.speed.tick(now)
        return [*events, *self.pump(now)]

    def next_deadline(self, now: float) -> float:
        """When to be ticked again."""
        if (self._preparing and not self._awaits_disk) or self.inbound.is_copying:
            return now + STEP_PAUSE_S
        if not self._transfers:
            awaits_sync = self._preparing or self.store.is_syncing
            return now + SYNC_PAUSE_S if awaits_sync else self.inbound.next_deadline(now)
        # A full window opens with an answer. Nothing tells of room in a socket or in the repairs' budget.
        polls = any(lane.has_chunk for lane in self._lanes.values()) or any(
            one.is_repair and not one.all_read for one in self._transfers.values()
        )
        return now + (0.02 if polls else 0.5)

    def is_sending(self, tag: object) -> bool:
        """Whether a transfer with this tag is on its way, or about to be."""
        tags = [one.tag for one in self._preparing] + [one.tag for one in self._transfers.values()]
        return tag in tags

    def is_bringing(self, sources: Sequence[EntrySource], to: NodeId) -> bool:
        """Whether these very bytes are on their way to a peer, or about to be, without a throttle."""
        under_way: list[_Preparing | _Transfer] = [*self._preparing, *self._transfers.values()]
        return any(one.to == to and not one.is_repair and one.sources == sources for one in under_way)

    def _rewind(self, transfer: _Transfer, offset: int) -> None:
        """Begin again at a byte of the body."""
        self._drop_chunks(transfer)
        transfer.asked.clear()
        transfer.read = transfer.sent = transfer.acked = offset
        transfer.all_read = transfer.all_sent = False

    def _acknowledge(
        self, transfer: _Transfer, offset: int, now: float, other_way_s: float | None = None
    ) -> None:
        lane = self._lanes[transfer.to]
        self.speed.delivered(transfer.number, offset - transfer.acked, now)
        transfer.acked = offset
        transfer.moved_at = lane.moved_at = now
        while transfer.flights and transfer.flights[0][0] <= offset:
            _, flight = transfer.flights.popleft()
            lane.pace.arrived(flight, now, other_way_s)
            self._count(transfer.to, flight.wire_bytes, now)
            self._out_bytes -= flight.wire_bytes

    def _drop_chunks(self, transfer: _Transfer) -> None:
        lane = self._lanes[transfer.to]
        lane.unsent = deque(one for one in lane.unsent if one.transfer is not transfer)
        lane.unsent_bytes -= transfer.read - transfer.sent
        self._out_bytes -= transfer.read - transfer.sent
        while transfer.flights:
            _, flight = transfer.flights.popleft()
            lane.pace.dropped(flight)
            self._out_bytes -= flight.wire_bytes

    def _end(self, transfer: _Transfer) -> None:
        del self._transfers[transfer.number]
        self.speed.ended(transfer.number)
        lane = self._lanes[transfer.to]
        self._drop_chunks(transfer)
        lane.leave_line(transfer)
        lane.turns.remove(transfer.number)
        if not lane.turns:
            del self._lanes[transfer.to]

    def close(self) -> None:
        """Remove partially received segments."""
        self._unprepare(lambda _: True)
        self.inbound.close()


# -- chunks ---------------------------------------------------------------------------------------------
#
# Cuts a transfer's body into chunks, and reads them.
#
# A chunk is read by its offset, from files that it opens itself. So several threads can read and compress the
# chunks of one transfer, and a transfer that ends has nothing to close.
#
# This section reads files.


class Chunk(NamedTuple):
    """The bytes to send, and how long the codec took; None if it was not tried."""

    data: bytes
    compressing_s: float | None = None


class Body:
    """Some file ranges as one sequence of bytes. `clock` times the codec, in seconds."""

    def __init__(self, ranges: Sequence[FileRange], clock: Callable[[], float]) -> None:
        self.ranges = ranges
        self._clock = clock
        self._ends = list(accumulate(one.length for one in ranges))

    def read(self, offset: int, size_bytes: int, *, may_compress: bool) -> Chunk:
        """Return a chunk, which is shorter than `size_bytes` only if it is compressed.

        Raises:
            OSError: a file cannot be read, or is shorter than it was.
        """
        data = b"".join(read_ranges(self._between(offset, offset + size_bytes), size_bytes))
        if not may_compress:
            return Chunk(data)
        began_at = self._clock()
        return Chunk(compress(data) or data, self._clock() - began_at)

    def _between(self, start: int, end: int) -> Iterator[FileRange]:
        while start < end:
            number = bisect_right(self._ends, start)
            path, offset, length = self.ranges[number]
            left = self._ends[number] - start
            yield FileRange(path, offset + length - left, min(left, end - start))
            start += left


# -- link speed -----------------------------------------------------------------------------------------
#
# Measures how fast a peer sends, so that a leader can weigh fetching its data against waiting for a slot.
#
# While a large transfer is under way, the link always has something to carry. So all bytes that the peer
# delivers in that time, over its length, are a sample of the link's speed. A small transfer would only
# measure round trips and syncs. Bytes count before compression, as inputs do. This watches real transfers;
# `p2p.transfers.link_meter` measures before there are any.

LEAST_MEASURED_BYTES: Final = 256 << 10
SAMPLE_S: Final = 1.0
SMOOTHING: Final = 0.3
# A link that is taken for slow gets little to carry, so its measurement might never be renewed.
TRUSTED_S: Final = 600.0


class LinkSpeed:
    """The speed of one peer's link.

    Attributes:
        bytes_per_s: It is a moving average. It is 0 until the link is measured, and again after `TRUSTED_S`
            without a large transfer.
    """

    def __init__(self) -> None:
        self.bytes_per_s = 0
        self._large: set[int] = set()
        self._since = 0.0
        self._delivered_bytes = 0
        self._delivered_at = 0.0

    def tick(self, now: float) -> None:
        """Forget a measurement that has grown old."""
        if now - self._since > TRUSTED_S:
            self.bytes_per_s = 0

    def began(self, transfer: int, size_bytes: int, now: float) -> None:
        """A transfer begins that nothing but the link holds back."""
        if size_bytes < LEAST_MEASURED_BYTES:
            return
        if not self._large:
            self._since = now
            self._delivered_bytes = 0
        self._large.add(transfer)

    def delivered(self, transfer: int, size_bytes: int, now: float) -> None:
        """Bytes of any transfer were acknowledged."""
        self._delivered_bytes += size_bytes
        self._delivered_at = now
        # A large transfer to a frozen peer leaves the link idle, however many small ones arrive.
        if transfer in self._large and now - self._since >= SAMPLE_S:
            self._take_sample()

    def ended(self, transfer: int) -> None:
        """A transfer is over, well or not."""
        if self._large == {transfer} and self._delivered_bytes >= LEAST_MEASURED_BYTES:
            self._take_sample()
        self._large.discard(transfer)

    def _take_sample(self) -> None:
        took_s = self._delivered_at - self._since
        if took_s > 0:
            sample = self._delivered_bytes / took_s
            before = self.bytes_per_s or sample
            self.bytes_per_s = max(1, round((1 - SMOOTHING) * before + SMOOTHING * sample))
        self._since = self._delivered_at
        self._delivered_bytes = 0
