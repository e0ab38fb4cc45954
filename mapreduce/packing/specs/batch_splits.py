"""Gives a task enough whole files for a batch that spans them.

Shell: builds on the planning of inputs.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from itertools import groupby
from math import ceil, inf

from xxhash import xxh3_64_intdigest

from mapreduce.plan import Split
from mapreduce.records import readers
from mapreduce.records.inputs.split_planning import SMALL_FILE_TASKS, STABLE_TASKS, Reader, one_split
from mapreduce.records.inputs.stretches import LazySplits

# Files with an unknown number of rows are taken to fill a batch once they have so much for each of its rows.
LONG_ROW_BYTES = 16 << 10


def packed_for_batches(splits: Sequence[Split], reader: Reader, size: int, *, is_stable: bool) -> list[Split]:
    """Return the same input in splits of a multiple of `size` files. Ranges of a file stay as they are.

    With `is_stable`, a hash of a file's name decides where a task begins, so that a new file changes only the
    tasks around it. The last batch of each task is then short.
    """
    files = [file for split in splits for file in split.files or (split,)]
    cut_paths = {file.path for file in files if file.start}
    count = len(LazySplits(files))
    per_task = size
    if is_stable:
        while count > STABLE_TASKS * per_task:
            per_task *= 4
    else:
        per_task *= ceil(count / SMALL_FILE_TASKS / size)
    max_bytes = inf if type(reader) is readers.WholeFile else per_task * LONG_ROW_BYTES
    packed: list[Split] = []
    for is_cut, neighbours in groupby(files, lambda file: file.path in cut_paths):
        if is_cut:
            packed += neighbours
        else:
            packed += _packed(neighbours, per_task, max_bytes, is_stable)
    return packed


def _packed(files: Iterator[Split], per_task: int, max_bytes: float, is_stable: bool) -> Iterator[Split]:
    waiting: list[Split] = []
    size_bytes = 0
    for file in files:
        may_begin = not is_stable or xxh3_64_intdigest(os.fsencode(file.name)) % per_task == 0
        if (may_begin and len(waiting) >= per_task) or size_bytes >= max_bytes:
            yield one_split(waiting)
            waiting = []
            size_bytes = 0
        waiting.append(file)
        size_bytes += file.size_bytes
    yield one_split(waiting)
