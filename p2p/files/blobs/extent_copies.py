"""Copies data that is stored on the ring into local files: large values, shared files, side files, packages.

A *blob* is a ring file without a name (`p2p.blobs`). An *extent* is the range of a blob that holds one file's
bytes. A caller starts a copy with `ExtentCopies.begin`, and polls the result until it is done.

A copy goes blob by blob, a few at a time. The missing blocks are fetched from other peers, so they cross the
client's link only once. A thread then verifies them and writes the files. A damaged block is removed and
fetched again. Each blob is pinned until its files are written, and may then make room for the later ones.

An extent that is an archive goes to a function instead of a path. After damage, that function is called anew.

This module starts threads, which read and write files.
"""

from __future__ import annotations

import io
import os
import threading
from collections import Counter, deque
from collections.abc import Callable, Generator, Iterable
from dataclasses import dataclass, field
from functools import partial
from math import inf
from typing import IO, Any

from mapreduce.engines.protocol.failures import NO_ROOM
from mapreduce.errors import describe_os_error
from mapreduce.records.inputs.partial_files import BlockDamaged, BlockNotHere, Pieces, pieces_path
from mapreduce.records.inputs.positions import PositionedFile
from mapreduce.system.whole_files import create_private
from p2p.blobs import Extent
from p2p.blocks import RingPath, attempt_of
from p2p.bounds import MAX_BLOCKS
from p2p.core.arrivals import JobArrivals
from p2p.core.context import Context
from p2p.core.part import JobPart
from p2p.files.block_replicator import BlockReplicator
from p2p.storage.pieces import pieces_here
from p2p.storage.segments import FILE_STAGE
from p2p.storage.store import Store

BLOBS_AT_A_TIME = 8  # of one copy
FETCHES_AT_A_TIME = 16  # of one blob; a holder's transfers take turns, so more would all be late
MAX_THREADS = 4  # for files, and as many for archives, which may take minutes
MAX_TRIES = 3
STORE_BYTES = 8 << 20  # in one turn of the peer's loop
POLL_S = 0.003
SLOW_POLL_S = 0.02
SLOW_AFTER_S = 0.2  # in which no thread has begun
COPY_BYTES = 1 << 20

Target = str | Callable[[IO[bytes]], object]
"""The path of a new file, or a function that unpacks the extent. It runs in a thread, and may seek."""


@dataclass(slots=True, eq=False)
class _BlobCopy:
    """The files of one copy that come from one blob. The thread sets `error`."""

    path: RingPath
    targets: list[tuple[Extent, Target]]
    unpacks: bool
    tries: int = 0
    lacking: set[int] = field(default_factory=set)
    unasked: deque[int] = field(default_factory=deque)  # of the lacking blocks
    thread: threading.Thread | None = None
    error: Exception | None = None


@dataclass(slots=True, eq=False)
class ExtentCopy:
    """Files on their way. After a failure or cancellation, their owner removes them once it `is_done`.

    Attributes:
        problem: It says why the copy failed, and is "" otherwise.
        is_lost: The copy failed because no peer has one of its blocks. The client must send that again.
        leaves_reserve: The copy fails if its files would use the space that the store keeps free.
    """

    problem: str = ""
    is_lost: bool = False
    leaves_reserve: bool = True
    is_stopped: bool = False
    waiting: deque[_BlobCopy] = field(default_factory=deque)
    active: list[_BlobCopy] = field(default_factory=list)

    @property
    def is_done(self) -> bool:
        """Whether nothing more will be written."""
        return not self.waiting and not self.active


