"""Fetches parts from several holders at once, so that neither a slow holder nor a part's end idles the link.

Theory
------
Each *stream* is a thread with a connection of its own. It takes the first waiting part, and reads it from the
holder that the fewest other streams read from. So quick holders deliver more.

=========  ==================================================  =============================================
a part is  until                                               then it is
=========  ==================================================  =============================================
waiting    a stream is free                                    running
waiting    each of its holders was tried, or is resting        dropped
running    its bytes have the record's digest                  arrived, as a file
running    its holder lacks it, or falls silent and rests      waiting
running    its file cannot be written                          dropped, with all that wait
any        it is added with another digest                     removed; the new one is waiting
=========  ==================================================  =============================================

Streams only save time. They raise nothing and wait for no peer: the caller fetches a dropped part itself,
with its own patience, and so meets the error.

Starts threads, and writes files.
"""

from __future__ import annotations

import io
import os
import signal
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import count, islice
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from mapreduce.system.whole_files import discard
from p2p.client.contact import Addresses
from p2p.client.job_client import JobClient
from p2p.client.results import ResultGone
from p2p.messages import jobs as q

if TYPE_CHECKING:
    from p2p.client.results import PartClient


STREAMS = 3
REST_S = 10.0  # of a silent holder
STOP_WAIT_S = 0.5  # a thread that waits for a silent peer ends by itself later
# Fewer bytes in fewer parts take about as long as the handshakes of new connections.
LEAST_BYTES = 4 << 20
LEAST_PARTS = 16


def are_worth_streams(rows: Sequence[q.PartRow]) -> bool:
    """Whether streams would fetch these parts sooner than one connection that is open already."""
    sizes = [row.size_bytes for row in rows if row.size_bytes]
    return len(sizes) >= LEAST_PARTS or (len(sizes) > 1 and sum(sizes) >= LEAST_BYTES)


def connector(client: JobClient) -> Callable[[], JobClient]:
    """Return what makes further clients of the same ring. They give up at once in an outage."""
    return lambda: JobClient(client.keys, Addresses.of(client.addresses, client.contact.sibling()))


def start_thread(work: Callable[[], None]) -> threading.Thread:
    """Start a thread that takes no signals, so that the main thread can still hold them back."""

    def run() -> None:
        signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGINT, signal.SIGTERM, signal.SIGHUP))
        work()

    thread = threading.Thread(target=run, name="ringreduce-download", daemon=True)
    thread.start()
    return thread


@dataclass(slots=True, eq=False)
class _Part:
    job: str
    row: q.PartRow
    path: str
    tried: set[str] = field(default_factory=set)
    is_wanted: bool = True
    has_arrived: bool = False


class _Unwanted(Exception):
    """Ends the reading of a part that was removed."""


class _PartFile(io.BufferedWriter):
    def __init__(self, part: _Part) -> None:
        super().__init__(io.FileIO(part.path, "w"))
        self._part = part

    def write(self, data: Any, /) -> int:
        if not self._part.is_wanted:
            raise _Unwanted
        return super().write(data)


