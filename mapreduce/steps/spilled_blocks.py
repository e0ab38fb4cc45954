"""Holds the right rows of a join's hot key on disk. Each left row of that key reads them again.

That costs no more than the output does, which has a row for each of them too.

Shell: writes a temporary file.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator

from mapreduce.context import task

_HEAD = struct.Struct("<BQ")


class SpilledBlocks:
    """Encoded blocks in a file without a name, in the directory of the running task."""

    def __init__(self) -> None:
        import tempfile  # few tasks need it

        self._file = tempfile.TemporaryFile(dir=task._directory or None)  # noqa: SIM115  # see `close`

    def add(self, form: int, data: bytes | memoryview) -> None:
        """Append a block. None may follow once blocks are read."""
        self._file.write(_HEAD.pack(form, len(data)))
        self._file.write(data)

    def __iter__(self) -> Iterator[tuple[int, bytes]]:
        """Yield the blocks as they were added."""
        self._file.seek(0)
        while head := self._file.read(_HEAD.size):
            form, size_bytes = _HEAD.unpack(head)
            yield form, self._file.read(size_bytes)

    def close(self) -> None:
        """Remove the file."""
        self._file.close()
