"""The receiving end of transfers (`p2p.transfers.bulk`): turns chunks or local file ranges into segments.

Theory
------
A transfer's first message carries the header and either bytes or, from a peer on this machine, file ranges
(`p2p.transfers.short_circuit`). Chunks are accepted in order, and acknowledged at once. Threads expand, check
and write them, and copy ranges. In both cases the segment becomes visible only when it is complete and its
digest matches (`p2p.storage.segment_writer`).

    message                              reply
    -----------------------------------------------------------------------------------------------
    the expected chunk                   Received, with the byte count; after the last one Stored, as soon
                                         as the segment is durable
    another chunk, or repeated ranges    Received, as before
    ranges that cannot be read           NotReadable: the sender starts over with chunks
    unwanted, or cannot be stored        Stored, with the reason
    a block that is stored here          Stored, at once
    part of a finished transfer          Stored, as before
    the transfer is cancelled            none

`p2p.peer.engine` passes each message to `Inbound.take`. `Bulk` owns the `Inbound`, and drives its copying
and its timer.

This module reads and writes files.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import islice
from math import ceil, inf
from typing import Final

import msgpack
from msgspec import Struct

from mapreduce.engines.protocol.failures import NO_ROOM
from mapreduce.system.failpoints import failpoint
from membership.bounds import Finite, NodeId, Text, UInt
from p2p.bounds import Recent
from p2p.storage.file_ranges import FileRange, read_here
from p2p.storage.room import StoreFull, is_lack_of_room
from p2p.storage.segment_writer import SegmentWriter
from p2p.storage.segments import (
    COPY_BYTES,
    FILE_STAGE,
    ROW_COST_BYTES,
    SPEC_STAGE,
    Covers,
    DamagedSegment,
    Header,
    parse_header,
)
from p2p.storage.store import Store
from p2p.transfers.chunk_codec import decompress, plain_size
from p2p.transfers.short_circuit import parse_ranges
from p2p.transport.interface import MAX_BULK_BYTES

# Longer than a sender goes on trying, so nothing that may still come is thrown away.
ABANDON_AFTER_S: Final = 60.0
MAX_INCOMING: Final = 4096
COPIES_AT_ONCE: Final = 2
MAX_REMEMBERED: Final = 8192


class Received(Struct, frozen=True, kw_only=True, array_like=True):
    """Acknowledges the bytes of a transfer's body received so far."""

    session: UInt
    transfer: UInt
    bytes_here: UInt
    sent_at_s: Finite | None = None  # by the receiver's clock; see `p2p.transfers.pace`


class NotReadable(Struct, frozen=True, kw_only=True, array_like=True):
    """The receiver cannot read the offered ranges and needs the bytes."""

    session: UInt
    transfer: UInt


class Stored(Struct, frozen=True, kw_only=True, array_like=True):
    """A transfer was stored (`reason` is empty) or rejected.

    Attributes:
        is_damaged: The transfer was rejected because its bytes differ from those that were announced.
    """

    session: UInt
    transfer: UInt
    reason: Text
    is_damaged: bool = False


Answer = Received | NotReadable | Stored
# (sender, session, number) of a transfer.
_Key = tuple[NodeId, int, int]
# What returns a chunk's plain bytes, and their number.
_Plain = tuple[Callable[[], bytes | memoryview], int]


