"""One session's folder on this peer: it takes turns between the client's updates and harvests.

The folder's life is one generator, which the peer's loop resumes in each turn. It yields while it waits for
its thread, which does all disk work, for blobs, or for room in the channel. So updates, harvests and undoing
never overlap. `p2p.extensions.shares.peer.gate` argues why results and files stay consistent.

An attempt begins only while no update is pending, at the generation that it needs or a later one.

A full disk cuts files short as a crash does, so the unsettled changes are undone then too. If that is
impossible, or the disk fails, the folder gives up. Its channel closes, and the client fills a new folder.

*A folder that vanishes deletes nothing.* It gives up in the same way. A cleaner removes files before their
folder, so a look that finds deletions which no call has claimed goes on until they have stopped.

When the mounts of read-only paths break, the unsettled attempts run again
(`p2p.extensions.shares.peer.readonly.mounts`).

This module starts a thread.
"""

from __future__ import annotations

import os
import shutil
from collections import deque
from collections.abc import Callable, Generator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import TypeVar

from mapreduce.engines.protocol.failures import NO_ROOM
from mapreduce.errors import Cause, describe_os_error
from mapreduce.system.sharing.watcher import PathStatus
from p2p.blobs import Extent, consists_of
from p2p.blocks import AFTER, AFTER_BYTES, BEFORE, RingPath, attempt_of, block_count
from p2p.extensions.calls.peer.channel import WINDOW_BYTES, Channel
from p2p.extensions.calls.peer.obstacles import sendable
from p2p.extensions.shares.peer.gate import Gate, Look
from p2p.extensions.shares.peer.harvests import MAX_NAMED, Harvest
from p2p.extensions.shares.peer.kept.folder_reuse import FolderReuse, KeptFolder
from p2p.extensions.shares.peer.origins import digest_of
from p2p.extensions.shares.peer.readonly.mounts import MAX_FAILURES, Mounts
from p2p.extensions.shares.peer.tree import FolderFailed, Tree, has_same_content
from p2p.extensions.shares.peer.updates import Update
from p2p.extensions.shares.peer.workers import ShareWorkers
from p2p.files.blobs.extent_copies import ExtentCopies
from p2p.messages import shares as s
from p2p.messages.readonly import Mounted, NeedsCopy
from p2p.messages.shares import Entry
from p2p.storage.entries import WHOLE
from p2p.storage.reserve import RESERVE_BYTES
from p2p.storage.room import StoreFull
from p2p.storage.segments import FILE_STAGE, whole_output
from p2p.tasks.events import RunnerEvent

MAX_PENDING_ENTRIES = 4_000_000
MIN_POLL_S = 0.001
MAX_POLL_S = 0.05
MAX_LOST_BLOBS = 16_384
DELETIONS_PAUSE_S = 0.02
MAX_DELETION_PAUSES = 500
# With less free space a write has probably failed. The peer may have released its reserve since then.
EXHAUSTED_BYTES = 2 * RESERVE_BYTES

Value = TypeVar("Value")
Steps = Generator[None, None, Value]


