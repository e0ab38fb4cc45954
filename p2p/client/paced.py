"""Reads a part and uploads a spec at the pace of the link (`p2p.transfers.pace`).

Neither repeats a request on a connection that answers.

A job is submitted again once its inputs are on the ring. The chunks of that spec which occur in the previous
upload, such as code and side files, are only referred to.
"""

from __future__ import annotations

import os
import time
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import takewhile
from typing import Any

import xxhash
from msgspec.structs import replace

from mapreduce.system.machine import reuse_large_buffers
from mapreduce.system.warning_lines import warn
from p2p.client.connection import RENEW_S, SILENCE_S, Client
from p2p.messages import jobs as q
from p2p.transfers.chunk_codec import decompress
from p2p.transfers.pace import Flight, Pace

MAX_UPLOAD_SETBACKS = 20
COMPRESSING_TO_DECOMPRESSING = 2  # the ratio of zstd's times
# A submission is repeated every second, so over a network only a spec this small travels in it.
REPEATED_SPEC_BYTES = 16 << 10


def bytes_of(chunk: q.PartChunk) -> bytes:
    """Return a chunk's plain bytes; b"" if it is malformed."""
    return decompress(chunk.compressed, q.CHUNK_BYTES) if chunk.compressed else chunk.data


@dataclass(slots=True)
class _Unasked:
    """The parts that remain to be asked for, and the offset in the first of them."""

    rows: deque[q.PartRow]
    offset: int = 0


class PacedClient(Client):
    """A client that moves parts and specs; see `Client` for its arguments."""

    _last_upload: tuple[str, bytes] = ("", b"")

    def _read_from(
        self, address: str, job: str, row: q.PartRow, write: Callable[[bytes], Any]
    ) -> bool | None:
        """Fetch a part from one holder; False if it does not have it whole, None if it falls silent."""
        digest = xxhash.xxh3_128()

        def take(data: bytes) -> None:
            digest.update(data)
            write(data)

        had = self._stream_from(address, job, [row], take)
        if had and digest.digest() != row.digest:
            self._report_damage(address, job, row)
            return False
        return had

    def _report_damage(self, address: str, job: str, row: q.PartRow) -> None:
        """Have a holder verify its copy of a part. Otherwise the copy would count until the next scrub."""
        warn(f"the peer at {address} has sent damaged data, which is not used: check its disk")
        read = q.ReadPart(number=0, job=job, stage=row.stage, attempt=row.attempt, offset=0, most_bytes=0)
        self._ask_one(address, replace(read, is_doubted=True), q.PartChunk)

    def _stream_from(
        self, address: str, job: str, rows: Sequence[q.PartRow], write: Callable[[bytes], Any]
    ) -> bool | None:
        """Like `_read_from` for parts in a row, without a pause between them. Nothing is verified.

        No chunk that `write` gets spans two parts.
        """
        reuse_large_buffers()
        pace = self._pace(address, is_inward=True)
        self._failed.pop(address, None)
        unasked = _Unasked(deque(row for row in rows if row.size_bytes))
        waiting: dict[int, Flight] = {}  # by question, in order
        arrived: dict[int, bytes] = {}
        heard_at = time.monotonic()
        try:
            while unasked.rows or waiting:
                while unasked.rows and pace.has_room:
                    self._ask_for_next(address, job, unasked, pace, waiting)
                for message in self._arrived(RENEW_S / 4):
                    if not isinstance(message, q.PartChunk):
                        continue
                    flight = waiting.get(message.number)
                    if flight is None or message.number in arrived:  # an old answer, or a repeated one
                        continue
                    heard_at = time.monotonic()
                    asking_s = None if message.sent_at_s is None else message.sent_at_s - flight.sent_at
                    pace.arrived(flight, heard_at, asking_s)
                    # Behind a tunnel, the peer sees only its own end of the way.
                    is_idle = message.is_link_idle and not self._route().is_tunnelled
                    pace.saw_link(flight, heard_at, is_idle=is_idle)
                    data = arrived[message.number] = bytes_of(message)
                    if not message.is_here or len(data) != flight.plain_bytes:
                        return False  # nothing more would come of what is lacking
                    if message.compressed:
                        compressing_s = COMPRESSING_TO_DECOMPRESSING * (time.monotonic() - heard_at)
                        pace.shrank(len(data), len(message.compressed), compressing_s)
                    elif not flight.mark.is_raw:  # the peer has tried in vain
                        pace.shrank(len(data), len(data), 0)
                for number in list(takewhile(arrived.__contains__, waiting)):
                    del waiting[number]
                    write(arrived.pop(number))
                    heard_at = time.monotonic()  # the writer may have blocked
                if address in self._failed or time.monotonic() - heard_at > SILENCE_S + pace.grace_s:
                    self._silent.add(address)
                    return None
        finally:
            for number in waiting.keys() - arrived.keys():
                pace.dropped(waiting[number])
        self._silent.discard(address)
        return True

    def _ask_for_next(
        self, address: str, job: str, unasked: _Unasked, pace: Pace, waiting: dict[int, Flight]
    ) -> None:
        """Ask for the next chunk of the first part, and add it to `waiting`."""
        row = unasked.rows[0]
        size = min(q.CHUNK_BYTES, pace.chunk_bytes)
        read = q.ReadPart(number=0, job=job, stage=row.stage, attempt=row.attempt, offset=unasked.offset)
        question = self._numbered(replace(read, most_bytes=size, may_compress=pace.is_slow))
        size = min(size, row.size_bytes - unasked.offset)
        waiting[question.number] = pace.sent(size, size, time.monotonic())
        self._send(address, question)
        unasked.offset += size
        if unasked.offset == row.size_bytes:
            unasked.rows.popleft()
            unasked.offset = 0

    def _needs_upload(self, spec: bytes) -> bool:
        """Whether a spec is to be uploaded before it is submitted."""
        if len(spec) > q.INLINE_SPEC_BYTES:
            return True
        return len(spec) > REPEATED_SPEC_BYTES and not self._pace(self._addresses[0]).is_near

    def _upload(self, spec: bytes) -> str:
        """Upload a spec to the first peer that answers; return its name there, or "" if it is not stored."""
        name = os.urandom(16).hex()
        offset = setbacks = 0
        earlier_name, earlier = self._last_upload
        while offset < len(spec) and setbacks <= MAX_UPLOAD_SETBACKS:
            address = self._addresses[0]
            pace = self._pace(address)
            data = spec[offset : offset + min(q.CHUNK_BYTES, pace.window_bytes)]
            upload = q.Upload(number=0, upload=name, offset=offset, size_bytes=len(spec), data=b"")
            if (found_at := earlier.find(data)) >= 0:
                answer = self.ask(replace(upload, same_as=(earlier_name, found_at, len(data))), q.Uploaded)
                if answer.received <= offset:  # the peer does not have it
                    earlier = b""
            else:
                compressed = pace.compressed(data)
                upload = replace(upload, data=b"" if compressed else data, compressed=compressed)
                flight = pace.sent(len(compressed or data), len(data), time.monotonic())
                try:
                    answer = self.ask(upload, q.Uploaded, more_s=pace.grace_s)
                finally:
                    pace.arrived(flight, time.monotonic())
            # Another peer than before has nothing of it: it is sent from the beginning.
            if answer.received <= offset:
                setbacks += 1
            offset = answer.received
        if not self._pace(self._addresses[0]).is_near:
            self._last_upload = name, spec
        return name if offset >= len(spec) else ""
