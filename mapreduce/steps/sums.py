"""Exact sums. Nothing is rounded before the end, so a sum does not depend on how its terms were grouped."""

from __future__ import annotations

import math
from collections.abc import Iterable
from decimal import MAX_PREC, ROUND_HALF_EVEN, Context, Decimal, localcontext
from fractions import Fraction
from typing import Any

from mapreduce.errors import BadValue


def shortened(numbers: Iterable[Any]) -> list[Any]:
    """Return a few numbers with exactly the same sum, and of the same types."""
    floats: list[float] = []
    others: list[Any] = []
    for number in numbers:
        (floats if isinstance(number, float) else others).append(number)
    with localcontext(prec=MAX_PREC):
        return ([sum(others)] if others else []) + (_expansion(floats) if floats else [])


def _expansion(floats: list[float]) -> list[float]:
    if not all(map(math.isfinite, floats)):
        return [sum(number for number in floats if not math.isfinite(number))]
    terms: list[float] = []
    try:
        while rest := math.fsum(floats + [-term for term in terms]):  # ends: each takes 53 bits off
            terms.append(rest)
    except OverflowError:
        return floats
    return terms or [0.0]


def total(numbers: list[Any]) -> Any:
    """Return the sum: exact for integers and decimals, else the nearest float. None if there is no term."""
    if not any(isinstance(number, float) for number in numbers):
        return shortened(numbers)[0] if numbers else None
    special = sum(
        float(one) for one in numbers if isinstance(one, (float, Decimal)) and not math.isfinite(one)
    )
    if special:
        return math.nan if special != special else special
    try:
        if all(isinstance(number, float) for number in numbers):
            return math.fsum(numbers) + 0.0
    except OverflowError:
        pass  # a partial sum overflows; the whole may not
    exact = sum(map(Fraction, numbers))
    try:
        return float(exact)
    except OverflowError:
        return math.inf if exact > 0 else -math.inf


def decimal_mean(exact_sum: Decimal, count: int) -> Decimal:
    """Divide as Python does by default, whatever context user code has set in this process."""
    return Context(prec=28, rounding=ROUND_HALF_EVEN).divide(exact_sum, count)


def too_large(column: str) -> BadValue:
    """Return the error for a sum beyond the range of an integer column."""
    return BadValue(f"the sum of column {column!r} does not fit in 64 bits; read it as float")


def not_numbers(column: str, kind: object) -> BadValue:
    """Return the error for a column that cannot be added up."""
    return BadValue(
        f"column {column!r} holds {kind}, not numbers; "
        "convert it in a mapper, or with types= or nulls= of Csv or JsonLines"
    )