@dataclass(eq=False, repr=False)
class Folder:
    """A peer's working folder for one session, with its channel to the client.

    Args:
        reuse: It begins and ends the tree.
        interrupt: It cancels attempts, so that they run again, for this reason and cause.
        predecessor: It is the closing of an earlier folder at the same location.

    Attributes:
        mounts: None if nothing is read-only, or the folder has copies of it.
        problem_cause: It is the cause of the problem that `problem_for` returns.
        due_at: It says when to call `advance`, even if nothing arrives.
        is_resting: It waits for its client's next pool.
    """

    _tree: Tree
    reuse: FolderReuse
    channel: Channel[s.FromFolder, s.ToFolder]
    workers: ShareWorkers
    _copies: ExtentCopies
    _interrupt: Callable[[set[s.Writer], str, Cause], None]
    _predecessor: Future[KeptFolder | None] | None = None
    mounts: Mounts | None = None

    def __post_init__(self) -> None:
        self.gate: Gate[RunnerEvent] = Gate()
        self.problem_cause = Cause.OTHER
        self.due_at = inf
        self.is_resting = False
        self._problem = ""
        self._requests: deque[s.MakeBlob | s.AskLook] = deque()
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="shared folder")
        self._arriving: dict[bytes, s.Entry] = {}
        self._pending: dict[bytes, s.Entry] = {}
        self._generation = s.Generation(0)
        self._confirmed: frozenset[int] | None = None  # from the first manifest until it is applied
        self._has_manifest = False
        self._needs_update = False
        self._is_current = False
        self._is_remounting = False
        self._harvests = 0
        self._owes_idle_look = False
        self._left_open: tuple[bytes, ...] = ()
        self._now = 0.0
        self._life = self._live()

    def take_entries(self, message: s.Entries) -> None:
        """Keep entries until their generation is complete."""
        for entry in message.entries:
            relative_path(entry.path)
            self._arriving[entry.path] = entry
        if len(self._arriving) + len(self._pending) > MAX_PENDING_ENTRIES:
            raise FolderFailed(f"a shared folder takes at most {MAX_PENDING_ENTRIES:,} files at once")

    def take_generation(self, generation: s.Generation) -> None:
        """Have the entries applied, together with any that an earlier generation has left."""
        self._pending |= self._arriving
        self._arriving = {}
        self._generation = generation
        self.is_resting = False
        if not self._has_manifest and not generation.problem:
            self._has_manifest = True
            self._confirmed = frozenset(generation.confirmed)
        self._ask_for_update()

    def take_request(self, request: s.MakeBlob | s.AskLook) -> None:
        """Have a request answered in its turn."""
        self._requests.append(request)
        self.is_resting |= isinstance(request, s.AskLook) and request.rests

    @property
    def has_links(self) -> bool:
        """See `Places`."""
        return self._tree.places.has_links

    def owe_look(self) -> None:
        """A worker has exited in order, and may have written files meanwhile."""
        self._owes_idle_look = True

    def problem_for(self, generation: int) -> str:
        """Say why work that needs this generation is declined; "" if it is not."""
        return self._problem if generation <= self._generation.number else ""

    def admits(self, generation: int) -> bool:
        """Whether work that needs this generation may begin."""
        has_mounts = self.mounts is None or (self.mounts.is_serving and not self._is_remounting)
        is_sound = not self.gate.is_in_doubt and has_mounts
        return self._is_current and self._generation.number >= generation and is_sound

    def begin(self, writer: s.Writer) -> None:
        """An attempt is about to run."""
        self.gate.begin(writer)
        self._owes_idle_look = True

    def hand_over(self, writer: s.Writer) -> None:
        """An attempt gets a lock, so it may rely on the files as they are now."""
        self._tree.caught_up[writer] = self._generation.number

    def advance(self, now: float) -> None:
        """Go on as far as possible without waiting. After any exception the folder must be closed."""
        self._now = now
        next(self._life)

    def close(self, *, keeps: bool) -> Future[KeptFolder | None]:
        """End the workers, and begin to remove the files, or to seal them for a later run."""
        self._life.close()
        self.workers.kill()
        self._tree.places.release()  # at once, since the script's next pool may need the same paths
        if self.mounts is not None:
            self.mounts.disconnect()
            self._thread.submit(self.mounts.stop)
        # The next run may mount where the copies are.
        sealing = self._thread.submit(partial(self.reuse.close, keeps=keeps and not self._tree.has_copies))
        self._thread.shutdown(wait=False)
        return sealing

    def _live(self) -> Steps[None]:
        if self._predecessor is not None:
            yield from self._on_thread(self._predecessor.result)
        stock = yield from self._on_thread(self.reuse.open)
        self.channel.send(stock)
        if self.mounts is not None:
            yield from self._mount_or_copy(self.mounts)
        while True:
            if self.mounts is not None and self.mounts.failure is not None:
                yield from self._mount_again(self.mounts)
            if self._needs_look():
                yield from self._look()
            if self._needs_update and not self.gate.is_in_doubt:
                yield from self._update()
            if self._requests:
                yield from self._answer(self._requests.popleft())
            if not self._needs_look() and not self._needs_update and not self._requests:
                yield from self._await_input()

    def _on_thread(self, work: Callable[[], Value]) -> Steps[Value]:
        future = self._thread.submit(work)
        yield from self._poll_while(lambda: not future.done())
        return future.result()

    def _poll_while(self, is_waiting: Callable[[], bool]) -> Steps[None]:
        """Wait for something that does not wake the loop, and notice it about a tenth late."""
        began_at = self._now
        while is_waiting():
            self.due_at = self._now + min(MAX_POLL_S, MIN_POLL_S + (self._now - began_at) / 10)
            yield

    def _await_input(self) -> Steps[None]:
        self.due_at = inf
        yield

    # ---- read-only paths -----------------------------------------------------------------------------------

    def _mount_or_copy(self, mounts: Mounts) -> Steps[None]:
        self._tree.mount_points = mounts.without_holes
        refusal = yield from self._mount(mounts)
        if refusal is not None:
            yield from self._on_thread(mounts.remove_points)
            self._tree.expect_copies()
            self.mounts = None
        yield from self._on_thread(self._tree.watcher.changes)  # no task has made these
        self.channel.send(refusal or Mounted())

    def _mount(self, mounts: Mounts) -> Steps[NeedsCopy | None]:
        for _ in range(MAX_FAILURES):
            yield from self._on_thread(partial(mounts.start, mounts.connect()))
            yield from self._poll_while(mounts.is_starting)
            if mounts.is_serving:
                yield from self._on_thread(mounts.note_for_workers)
                return None
            mounts.disconnect()
            yield from self._on_thread(mounts.stop)
            if mounts.refusal is not None:
                return mounts.refusal
        return NeedsCopy(mounts.problem)

    def _mount_again(self, mounts: Mounts) -> Steps[None]:
        reason = f"a read-only path cannot be read: {mounts.problem}"
        self._is_remounting = True
        self._report_of(mounts)
        self._interrupt(self.gate.unsettled(), reason, Cause.OTHER)  # deaths too: a memory map gives SIGBUS
        self.workers.kill()
        mounts.disconnect()
        yield from self._on_thread(mounts.stop)
        yield from self._undo(reason)
        if refusal := (yield from self._mount(mounts)):
            raise FolderFailed(f"it cannot mount read-only paths any more: {refusal.reason}")
        # A worker that was checking its job was not killed, and has the dead mounts.
        yield from self._poll_while(self.workers.are_checking)
        self.workers.kill()
        yield from self._poll_while(self.workers.are_exiting)
        self._is_remounting = False

    def _check_mounts(self) -> Steps[bool]:
        """Return whether the mounts have been sound until now. They are then current too."""
        mounts = self.mounts
        if mounts is None:
            return True
        mounts.begin_check()
        yield from self._poll_while(mounts.is_checking)
        if not mounts.is_serving:
            yield from self._mount_again(mounts)
            return False
        self._report_of(mounts)
        return True

    def _report_of(self, mounts: Mounts) -> None:
        if mounts.report(self.gate.writers()):
            self._send_empty_harvest()

    # ---- from the client -----------------------------------------------------------------------------------

    def _ask_for_update(self) -> None:
        self._needs_update = True
        self._is_current = False
        self._problem = ""

    def _answer(self, request: s.MakeBlob | s.AskLook) -> Steps[None]:
        if isinstance(request, s.AskLook):
            if request.rests:
                self.workers.kill()
                yield from self._poll_while(self.workers.are_exiting)
            while not (yield from self._look()):
                pass
            self.channel.send(s.Looked(self._tree.places.is_displaced))
            return
        blob = request.entries[0].blob
        try:
            source = BlobSource(self._tree, request.entries)
            yield from self._on_thread(source.verify)
            for block in range(source.block_count):
                header, body = yield from self._on_thread(partial(source.segment, block))
                storing = self._copies.store_block(source.blob, block, header, body, self._now)
                with closing(storing):
                    yield from self._poll_while(partial(next, storing, False))
        except (OSError, SourceChanged, StoreFull):
            self.channel.send(s.BlobMade(blob, is_stored=False))
        else:
            self.channel.send(s.BlobMade(blob, is_stored=True))

    def _update(self) -> Steps[None]:
        generation = self._generation
        entries = self._pending
        self._pending = {}
        self._needs_update = False
        self._problem = generation.problem
        self.problem_cause = Cause.OTHER
        if self._confirmed is not None:
            entries |= yield from self._on_thread(partial(self.reuse.corrections, entries, self._confirmed))
            self._confirmed = None
        update = Update(self._tree, entries.values(), generation, frozenset(self.gate.running))
        try:
            answer = yield from self._apply(update, generation.number)
        except OSError as error:
            answer = s.UpdateFailed(generation.number, sendable(describe_os_error(error)))
        if isinstance(answer, s.UpdateFailed):
            yield from self._on_thread(update.discard)
            self._pending = entries | self._pending
            if not answer.lost_blobs and not self._needs_update:
                self._problem = f"the shared files cannot be stored: {answer.reason}"
        else:
            yield from self._check_mounts()
            self._is_current = not self._needs_update and not generation.problem
        self.channel.send(answer)

    def _apply(self, update: Update, generation: int) -> Steps[s.Updated | s.UpdateFailed]:
        wanted = yield from self._on_thread(partial(_wanted_extents, update))
        if wanted:
            copy = self._copies.begin(wanted, self._now)
            try:
                yield from self._poll_while(lambda: not copy.is_done)
            finally:
                self._copies.cancel(copy)
            if copy.is_lost:
                blobs = sorted(map(str, {extent.blob for extent, _ in wanted}))
                return s.UpdateFailed(generation, sendable(copy.problem), tuple(blobs[:MAX_LOST_BLOBS]))
            if copy.problem:
                self.problem_cause = Cause.NO_ROOM if copy.problem == NO_ROOM else Cause.OTHER
                return s.UpdateFailed(generation, sendable(copy.problem))
        yield from self._on_thread(update.apply)
        return s.Updated(generation)

    # ---- to the client -------------------------------------------------------------------------------------

    def _needs_look(self) -> bool:
        if self.gate.needs_look:
            return True
        return self._owes_idle_look and not self.gate.running and not self.workers.are_busy()

    def _look(self) -> Steps[bool]:
        """Return whether the look has counted."""
        gate = self.gate
        look = gate.look()
        were_busy = self.workers.are_busy()
        has_changes = yield from self._collect()
        yield from self._poll_while(self.workers.are_exiting)
        if not (yield from self._check_mounts()) or not gate.counts(look):
            return False
        if self.mounts is not None and look.writers - look.running:
            self.mounts.note_result()
        is_idle = gate.was_idle(look) and not were_busy
        if has_changes and shutil.disk_usage(self._tree.root).free < EXHAUSTED_BYTES:
            yield from self._undo(f"a shared file cannot be written: {NO_ROOM}", Cause.NO_ROOM)
        elif has_changes and gate.is_in_doubt:
            yield from self._undo("another worker has died while shared files were being written")
        else:
            yield from self._harvest(look, is_idle=is_idle)
        return True

    def _collect(self) -> Steps[bool]:
        has_changes = yield from self._on_thread(self._tree.collect)
        for _ in range(MAX_DELETION_PAUSES):
            if not self._tree.has_found_unclaimed_deletion:
                break
            yield from self._pause(DELETIONS_PAUSE_S)
            has_changes = yield from self._on_thread(self._tree.collect)
        return has_changes

    def _pause(self, seconds: float) -> Steps[None]:
        until = self._now + seconds
        yield from self._poll_while(lambda: self._now < until)

    def _harvest(self, look: Look, *, is_idle: bool) -> Steps[None]:
        if is_idle:
            self._owes_idle_look = False
        writers = self.gate.writers()
        running = writers - (look.writers - look.running)
        harvest = Harvest(self._tree, self._harvests + 1, writers, running, is_idle=is_idle)
        has_news = self._tree.has_news or (is_idle and self._tree.strays)
        while has_news and not harvest.is_done:
            while self.channel.backlog_bytes > WINDOW_BYTES:
                yield from self._await_input()
            messages = yield from self._on_thread(harvest.step)
            for message in messages:
                self.channel.send(message)
        if not harvest.is_empty:
            self._harvests += 1
        self._announce_left_open(look)
        self._tree.drop_claims(running)
        self.gate.settle(look, self._harvests, frozenset(harvest.deferred))
        if harvest.must_repeat:
            self.gate.look_again()

    def _announce_left_open(self, look: Look) -> None:
        kept_by_workers = self.workers.files_kept_open() if self._tree.unsettled else set()
        # An attempt that has ended since the look began is not settled yet, so it counts as running.
        unsettled_writers = self.gate.writers() - (look.writers - look.running)
        paths = self._tree.left_open(unsettled_writers, kept_by_workers)
        left_open = tuple(map(os.fsencode, paths[:MAX_NAMED]))
        has_new_path = not set(left_open).issubset(self._left_open)
        if left_open != self._left_open:
            self._left_open = left_open
            self.channel.send(s.FilesLeftOpen(left_open))
        if has_new_path:
            self._send_empty_harvest()

    def _send_empty_harvest(self) -> None:
        """Results take another channel. This keeps them behind what was sent so far."""
        self._harvests += 1
        self.channel.send(s.HarvestBegan(()))
        self.channel.send(s.Harvested(self._harvests))

    def _undo(self, reason: str, cause: Cause = Cause.OTHER) -> Steps[None]:
        self._interrupt(self.gate.undo(), reason, cause)
        if self._left_open:  # undoing would silently drop what finished attempts have written
            raise FolderFailed(reason)
        self.workers.kill()
        yield from self._poll_while(self.workers.are_exiting)
        restoring = yield from self._on_thread(self._tree.undo)
        if restoring is None:
            raise FolderFailed(reason)
        if restoring:
            self._pending = {entry.path: entry for entry in restoring} | self._pending
            self._ask_for_update()
        self.gate.settle(self.gate.look(), self._harvests)


