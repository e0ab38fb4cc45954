"""Finds rows by the values of their key columns."""

from __future__ import annotations

import numpy as np
import pyarrow as pa

from mapreduce.columns.arrays import Numbers
from mapreduce.columns.ordering import group


class KeyIndex:
    """Numbers the distinct rows of a table by first appearance.

    Attributes:
        ids: each row's number.
        count: how many numbers there are.
    """

    def __init__(self, keys: pa.Table) -> None:
        self._keys = keys
        ids, rows = group(keys, tuple(keys.column_names))
        firsts = np.full(len(rows), len(ids))
        np.minimum.at(firsts, ids, np.arange(len(ids)))
        self.ids: Numbers = np.argsort(np.argsort(firsts))[ids]
        self.count = len(rows)

    def find(self, keys: pa.Table) -> Numbers:
        """Return the number of each row of a table with the same schema, -1 where it has none."""
        ids, rows = group(pa.concat_tables([self._keys, keys]), tuple(keys.column_names))
        known = np.full(len(rows), -1)
        known[ids[: len(self._keys)]] = self.ids
        found: Numbers = known[ids[len(self._keys) :]]
        return found
