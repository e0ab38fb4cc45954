"""Syncs segments that must survive a power cut before they are acknowledged.

Theory
------
Whatever a `put`, a `submit` or a finished job reports as done must survive a power cut of all peers. Blocks,
specs and parts of results are therefore synced before their copy counts. So is whatever replaces the tapes of
a slow task, since it may stand for days of calls; its sender says so (`syncs_first`). Other tapes are synced
some seconds later (`p2p.storage.store`), and other map outputs never. After a power cut, damaged ones
are detected by their digests, removed and recomputed.

Syncing a large file is slow and must not block the peer's loop, so `SyncThread` uses a separate thread. It
takes all waiting files as a batch and syncs each directory once per batch. Files are synced concurrently,
since the file system can commit them together. The loop collects the results with `take_finished`.
`SyncAtOnce` does the same synchronously, for tests, simulations and tiny files.

    file synced  ->  file gets its name  ->  directories synced  ->  the loop admits the segment

The directories are the job's, which names the file, and the store's, which names the job's. A job's segments
share one sync of the second: it is left out once an earlier segment's has ended, until the job's directory is
removed or found missing (`p2p.storage.store`).

This module syncs and renames files, and has a thread.
"""

from __future__ import annotations

import contextlib
import os
import queue
import threading
from collections import deque
from collections.abc import Callable, Sequence
from typing import BinaryIO, TypeVar

from mapreduce.system.durable import sync, sync_directory
from mapreduce.system.failpoints import failpoint
from mapreduce.system.whole_files import discard

# What a step yields in place of a number of bytes while it only waits for the disk.
SYNCING = -1

MAX_SIDE_BY_SIDE = 8

ItemT = TypeVar("ItemT")


class Syncing:
    """One file that is being synced.

    Args:
        file: It must be open, and is closed once it is synced. With None, only the name is synced.
        path: The file ends up with this name.
        temporary: The file has this name now. It is "" if the file already has the final one.
        has_durable_folder: The name of the file's directory is on disk already.

    Attributes:
        is_over: The sync has ended. The file's bytes and name are on disk, unless `error` is set.
        is_unwanted: The write was cancelled, so the file is removed when the sync ends.
    """

    __slots__ = ("error", "file", "has_durable_folder", "is_over", "is_unwanted", "path", "temporary")

    def __init__(
        self, file: BinaryIO | None, path: str, temporary: str = "", *, has_durable_folder: bool = False
    ) -> None:
        self.has_durable_folder = has_durable_folder
        self.file = file
        self.path = path
        self.temporary = temporary
        self.error: OSError | None = None
        self.is_over = False
        self.is_unwanted = False

    def end(self) -> None:
        """Mark the sync as ended, and remove the file if it failed or was cancelled."""
        self.is_over = True
        if self.is_unwanted or self.error is not None:
            discard(*filter(None, (self.temporary, self.path)))
            with contextlib.suppress(OSError):  # the directory may hold other segments
                os.rmdir(os.path.dirname(self.path))


class SyncAtOnce:
    """Syncs within the call."""

    is_busy = False

    def begin(self, one: Syncing) -> None:
        """Start syncing a file. `is_over` becomes true now or in a later `take_finished`."""
        _sync([one])
        one.end()

    def take_finished(self) -> None:
        """Set `is_over` on the syncs that have ended."""

    def close(self) -> None:
        """Finish what is under way."""


class SyncThread:
    """Syncs in a thread that begins with the first file.

    Args:
        wake: It is called in that thread after each batch.
    """

    def __init__(self, wake: Callable[[], None] = lambda: None) -> None:
        self._wake = wake
        self._waiting: queue.SimpleQueue[Syncing | None] = queue.SimpleQueue()
        self._finished: deque[Syncing] = deque()
        self._thread: threading.Thread | None = None
        self._under_way = 0

    def begin(self, one: Syncing) -> None:
        """Start syncing a file. `is_over` becomes true now or in a later `take_finished`."""
        if self._thread is None:
            self._thread = threading.Thread(target=self._run, name="sync", daemon=True)
            self._thread.start()
        self._under_way += 1
        self._waiting.put(one)

    def take_finished(self) -> None:
        """Set `is_over` on the syncs that have ended."""
        while self._finished:
            self._finished.popleft().end()
            self._under_way -= 1

    @property
    def is_busy(self) -> bool:
        """Whether any file is under way."""
        return self._under_way > 0

    def close(self) -> None:
        """Finish what is under way."""
        if self._thread is not None:
            self._waiting.put(None)
            self._thread.join()
            self._thread = None
        self.take_finished()

    def _run(self) -> None:
        ends = False
        while not ends:
            batch = [self._waiting.get()]
            with contextlib.suppress(queue.Empty):
                while True:
                    batch.append(self._waiting.get_nowait())
            ends = None in batch
            files = [one for one in batch if one is not None]
            _sync(files)
            self._finished.extend(files)
            self._wake()


Syncs = SyncAtOnce | SyncThread


def give_name(temporary: str, path: str) -> None:
    """Make a whole segment visible.

    Raises:
        OSError: the disk refuses.
    """
    failpoint("store.rename")
    os.rename(temporary, path)


def side_by_side(
    act: Callable[[ItemT], None], items: Sequence[ItemT], threads: int = MAX_SIDE_BY_SIDE
) -> list[OSError | None]:
    """Run a blocking disk operation on several items concurrently.

    Returns:
        The error for each item, or None if it succeeded.
    """
    failed: list[OSError | None] = [None] * len(items)
    waiting = deque(range(len(items)))

    def work() -> None:
        with contextlib.suppress(IndexError):
            while True:
                number = waiting.popleft()
                try:
                    act(items[number])
                except OSError as error:
                    failed[number] = error

    helpers = [
        threading.Thread(target=work, name="sync beside", daemon=True)
        for _ in range(min(len(items), threads) - 1)
    ]
    for helper in helpers:
        helper.start()
    work()
    for helper in helpers:
        helper.join()
    return failed


def _sync_file(one: Syncing) -> None:
    if one.file is not None:
        with one.file as file:
            sync(file.fileno())


def _sync(files: Sequence[Syncing]) -> None:
    directories: dict[str, list[Syncing]] = {}
    for one, failure in zip(files, side_by_side(_sync_file, files), strict=True):
        try:
            if failure is not None:
                raise failure
            if one.temporary:
                give_name(one.temporary, one.path)
        except OSError as error:
            one.error = error
            continue
        directory = os.path.dirname(one.path)
        directories.setdefault(directory, []).append(one)
        if not one.has_durable_folder:
            directories.setdefault(os.path.dirname(directory), []).append(one)
    # One file's two directories share a journal commit, so a second thread would only cost its start.
    failures = side_by_side(sync_directory, list(directories), min(len(files), MAX_SIDE_BY_SIDE))
    for path, failure in zip(directories, failures, strict=True):
        if failure is not None:
            for one in directories[path]:
                one.error = failure
