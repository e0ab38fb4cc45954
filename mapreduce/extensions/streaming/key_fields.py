"""Sort and partition by parts of the key, with options like those of Unix sort: `-k1,2 -k3,3nr`.

These are the options of Hadoop's KeyFieldBasedComparator and KeyFieldBasedPartitioner: a key specification
is `-kF[.C][nr][,F[.C][nr]]`, with fields and characters counted from 1; n compares numbers, r turns the
order round.  Each key is turned into bytes that compare as the options say (`SortKey`), so the engine sorts
them as it sorts any other keys.

Partitions are those that Hadoop would choose, with the exceptions in docs/jobs/hadoop-streaming.md.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, replace

from mapreduce.errors import UsageError
from mapreduce.extensions.streaming.sort_keys import escaped

_PART = re.compile(r"(\d+)(?:\.(\d+))?([nr]*)(?:,(\d+)(?:\.(\d+))?([nr]*))?")
_NUMBER = re.compile(rb"(-?)0*([0-9]*)(?:\.([0-9]*))?")
_INVERTED = bytes(255 - byte for byte in range(256))
_MISSING = b"\0"
_PRESENT = b"\1"
_NEGATIVE = b"\1"
_ZERO = b"\2"
_POSITIVE = b"\3"


@dataclass(frozen=True)
class KeyPart:
    """A part of the key.

    Attributes:
        begin, begin_at: The part begins in this field, at this character. Both count from 1.
        end, end_at: The part ends in this field, with this character. An `end` of 0 means the key's end, and
            an `end_at` of 0 the field's end.
        is_numeric: The part is compared as a number.
        is_reversed: The largest value comes first.
    """

    begin: int = 1
    begin_at: int = 1
    end: int = 0
    end_at: int = 0
    is_numeric: bool = False
    is_reversed: bool = False

    def of(self, key: bytes, separator: bytes) -> bytes | None:
        """Return this part of a key; None if the key ends before it."""
        fields = key.split(separator)
        if len(fields) < self.begin:
            return None
        width = len(separator)
        start = sum(map(len, fields[: self.begin - 1])) + width * (self.begin - 1) + self.begin_at - 1
        if start >= len(key):
            return None
        if not self.end or len(fields) < self.end:
            return key[start:]
        stop = sum(map(len, fields[: self.end - 1])) + width * (self.end - 1)
        stop += self.end_at or len(fields[self.end - 1])
        return key[start:stop]


def parse_key_parts(options: str) -> tuple[KeyPart, ...]:
    """Parse options such as `-k1,2 -k3,3nr` or `-n`; no options mean the whole key.

    Raises:
        UsageError: they are invalid.
    """
    parts: list[KeyPart] = []
    words = options.split()
    for_all = ""
    while words:
        word = words.pop(0)
        if word == "-k" and words:
            word += words.pop(0)
        if word in ("-n", "-r", "-nr", "-rn"):
            for_all += word
            continue
        found = _PART.fullmatch(word.removeprefix("-k")) if word.startswith("-k") else None
        if found is None or int(found[1]) < 1:
            raise UsageError(
                f"{options!r}: {word} is not a key specification; write -kF[.C][nr][,F[.C][nr]], with "
                "fields and characters counted from 1, as in -k1,2 -k3,3nr"
            )
        flags = found[3] + (found[6] or "")
        places = int(found[1]), int(found[2] or 1), int(found[4] or 0), int(found[5] or 0)
        parts.append(KeyPart(*places, is_numeric="n" in flags, is_reversed="r" in flags))
    if not for_all:
        return tuple(parts)
    general = {"is_numeric": "n" in for_all, "is_reversed": "r" in for_all}
    return tuple(
        one if one.is_numeric or one.is_reversed else replace(one, **general) for one in parts or [KeyPart()]
    )


@dataclass(frozen=True)
class SortKey:
    """Turns a key into bytes that compare as the options say.

    Attributes:
        parts: They are compared one after the other. Keys that are equal in all of them keep their order of
            arrival.
        separator: It separates the key's fields.
    """

    parts: tuple[KeyPart, ...]
    separator: bytes = b"\t"

    def of(self, key: bytes) -> bytes:
        """Return the bytes by which a key is sorted."""
        return b"".join([self._part(part, key) for part in self.parts])

    def _part(self, part: KeyPart, key: bytes) -> bytes:
        found = part.of(key, self.separator)
        if found is None:
            place = _MISSING
        else:
            place = _PRESENT + (number_key(found) if part.is_numeric else escaped(found) + b"\0")
        return place.translate(_INVERTED) if part.is_reversed else place


def number_key(text: bytes) -> bytes:
    """Return a sort key for the number at the start of a text; text without one counts as 0."""
    found = _NUMBER.match(text)
    assert found is not None, "the pattern matches nothing, too"
    whole = found[2]
    fraction = (found[3] or b"").rstrip(b"0")
    if not whole and not fraction:
        return _ZERO
    size = len(whole).to_bytes(4, "big") + whole + fraction + b"\0"
    return _NEGATIVE + size.translate(_INVERTED) if found[1] else _POSITIVE + size


def hash_of(text: bytes, start: int = 1) -> int:
    """Return the hash that Hadoop uses to partition text."""
    code = start
    for byte in text:
        code = 31 * code + byte - (byte >> 7 << 8) & 0xFFFFFFFF  # Java's bytes have a sign
    return code & 0x7FFFFFFF


def partition_of(key: bytes, partitions: int, parts: tuple[KeyPart, ...], separator: bytes) -> int:
    """Return the partition of a key of which only some parts count.

    Args:
        key: It must be as the mapper wrote it, not encoded for sorting.
        parts: Only these parts are hashed, in this order. Without any, the whole key is.
        separator: It separates the key's fields.
    """
    if not parts:
        return hash_of(key) % partitions
    found = (part.of(key, separator) for part in parts)
    return hash_of(b"".join(part for part in found if part is not None), 0) % partitions
