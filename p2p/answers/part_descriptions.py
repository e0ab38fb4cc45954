"""Tells a publisher what only a holder can know of a result's parts (`p2p.client.receiving.held_parts`).

That is the digests of their blocks, and the layout of CSV and Parquet. Threads read one part after another, a
block at a time. A request is answered when its parts are read, or after `HOLD_S`; the client then asks again.
If it does not, the reading ends.

This module reads files.
"""

from __future__ import annotations

import io
import os
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from math import inf
from typing import Any

import xxhash

from mapreduce.records.inputs.positions import PositionedFile
from mapreduce.records.outputs.part_layouts import layout_in
from mapreduce.records.outputs.styles import style_of
from p2p.blocks import AFTER_BYTES, block_count
from p2p.bounds import MAX_BLOCKS
from p2p.core.service import Effect, Origin, Reply, Service
from p2p.messages.deliveries import DeliveredPart, DeliveryIs, DescribeParts, HeldPart
from p2p.storage.file_ranges import FileRange, read_ranges
from p2p.storage.io_threads import Step
from p2p.storage.segments import COPY_BYTES, DamagedSegment
from p2p.storage.store import Store
from p2p.transport.interface import Connection

HOLD_S = 1.0
LEASE_S = 30.0
MAX_REQUESTS = 16
_UNKNOWN = DeliveredPart(size_bytes=0)

_Reading = Step[DeliveredPart | None]


@dataclass(slots=True)
class _Request:
    """`steps` fills `parts`. `step` is under way until all are there. `asker` waits for an answer."""

    steps: Iterator[_Reading]
    parts: list[DeliveredPart] = field(default_factory=list)
    step: _Reading | None = None
    asker: tuple[Connection, int] | None = None
    asked_at: float = 0.0
    is_over: bool = False

    @property
    def can_go_on(self) -> bool:
        return not self.is_over and (self.step is None or self.step.is_over)

    @property
    def due_at(self) -> float:
        if self.can_go_on:
            return -inf
        return self.asked_at + (HOLD_S if self.asker else LEASE_S)


class PartDescriptions(Service):
    """The service that describes the parts in one store."""

    handles = frozenset({DescribeParts})

    def __init__(self, store: Store) -> None:
        self._store = store
        self._requests: dict[str, _Request] = {}

    def receive(self, question: DescribeParts, origin: Origin, now: float) -> Sequence[Effect]:
        """Begin to read the parts, unless the request is known."""
        if origin.connection is None:
            return ()
        if question.delivery not in self._requests:
            if len(self._requests) >= MAX_REQUESTS:
                refusal = DeliveryIs(number=question.number, is_over=True, error="it reads other results")
                return [Reply(origin.connection, refusal)]
            parts: list[DeliveredPart] = []
            self._requests[question.delivery] = _Request(self._steps(question, parts), parts)
        request = self._requests[question.delivery]
        request.asker = origin.connection, question.number
        request.asked_at = now
        return self.tick(now)

    def tick(self, now: float) -> Sequence[Effect]:
        """Take one step of each request that can, and answer."""
        answers = []
        for name, request in list(self._requests.items()):
            if request.can_go_on:
                request.step = next(request.steps, None)
                request.is_over = request.step is None
            if request.asker is None:
                if now >= request.asked_at + LEASE_S:
                    del self._requests[name]
            elif request.is_over or now >= request.asked_at + HOLD_S:
                connection, number = request.asker
                request.asker = None
                parts = tuple(self._requests.pop(name).parts) if request.is_over else ()
                answers.append(
                    Reply(connection, DeliveryIs(number=number, is_over=request.is_over, parts=parts))
                )
        return answers

    def next_deadline(self) -> float:
        """See `Service.next_deadline`."""
        return min((request.due_at for request in self._requests.values()), default=inf)

    def _steps(self, question: DescribeParts, found: list[DeliveredPart]) -> Iterator[_Reading]:
        """Yield each step of the threads, and expect it to be over when the next is asked for."""
        blocks = 0
        for part in question.parts:
            blocks += block_count(part.size_bytes, part.block_bytes)
            stored = self._find(part) if blocks <= MAX_BLOCKS else None
            if stored is None:
                found.append(_UNKNOWN)
                continue
            reading = _reading(stored, part, question.style)
            described = None
            try:
                while described is None:
                    step = self._store.threads.run(partial(next, reading), stored.length)
                    yield step
                    described = step.result()
            except (DamagedSegment, OSError):
                self._store.suspects.doubted.add(stored.path)
            except Exception:  # the publisher reads that part itself, and reports what is wrong with it
                pass
            found.append(described or _UNKNOWN)

    def _find(self, part: HeldPart) -> FileRange | None:
        try:
            located = self._store.find_own(part.job, part.stage, part.attempt)
        except OSError:
            return None
        if located is None or located.length != part.size_bytes:
            return None
        return FileRange(located.path, located.offset, located.length)


def _reading(stored: FileRange, part: HeldPart, style: str) -> Iterator[DeliveredPart | None]:
    """Yield None after each block, and then the description."""
    digests = []
    for pair in block_digests(stored, part.digest, part.block_bytes):
        digests.append(pair)
        yield None
    with io.BufferedReader(PartFile(stored)) as file:
        layout = layout_in(file, style_of(style))
    yield DeliveredPart(size_bytes=stored.length, schema=layout, digests=b"".join(digests))


# -- part digests ---------------------------------------------------------------------------------------
#
# Finds the digests under which a stored part becomes the blocks of a file (`p2p.files.block_puts`).
#
# A reader must be able to verify each block alone, so the record's digest of the whole part is not enough.
#
# This section reads files.


def block_digests(part: FileRange, digest: bytes, block_bytes: int) -> Iterator[bytes]:
    """Yield two digests for each block: of the block alone, and of it with the bytes around it.

    Raises:
        DamagedSegment: after the last block, if the part does not have this digest.
        OSError: it cannot be read.
    """
    whole = xxhash.xxh3_128()
    for start in range(0, part.length, block_bytes):
        end = min(part.length, start + block_bytes)
        alone = xxhash.xxh3_128()
        body = xxhash.xxh3_128(b"".join(_chunks(part, max(0, start - 1), start)))
        for chunk in _chunks(part, start, end):
            for one in (whole, alone, body):
                one.update(chunk)
        body.update(b"".join(_chunks(part, end, min(part.length, end + AFTER_BYTES))))
        yield alone.digest() + body.digest()
    if whole.digest() != digest:
        raise DamagedSegment(f"{part.path} is damaged")


def _chunks(part: FileRange, start: int, end: int) -> Iterator[bytes]:
    return read_ranges([FileRange(part.path, part.offset + start, end - start)], COPY_BYTES)


class PartFile(PositionedFile):
    """A part within its segment, as a file of its own."""

    def __init__(self, part: FileRange) -> None:
        super().__init__()
        self._part = part

    def _whole_size(self) -> int:
        return self._part.length

    def readinto(self, buffer: Any) -> int:
        """Read at the position."""
        wanted = max(0, min(len(buffer), self._part.length - self._position))
        with open(self._part.path, "rb", buffering=0) as file:
            data = os.pread(file.fileno(), wanted, self._part.offset + self._position)
        buffer[: len(data)] = data
        self._position += len(data)
        return len(data)
