"""Bitmaps, with Python's sets as the oracle."""

from random import Random

import pytest

from mapreduce import bitmaps


@pytest.mark.parametrize("seed", range(10))
def test_bitmaps_agree_with_sets(seed: int) -> None:
    random = Random(seed)
    sets = [set(random.sample(range(70), size)) for size in (0, 3, 8, 40)]
    maps = list(map(bitmaps.bits_of, sets))
    for numbers, bits in zip(sets, maps, strict=True):
        assert list(bitmaps.numbers_in(bits)) == sorted(numbers)
        assert {n for n in range(80) if bitmaps.is_set(bits, n)} == numbers
        for start in range(80):
            span = range(start, start + random.randrange(4))
            assert bitmaps.any_set(bits, span) == bool(numbers.intersection(span))
    for count in range(5):
        found = bitmaps.in_at_least(count, maps) & bitmaps.all_below(70)
        assert found == bitmaps.bits_of(n for n in range(70) if sum(n in one for one in sets) >= count)


def test_messages_have_the_lowest_numbers_first() -> None:
    assert bitmaps.bitmap_bytes(bitmaps.bits_of([0, 9])) == b"\x01\x02"
    assert bitmaps.bitmap_from(b"\x01\x02\x00") == bitmaps.bits_of([0, 9])
