"""The fuzzer's part for blocks that are sorted while they are encoded, also damaged ones."""

from __future__ import annotations

import io
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import pairwise
from random import Random
from typing import Any, BinaryIO

from mapreduce.errors import JobError
from mapreduce.records import compiled
from mapreduce.records.shuffle.gathering import gather
from mapreduce.records.shuffle.groups import Rows
from mapreduce.records.shuffle.passing import LineLayout
from mapreduce.records.shuffle.run_format import layout_of, read_payloads
from mapreduce.records.shuffle.run_ranges import RunRange, write_rows
from mapreduce.records.values.kinds import built
from tools.checks.core.data import Data

# As from msgpack and `built`: invalid UTF-8, a list as a dict's key, a 13th month, a number that is none.
_OF_DAMAGE = (ValueError, TypeError, ArithmeticError)


class _Unclosed(io.BytesIO):
    def close(self) -> None:
        pass


class MemoryFiles:
    """`OpenFiles` in memory."""

    def __init__(self) -> None:
        self._files: list[_Unclosed] = []

    def create(self) -> tuple[str, BinaryIO]:
        self._files.append(_Unclosed())
        return str(len(self._files) - 1), self._files[-1]

    def open(self, path: str) -> BinaryIO:
        return self._files[int(path)]

    def remove(self, path: str) -> None:
        self.open(path).truncate(0)

    def written(self, runs: list[Rows]) -> list[RunRange]:
        """Write unsorted runs into a new file."""
        path, file = self.create()
        return [write_rows(file, path, "", rows, False) for rows in runs]


def gathered(runs: list[Rows]) -> list[Any]:
    """Write runs and read their groups back, in three ranges."""
    files = MemoryFiles()
    groups = gather(files.written(runs), files, None)
    return [groups.take(*ends) for ends in pairwise(len(groups) * third // 3 for third in range(4))]


def direct_calls(rng: Random) -> list[Callable[[], Any]]:
    """Return calls with whole blocks, and with blocks in which a byte or the layout is wrong."""
    pairs = [pair for pair in Data(rng).pairs() if pair and len(pair) == 2]
    keys, values = [key for key, _ in pairs], [value for _, value in pairs]
    file = io.BytesIO()
    try:
        runs = [
            write_rows(file, "", "", rows, False)
            for rows in (Rows(keys, values, True), Rows(keys, [[value] * 2 for value in values], False))
        ]
    except JobError:
        return []
    payloads = [data for run in runs for _, data in read_payloads(file, run.offset, run.length)]
    whole = tuple((data, *layout_of(data)) for data in payloads)
    damaged = [(*whole, _damaged(rng, rng.choice(whole))) for _ in range(4)]
    calls = [partial(_sort_and_take, blocks) for blocks in (whole, *damaged)]
    calls += [partial(_scatter, tuple(keys[:3]), pairs, blocks) for blocks in (whole, *damaged)]
    return [*calls, *(partial(_unpack, blocks[-1]) for blocks in (whole, *damaged))]


def _damaged(rng: Random, block: tuple[Any, ...]) -> tuple[Any, ...]:
    data, *layout = block
    if rng.random() < 0.3:
        layout[rng.randrange(len(layout))] += rng.randint(-9, 9)
        return (data, *layout)
    at = rng.randrange(layout[0], len(data))
    if rng.random() < 0.3:  # cut off, so that the sanitizer sees a read behind the end
        return (data[:at], *(min(at, border) for border in layout[:4]), *layout[4:])
    return (data[:at] + rng.randbytes(1) + data[at + 1 :], *layout)


def _sort_and_take(blocks: tuple[Any, ...]) -> None:
    core: Any = compiled.core
    try:
        if (groups := core.SortedBlocks.sort(blocks, built)) is not None:
            for layout in LineLayout:
                groups.next_lines(layout, 200)
                groups.next_pairs(2, True)
            groups.take(0, len(groups))
    except _OF_DAMAGE:
        pass


def _scatter(borders: tuple[Any, ...], pairs: list[Any], blocks: tuple[Any, ...]) -> None:
    core: Any = compiled.core
    if (scatter := core.Scatter.between(borders, True, built)) is None:
        return
    try:
        scatter.add_pairs(iter(pairs), len(pairs), 10_000, [])
        for block in blocks:
            scatter.add_block(block)
        scatter.take(True)
    except _OF_DAMAGE:
        pass


def _unpack(block: tuple[Any, ...]) -> None:
    core: Any = compiled.core
    data, _, _, values_at, end, _, _ = block
    with suppress(*_OF_DAMAGE):
        core.unpack_marked(data[values_at:end], built)