def relative_path(encoded: bytes) -> str:
    """Decode a client's path.

    Raises:
        FolderFailed: it is not a normalised path within the folder.
    """
    path = os.fsdecode(encoded)
    is_outside = os.path.isabs(path) or os.pardir in path.split("/")
    if is_outside or "\0" in path or path != os.path.normpath(path):
        raise FolderFailed(f"{path[:200]!a} is not a path within the shared folder")
    return path


def _wanted_extents(update: Update) -> list[tuple[Extent, str]]:
    wanted = []
    for entry, staged in update.prepare().items():
        blob = RingPath.parse(entry.blob)
        if blob is None or not blob.block_bytes or entry.offset + entry.size_bytes > blob.size_bytes:
            raise FolderFailed("a shared file is in no blob")
        wanted.append((Extent(blob, entry.offset, entry.size_bytes, entry.digest), staged))
    return wanted


# -- blobs ----------------------------------------------------------------------------------------------
#
# Reads a blob from the files of a shared folder, so that other peers get them without the client's help.
#
# A blob's id follows from the digests of its files, and all peers trust it. So the files are hashed before
# the first block is made, and must keep their status until the last one is.
#
# This section reads files.


class SourceChanged(Exception):
    """The folder does not have the blob's content any more."""


class BlobSource:
    """The files of one blob. Its methods raise `SourceChanged` or `OSError`."""

    def __init__(self, tree: Tree, entries: Sequence[Entry]) -> None:
        blob = RingPath.parse(entries[0].blob)
        if blob is None:
            raise SourceChanged
        self.blob = blob
        self.block_count = block_count(blob.size_bytes, blob.block_bytes)
        self._tree = tree
        self._entries = entries
        self._statuses: dict[str, PathStatus] = {}

    def verify(self) -> None:
        """Check that the files have their digests, and make up the blob."""
        has_size = self.blob.size_bytes == sum(entry.size_bytes for entry in self._entries)
        if not has_size or not consists_of(self.blob, [entry.digest for entry in self._entries]):
            raise SourceChanged
        for entry in self._entries:
            path = os.fsdecode(entry.path)
            is_known = self._tree.version(path).digest == entry.digest and path not in self._tree.unsettled
            if not is_known or entry.blob != str(self.blob):
                raise SourceChanged
            with self._tree.open_unnoticed(path) as file:
                status = self._statuses[path] = PathStatus.of(os.fstat(file.fileno()))
                digest = digest_of(file, status.size)
            if (digest, status.size) != (entry.digest, entry.size_bytes):
                raise SourceChanged

    def segment(self, block: int) -> tuple[bytes, bytes]:
        """Return the header and the body of a block's segment; see `p2p.blocks`."""
        start = block * self.blob.block_bytes
        end = start + self.blob.block_bytes
        pieces = {
            WHOLE: self._read(start, end),
            BEFORE: self._read(start - 1, start),
            AFTER: self._read(end, end + AFTER_BYTES),
        }
        return whole_output(self.blob.file, FILE_STAGE, block, attempt_of(block), pieces)

    def _read(self, start: int, end: int) -> bytes:
        chunks = []
        offset = 0
        for entry in self._entries:
            first = max(0, start - offset)
            length = min(entry.size_bytes, end - offset) - first
            offset += entry.size_bytes
            if length > 0:
                chunks.append(self._read_file(os.fsdecode(entry.path), first, length))
        return b"".join(chunks)

    def _read_file(self, path: str, offset: int, length: int) -> bytes:
        verified = self._statuses[path]
        with self._tree.open_unnoticed(path) as file:
            file.seek(offset)
            data = file.read(length)
            status = PathStatus.of(os.fstat(file.fileno()))
        if not has_same_content(verified, status) or status.ctime_ns != verified.ctime_ns:
            raise SourceChanged
        return data
