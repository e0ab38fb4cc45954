"""Decides whether a map task groups its pairs by key, or only *piles* them: appends them to lists.

Between a map task and a reduce task pairs are grouped so that a key is written once for all its values.  The
reduce task groups anyway, so where nearly every key has one value, as in a join, the map task's dict and its
list a key are for nothing: two thirds of what it costs to collect and write a pair.

How many keys will come again is estimated from the first pairs, as by birthdays: of n drawn from N equal
keys about n²/2N repeat one, so with r repetitions N is about n²/2r, and of 2N = n²/r pairs more than a half
repeat one.  So many are piled up.  If more come, they are grouped, along with those that have not been taken
yet.  Keys that are not equally frequent repeat sooner, and more of them among the first.

Reduce tasks give the same keys and values in the same order either way.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain, repeat
from typing import Any

from mapreduce.records.shuffle.groups import Groups, KeyCounts, Pile, Rows
from mapreduce.records.values.keys import Pair

SAMPLE_PAIRS = 16_384
# A pile pays if the estimate lets it be a few times as large as the sample.
LEAST_PILE = 4


class GroupsOrPile:
    """Collects pairs for a step without a combiner or an order of values.

    Args:
        sample_pairs: This many pairs are grouped first, to decide whether grouping pays.
    """

    def __init__(self, sample_pairs: int = SAMPLE_PAIRS) -> None:
        self._sample_pairs = sample_pairs
        self._groups = Groups()
        self._pile = Pile()
        self._is_decided = False
        self._pile_limit = 0

    def __len__(self) -> int:
        return len(self._groups) + len(self._pile)

    @property
    def is_piling(self) -> bool:
        """Whether the next pairs will be piled up."""
        return self._pile_limit > 0

    def key_counts(self) -> KeyCounts:
        """Return the keys and how many pairs each has."""
        keys, counts = self._groups.key_counts()
        if not len(self._pile):
            return keys, counts
        if not keys:
            return self._pile.key_counts()
        grouped = keys if counts is None else chain.from_iterable(map(repeat, keys, counts))
        return [*grouped, *self._pile.key_counts()[0]], None

    def add_pairs(self, pairs: Iterator[Pair]) -> None:
        """Collect all pairs of an iterator; raises as `Groups.add_pairs` does."""
        if self._pile_limit:
            self._pile.add_pairs(pairs)
            if len(self._pile) > self._pile_limit:
                self._pile_limit = 0
                keys, values = self._pile.take()
                self._groups.add_block(keys, None, values)
            return
        self._groups.add_pairs(pairs)
        if not self._is_decided and (count := self._groups.pairs) >= self._sample_pairs:
            self._is_decided = True
            limit = count * count // max(1, count - len(self._groups))
            self._pile_limit = limit if limit >= LEAST_PILE * count else 0

    def add_items(self, keys: list[Any], values: list[Any]) -> None:
        """Collect the items of one dict."""
        if len(self) or self.is_piling:
            self.add_pairs(zip(keys, values, strict=True))
        else:
            self._groups.add_items(keys, values)

    def count_as_piled(self, pairs: int) -> None:
        """Count pairs that are held elsewhere against the pile's limit."""
        self._pile_limit = max(0, self._pile_limit - pairs)

    def take_rows(self) -> Rows:
        """Return the keys with rows of values, or of one value each, and start anew."""
        rows = self.take_so_far()
        self._is_decided = False
        self._pile_limit = 0
        return rows

    def take_so_far(self) -> Rows:
        """Return what `take_rows` does, but keep the decision: the pairs count against the pile's limit."""
        if not len(self._pile):
            return self._groups.take_rows()
        grouped, columns = self._groups.take()
        keys, values = self._pile.take()
        self.count_as_piled(len(keys))
        before = chain.from_iterable(map(repeat, grouped, map(len, columns)))
        keys[:0] = before
        values[:0] = chain.from_iterable(columns)
        return Rows(keys, values, is_single=True, is_distinct=False)
