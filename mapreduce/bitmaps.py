"""Sets of small numbers, such as tasks, partitions or blocks, as the bits of an `int`.

The number n is in the set if bit n is 1, so `0b1010` is {1, 3}. `|`, `&` and `& ~` are union, intersection
and difference. A complement is negative and has no end: intersect it before you list or encode it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import reduce
from operator import or_


def bits_of(numbers: Iterable[int]) -> int:
    """Return the bitmap of these numbers."""
    listed = list(numbers)
    if len(listed) < 8:
        return union(1 << number for number in listed)
    # Each `|` copies the whole integer, which would take quadratic time.
    data = bytearray((max(listed) >> 3) + 1)
    for number in listed:
        data[number >> 3] |= 1 << (number & 7)
    return bitmap_from(data)


def all_below(count: int) -> int:
    """Return the bitmap of `range(count)`."""
    return (1 << count) - 1


def bits_of_range(numbers: range) -> int:
    """Return the bitmap of consecutive numbers."""
    return all_below(len(numbers)) << numbers.start


def is_set(bits: int, number: int) -> bool:
    """Return whether a bitmap has a number."""
    return bits >> number & 1 == 1


def any_set(bits: int, numbers: range) -> bool:
    """Return whether a bitmap has any of these consecutive numbers."""
    return bits & bits_of_range(numbers) != 0


def numbers_in(bits: int) -> Iterator[int]:
    """Yield the numbers of a bitmap, ascending."""
    for index, byte in enumerate(bitmap_bytes(bits)):
        while byte:
            lowest = byte & -byte
            yield (index << 3) + lowest.bit_length() - 1
            byte ^= lowest


def union(bitmaps: Iterable[int]) -> int:
    """Return the numbers that are in any of the bitmaps."""
    return reduce(or_, bitmaps, 0)


def in_at_least(count: int, bitmaps: Iterable[int]) -> int:
    """Return the numbers that are in at least `count` of the bitmaps. For 0, that is every number."""
    # `found[n]` has the numbers that are in at least n of the bitmaps so far.
    found = [-1] + [0] * count
    for bits in bitmaps:
        for least in range(count, 0, -1):
            found[least] |= found[least - 1] & bits
    return found[count]


def bitmap_bytes(bits: int) -> bytes:
    """Encode a bitmap for a message, the lowest numbers first."""
    return bits.to_bytes((bits.bit_length() + 7) // 8, "little")


def bitmap_from(data: bytes | bytearray) -> int:
    """Undo `bitmap_bytes`."""
    return int.from_bytes(data, "little")
