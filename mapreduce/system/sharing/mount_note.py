"""What a peer tells the workers of a working folder about the mounts of its read-only paths.

Shell: writes and reads a file beside the folder, and changes this process's namespaces.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import NamedTuple

_FILE = os.path.join(os.pardir, "mounts")


class MountNote(NamedTuple):
    """The note on where the read-only paths of a working folder are mounted.

    `holder` is the process whose namespace has the mounts; 0 if every process sees the paths.
    """

    holder: int

    @classmethod
    def read(cls, folder: str) -> MountNote:
        """Return the note. Raises `OSError` without one: the paths might pass for empty."""
        return cls(int(Path(folder, _FILE).read_text(encoding="ascii")))

    def write(self, folder: str) -> None:
        """Store it, before any worker enters the folder."""
        Path(folder, _FILE).write_text(str(self.holder), encoding="ascii")

    def join(self) -> None:
        """Let this process see the mounts. Raises `OSError`."""
        if self.holder:
            from mapreduce.system.sharing.mounting import join_namespace  # it loads ctypes

            join_namespace(self.holder)