@dataclass(eq=False, repr=False)
class Inbound:
    """The transfers that come to one peer.

    Args:
        refuse: It says why an output of a stage of a job is not wanted from a peer, or "".
        short_circuits: If true, offered ranges are read. Otherwise all are reported as unreadable.
        count: It is told the sender, size and time of each chunk.
    """

    _store: Store
    _refuse: Callable[[str, int, NodeId], str]
    short_circuits: bool
    count: Callable[[NodeId, int, float], None] = lambda *_: None

    def __post_init__(self) -> None:
        self._incoming: OrderedDict[_Key, SegmentWriter] = OrderedDict()
        # The remaining chunks of the transfers that are read from local files.
        self._copying: OrderedDict[_Key, Iterator[bytes]] = OrderedDict()
        # Whole, and not yet on disk.
        self._syncing: set[_Key] = set()
        self._heard_at: dict[_Key, float] = {}
        self._finished = Recent[_Key, Stored](MAX_REMEMBERED)
        # If an entry is dropped, its fetch asks again and is refused again.
        self._without_room: deque[tuple[str, int, Covers]] = deque(maxlen=MAX_INCOMING)

    @property
    def is_copying(self) -> bool:
        """Whether `copy` has something to do."""
        return self._next_copy() is not None

    def _next_copy(self) -> _Key | None:
        for key in islice(self._copying, COPIES_AT_ONCE):
            if not self._incoming[key].is_writing:
                return key
        return None

    def synced(self) -> list[tuple[NodeId, Answer]]:
        """Return the replies for the segments that have reached the disk."""
        self._store.take_synced()
        answers: list[tuple[NodeId, Answer]] = []
        for key in sorted(self._syncing):
            answer: Answer | None = self._given_up(key)
            if answer is None:
                try:
                    if not self._incoming[key].is_stored():
                        continue
                    self._abandon(key)  # nothing of it is on its way any more
                    answer = self._finish(key, "")
                except (OSError, DamagedSegment) as error:
                    answer = self._failed(key, error)
            answers.append((key[0], answer))
        return answers

    def take(self, parts: Sequence[memoryview], now: float) -> list[tuple[NodeId, Answer]]:
        """Take a bulk message.

        Returns:
            The replies to its sender; none for a malformed message or for ranges that will be read.
        """
        try:
            head, header, data = parts
            sender, session, number, offset, rows, *more = msgpack.unpackb(head)
            if not (isinstance(sender, str) and len(sender) <= 64):
                return []
            if any(type(value) is not int or value < 0 for value in (session, number, offset)):
                return []
            ranges = parse_ranges(rows) if rows else []
        except (ValueError, TypeError, msgpack.UnpackException):
            return []
        self.count(NodeId(sender), len(data), now)
        plain: _Plain = lambda: data, len(data)
        if more[:1] == [True]:  # the chunk is compressed
            plain = partial(decompress, data, MAX_BULK_BYTES), plain_size(data, MAX_BULK_BYTES)
            if not plain[1]:
                return []
        key = (NodeId(sender), session, number)
        if more[1:2] == [True]:  # the sender has cancelled the transfer
            self._abandon(key)
            return []
        if key in self._finished:
            return [(key[0], self._finished[key])]
        try:
            answer = self._taken(
                key, bytes(header), plain, offset, ranges, now, syncs_first=more[2:3] == [True]
            )
        except (OSError, DamagedSegment, StoreFull) as error:
            answer = self._failed(key, error)
        return [(key[0], answer)] if answer is not None else []

    def _taken(
        self,
        key: _Key,
        header: bytes,
        plain: _Plain,
        offset: int,
        ranges: Sequence[FileRange],
        now: float,
        *,
        syncs_first: bool,
    ) -> Answer | None:
        is_new = key not in self._incoming
        if is_new:
            if offset != 0 or not header:
                return _received(key, 0)
            if ranges and not self.short_circuits:
                return _not_readable(key)
            if len(self._incoming) >= MAX_INCOMING:
                self._abandon(next(iter(self._incoming)))
            parsed = parse_header(header)
            if reason := self._refuse(parsed.job, parsed.stage, key[0]):
                return self._finish(key, reason)
            if self._is_stored(parsed):
                return self._finish(key, "")
            try:
                self._incoming[key] = self._store.receive(header, parsed=parsed, syncs_first=syncs_first)
            except (OSError, StoreFull) as error:
                if is_lack_of_room(error):
                    self._without_room.append((parsed.job, parsed.stage, parsed.covers))
                raise
        elif (unwanted := self._given_up(key)) is not None:
            return unwanted
        self._heard_at[key] = now
        incoming = self._incoming[key]
        if ranges:
            if is_new:
                self._copying[key] = read_here(ranges, COPY_BYTES)
                return None
        elif offset == incoming.received and key not in self._copying and key not in self._syncing:
            failpoint("push.take")
            incoming.write_beside(*plain)
            return self._progress(key)
        return _received(key, incoming.received)

    def _is_stored(self, header: Header) -> bool:
        """Whether a block or a part is here already. They last, so a second segment would too."""
        if header.stage == SPEC_STAGE or header.covers.partitions or len(header.covers.attempts) != 1:
            return False
        located = self._store.find_own(header.job, header.stage, header.covers.attempts[0])
        if located is None:
            return False
        # The two sides of a cut may have given one number to different attempts.
        return header.stage == FILE_STAGE or self._store.checksum(located.path) == header.checksum

    def copy(self, most_bytes: int, now: float) -> list[tuple[NodeId, Answer]]:
        """Copy some of the offered local ranges.

        Args:
            most_bytes: The call handles about this much at most.

        Returns:
            The replies to the senders.
        """
        read_bytes = 0
        answers: list[tuple[NodeId, Answer]] = []
        while read_bytes < most_bytes and (key := self._next_copy()) is not None:
            if (unwanted := self._given_up(key)) is not None:
                answers.append((key[0], unwanted))
                continue
            self._heard_at[key] = now
            answer: Answer
            incoming = self._incoming[key]
            weight = 1 + ROW_COST_BYTES * incoming.rows / max(1, incoming.size)  # tiny runs take time too
            step_bytes = min(ceil(most_bytes / weight), incoming.size - incoming.received)
            try:
                failpoint("push.take")
                incoming.copy_beside(self._copying[key], step_bytes)
                read_bytes += ceil(step_bytes * weight)
                answer = self._progress(key)
            except DamagedSegment:
                # The path may name a different file here. Sending the bytes shows whether they are damaged.
                self._abandon(key)
                answer = _not_readable(key)
            except OSError as error:
                answer = self._failed(key, error)
            if not isinstance(answer, Received):
                answers.append((key[0], answer))
        return answers

    def _given_up(self, key: _Key) -> Stored | None:
        """Abort a transfer whose job has ended meanwhile."""
        job, stage, _ = self._incoming[key].destination
        if reason := self._refuse(job, stage, key[0]):
            self._abandon(key)
            return self._finish(key, reason)
        return None

    def _progress(self, key: _Key) -> Received | Stored:
        """Return how far a transfer has come. The last bytes make it a segment."""
        incoming = self._incoming[key]
        if incoming.received < incoming.size:
            return _received(key, incoming.received)
        self._copying.pop(key, None)
        if not incoming.finish():
            self._syncing.add(key)
            return _received(key, incoming.received)
        self._abandon(key)  # nothing of it is on its way any more
        return self._finish(key, "")

    def arriving(self, since: float) -> Iterator[tuple[str, int, Sequence[int]]]:
        """Yield (job, stage, attempts) of the incoming transfers that made progress after `since`."""
        for key, incoming in self._incoming.items():
            if self._heard_at.get(key, -inf) >= since:
                job, stage, covers = incoming.destination
                yield job, stage, covers.attempts

    def take_without_room(self) -> Iterator[tuple[str, int, Sequence[int]]]:
        """Yield (job, stage, attempts) of the transfers that found no room since the last call."""
        while self._without_room:
            job, stage, covers = self._without_room.popleft()
            yield job, stage, covers.attempts

    def peer_is_gone(self, node: NodeId) -> None:
        """Abort a peer's incomplete transfers."""
        for key in [key for key in self._incoming if key[0] == node and key not in self._syncing]:
            self._abandon(key)

    def tick(self, now: float) -> None:
        """Abort the transfers that have been idle too long."""
        for key, heard_at in list(self._heard_at.items()):
            if now - heard_at > ABANDON_AFTER_S and key not in self._syncing:
                self._abandon(key)

    def next_deadline(self, now: float) -> float:
        """When to be ticked again."""
        return now + ABANDON_AFTER_S if self._heard_at else inf

    def close(self) -> None:
        """Remove partially received segments."""
        for key in list(self._incoming):
            self._abandon(key)

    def _failed(self, key: _Key, error: Exception) -> Stored:
        if key in self._incoming and is_lack_of_room(error):
            self._without_room.append(self._incoming[key].destination)
        self._abandon(key)
        if is_lack_of_room(error):
            return self._finish(key, NO_ROOM)
        reason = str(error) or type(error).__name__
        return self._finish(key, reason, is_damaged=isinstance(error, DamagedSegment))

    def _finish(self, key: _Key, reason: str, *, is_damaged: bool = False) -> Stored:
        stored = Stored(session=key[1], transfer=key[2], reason=reason, is_damaged=is_damaged)
        self._finished[key] = stored
        return stored

    def _abandon(self, key: _Key) -> None:
        self._copying.pop(key, None)
        self._syncing.discard(key)
        incoming = self._incoming.pop(key, None)
        self._heard_at.pop(key, None)
        if incoming is not None:
            incoming.abort()


def _received(key: _Key, bytes_here: int) -> Received:
    return Received(session=key[1], transfer=key[2], bytes_here=bytes_here)


def _not_readable(key: _Key) -> NotReadable:
    return NotReadable(session=key[1], transfer=key[2])
