"""Refuses a field of JSON that some objects spell otherwise, such as `fee` and `Fee`.

Two spellings in one object are two fields.

Shell: takes its samples from `known`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from mapreduce.errors import InputError
from mapreduce.interfaces.datasets.columns.known import Columns
from mapreduce.records.readers.rows import columns_like


def check_spellings(sample: Columns | None, names: Iterable[str], declared: Collection[str] = ()) -> None:
    """Raise `InputError` if some objects have one of these fields only in a spelling that is not declared."""
    if sample is None:
        return
    seen = tuple(sample.types)
    for name in names:
        if name not in seen and name not in declared:  # the verb reports it
            continue
        for other in columns_like(seen, name):
            if other == name or other in declared or any({name, other} <= one for one in sample.layouts):
                continue
            which = f"some objects have the field {name!r}, and others" if name in seen else "objects have"
            raise InputError(
                f"read_json: {which} {other!r}, so {name!r} would be None in those; spell it alike, or name "
                "both in columns= and merge them in a map"
            )
