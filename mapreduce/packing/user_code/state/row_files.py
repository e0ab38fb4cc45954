"""Lets a job that reads the rows of an earlier job from a side file take the script's classes along.

Those rows hold only the names of classes, and none of the later job's functions need mention them.

Shell: holds a table of this process.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from mapreduce.packing.user_code.code import MAIN
from mapreduce.packing.user_code.state.definitions import module_of
from mapreduce.packing.user_code.state.reach import reach

_definitions: dict[str, list[object]] = {}  # by path


@contextmanager
def holding_rows(path: str, items: Iterable[object], functions: Iterable[object]) -> Iterator[None]:
    """Within the block, a file holds the rows that some functions have made of some items."""
    of_items = reach(items)
    # A class that is called is a step of the work, and may refer to a whole model.
    made = [kind for kind in reach(functions).classes if "__call__" not in dir(kind)]
    found = (*of_items.classes, *of_items.functions, *made)
    _definitions[path] = [one for one in found if module_of(one) == MAIN]
    try:
        yield
    finally:
        del _definitions[path]


def definitions_in(paths: Iterable[object]) -> list[object]:
    """Return the script's classes and functions that the rows in some side files may name."""
    return [one for path in paths for one in _definitions.get(str(path), ())]
