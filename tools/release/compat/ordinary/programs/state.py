"""Programs whose functions have state, and loops that change what their functions use."""

from __future__ import annotations

import collections
import importlib
import sys
from collections.abc import Iterator
from pathlib import Path

import ringreduce as rr

from tools.release.compat.ordinary.programs.harness import (
    Answers,
    main,
    program,
    squares,
    think,
    write_lines,
)

_RATES = """
import functools, pathlib

@functools.cache
def rate():
    return int(pathlib.Path("rate.txt").read_text())
"""


def _loop_over_rates(folder: Path) -> Answers:
    (folder / "rates.py").write_text(_RATES)
    importlib.invalidate_caches()
    rates = importlib.import_module("rates")
    prices = {number: number for number in range(3_000)}
    totals = []
    for rate in (2, 3, 5):
        Path("rate.txt").write_text(str(rate))
        rates.rate.cache_clear()
        totals.append(sum(rr.items(range(5)).map(lambda number: prices[number] * rates.rate()).collect()))
    return totals, [20, 30, 50]


@program(computes=True)
def module_beside_script(_slots: int) -> Answers:
    """A loop rewrites a file, and clears the cache of the module that loads it."""
    return _loop_over_rates(Path())


@program(computes=True)
def module_in_src(_slots: int) -> Answers:
    """The same with a module in `src/`."""
    folder = Path("src").resolve()
    folder.mkdir()
    sys.path.append(str(folder))
    return _loop_over_rates(folder)


@program(computes=True)
def loop_over_data(_slots: int) -> Answers:
    """Many short jobs differ only in a value, so they need no new workers."""

    def shifted(offset: int) -> int:
        return sum(numbers.map(lambda number: number + offset).collect())

    numbers = rr.items(range(24), per_task=2)
    return [shifted(offset) for offset in range(15)], [sum(range(24)) + 24 * offset for offset in range(15)]


@program()
def numbered_words(slots: int) -> Answers:
    """A `defaultdict` numbers words, which the function's code does not show."""
    ids: dict[str, int] = collections.defaultdict(lambda: len(ids), {"": 0})
    path = write_lines("words.gz", (f"word{number}" for number in range(150)))
    words = rr.read(path, whole_files=True) if slots > 2 else rr.read(path)  # more slots would slice it
    return words.map(lambda word: think(ids[word])).collect(), squares(151)[1:]


class _Sections:
    def __init__(self) -> None:
        self.title = ""

    def __call__(self, line: str) -> Iterator[tuple[str, int]]:
        if line.startswith("#"):
            self.title = line
        else:
            yield self.title, think(int(line))


@program()
def parser_with_header(_slots: int) -> Answers:
    """A parser remembers the first line of its file."""
    rows = rr.read(write_lines("report.txt", ["#june", *range(100)])).flat_map(_Sections())
    return rows.collect(), [("#june", square) for square in squares(100)]


if __name__ == "__main__":
    main()
