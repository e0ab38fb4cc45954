"""Tells how far a task is in its input as that is stored, for showing progress.

A split's size counts stored bytes, but readers count uncompressed ones. So each decompressor announces
itself here, and the bytes that a task takes from it are scaled by the compression that it has met so far.

A split of a Parquet file reads the row groups that begin in it, which may be far larger than itself. Its
reader announces that too, or the task would seem to be nearly done, and nobody would share its rows.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol


class Stream(Protocol):
    """What is asked of a decompressing stream, also after it is closed."""

    def tell(self) -> int:
        """Return how many uncompressed bytes it has given out."""

    def stored_share(self) -> float:
        """Return the stored bytes for each uncompressed one."""


class StoredPosition:
    """Follows the one attempt that this process runs. Any thread may ask it.

    Attributes:
        extra_bytes: The attempt reads so many more stored bytes than its split has; it may be negative.
    """

    def __init__(self) -> None:
        self.follow(None)

    def follow(self, bytes_before: Callable[[str], int | None] | None) -> None:
        """Begin with another attempt, or with none.

        Args:
            bytes_before: Given the name of the file that the attempt reads now, it returns the uncompressed
                bytes that the attempt has read. For other names, it returns None.
        """
        self._bytes_before = bytes_before
        self.extra_bytes = 0
        # The latest stream, with the uncompressed and the stored bytes before it.
        self._latest: tuple[Stream, int, float] | None = None

    def opened(self, name: str, stream: Stream) -> None:
        """Take note of a new stream, if the attempt's input comes from it."""
        plain_bytes = self._bytes_before(name) if self._bytes_before else None
        if plain_bytes is not None:
            self._latest = stream, plain_bytes, self.stored_bytes(plain_bytes)

    def resized(self, name: str, extra_bytes: int) -> None:
        """Take note of a split's real size, if it is the attempt's input."""
        if self._bytes_before and self._bytes_before(name) is not None:
            self.extra_bytes = extra_bytes

    def stored_bytes(self, plain_bytes: int) -> float:
        """Return how many stored bytes hold so many of the attempt's first uncompressed ones."""
        if (latest := self._latest) is None:
            return plain_bytes
        stream, plain_before, stored_before = latest
        since = max(0, plain_bytes - plain_before)
        inside = min(since, stream.tell())  # the others are from uncompressed files behind it
        return stored_before + inside * stream.stored_share() + since - inside


stored_position = StoredPosition()
