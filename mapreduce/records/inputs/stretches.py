"""Splits that are counted, and built only when they are asked for.

A sort samples a few of its input's splits of 1 MiB. For 10 TB, a list of all would take gigabytes.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate
from typing import Any

from mapreduce.plan import Split


@dataclass(frozen=True, slots=True)
class Stretch(Split):
    """Stands for so many `splits` of equal length within a file, while planning. No task gets one."""

    splits: int = 1

    def split(self, number: int) -> Split:
        """Return one of its splits."""
        length = self.size_bytes // self.splits
        start = self.start + number * length
        return Split(self.path, self.name, start, start + length, length, version=self.version)


class LazySplits(Sequence[Split]):
    """The splits that a list of splits and stretches stands for."""

    def __init__(self, outline: Sequence[Split]) -> None:
        self.outline = outline
        counts = (one.splits if isinstance(one, Stretch) else 1 for one in outline)
        self._firsts = list(accumulate(counts, initial=0))

    def __len__(self) -> int:
        return self._firsts[-1]

    def __getitem__(self, at: Any) -> Any:
        chosen = range(len(self))[at]
        if isinstance(chosen, range):
            return [self[number] for number in chosen]
        place = bisect_right(self._firsts, chosen) - 1
        found = self.outline[place]
        return found.split(chosen - self._firsts[place]) if isinstance(found, Stretch) else found

    def __iter__(self) -> Iterator[Split]:
        for one in self.outline:
            if isinstance(one, Stretch):
                yield from map(one.split, range(one.splits))
            else:
                yield one
