"""Gives a task's rows their keys for `sort`, `distinct` and `group_by`, in one loop.

`Keyed` defines the pairs. Called for each row, it would cost as much as the rest of a sort.

Shell: calls user code.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from mapreduce.interfaces.datasets.functions import Call
from mapreduce.interfaces.datasets.verb_functions import Keyed
from mapreduce.records import compiled
from mapreduce.records.values.key_bytes import encoder_of
from mapreduce.records.values.keys import Pair

__all__ = ["keyed_rows"]


def keyed_rows(call: Call, keyed: Keyed, rows: Iterator[Any]) -> Iterator[Pair]:
    """Yield `keyed(row)` for each row, where all parts of a key go the same way. Errors name the call."""
    assert not keyed.reverse
    is_grouped = keyed.purpose == "group"
    is_ordered = keyed.purpose in ("ascending", "descending")
    reverse = keyed.purpose == "descending"
    encode = encoder_of(is_ordered=is_ordered, reverse=reverse)
    encode_plain = compiled.core.key_bytes if compiled.core else None
    key_of = None
    is_prepared = keyed.key is None
    for row in rows:
        try:
            if not is_prepared:  # a task without rows builds no instance of the user's class
                assert keyed.key is not None
                key_of = keyed.key.prepared()
                is_prepared = True
            key = row if key_of is None else key_of(row)
            data = None if encode_plain is None else encode_plain(key, reverse)
            yield encode(key) if data is None else data, (key, row) if is_grouped else row
        except Exception as error:
            error.add_note(f"in {call.place}")
            raise
