"""Recognises a large table of plain values at the speed of C.

Such a table holds no code, so a walk can skip it. No list or dict occurs in it twice, so it can be pickled
without a record of what was seen, which takes most of a pickler's time.

Shell: asks the garbage collector.
"""

from __future__ import annotations

import gc
import sys
from typing import Any

from mapreduce.packing.user_code.state.heap import PLAIN

MIN_ROWS = 10_000
MAX_DEPTH = 8
BATCH_ROWS = 256  # they stay in the processor's cache for all passes
_CONTAINERS = frozenset({dict, list, tuple})


def is_plain_table(value: Any) -> bool:
    """Whether a value is a large tree of dicts, lists and tuples with only scalars as leaves."""
    if type(value) not in _CONTAINERS or len(value) < MIN_ROWS:
        return False
    rows = gc.get_referents(value)
    seen = {id(value)}
    while rows:
        batch = rows[-BATCH_ROWS:]
        del rows[-BATCH_ROWS:]
        if not _are_plain_trees(batch, seen):
            return False
    return True


def _are_plain_trees(level: list[object], seen: set[int]) -> bool:
    """Descend level by level. It reuses the list, since a copy would add to the reference counts."""
    for _ in range(MAX_DEPTH):
        kinds = set(map(type, level))
        if kinds <= PLAIN:
            return True
        if not kinds - PLAIN <= _CONTAINERS:
            return False
        if not kinds <= _CONTAINERS:
            level[:] = [member for member in level if type(member) in _CONTAINERS]
        if _most_references(level) > _UNSHARED_REFERENCES:  # noting every id would double the time
            expected = len(seen) + len(level)
            seen.update(map(id, level))
            if len(seen) < expected:
                return False
        level[:] = gc.get_referents(*level)
    return False


def _most_references(objects: list[object]) -> int:
    return max(map(sys.getrefcount, objects))


_UNSHARED_REFERENCES = _most_references([[]]) + 1  # one more is from the container that holds it
