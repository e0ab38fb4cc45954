"""The user's functions, which take a few microseconds for each row."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterator
from typing import Any

Row = dict[str, Any]
VOWELS = re.compile("[aeiou]+")


def label(row: Row) -> Row:
    digest = hashlib.md5(row["text"].encode()).hexdigest()
    return {"id": row["id"], "vowels": len(VOWELS.findall(row["text"])), "hash": digest}


def is_late(row: Row) -> bool:
    return bool(row["day"] > 9)


def by_user(row: Row) -> tuple[str, int]:
    return row["user"], row["amount"]


def amounts(row: Row) -> Iterator[tuple[str, int]]:
    """A `Job` gets the fields of a CSV file as texts."""
    yield row["user"], int(row["amount"])


def total(user: str, values: Iterator[int]) -> Iterator[tuple[str, int]]:
    yield user, sum(values)


def checksum(labelled: list[Row]) -> int:
    """Stand for collected rows in the comparison of answers."""
    return sum(row["id"] * row["vowels"] for row in labelled)
