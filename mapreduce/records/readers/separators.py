"""Which signs the numbers of a CSV file have between their digits, judged by a sample.

A column has at most two readings: its decimal sign is the point or the comma, and any other sign groups
thousands. If exactly one fits all its fields, it is taken. Both fit `1,234` and `1.234`. Then the other
columns decide, if they agree.

======================  =================================  =====================================
nothing decides         the column                         because
======================  =================================  =====================================
between commas          has a decimal point                a decimal comma would need quotes
1,234                   stays text                         a sum or a comparison fails by itself
1.234 among semicolons  is refused                         spreadsheets with decimal commas
                                                           write semicolons
1.234 otherwise         has a decimal point
======================  =================================  =====================================
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import NamedTuple

from mapreduce.errors import InputError
from mapreduce.records.readers.field_samples import FieldSample, looks_like_number
from mapreduce.records.readers.inference import Notation, narrowest, type_of

_SIGNS = frozenset(".,'\u2019 \xa0\u202f")


class Reading(NamedTuple):
    """A way to read all sampled fields of a column as numbers."""

    decimal: str
    thousands: str
    kind: type


def readings_with_separators(
    columns: Mapping[str, FieldSample], delimiter: str, *, used: Collection[str]
) -> dict[str, Reading]:
    """Return the columns whose numbers have a decimal comma, or groups of digits.

    Args:
        columns: Those that the user has declared as text are not among them.
        delimiter: It separates the file's fields.
        used: Only these columns are read. The others may still decide.

    Raises:
        InputError: a point may be decimal, or group thousands.
    """
    numeric = {name: sample for name, sample in columns.items() if _may_have_separators(sample, delimiter)}
    decimals = "." if delimiter == "," else ".,"
    fitting = {name: _readings(sample, decimals) for name, sample in numeric.items()}
    sure = {found[0].decimal for name, found in fitting.items() if _is_sure(found, numeric[name])}
    may_group_by_points = bool(sure) or delimiter == ";"
    chosen = {}
    for name, found in fitting.items():
        if name not in used:
            continue
        if reading := _decided(found, sure):
            chosen[name] = reading
        elif len(found) == 2 and may_group_by_points:
            _refuse_points(name, numeric[name])
    return {name: one for name, one in chosen.items() if one.thousands or one.decimal != "."}


def _may_have_separators(sample: FieldSample, delimiter: str) -> bool:
    if not sample.first or not all(map(looks_like_number, sample.first)):
        return False
    # Between commas, no column decides for another, and most have nothing to decide.
    return delimiter != "," or sample.has_any(_SIGNS - {"."})


def _decided(found: list[Reading], sure: set[str]) -> Reading | None:
    """Choose among a column's readings, given the decimal signs that the file's columns show."""
    if len(found) == 1 and (found[0].decimal == "." or "," in sure):
        return found[0]
    if len(found) == 2 and len(sure) == 1:
        return next(one for one in found if one.decimal in sure)
    return None


def _refuse_points(name: str, sample: FieldSample) -> None:
    """A column with commas needs no refusal, since it stays text."""
    if example := next((text for text in sample.filled() if "." in text), None):
        raise InputError(
            f"{example!r} in column {name!r} is ambiguous; if its point is a decimal point, pass "
            "decimal='.'; if it marks thousands, pass decimal=',' and thousands='.'"
        )


def _readings(sample: FieldSample, decimals: str) -> list[Reading]:
    if sample.has(r"[+-]?0\d"):  # codes
        return []
    shapes = {shape.strip() for shape in sample.shapes}
    signs = _SIGNS.intersection("".join(shapes))
    if signs == {" "} and len(shapes) == 1:  # such as phone numbers
        return []
    if shapes == {"111.111.111.111"}:  # IP addresses
        return []
    found = []
    for decimal in decimals if signs & {".", ","} else ".":
        thousands = "".join(signs - {decimal})
        if len(thousands) > 1 or (thousands and sample.has(rf"[+-]?0[{thousands}]")):
            continue
        kind = narrowest({type_of(shape, Notation(decimal, thousands)) for shape in shapes})
        if kind in (int, float):
            found.append(Reading(decimal, thousands, kind))
    return found


def _is_sure(found: list[Reading], sample: FieldSample) -> bool:
    """Whether a column shows its file's decimal sign. 1.234.567 does not: it may be an id."""
    if len(found) != 1:
        return False
    return sample.has_any("," if found[0].decimal == "," else ".,")
