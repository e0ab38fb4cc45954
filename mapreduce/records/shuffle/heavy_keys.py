"""Finds the most frequent keys of a map task, without any work per pair.

A map task groups its pairs anyway, so it knows how many each key has before the combiner runs.  These counts
are summed block by block, and only a block whose sum could hide a heavy key is looked into.  Where a task
does not group (it only sorts, or its keys hardly repeat) a sample of the keys is counted instead.

The mappers of Hadoop Streaming and mrjob encode and combine pairs before the engine sees them.  Such a mapper
has a method `__sketching__(heavy_keys)`, which returns a copy of it that reports the user's keys here.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection
from itertools import islice
from typing import Any

from mapreduce.context import task as context
from mapreduce.records.shuffle.partitioner import Splitter
from mapreduce.records.values.shown_keys import shown_key

REPORTED_KEYS = 5
TRACKED_KEYS = 64
LEAST_SHARE = 1 / 256
BLOCK_KEYS = 256
SHORT_CHARS = 80
SAMPLE_KEYS = 512
LEAST_IN_SAMPLE = 5  # fewer may be chance
# Multiples of it spread evenly and have no period that could match one of the input.
_GOLDEN_RATIO = 0.6180339887498949


class HeavyKeys:
    """The heavy keys of one map task.

    Attributes:
        pairs: The mapper has yielded this many pairs.
        describe: It turns a key, as the engine sees it, into text for the report.
        mapper_counts: The mapper calls `count` or `add` itself, so `observe` ignores its output.
    """

    def __init__(self) -> None:
        self.pairs = 0
        self.describe: Callable[[Any], str] = _describe
        self.mapper_counts = False
        self._heavy: dict[str, tuple[Any, int]] = {}

    def observe(self, keys: Collection[Any], counts: Collection[int] | None) -> None:
        """Count the keys that the engine got from the mapper."""
        if not self.mapper_counts:
            self.count(keys, counts)

    def count(self, keys: Collection[Any], counts: Collection[int] | None) -> None:
        """Take keys with the number of pairs of each; without `counts` each is one pair and may repeat."""
        if not keys:
            return
        found = self._sampled(keys) if counts is None else self._counted(counts)
        found = sorted(found, key=lambda one: -one[1])[:REPORTED_KEYS]
        rest = iter(keys)
        passed = 0
        for index, pairs in sorted(found):
            key, passed = next(islice(rest, index - passed, None)), index + 1
            if text := self.describe(key):
                self.add(text, key, pairs)

    def add(self, text: str, key: Any, pairs: int) -> None:
        """Note pairs of a heavy key, without adding to `pairs`; the partitioner gets `key`."""
        self._heavy[text] = key, pairs + self._heavy.get(text, (None, 0))[1]
        if len(self._heavy) > TRACKED_KEYS:
            self._heavy = {text: (key, pairs) for key, text, pairs in self._heaviest(TRACKED_KEYS // 2)}

    def located(self, splitter: Splitter) -> list[tuple[str, int, int]]:
        """Return (key as text, pairs, partition) of the heaviest keys."""
        heaviest = self._heaviest(REPORTED_KEYS)
        if not heaviest:
            return []
        counters, context.counters = context.counters, Counter()  # a job's own partitioner may count
        try:
            parts = splitter.cut([key for key, _, _ in heaviest], heaviest, False)
        except Exception:  # its combiner may have dropped a key that its partitioner does not expect
            return []
        finally:
            context.counters = counters
        return [(text, pairs, index) for index, (_, rows) in enumerate(parts) for _, text, pairs in rows]

    def _heaviest(self, most: int) -> list[tuple[Any, str, int]]:
        """Return (key, its text, pairs), the heaviest first."""
        found = [(key, text, pairs) for text, (key, pairs) in self._heavy.items()]
        return sorted(found, key=lambda one: -one[2])[:most]

    def _counted(self, counts: Collection[int]) -> list[tuple[int, int]]:
        listed = counts if isinstance(counts, list) else list(counts)
        sums = {start: sum(listed[start : start + BLOCK_KEYS]) for start in range(0, len(listed), BLOCK_KEYS)}
        total = sum(sums.values())
        self.pairs += total
        least = 1 if len(listed) <= REPORTED_KEYS else max(2, int(total * LEAST_SHARE))
        found: list[tuple[int, int]] = []
        for start, in_block in sums.items():
            if in_block < least:
                continue
            block = listed[start : start + BLOCK_KEYS]
            if max(block) >= least:
                found += [(index, count) for index, count in enumerate(block, start) if count >= least]
        return found

    def _sampled(self, keys: Collection[Any]) -> list[tuple[int, int]]:
        total = len(keys)
        self.pairs += total
        listed = keys if isinstance(keys, list) else list(keys)
        indexes = list(range(min(total, SAMPLE_KEYS)))
        least = 1 if total <= REPORTED_KEYS else 2
        if total > SAMPLE_KEYS:
            indexes, least = [int(n * _GOLDEN_RATIO % 1 * total) for n in indexes], LEAST_IN_SAMPLE
        sample = [listed[index] for index in indexes]
        tokens: list[Any] = list(zip(map(type, sample), sample, strict=True))  # 1, 1.0 and True differ
        try:
            counted = Counter(tokens)
        except TypeError:  # keys need not be hashable
            tokens = list(map(_describe, sample))
            counted = Counter(tokens)
        return [
            (indexes[tokens.index(token)], count * total // len(sample))
            for token, count in counted.items()
            if count >= least
        ]


def _describe(key: Any) -> str:
    if type(key) is str and len(key) <= SHORT_CHARS:
        text = repr(key)
        if len(text) <= SHORT_CHARS:
            return text
    return shown_key(key)