@dataclass(eq=False, repr=False)
class ExtentCopies(JobPart):
    """The copies under way on one peer. Their owners bound their number."""

    _context: Context
    _store: Store
    _arrivals: JobArrivals
    _blocks: BlockReplicator

    def __post_init__(self) -> None:
        self._copies: list[ExtentCopy] = []
        self._threads: Counter[bool] = Counter()  # by whether they unpack
        self._thread_began_at = -inf
        self._poll_at = inf

    def begin(
        self, targets: Iterable[tuple[Extent, Target]], now: float, *, leaves_reserve: bool = True
    ) -> ExtentCopy:
        """Begin to write each extent to the target beside it. Missing parents of files are made."""
        by_blob: dict[RingPath, list[tuple[Extent, Target]]] = {}
        for extent, target in targets:
            if not _is_valid(extent):
                return ExtentCopy(problem="its bytes are in no file of the ring")
            by_blob.setdefault(extent.blob, []).append((extent, target))
        copy = ExtentCopy(leaves_reserve=leaves_reserve)
        for path, files in by_blob.items():
            blob = _BlobCopy(path, files, unpacks=any(callable(target) for _, target in files))
            self._blocks.cache.pin(blob, [path])
            copy.waiting.append(blob)
        self._copies.append(copy)
        self._poll_at = now
        return copy

    def store_block(
        self, blob: RingPath, block: int, header: bytes, body: bytes, now: float
    ) -> Generator[bool, None, None]:
        """Store a block that was made on this peer, in steps. It yields True while it is not done.

        Raises:
            OSError, StoreFull: there is no room.
        """
        self._blocks.use(blob.file, now)
        if self._blocks.holds(blob.file, block):
            return
        incoming = self._store.receive(header)
        try:
            for start in range(0, len(body), STORE_BYTES):
                if start:
                    yield True
                incoming.write(memoryview(body)[start : start + STORE_BYTES])
            incoming.finish()
            while not incoming.is_stored():
                yield True
        finally:
            incoming.abort()

    def cancel(self, copy: ExtentCopy) -> None:
        """Stop a copy. It is done when its threads have noticed."""
        copy.is_stopped = True
        for blob in (*copy.waiting, *copy.active):
            self._blocks.cache.unpin(blob)
        copy.waiting.clear()
        copy.active = [blob for blob in copy.active if blob.thread is not None]

    def tick(self, now: float) -> None:
        """Notice the threads that have ended, and begin the next fetches and threads."""
        for copy in self._copies:
            for blob in list(copy.active):
                if blob.thread is not None and not blob.thread.is_alive():
                    self._written(copy, blob, now)
        for copy in self._copies:
            self._advance(copy, now)
        self._copies = [copy for copy in self._copies if not copy.is_done]
        pause_s = POLL_S if now - self._thread_began_at < SLOW_AFTER_S else SLOW_POLL_S
        self._poll_at = now + pause_s if self._threads.total() else inf

    def next_deadline(self) -> float:
        """See `JobPart.next_deadline`."""
        return self._poll_at

    def _advance(self, copy: ExtentCopy, now: float) -> None:
        while copy.waiting and len(copy.active) < BLOBS_AT_A_TIME:
            blob = copy.waiting.popleft()
            copy.active.append(blob)
            self._fetch(copy, blob, now)
        ready = [blob for blob in copy.active if not blob.lacking and blob.thread is None]
        for blob in ready:
            if not copy.is_stopped and self._threads[blob.unpacks] < MAX_THREADS:
                self._write(copy, blob, now)

    def _fetch(self, copy: ExtentCopy, blob: _BlobCopy, now: float) -> None:
        file = blob.path.file
        blob.tries += 1
        self._blocks.use(file, now)
        needed = {block for extent, _ in blob.targets for block in extent.blocks}
        blob.lacking = {block for block in needed if not self._blocks.holds(file, block)}
        if copy.leaves_reserve:
            is_full = self._store.is_full(_size_bytes(blob))
        else:  # the store would refuse the blocks, so their holders need not send them
            is_full = bool(blob.lacking) and self._store.is_full()
        if is_full:
            self._fail(copy, NO_ROOM)
            return
        blob.unasked = deque(sorted(blob.lacking))
        self._fetch_next(copy, blob, now)

    def _fetch_next(self, copy: ExtentCopy, blob: _BlobCopy, now: float) -> None:
        file = blob.path.file
        others = sorted(self._context.member_ids() - {self._context.me})
        while blob.unasked and len(blob.lacking) - len(blob.unasked) < FETCHES_AT_A_TIME:
            block = blob.unasked.popleft()
            if self._blocks.holds(file, block):
                blob.lacking.discard(block)
                continue
            holders = self._blocks.holders(file, block)  # of a new file they may be unknown yet
            whom = sorted(others, key=holders.__contains__, reverse=True)
            sought = partial(self._fetched, copy, blob, block)
            self._arrivals.want(file, FILE_STAGE, attempt_of(block), whom, sought, now)

    def _fetched(self, copy: ExtentCopy, blob: _BlobCopy, block: int, reason: str, now: float) -> None:
        if copy.is_stopped:
            return
        self._poll_at = now
        if reason == NO_ROOM:
            self._fail(copy, NO_ROOM)
        elif reason:
            copy.is_lost = True
            self._fail(copy, "its bytes are on no running peer")
        else:
            self._blocks.use(blob.path.file, now)
            blob.lacking.discard(block)
            self._fetch_next(copy, blob, now)

    def _write(self, copy: ExtentCopy, blob: _BlobCopy, now: float) -> None:
        self._store.make_room(_size_bytes(blob))  # the fetched blocks may have taken it
        try:
            # Not in the thread, which could make a folder again that its owner has just removed.
            for parent in {os.path.dirname(target) for _, target in blob.targets if isinstance(target, str)}:
                os.makedirs(parent, exist_ok=True)
            pieces = pieces_path(pieces_here(self._store, blob.path, 0, -1), blob.path.size_bytes, "")
        except OSError as error:
            self._fail(copy, describe_os_error(error))
            return
        blob.error = None
        blob.thread = threading.Thread(
            target=_write_files, args=(copy, blob, pieces), name="extents", daemon=True
        )
        blob.thread.start()
        self._threads[blob.unpacks] += 1
        self._thread_began_at = now

    def _written(self, copy: ExtentCopy, blob: _BlobCopy, now: float) -> None:
        self._threads[blob.unpacks] -= 1
        blob.thread = None
        if isinstance(blob.error, BlockDamaged):
            self._store.remove_segment(str(blob.error))
        if blob.error is None or copy.is_stopped:
            copy.active.remove(blob)
            self._blocks.cache.unpin(blob)
        elif isinstance(blob.error, OSError):
            self._fail(copy, describe_os_error(blob.error))
        elif not isinstance(blob.error, BlockDamaged | BlockNotHere):
            self._fail(copy, repr(blob.error))
        elif blob.tries < MAX_TRIES:
            self._fetch(copy, blob, now)
        else:
            self._fail(copy, "its blocks are damaged here again and again")

    def _fail(self, copy: ExtentCopy, problem: str) -> None:
        copy.problem = problem
        self.cancel(copy)


