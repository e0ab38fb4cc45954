"""Finds the heavy keys in a mapper's output from a sample of its lines.

The engine cannot: its keys are whole lines, and equal lines reach it as one pair.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from mapreduce.extensions.streaming.sort_keys import KeyValue
from mapreduce.records.shuffle.heavy_keys import LEAST_SHARE, REPORTED_KEYS, HeavyKeys
from mapreduce.records.values.columns import short_repr

FIRST_SAMPLE = 1_024  # lines of the first block; the nth block gives an nth of that
LEAST_SAMPLE = 4
MAX_KEYS = 4_096
MAX_KEY_BYTES = 4_096  # longer keys are not tracked
_GOLDEN_RATIO = 0.6180339887498949  # its multiples have no period that could match one of the lines


def sampled(
    blocks: Iterable[bytes], cut: KeyValue, engine_key: Callable[[bytes], Any] | None, heavy: HeavyKeys
) -> Iterator[bytes]:
    """Pass on blocks of whole lines, and report their heavy keys at the end.

    Without `engine_key`, which tells the partitioner's view of a key, lines are only counted.
    """
    counts: Counter[bytes] = Counter()
    for number, block in enumerate(blocks, 1):
        lines = block.count(b"\n")
        wanted = max(LEAST_SAMPLE, FIRST_SAMPLE // number)
        heavy.pairs += lines
        weight = max(1, lines // wanted)
        for line in block.split(b"\n")[:-1] if weight == 1 else _some_lines(block, round(lines / weight)):
            key = cut.cut(line)[0]
            if len(key) <= MAX_KEY_BYTES:
                counts[key] += weight
        if len(counts) > MAX_KEYS:
            counts = Counter(dict(counts.most_common(MAX_KEYS // 8)))
        yield block
    for key, pairs in counts.most_common(REPORTED_KEYS):
        if engine_key is not None and pairs >= LEAST_SHARE * heavy.pairs:
            heavy.add(short_repr(key.decode(errors="backslashreplace")), engine_key(key), pairs)


def _some_lines(block: bytes, count: int) -> Iterator[bytes]:
    for number in range(1, count + 1):
        # The line after the one that is hit, because long lines are hit more often.
        start = (block.find(b"\n", int(number * _GOLDEN_RATIO % 1 * len(block))) + 1) % len(block)
        yield block[start : block.find(b"\n", start)]
