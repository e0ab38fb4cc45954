"""Chunks end by the weight of their items, with the compiled core and without."""

from __future__ import annotations

import gc
from collections import namedtuple
from dataclasses import dataclass
from datetime import date

import numpy
import pytest

from mapreduce.records import compiled
from mapreduce.records.values.memory_sizes import (
    CHUNK_BYTES,
    MAX_WEIGHT_BYTES,
    chunks,
    large_bytes,
    next_chunk,
)

MEGABYTE = "x" * (1 << 20)
Point = namedtuple("Point", "name text")


@dataclass
class Page:
    text: str


@pytest.fixture(autouse=True, params=["compiled", "pure"])
def _either(request, monkeypatch):
    if request.param == "pure":
        monkeypatch.setattr(compiled, "core", None)


def test_small_items_weigh_nothing_and_fill_a_chunk_by_their_number():
    pairs = [("word", 1), (7, "x" * 500), ((1, 2.0), {"day": date(2020, 1, 1)}), (None, [b"a"])] * 3
    assert large_bytes(pairs) == 0
    assert list(chunks(pairs, 5)) == [pairs[:5], pairs[5:10], pairs[10:]]


@pytest.mark.parametrize(
    "value",
    [
        MEGABYTE,
        MEGABYTE.encode(),
        bytearray(1 << 20),
        {"pages": [("a", MEGABYTE)]},
        {MEGABYTE},
        Point("a", MEGABYTE),
        Page(MEGABYTE),
        numpy.zeros(1 << 17),
        [0.5] * (1 << 15),
    ],
    ids=lambda value: type(value).__name__,
)
def test_a_large_value_is_seen_wherever_it_stands(value):
    for pair in ((1, value), (value, 1)):
        assert 1 << 20 <= large_bytes([pair]) < (1 << 20) + 1000


def test_large_items_after_small_ones_end_a_chunk_before_more_are_made():
    items = iter([(1, "a")] * 100 + [(1, MEGABYTE)] * 100)
    chunk = next_chunk(items, 1000)
    taken = CHUNK_BYTES >> 20
    assert len(list(chunk)) == chunk.count == 100 + taken
    assert chunk.large_bytes >= CHUNK_BYTES
    assert len(list(items)) == 100 - taken


def test_a_list_that_holds_itself_has_a_weight():
    loop = [MEGABYTE]
    loop += [loop, loop]
    assert large_bytes([loop]) == MAX_WEIGHT_BYTES


def test_what_cannot_be_sent_passes_so_that_its_key_can_be_named():
    pairs = [("key", object())]
    assert list(chunks(pairs, 5)) == [pairs]


def test_an_error_of_the_iterator_passes_through():
    def failing():
        yield 1
        raise KeyError("theirs")

    chunk = next_chunk(failing(), 5)
    with pytest.raises(KeyError, match="theirs"):
        list(chunk)
    assert chunk.count == 1


@pytest.mark.slow
def test_a_chunk_in_a_cycle_is_collected():
    closed = []

    def items(holder):
        try:
            yield 1
        finally:
            closed.append(True)

    holder = []
    holder.append(next_chunk(items(holder), 5))
    next(iter(holder[0]))
    del holder
    gc.collect()
    assert closed == [True]
