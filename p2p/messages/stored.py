"""Values that outlive a process: job specs in segments, job records in votes.

Theory
------
A stored value is a version and a msgspec body::

    0xC1, format, the fields as a msgpack list

Its fields change as those of messages do (`p2p.messages.wire`): a new one goes last and has a default, so
that every release reads what an earlier one wrote, and an earlier one reads what a later one wrote.  The
format number only grows when that is not enough, and then every release still reads all lower ones.

Release 0.1 wrote the body alone.  No msgpack value begins with 0xC1, which tells the two apart, and the
fields that it knew stand in the same order.

A value from a later release is not damaged. It raises `NewerFormat` and must not be deleted.

File names that are not valid text are strings with lone surrogates.  msgspec refuses them, so a value that
holds one goes through msgpack, which gives the same bytes for everything else.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property
from typing import Any, Final, Generic, TypeVar

import msgpack
import msgspec
from msgspec import DecodeError, MsgspecError, Raw, Struct, ValidationError

from p2p.errors import MalformedFrame, NewerFormat

MARK: Final = 0xC1

StructT = TypeVar("StructT", bound=Struct)

_BINARY = (bytes, bytearray, memoryview)


def format_of(data: bytes) -> int:
    """Return the format that a stored value names; 0 if it names none."""
    return data[1] if len(data) > 1 and data[0] == MARK else 0


@dataclass(eq=False)
class Stored(Generic[StructT]):
    """Packs and unpacks one type of stored value.

    Args:
        name: Messages call the type by this name.
        newest: This format is written. All formats up to it are read.
        max_bytes: Values above this length are not read.
    """

    kind: type[StructT]
    name: str
    newest: int
    max_bytes: int

    @cached_property
    def _decoder(self) -> msgspec.msgpack.Decoder[StructT]:
        return msgspec.msgpack.Decoder(self.kind)

    def pack(self, value: StructT) -> bytes:
        """Encode a value.

        Raises:
            MalformedFrame: it holds what msgpack cannot carry.
        """
        head = bytes((MARK, self.newest))
        try:
            try:
                return head + msgspec.msgpack.encode(value)
            except UnicodeEncodeError:
                plain = msgspec.to_builtins(value, builtin_types=_BINARY)
                packed: bytes = msgpack.packb(plain, unicode_errors="surrogatepass")
                return head + packed
        except (ValueError, OverflowError, TypeError) as error:
            raise MalformedFrame(f"{self.name} cannot be packed: {error}") from None

    def unpack(self, data: bytes) -> StructT:
        """Decode and check what `pack` gave, here or in another release.

        Raises:
            NewerFormat: a later release wrote it in a form that this one does not read.
            MalformedFrame: for any bytes that are not a valid value.
        """
        if len(data) > self.max_bytes:
            raise MalformedFrame(f"{len(data):,} bytes, at most {self.max_bytes:,} are read")
        body = memoryview(data)
        if data and data[0] == MARK:
            if format_of(data) > self.newest:
                raise NewerFormat(self.name, data[1], self.newest)
            body = body[2:]
        try:
            # Skip over the data without building it, to check that no declared length exceeds it.
            msgspec.msgpack.decode(body, type=Raw)
            try:
                return self._decoder.decode(body)
            except ValidationError:
                raise
            except DecodeError:  # a string that is not UTF-8
                return self._decode_with_surrogates(body)
        except (MsgspecError, ValueError, RecursionError) as error:
            raise MalformedFrame.of(self.kind, error) from None

    def _decode_with_surrogates(self, body: memoryview) -> StructT:
        plain: Any = msgpack.unpackb(
            body, use_list=False, strict_map_key=True, unicode_errors="surrogatepass", max_ext_len=0
        )
        return msgspec.convert(plain, self.kind, builtin_types=_BINARY)