def _is_valid(extent: Extent) -> bool:
    blob = extent.blob
    end = extent.offset + extent.size
    is_inside = 0 <= extent.offset <= end <= blob.size_bytes
    return is_inside and blob.size_bytes <= MAX_BLOCKS * blob.block_bytes


def _size_bytes(blob: _BlobCopy) -> int:
    return sum(extent.size for extent, _ in blob.targets)


class _ExtentFile(PositionedFile):
    """One extent of a blob. Reading it fails once its copy is stopped."""

    def __init__(self, blob: Pieces, extent: Extent, copy: ExtentCopy) -> None:
        self._blob = blob
        self._extent = extent
        self._copy = copy

    def _whole_size(self) -> int:
        return self._extent.size

    def readinto(self, target: Any) -> int:
        if self._copy.is_stopped:
            raise InterruptedError(0, "the copy was stopped")
        left = max(0, self._extent.size - self._position)
        self._blob.seek(self._extent.offset + self._position)
        count = self._blob.readinto(memoryview(target)[:left])
        self._position += count
        return count


def _write_files(copy: ExtentCopy, blob: _BlobCopy, pieces: str) -> None:
    try:
        with Pieces(pieces) as source:
            for extent, target in blob.targets:
                if copy.is_stopped:
                    return
                content = _ExtentFile(source, extent, copy)
                if callable(target):
                    target(io.BufferedReader(content))
                    continue
                with create_private(target) as file:
                    while chunk := content.read(min(extent.size, COPY_BYTES)):
                        file.write(chunk)
    except Exception as error:  # the owner must hear of it
        blob.error = error
