"""Compares parameters, which may be or hold arrays and data frames: their `==` gives no single truth."""

from __future__ import annotations

from typing import Any


def equal_values(one: Any, other: Any) -> bool:
    """Return True if two values are known to be equal."""
    if one is other:
        return True
    if isinstance(one, dict) and isinstance(other, dict):
        return one.keys() == other.keys() and all(equal_values(one[key], other[key]) for key in one)
    if isinstance(one, list | tuple) and type(one) is type(other):
        return len(one) == len(other) and all(map(equal_values, one, other))
    if getattr(one, "shape", ()) != getattr(other, "shape", ()):
        return False
    try:
        if type(one) is type(other) and hasattr(one, "equals"):  # pandas, polars, Arrow
            return bool(one.equals(other))
        same = one == other
        return bool(same.all() if hasattr(same, "all") else same)
    except (TypeError, ValueError):  # an object with arrays inside
        return False
