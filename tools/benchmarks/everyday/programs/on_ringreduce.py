"""The operations as datasets. The environment chooses between the embedded engine and a ring."""

from __future__ import annotations

import os
from operator import add
from typing import Any

import ringreduce as rr

from .functions import by_user, checksum, is_late, label


def run(verb: str, path: str, out: str, slots: int) -> Any:
    where: dict[str, Any] = (
        {"on": "ring"} if os.environ.get("RINGREDUCE_ON") == "ring" else {"workers": slots}
    )
    if verb == "job":
        from .job import of_csv, of_json

        return dict((of_csv if ".csv" in path else of_json).run([path], **where))
    with rr.session(**where):
        return VERBS[verb](_read(path), out)


def _read(path: str) -> Any:
    if path.endswith(".parquet"):
        return rr.read_parquet(path)
    return rr.read_csv(path) if ".csv" in path else rr.read_json(path)


def _aggregate(rows: Any, _out: str) -> dict[str, int]:
    return {
        row["user"]: row["sum"] for row in rows.aggregate({"sum": ("sum", "amount")}, by="user").collect()
    }


VERBS: dict[str, Any] = {
    "write": lambda rows, out: rows.map(label).write_json(out) and None,
    "write_csv": lambda rows, out: rows.map(label).write_csv(out) and None,
    "collect": lambda rows, _: checksum(rows.map(label).collect()),
    "count": lambda rows, _: rows.filter(is_late).count(),
    "sum": lambda rows, _: rows.sum("amount"),
    "aggregate": _aggregate,
    "reduce": lambda rows, _: dict(rows.map(by_user).reduce_by_key(add).collect()),
    "group": lambda rows, _: dict(rows.map(by_user).group_by_key().map_values(sum).collect()),
    "distinct": lambda rows, _: rows.map(by_user).distinct().count(),
}
