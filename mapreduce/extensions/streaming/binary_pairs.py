"""Binary forms in which programs may read and write pairs, chosen by -io: `rawbytes` and `typedbytes`.

A pair is two elements, one behind the other.  A raw element is its length, in four bytes, and its bytes.  A
typed element begins with a code that says what follows:

    0 bytes, 7 text, 50 to 200 any: length, bytes       1 byte, 2 truth, 3 int, 4 long, 5 float, 6 double
    8 vector: count, elements       9 list: elements, 255       10 map: count, keys and values in turn

All numbers are big-endian.  Elements are not taken apart further than to find their ends.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator
from typing import Any, Final

_NUMBERS: Final = {1: ">b", 2: ">?", 3: ">i", 4: ">q", 5: ">f", 6: ">d"}
_BYTES = 0
_LONG = 4
_TEXT = 7
_VECTOR = 8
_LIST = 9
_MAP = 10
_END = 255


class Incomplete(Exception):
    """The data ends inside an element."""


class RawBytes:
    """Elements of bytes."""

    def of_line(self, line: bytes, key: int | bytes = 0) -> bytes:  # noqa: ARG002 - the key is empty
        """Encode an input line as a pair; its key is its offset in the file, or text."""
        return _sized(b"") + _sized(line)

    def end(self, data: bytes, start: int) -> int:
        """Return where the element ends that begins at `start`.

        Raises:
            Incomplete: more data are needed.
            ValueError: it is no element.
        """
        return _end_of_sized(data, start)

    def text(self, element: bytes) -> bytes:
        """Format an element for text output."""
        return element[4:]

    def bare(self, element: bytes) -> bytes:
        """Return an element's sort key."""
        return element[4:]

    def whole(self, bare: bytes) -> bytes:
        """Rebuild an element from its sort key."""
        return _sized(bare)


class TypedBytes:
    """Elements that begin with a type code; methods as of `RawBytes`."""

    def of_line(self, line: bytes, key: int | bytes = 0) -> bytes:
        first = struct.pack(">Bq", _LONG, key) if isinstance(key, int) else bytes([_TEXT]) + _sized(key)
        return first + bytes([_TEXT]) + _sized(line)

    def end(self, data: bytes, start: int) -> int:
        return self._read(data, start)[1]

    def text(self, element: bytes) -> bytes:
        return _written(self._read(element, 0)[0]).encode("utf-8", "surrogateescape")

    def bare(self, element: bytes) -> bytes:
        return element

    def whole(self, bare: bytes) -> bytes:
        return bare

    def _read(self, data: bytes, start: int) -> tuple[Any, int]:
        """Return an element's value and where it ends."""
        if start >= len(data):
            raise Incomplete
        code = data[start]
        place = start + 1
        if code in _NUMBERS:
            end = place + struct.calcsize(_NUMBERS[code])
            if end > len(data):
                raise Incomplete
            return struct.unpack_from(_NUMBERS[code], data, place)[0], end
        if code in (_BYTES, _TEXT) or 50 <= code <= 200:
            end = _end_of_sized(data, place)
            return data[place + 4 : end].decode("utf-8", "surrogateescape"), end
        if code == _LIST:
            items = []
            while data[place : place + 1] != bytes([_END]):
                item, place = self._read(data, place)
                items.append(item)
            return items, place + 1
        if code not in (_VECTOR, _MAP):
            raise ValueError(f"unknown typedbytes type code {code}")
        if place + 4 > len(data):
            raise Incomplete
        count = int.from_bytes(data[place : place + 4], "big") * (2 if code == _MAP else 1)
        place, items = place + 4, []
        for _ in range(count):
            item, place = self._read(data, place)
            items.append(item)
        if code == _MAP:
            return dict(zip(map(_written, items[::2]), items[1::2], strict=True)), place
        return items, place


Form = RawBytes | TypedBytes
FORMS: Final[dict[str, Form]] = {"rawbytes": RawBytes(), "typedbytes": TypedBytes()}


def pairs_in(form: Form, chunks: Iterable[bytes]) -> Iterator[tuple[bytes, bytes]]:
    """Cut a stream of bytes into pairs of elements.

    Raises:
        ValueError: it ends within a pair, or holds something else.
    """
    data = b""
    start = 0
    for chunk in chunks:
        data, start = data[start:] + chunk, 0
        try:
            while start < len(data):
                middle = form.end(data, start)
                end = form.end(data, middle)
                yield data[start:middle], data[middle:end]
                start = end
        except Incomplete:
            pass  # the next chunk has the rest
    if start < len(data):
        raise ValueError("the output ends within a pair")


def _sized(data: bytes) -> bytes:
    return len(data).to_bytes(4, "big") + data


def _end_of_sized(data: bytes, start: int) -> int:
    end = start + 4 + int.from_bytes(data[start : start + 4], "big")
    if start + 4 > len(data) or end > len(data):
        raise Incomplete
    return end


def _written(value: Any) -> str:
    """Write a value as Java does."""
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, list):
        return f"[{', '.join(map(_written, value))}]"
    if isinstance(value, dict):
        return "{" + ", ".join(f"{key}={_written(item)}" for key, item in value.items()) + "}"
    return str(value)
