"""Field types for messages, with their size limits.

Incoming data is untrusted. Each field declares its maximum size, and the codec rejects anything larger before
building an object. A limit may grow but never shrink: stored data may hold any value it allowed.

A peer writes ids and addresses into log lines and tables, so they hold no spaces and no control characters.
Patterns end with ``\\Z``, as ``$`` would let a trailing newline pass.
"""

from __future__ import annotations

from typing import Annotated, Final, NewType, TypeVar

from msgspec import Meta

T = TypeVar("T")

NodeId = NewType("NodeId", str)
"""A peer's permanent id. It survives restarts and address changes."""

_WORD: Final = r"\A[\x21-\x7e]+\Z"
_WORD_OR_NOTHING: Final = r"\A[\x21-\x7e]*\Z"

UInt = Annotated[int, Meta(ge=0)]
"""Up to 2**64 - 1, which is what msgpack carries."""

_LARGEST: Final = 1.7976931348623157e308  # the largest finite float

Finite = Annotated[float, Meta(ge=-_LARGEST, le=_LARGEST)]
"""Neither an infinity nor NaN."""

Text = Annotated[str, Meta(max_length=1_024)]
Key = Annotated[str, Meta(max_length=128, pattern=_WORD_OR_NOTHING)]
"""Names a register."""

Address = Annotated[str, Meta(max_length=255, pattern=_WORD)]
MemberId = Annotated[NodeId, Meta(max_length=64, pattern=_WORD)]
MaybeNode = Annotated[NodeId, Meta(max_length=64, pattern=_WORD_OR_NOTHING)]
"""A node id, or "" for none, as for a job without a leader."""

DiskId = Annotated[str, Meta(max_length=64, pattern=_WORD_OR_NOTHING)]

PAGE_BREAK: Final = b"\xc1\xf5page\xfa\xc1"
"""Marks where long bytes are best cut into pages, so that only those that change are sent and saved."""
MAX_PAGED_BYTES: Final = 128 << 20
Paged = Annotated[bytes, Meta(max_length=MAX_PAGED_BYTES)]

Few = Annotated[tuple[T, ...], Meta(max_length=64)]
"""A short tuple, such as a group's members or the holders of an output."""

Many = Annotated[tuple[T, ...], Meta(max_length=4_096)]
Most = Annotated[tuple[T, ...], Meta(max_length=16_384)]
"""The longest tuple allowed: all members, tasks or partitions."""