class PartStreams:
    """The parts of one result that are on their way into a directory. Any thread may use it.

    Args:
        connect: It makes the client of a stream.
        directory: It takes the files. They stay there after `close`.

    Attributes:
        cannot_write: Writing a file has failed since the last `add`.
    """

    def __init__(self, connect: Callable[[], PartClient], directory: str) -> None:
        self.cannot_write = False
        self._connect = connect
        self._directory = directory
        self._changed = threading.Condition()
        self._parts: dict[int, _Part] = {}
        self._waiting: dict[int, _Part] = {}
        self._readers: Counter[str] = Counter()  # of each holder
        self._rests_until: dict[str, float] = {}
        self._file_numbers = count()
        self._threads: list[threading.Thread] = []
        self._is_closed = False

    @property
    def has_waiting(self) -> bool:
        """Whether a stream that ends its part finds another."""
        return bool(self._waiting)

    def known(self) -> dict[int, bytes]:
        """Return the digest of each part that has arrived, or is on its way."""
        with self._changed:
            return {number: part.row.digest for number, part in self._parts.items()}

    def add(self, job: str, rows: Iterable[q.PartRow]) -> None:
        """Have those parts fetched that are not empty, unless they are known with the same digest."""
        with self._changed:
            self.cannot_write = False
            for row in rows:
                known = self._parts.get(row.part)
                if known is not None and known.row.digest == row.digest:
                    known.job, known.row = job, row  # its holders may have changed
                    continue
                if known is not None:
                    self._remove(known)
                if row.attempt and row.size_bytes and not self._is_closed:
                    self._parts[row.part] = self._waiting[row.part] = _Part(job, row, self._new_path(row))
            while len(self._threads) < min(STREAMS, len(self._waiting) + self._readers.total()):
                self._threads.append(start_thread(self._stream))
            self._changed.notify_all()

    def path_of(self, row: q.PartRow) -> str | None:
        """Wait for a part that was added, and return its file; None if it was dropped, or is empty."""
        with self._changed:
            part = self._parts.get(row.part)
            while part is not None and part.is_wanted and not part.has_arrived:
                self._changed.wait()
            return part.path if part is not None and part.is_wanted else None

    def forget(self, row: q.PartRow) -> None:
        """Leave the file of a part that has arrived to the caller, whatever is added later."""
        with self._changed:
            self._parts.pop(row.part, None)

    def clear(self) -> None:
        """Remove all parts."""
        with self._changed:
            for part in list(self._parts.values()):
                self._remove(part)

    def close(self) -> None:
        """Stop fetching. No file is made afterwards."""
        with self._changed:
            self._is_closed = True
            for part in [part for part in self._parts.values() if not part.has_arrived]:
                self._remove(part)
            self._changed.notify_all()
        deadline = time.monotonic() + STOP_WAIT_S
        for thread in self._threads:
            thread.join(max(0.0, deadline - time.monotonic()))

    def _new_path(self, row: q.PartRow) -> str:
        return os.path.join(self._directory, f"part-{row.part:05d}.{next(self._file_numbers)}")

    def _remove(self, part: _Part) -> None:
        if part.is_wanted:
            part.is_wanted = False
            del self._parts[part.row.part]
            self._waiting.pop(part.row.part, None)
            discard(part.path)
            self._changed.notify_all()

    # ---- on a stream's thread ------------------------------------------------------------------------------

    def _stream(self) -> None:
        client = None
        holder = ""
        try:
            while parts := self._next(holder):
                holder, batch = parts
                try:
                    client = client or self._connect()
                    self._fetch(client, holder, batch)
                except Exception as error:  # the caller meets it again, or would wait for ever
                    self._note_failure(holder, error)
                self._settle(holder, batch)
        finally:
            if client is not None:
                client.close()

    def _next(self, last_holder: str) -> tuple[str, list[_Part]] | None:
        """Wait for work, and return a holder with one part, or with several small ones."""
        with self._changed:
            while not self._is_closed:
                first = next(iter(self._waiting.values()), None)
                if first is None:
                    self._changed.wait()
                    continue
                now = time.monotonic()
                untried = [one for one in first.row.holders if one not in first.tried]
                able = [one for one in untried if self._rests_until.get(one, 0.0) <= now]
                if not able or self.cannot_write:
                    self._remove(first)
                    continue
                # A connection that was used last has found its pace.
                holder = min(able, key=lambda one: (self._readers[one], one != last_holder))
                batch = self._batch_of(first, holder)
                for part in batch:
                    del self._waiting[part.row.part]
                    part.tried.add(holder)
                self._readers[holder] += 1
                return holder, batch
        return None

    def _batch_of(self, first: _Part, holder: str) -> list[_Part]:
        if first.row.size_bytes > q.SMALL_PART_BYTES:
            return [first]
        return [
            part
            for part in islice(self._waiting.values(), q.SMALL_PARTS_AT_A_TIME)
            if part.row.size_bytes <= q.SMALL_PART_BYTES and part.job == first.job
            if holder in part.row.holders and holder not in part.tried
        ]

    def _fetch(self, client: PartClient, holder: str, batch: list[_Part]) -> None:
        rows = [replace(part.row, holders=(holder,)) for part in batch]  # ranges keep their own holders
        small = client.read_small_parts(batch[0].job, rows)
        for part, row in zip(batch, rows, strict=True):
            with suppress(_Unwanted, ResultGone):
                with self._opened(part) as file:
                    if row.part in small:
                        file.write(small[row.part])
                    else:
                        client.write_part(part.job, row, file, rounds=1)
                part.has_arrived = True

    def _opened(self, part: _Part) -> _PartFile:
        with self._changed:
            if not part.is_wanted:
                raise _Unwanted
            return _PartFile(part)

    def _note_failure(self, holder: str, error: Exception) -> None:
        with self._changed:
            if isinstance(error, OSError):
                self.cannot_write = True
            else:
                self._rests_until[holder] = time.monotonic() + REST_S

    def _settle(self, holder: str, batch: list[_Part]) -> None:
        with self._changed:
            self._readers[holder] -= 1
            again = {part.row.part: part for part in batch if part.is_wanted and not part.has_arrived}
            if again:
                self._waiting = again | self._waiting
            self._changed.notify_all()
