"""Finds out whether all tasks met the same columns, where an answer would otherwise depend on the plan.

No task sees the others, so each adds a digest of what it meets to the job's counters. A counter for each name
could exceed a job's limit; instead three sums tell whether all digests were equal, as only then their
variance is zero. Whoever follows the job to its end warns, and leaves these counters out of its result.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from xxhash import xxh3_64_intdigest

from mapreduce.records.columns.none_results import none_warnings

# Where layouts of this aspect differ, the job is discarded and its successor warns.
RUNS_AGAIN = "names"
_PREFIX = "ringreduce: layouts of "
_TEXTS = {
    "columns": "got tables with different columns, so its result may depend on the tasks; give all rows the "
    "same fields, if only None",
    "types": "got tables with different types, so its result may depend on the tasks; give each field one "
    "type, with equal decimal places, or use map_batches: a column of only None has no type",
    "fields": "met left rows with different fields; those that a row lacks stay absent, where a shuffled "
    "join makes them None; give all rows the same fields, if only None",
}


def add_layout(counters: Counter[str], place: str, subject: str, aspect: str, layout: object) -> None:
    """Count a layout, by its `repr`. Those of one `place`, `subject` and `aspect` are to be equal."""
    digest = xxh3_64_intdigest(repr(layout).encode()) & 0xFFFF
    for power in range(3):
        counters[f"{_PREFIX}{place!r:.100}\t{subject:.100} {aspect} {power}"] += digest**power


def layout_warnings(counters: Mapping[str, int]) -> list[str]:
    """Return a line for each subject whose layouts differed in a job, and the job's `none_warnings`."""
    found: dict[str, str] = {}
    for stem in sorted({name[:-1] for name in counters if name.startswith(_PREFIX)}):
        layouts, total, squares = (counters.get(f"{stem}{power}", 0) for power in range(3))
        subject, _, aspect = stem.partition("\t")[2].rstrip().rpartition(" ")
        if layouts * squares == total * total:
            continue
        if aspect == RUNS_AGAIN:
            return []
        found.setdefault(subject, _TEXTS.get(aspect, "differs between tasks"))
    return [f"warning: {subject} {text}" for subject, text in found.items()] + none_warnings(counters)


def without_layouts(counters: Mapping[str, int]) -> dict[str, int]:
    """Return the other counters."""
    return {name: count for name, count in counters.items() if not name.startswith(_PREFIX)}
