"""Large pieces of calls' pickles: side files that are named by their content, so that each travels once.

A file lasts while a call holds its `LargeValue`, or while it is among the last few.

Shell: writes files.
"""

from __future__ import annotations

import os
import threading
from collections import deque
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from weakref import WeakValueDictionary

from xxhash import xxh3_128_hexdigest

from mapreduce.plan import OWN_SIDE_FILE
from mapreduce.system.changes.locks import own_folders
from mapreduce.system.work_directory import WorkDirectory

RECENT = 16


@dataclass(eq=False)
class LargeValue:
    """A large piece of a pickle, whose file lasts while this object is held.

    `uses` counts how often pickles have named it.
    """

    digest: str
    path: str
    size_bytes: int
    uses: int = 0


class LargeValues:
    """The files that hold the large values of one executor."""

    def __init__(self, temp_dir: str | None) -> None:
        self._work = WorkDirectory(temp_dir)
        own_folders.add(self._work.path)
        self._held: WeakValueDictionary[str, LargeValue] = WeakValueDictionary()
        self._recent: deque[LargeValue] = deque(maxlen=RECENT)
        self._written: set[str] = set()
        self._writing = threading.Lock()

    def add(self, data: memoryview, name: str = "", *, lingers: bool = True) -> LargeValue:
        """Write a file, unless there is an equal one. A file with a `name` is used by one call only.

        With `lingers`, it stays for later calls while it is among the last few.
        """
        digest = name or xxh3_128_hexdigest(data)
        path = os.path.join(self._work.path, digest)
        with self._writing:
            value = self._held.setdefault(digest, LargeValue(digest, path, data.nbytes))
            if digest not in self._written:
                with open(value.path, "wb") as file:
                    file.write(data)
                self._written.add(digest)
            if lingers and not name and value not in self._recent:
                self._recent.append(value)
            return value

    def side_files(self, values: Iterable[LargeValue]) -> dict[str, str]:
        """Return a job's side files. The values must be held until it has ended."""
        return {OWN_SIDE_FILE + value.digest: value.path for value in values}

    def sweep(self, *, also_recent: bool = False) -> None:
        """Remove the files that nothing holds."""
        with self._writing:
            if also_recent:
                self._recent.clear()
            for digest in self._written.difference(self._held):
                self._written.remove(digest)
                with suppress(FileNotFoundError):
                    os.unlink(os.path.join(self._work.path, digest))

    def close(self) -> None:
        """Remove all files."""
        self._held.clear()
        self.sweep(also_recent=True)
        own_folders.discard(self._work.path)
        self._work.remove()
