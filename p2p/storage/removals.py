"""Removes files and folders without making the peer's loop wait for the disk.

Theory
------
Freeing a file's blocks and cached pages takes about a millisecond for each megabyte. Renaming it takes a
twentieth of a millisecond at any size. So the loop renames, and a thread removes what was renamed.

- **The name is free at once.** The thread sees only `removed-N`, so it cannot hit a new file of the old name.
- **A crash brings nothing back.** `removed-N` is in a folder that the peer empties when it starts.
- **Space is freed later.** Code that would refuse or evict data for lack of space calls `wait` first.
- **The caller removes in place** if the rename fails, as on a full disk, or if `MAX_PENDING` are queued. It
  thus still gets the errors of a read-only disk.
- **Holes** are punched by the same thread, under the file's own name. That name must never be used again.

This module renames and removes files, and starts a thread.
"""

from __future__ import annotations

import os
import queue
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from mapreduce.system.sparse_files import Span, punch_holes
from p2p.storage.work_folders import remove_folder

REMOVED_PREFIX: Final = "removed-"
MAX_PENDING: Final = 256


class Removals:
    """The removals of one peer. Only its loop calls the methods.

    Args:
        directory: Files wait there for the thread. With None they are removed in place.
    """

    def __init__(self, directory: str | None) -> None:
        self._directory = directory
        self._waiting: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self._thread: threading.Thread | None = None
        self._begun = 0
        self._ended = 0  # only the thread writes it

    @property
    def pending(self) -> int:
        """How many removed files, folders and ranges still take space."""
        return self._begun - self._ended

    def remove_file(self, path: str) -> None:
        """Remove a file. Raises `OSError` as `os.unlink` does."""
        if not self._hand_over(path):
            os.unlink(path)

    def remove_folder(self, path: str) -> None:
        """Remove a folder, if it exists, as far as possible."""
        if not self._hand_over(path):
            remove_folder(path)

    def punch(self, path: str, spans: Sequence[Span]) -> None:
        """Free ranges of a file, as far as possible."""
        if self._has_thread():
            self._begin(partial(punch_holes, path, spans))
        else:
            punch_holes(path, spans)

    def wait(self) -> None:
        """Return when all space has been freed. The thread ends, and the next removal starts another."""
        if self._thread is not None:
            self._waiting.put(None)
            self._thread.join()
            self._thread = None

    def _hand_over(self, path: str) -> bool:
        if self._directory is None or not self._has_thread():
            return False
        aside = os.path.join(self._directory, f"{REMOVED_PREFIX}{self._begun}")
        try:
            os.rename(path, aside)
        except OSError:
            return False
        self._begin(partial(_remove, aside))
        return True

    def _has_thread(self) -> bool:
        """Start the thread if need be; return whether it takes more work."""
        if self._directory is None or self.pending >= MAX_PENDING:
            return False
        if self._thread is None:
            thread = threading.Thread(target=self._run, name="removals", daemon=True)
            try:
                thread.start()
            except RuntimeError:  # the system has no thread left
                return False
            self._thread = thread
        return True

    def _begin(self, work: Callable[[], None]) -> None:
        self._begun += 1
        self._waiting.put(work)

    def _run(self) -> None:
        for work in iter(self._waiting.get, None):
            with suppress(OSError, RecursionError):  # the peer's next start tries again
                work()
            self._ended += 1


def _remove(path: str) -> None:
    if os.path.isdir(path):
        remove_folder(path)
    else:
        os.unlink(path)


IN_PLACE: Final = Removals(None)
