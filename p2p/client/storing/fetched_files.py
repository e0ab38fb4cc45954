"""Writes the files that `get` fetches. Each gets its name only when all of it is on the disk.

Whole files wait under hidden names, so that many are synced together. The next `get` removes those that a
killed one has left.

Shell: writes, syncs and renames files.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import BinaryIO, Self

from mapreduce.errors import UsageError
from mapreduce.system.drafts import draft_in
from mapreduce.system.output_syncs import sync_output
from mapreduce.system.whole_files import renamed

# These bound the extra room that replacing takes, and what a killed process leaves behind.
MAX_WAITING_FILES = 1000
MAX_WAITING_BYTES = 64 << 20


class FetchedFiles:
    """Some files. When a `with` block ends, the whole ones are on the disk under their names.

    Args:
        shown: Errors call the files by this name.

    Raises:
        UsageError: a file cannot be made or written.
    """

    def __init__(self, shown: str) -> None:
        self._shown = shown
        self._waiting: list[str] = []
        self._waiting_bytes = 0
        self._renames = ExitStack()
        self._in_folder: dict[str, str] = {}  # one file of each folder that has got any

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._rename_waiting()
        with _writing(self._shown):
            sync_output(self._in_folder.values())

    @contextmanager
    def open(self, path: str) -> Iterator[BinaryIO]:
        """Open a file, of which nothing is left if the block fails.

        A symbolic link is followed, and an existing file keeps its mode. A pipe or device is written
        directly, since a rename would replace it with a file.
        """
        with _writing(path), ExitStack() as rename:
            mode = None
            with suppress(FileNotFoundError):
                mode = os.stat(path).st_mode
            if mode is not None and not stat.S_ISREG(mode):
                with open(path, "wb") as file:
                    yield file
                return
            target = os.path.realpath(path) if os.path.islink(path) else path
            hidden = rename.enter_context(renamed(target, draft_in(os.path.dirname(target), "get")))
            with open(hidden, "wb") as file:
                if mode is not None:
                    with suppress(OSError):  # some file systems have no modes
                        os.fchmod(file.fileno(), stat.S_IMODE(mode))
                yield file
                self._waiting_bytes += file.tell()
            self._waiting.append(hidden)
            self._in_folder[os.path.dirname(target)] = target
            self._renames.push(rename.pop_all())
        if len(self._waiting) >= MAX_WAITING_FILES or self._waiting_bytes >= MAX_WAITING_BYTES:
            self._rename_waiting()

    def _rename_waiting(self) -> None:
        waiting, self._waiting = self._waiting, []
        self._waiting_bytes = 0
        with _writing(self._shown), self._renames:  # a failure removes the files instead
            sync_output(waiting, with_names=False)


@contextmanager
def whole_file(path: str) -> Iterator[BinaryIO]:
    """Open a single one of `FetchedFiles`."""
    with FetchedFiles(path) as files, files.open(path) as file:
        yield file


@contextmanager
def _writing(path: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise UsageError(f"{path}: it cannot be written: {error.strerror or error}") from None
