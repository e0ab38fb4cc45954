"""Tells whether the order of unpickling matters to some objects.

Outside a cycle, an object gets its parts complete, whatever was unpickled first. Inside one, it may get a
part that is still empty, and which one depends on where the pickle has entered the cycle. Lists, dictionaries
and plain instances only store such a part. But a class's own `__setstate__`, `__reduce__` or `__hash__` may
read it. Such an object is *delicate*.

Shell: looks at the classes of this process.
"""

from __future__ import annotations

import copyreg
import gc
import sys
from collections.abc import Iterator
from functools import lru_cache
from typing import cast

from mapreduce.extensions.calls.bulk import packages_defining
from mapreduce.extensions.calls.pickling import Reductions

_CONTAINERS = frozenset({tuple, list, dict, set, frozenset})
_READING = ("__reduce__", "__reduce_ex__", "__setstate__", "__hash__", "__new__", "__setitem__")
_ONLY_STORING = frozenset({"numpy", "pandas", "pyarrow", *sys.stdlib_module_names})


def has_delicate_cycle(reductions: Reductions) -> bool:
    """Whether a delicate object of a pickle is on a cycle, or leads to one."""
    finished: set[int] = set()
    delicate = (one for one, _ in reductions.values() if _is_delicate(cast(type, type(one))))
    return any(_leads_to_cycle(one, reductions, finished) for one in delicate if id(one) not in finished)


@lru_cache(1024)
def _is_delicate(kind: type) -> bool:
    return kind in copyreg.dispatch_table or not _ONLY_STORING.issuperset(packages_defining(kind, _READING))


def _leads_to_cycle(start: object, reductions: Reductions, finished: set[int]) -> bool:
    path = [(id(start), _parts(start, reductions))]
    on_path = {id(start)}
    while path:
        holder, parts = path[-1]
        part = next(parts, None)
        if part is None:
            path.pop()
            on_path.remove(holder)
            finished.add(holder)
        elif id(part) in on_path:
            return True
        elif id(part) not in finished:
            on_path.add(id(part))
            path.append((id(part), _parts(part, reductions)))
    return False


def _parts(value: object, reductions: Reductions) -> Iterator[object]:
    """Return what the pickle of a value refers to, as far as that refers to anything."""
    if id(value) in reductions:
        reduction = reductions[id(value)][1]
        has_members = any(iterator is not None for iterator in reduction[3:5])  # those are used up
        parts = [*reduction[:3], *(gc.get_referents(value) if has_members else ())]
    else:
        parts = gc.get_referents(value)
    return iter([part for part in parts if type(part) in _CONTAINERS or id(part) in reductions])
