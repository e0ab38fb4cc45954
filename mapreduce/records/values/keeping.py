"""Values as they were when they were yielded, whatever user code does with its objects afterwards.

Numbers, strings and everything else that never changes are kept as they are, and so are tuples of them: loops
over pairs look for these inline, by `ATOMS`.  Any other value is copied at once.  A copy is what the value
would be on the other side of the shuffle (`mapreduce.records.values.kinds`).
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator
from functools import partial
from itertools import chain
from operator import itemgetter
from typing import Any

from mapreduce.errors import BadValue
from mapreduce.records import compiled
from mapreduce.records.values import pickled
from mapreduce.records.values.columns import short_repr
from mapreduce.records.values.csv_marks import copied_class
from mapreduce.records.values.kinds import ATOMS, built, is_standard_time, kind_of
from mapreduce.records.values.shown_keys import shown_key
from mapreduce.system.warning_lines import warn

_are_atoms = ATOMS.issuperset


def keep(value: Any) -> Any:
    """Return a value that no user code holds: itself if it cannot be changed, else a copy.

    Raises:
        BadValue: it cannot be sent.
        RecursionError: it is nested too deeply.
    """
    kind = type(value)
    if kind in ATOMS:
        return value
    if compiled.core and (kept := compiled.core.kept(value, ATOMS)) is not None:
        return kept
    if kind is tuple:
        return value if _are_atoms(map(type, value)) else tuple(map(keep, value))
    if kind is list:
        return value[:] if _are_atoms(map(type, value)) else list(map(keep, value))
    if kind is dict:
        if _are_atoms(map(type, value.values())) and _are_atoms(map(type, value)):
            return value.copy()
        return {keep(key): keep(item) for key, item in value.items()}
    if (row_class := copied_class.get()) and issubclass(kind, row_class):
        return row_class(keep(dict(value)))
    found = kind_of(kind)
    if found.is_atom or is_standard_time(value):
        return value
    content = keep(found.apart(value))
    if found.code == pickled.CODE:
        copy = pickled.reopened(value, content)
        if kind is object and copy is not value:
            warn(
                "an object() among the rows arrives as another object, so `is` and == fail for it; put it in "
                "a global, or use None or an enum"
            )
        return copy
    return built(found.code, content) if found.code else content


def keep_under(key: Any, value: Any) -> Any:
    """Return what `keep` does.

    Raises:
        BadValue: the value cannot be sent; the message names its key.
    """
    try:
        return keep(value)
    except BadValue as error:
        reason = str(error)
    except RecursionError:
        reason = f"value {short_repr(value)} cannot be sent: it is nested too deeply, or holds itself"
    from mapreduce.records.values.coroutines import refuse_held_coroutine

    refuse_held_coroutine(value)
    raise refusing(BadValue(f"under key {shown_key(key)}: {reason}"), value, reason)


def refusing(error: BadValue, value: object, reason: str = "") -> BadValue:
    """Note on an error that it refuses the value that user code has given last. Return the error."""
    if not getattr(error, "is_of_job", False):  # that one has its own remedy
        vars(error)["refused"] = short_repr(value), reason or str(error)
    return error


def refused_value(error: BadValue) -> tuple[str, str] | None:
    """Return the value's text and the reason, if `refusing` has noted them."""
    return vars(error).get("refused")


def keep_all(keys: Iterable[Any], values: list[Any]) -> list[Any]:
    """Return values that no user code holds; the list itself where none can be changed."""
    kinds = set(map(type, values))
    if _are_atoms(kinds) or (kinds == {tuple} and _are_atoms(map(type, chain.from_iterable(values)))):
        return values
    if compiled.core:
        return list(map(itemgetter(1), kept_pairs(zip(keys, values, strict=True))))
    return list(map(keep_under, keys, values))


def kept_pairs(pairs: Iterable[Any]) -> list[Any]:
    """Return all pairs of an iterator, each as it was when it came; what is no pair is left as it is."""
    if compiled.core:
        return compiled.core.kept_pairs(pairs, ATOMS, _own_pair)
    atoms = ATOMS
    return [
        pair if type(pair) is tuple and len(pair) == 2 and type(pair[1]) in atoms else _own_pair(pair)
        for pair in pairs
    ]


def kept_rows(rows: Iterable[Any], keep_row: Callable[[Any], Any] = keep) -> Iterator[Any]:
    """Return `map(keep_row, rows)`, for a function that treats plain values as `keep` does."""
    return map(partial(compiled.core.kept_row, keep_row, ATOMS) if compiled.core else keep_row, rows)


def kept_table_row(row: object) -> object:
    """Return a copy of a row for a table. The gaps of pandas cannot be copied, and become None."""
    try:
        return keep(row)
    except BadValue:
        if isinstance(row, dict):
            row = {name: None if is_pandas_gap(value) else value for name, value in row.items()}
    try:
        return keep(row)
    except BadValue as error:
        raise refusing(error, row) from None


def is_pandas_gap(value: object) -> bool:
    """Whether a value is `pandas.NaT` or `pandas.NA`."""
    return type(value).__name__ in ("NaTType", "NAType")


def kept_lists(results: Iterable[Iterable[Any]]) -> list[list[Any]]:
    """Return what `kept_pairs` does of each result."""
    if compiled.core:
        return compiled.core.kept_lists(results, ATOMS, _own_pair)
    return list(map(kept_pairs, results))


def _own_pair(pair: Any) -> Any:
    if isinstance(pair, (tuple, list)) and len(pair) == 2:
        key, value = pair
        return key, keep_under(key, value)
    return pair


def _never_change(values: Collection[Any]) -> bool:
    return _are_atoms(map(type, values)) or all(type(one) in ATOMS or is_standard_time(one) for one in values)


def own_record(record: Any) -> Any:
    """Return a record that a reader's function may no longer change: of the same type, whatever that is.

    What cannot be copied is returned as it is.
    """
    kind = type(record)
    if kind in ATOMS or (kind is tuple and _never_change(record)):
        return record
    if kind is bytearray or (kind is list and _never_change(record)):
        return record[:]
    if kind is dict and _never_change(record.values()):
        return record.copy()
    if is_standard_time(record):
        return record
    if kind is memoryview:
        return memoryview(bytes(record)) if record.format == "B" and record.ndim == 1 else record
    from copy import deepcopy

    try:
        return deepcopy(record)
    except Exception:  # whatever a user's class raises: an open file, a lock
        return record
