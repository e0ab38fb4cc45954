"""Encode a mapper's lines as keys that the engine sorts in Hadoop's order.

Hadoop sorts by a line's key, the part before its first tab, byte for byte.  Whole lines sorted by their bytes
come in the same order if the tab is smaller than every other byte.  So tabs travel as zero bytes, and the two
smallest bytes, which hardly any text has, as pairs:

    00 -> 01 01        01 -> 01 02        tab -> 00

A block of lines is turned into this form, and back, by a few calls in C, whatever the number of its lines.
A line that comes several times, as (word, 1) does, needs to travel once with its number.

Where the separator is another one, or stands behind several fields, each line is looked at by itself.

A combiner's line stays in the partition of its input, even if its key belongs elsewhere.  Such a line is
*pinned*: a zero byte, the partition and a newline follow it.  No other line contains a newline.
"""

from __future__ import annotations

from dataclasses import dataclass

TAB = b"\t"


def encoded(block: bytes) -> bytes:
    """Encode tab-separated lines for sorting."""
    return escaped(block).replace(TAB, b"\0")


def escaped(text: bytes) -> bytes:
    """Escape zero bytes, preserving the sort order."""
    if b"\0" in text or b"\1" in text:
        return text.replace(b"\1", b"\1\2").replace(b"\0", b"\1\1")
    return text


def decoded(block: bytes, separator: bytes = TAB) -> bytes:
    """Return sorted lines as a reducer reads them."""
    if b"\1" in separator:  # Hive's separator must not be taken for the start of an escape
        return separator.join(map(decoded, block.split(b"\0")))
    block = block.replace(b"\0", separator)
    if b"\1" in block:
        block = block.replace(b"\1\1", b"\0").replace(b"\1\2", b"\1")
    return block


def key_of(line: bytes) -> bytes:
    """Return the key of an encoded line, as the mapper wrote it."""
    end = line.find(b"\0")
    return decoded(line if end < 0 else line[:end])


def pinned(line: bytes, partition: int) -> bytes:
    """Mark an encoded line for a partition."""
    return b"%b\0%d\n" % (line, partition)


def pinned_partition(line: bytes) -> int | None:
    """Return the partition that an encoded line is pinned to, if any."""
    return int(line.rpartition(b"\0")[2]) if line.endswith(b"\n") else None


def unpinned(line: bytes) -> bytes:
    """Return a pinned line without its partition."""
    return line.rpartition(b"\0")[0]


@dataclass(frozen=True)
class KeyValue:
    """How a line is split into key and value.

    Attributes:
        separator: It separates the fields of a line.
        fields: The key consists of this many fields.
    """

    separator: bytes = TAB
    fields: int = 1

    @property
    def is_default(self) -> bool:
        """Whether the key ends at the first tab."""
        return self.separator == TAB and self.fields == 1

    def cut(self, line: bytes) -> tuple[bytes, bytes | None]:
        """Return a line's key and value; the value is None where the line has too few fields."""
        if self.fields == 1:
            key, found, value = line.partition(self.separator)
            return key, value if found else None
        end = -len(self.separator)
        for _ in range(self.fields):
            end = line.find(self.separator, end + len(self.separator))
            if end < 0:
                return line, None
        return line[:end], line[end + len(self.separator) :]

    def encoded(self, line: bytes) -> bytes:
        """Return a line as it is sorted: key, zero byte, value."""
        key, value = self.cut(line)
        return escaped(key) if value is None else escaped(key) + b"\0" + escaped(value)

    def joined(self, line: bytes, separator: bytes) -> bytes:
        """Return a line with another separator between its key and its value."""
        key, value = self.cut(line)
        return key if value is None else key + separator + value


@dataclass(frozen=True)
class KeyOnly(KeyValue):
    """Splits lines for a program that reads `keyonlytext`: values are dropped."""

    @property
    def is_default(self) -> bool:
        """False: whole lines cannot be passed on."""
        return False

    def cut(self, line: bytes) -> tuple[bytes, bytes | None]:
        """Return a line's key, and no value."""
        return super().cut(line)[0], None
