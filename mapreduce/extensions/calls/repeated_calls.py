"""What a standard worker runs for a call whose pool has left the ring. It imports nothing of the engine.

Shell: runs user code, and redirects what it prints.
"""

from __future__ import annotations

import os
import sys
import tempfile
import zlib
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, NamedTuple


class Shown(NamedTuple):
    """The length and checksum of the standard output that the script has shown of an unfinished call."""

    size_bytes: int = 0
    checksum: int = 0

    def extended(self, data: bytes) -> Shown:
        """Return it with further output."""
        return Shown(self.size_bytes + len(data), zlib.crc32(data, self.checksum))

    def begins(self, printed: bytes) -> bool:
        """Whether some output begins with it."""
        return Shown().extended(printed[: self.size_bytes]) == self


def run_chunk(function: Callable[..., object], chunk: Sequence[Any], is_starred: bool) -> list[object]:
    """As that of `mapreduce.extensions.calls.pickling`, but the standard pickler finds it by its name."""
    return [function(*item) if is_starred else function(item) for item in chunk]


def run_after_shown(shown: Shown, call: Callable[[], object]) -> tuple[bool, bool, object]:
    """Run a call, and print only what follows the output that was shown of its lost attempt.

    Returns:
        Whether it has printed that again, whether it has returned, and its result or exception.
    """
    _flush()
    own_output = os.dup(1)
    with tempfile.TemporaryFile() as file, open(own_output, "wb") as output:
        os.dup2(file.fileno(), 1)
        try:
            ending = True, call()
        except Exception as error:
            ending = False, error
        finally:
            _flush()
            os.dup2(own_output, 1)
        file.seek(0)
        printed = file.read()
        is_repeated = shown.begins(printed)
        output.write(printed[shown.size_bytes :] if is_repeated else printed)
    return is_repeated, *ending


def _flush() -> None:
    with suppress(AttributeError, OSError, ValueError):  # the stream is missing or closed
        sys.stdout.flush()
