"""Decides whether a shuffle is skewed, and which key is the cause.

There are two signs.  A partition may get far more *bytes* than the others.  Or one key may have a large share
of the *pairs*: a combiner hides that from the bytes, and so does a job with a single partition.
"""

from __future__ import annotations

from collections.abc import Sequence

from mapreduce.reports.traces.trace import HeavyKey, Skew

FACTOR = 2.0  # times the mean of the other partitions
DOMINANT_SHARE = 0.2
OUTLIER_SHARE = 0.1
OUTLIER_FACTOR = 10.0  # times the next key; the words of a language differ by about 2
# Smaller jobs are uneven by chance, and it costs them nothing.
LEAST_BYTES = 16 << 10
LEAST_PAIRS = 100


def find_skew(keys: Sequence[HeavyKey], size_bytes: Sequence[int], partitions: int) -> Skew | None:
    """Return the skew of a shuffle, if it has any.

    Args:
        keys: The most frequent key comes first.
        size_bytes: It holds the size of each partition, or is empty if those are unknown.
    """
    largest = max(size_bytes, default=0)
    total = sum(size_bytes)
    if largest >= LEAST_BYTES and _is_outsized(largest / total, partitions):
        partition = size_bytes.index(largest)
        text = f"partition {partition} of {partitions} gets {largest / total:.0%} of the shuffled bytes"
        key = next((key for key in keys if key.partition == partition), None)
        # It is the cause if it accounts for a good part of what the partition has too much.
        if key is not None and 3 * key.share >= largest / total - 1 / partitions:
            text += f"; its key {key.key} has {key.share:.0%} of all pairs"
            return Skew(partition=partition, key=key, text=text)
        if not _dominates(keys, partitions):
            return Skew(partition=partition, key=None, text=f"{text}; no frequent key explains that")
    if _dominates(keys, partitions):
        key = keys[0]
        text = f"its key {key.key} has {key.share:.0%} of all pairs"
        return Skew(
            partition=key.partition, key=key, text=f"partition {key.partition} of {partitions}: {text}"
        )
    return None


def _dominates(keys: Sequence[HeavyKey], partitions: int) -> bool:
    if not keys or keys[0].pairs < LEAST_PAIRS:
        return False
    first = keys[0].share
    second = keys[1].share if len(keys) > 1 else 0.0
    if first >= max(DOMINANT_SHARE, FACTOR * second) or first >= max(OUTLIER_SHARE, OUTLIER_FACTOR * second):
        return True
    if first < min(DOMINANT_SHARE, OUTLIER_FACTOR * second):
        return False
    light = 1 - sum(key.share for key in keys)
    heavy = sum(key.share for key in keys if key.partition == keys[0].partition)
    return _is_outsized(heavy + light / partitions, partitions)


def _is_outsized(share: float, partitions: int) -> bool:
    return partitions > 1 and share >= FACTOR * (1 - share) / (partitions - 1)
