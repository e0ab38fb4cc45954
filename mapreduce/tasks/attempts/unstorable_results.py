"""Finds out early that a step cannot store a row, and names the function that has given it.

Slices and dealt calls pass their rows on as pickles, which a later step stores when all calls are made.

Shell: opens the pickles of its own job.
"""

from __future__ import annotations

import pickle
from typing import Any

from mapreduce.concurrency import dataset_stages
from mapreduce.errors import BadValue, Cause
from mapreduce.packing.user_code.pickles import opened
from mapreduce.records import compiled
from mapreduce.records.values.keeping import kept_pairs, kept_table_row, refused_value
from mapreduce.records.values.kinds import ATOMS
from mapreduce.records.values.pickled import pickle_of, reopened


def pickle_and_copy(value: object) -> tuple[bytes, object]:
    """Return a value's pickle and what that opens as, or raise `BadValue`. A plain value is its own copy."""
    data = pickle_of(value)
    if pickle.STACK_GLOBAL not in data or (compiled.core and compiled.core.kept(value, ATOMS) is not None):
        return data, value
    return data, reopened(value, data, opened)


def of_function(error: BadValue, mapper: object) -> BadValue | None:
    """Return the error for a refused row, if the last function of a dataset's mapper has made it."""
    calls = [
        one.call for one in dataset_stages(mapper) if not one.call.is_ours and one.call.method != "filter"
    ]
    refused = refused_value(error)
    if refused is None or not calls or calls[-1].method not in ("map", "flat_map", "map_batches"):
        return None
    value, reason = refused
    return BadValue(
        f"{calls[-1].place} has given {value}, which cannot leave its step: {reason}. Return plain "
        "values, such as str(error) instead of an error"
    ).because(Cause.UNSTORABLE_RESULT)


def check_output(value: Any, gives: str) -> None:
    """Raise `BadValue` if no step could store a value of a chain that `gives` such values."""
    if gives == "tables":
        kept_table_row(value)
    elif gives not in ("", "as is", "states"):  # a fold may follow, which needs no copy
        kept_pairs([value])
