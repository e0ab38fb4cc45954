"""Limits: of the fields of questions and answers (see `membership.bounds`), and of what is remembered."""

from __future__ import annotations

from collections import OrderedDict
from typing import Annotated, TypeVar

from msgspec import Meta

from membership.bounds import Few

CHUNK_BYTES = 512 << 10
MAX_BLOCKS = 16_384
MAX_NAME_CHARS = 512
MAX_PATH_BYTES = 4_096

Chunk = Annotated[bytes, Meta(max_length=CHUNK_BYTES)]
Addresses = Few[Annotated[str, Meta(max_length=255, pattern=r"\A[\x21-\x7e]*\Z")]]
Paths = Annotated[tuple[Annotated[str, Meta(max_length=4_096)], ...], Meta(max_length=16_384)]
CountOrNone = Annotated[int, Meta(ge=-1)]
"""-1: not known, or nothing."""

AnyStage = Annotated[int, Meta(ge=-2, le=1 << 16)]
"""Of a segment: -1 holds a job's spec, -2 a block of a file."""

FileId = Annotated[str, Meta(pattern=r"\A[0-9a-f]{40}\Z", max_length=40)]
FileName = Annotated[str, Meta(max_length=MAX_NAME_CHARS)]
Version = Annotated[int, Meta(ge=0, le=1 << 62)]
"""Of a name; one more must still be a number that can be sent."""

BlockCount = Annotated[int, Meta(ge=0, le=MAX_BLOCKS)]
BlockBits = Annotated[bytes, Meta(max_length=MAX_BLOCKS // 8)]
"""Bit i of the little-endian number is block i."""

Replicas = Annotated[int, Meta(ge=1, le=8)]
State = Annotated[bytes, Meta(max_length=16)]
"""A digest by which two peers compare what they have."""


KeyT = TypeVar("KeyT")
ValueT = TypeVar("ValueT")


class Recent(OrderedDict[KeyT, ValueT]):
    """A mapping of at most `most` keys; the one that was set longest ago goes first."""

    def __init__(self, most: int) -> None:
        super().__init__()
        self._most = most

    def __setitem__(self, key: KeyT, value: ValueT) -> None:
        super().__setitem__(key, value)
        self.move_to_end(key)
        if len(self) > self._most:
            self.popitem(last=False)
