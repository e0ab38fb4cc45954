"""Columns: how keys and values become bytes, and come back.

Columns, not records: one msgpack call for a whole list.  msgpack has no tuples and Python users do, so a
column remembers how its arrays are to come back: as lists, as tuples, or (mixed and nested cases) with tuples
marked one by one.  Integers beyond 64 bits are marked the same way, and so are values of the types that
`mapreduce.records.values.kinds` takes apart: dates, sets, namedtuples and so on.  A column of equal values is
written as one of them and their number.

Marked values may hold others.  Each level is an unpacker within an unpacker, on the C stack, so there is a
limit to their depth, and bytes that exceed it are refused.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from itertools import chain, repeat
from operator import is_
from typing import Any, NoReturn

import msgpack

from mapreduce.errors import BadValue
from mapreduce.records import compiled
from mapreduce.records.values import csv_marks
from mapreduce.records.values.kinds import ATOMS, PLAIN_KINDS, built, kind_of

_EXT_TUPLE = 1
_EXT_BIG_INT = 2
MAX_MARKED_DEPTH = 150
_TOO_DEEP = "it is nested too deeply, or holds itself"

# How a column's arrays come back, and whether its strings hold lone surrogates.
PLAIN = 0
TUPLES = 1
MARKED = 2
SURROGATES = 4
# All values are equal and cannot be changed: how many there are, and one of them.
CONSTANT = 8


@cache
def _marker(depth: int) -> Callable[[Any], Any]:
    """Return what says how msgpack shall carry what it cannot, so many marked values deep."""

    def mark(value: Any) -> Any:
        if depth >= MAX_MARKED_DEPTH:
            raise RecursionError(_TOO_DEEP)
        kind = type(value)
        if kind is tuple:
            return msgpack.ExtType(_EXT_TUPLE, pack_marked(list(value), depth + 1))
        if kind is int:
            return msgpack.ExtType(_EXT_BIG_INT, str(value).encode())
        if kind is csv_marks.marked_class.get():
            return msgpack.ExtType(csv_marks.CODE, pack_marked(dict(value), depth + 1))
        found = kind_of(kind)
        content = found.apart(value)
        if not found.code:
            is_large = type(content) is int and not -(1 << 63) <= content < 1 << 64
            return mark(content) if is_large or type(content) is tuple else content
        return msgpack.ExtType(found.code, pack_marked(content, depth + 1))

    return mark


mark = _marker(0)


def pack_marked(value: Any, depth: int = 0) -> bytes:
    """Encode one value; `depth` says in how many marked ones it stands."""
    packed: bytes = msgpack.packb(
        value, default=_marker(depth), strict_types=True, unicode_errors="surrogatepass"
    )
    return packed


@cache
def _unmarker(depth: int) -> Callable[[int, bytes], Any]:
    def unmark(code: int, data: bytes) -> Any:
        if code == _EXT_BIG_INT:
            return int(data)
        if depth >= MAX_MARKED_DEPTH:
            raise ValueError(_TOO_DEEP)
        content = _unpack_marked(data, depth + 1)
        return tuple(content) if code == _EXT_TUPLE else built(code, content)

    return unmark


def _unpack_marked(data: bytes | memoryview, depth: int = 0) -> Any:
    return msgpack.unpackb(
        data, ext_hook=_unmarker(depth), strict_map_key=False, unicode_errors="surrogatepass"
    )


def pack_column(values: list[Any]) -> tuple[int, bytes]:
    """Encode a list of values; the first result is the form that `unpack_column` needs.

    Raises:
        BadValue: a value is of a type that cannot be sent, or nested too deeply.
    """
    if is_constant(values):
        form, packed = pack_column(values[:1])
        return form | CONSTANT, msgpack.packb(len(values)) + packed
    if compiled.core and (column := compiled.core.pack_column(values)):
        return column
    form = PLAIN
    kinds = set(map(type, values))
    if not kinds <= PLAIN_KINDS:
        form = MARKED
        if kinds in ({tuple}, {list}) and set(map(type, chain.from_iterable(values))) <= PLAIN_KINDS:
            form = TUPLES if kinds == {tuple} else PLAIN
    try:
        if form != MARKED:
            try:
                return _pack_plain(form, values)
            except OverflowError:
                pass  # an integer beyond 64 bits has to be marked
        return MARKED, pack_marked(values)
    except (TypeError, ValueError, RecursionError) as error:
        _refuse_value(values, error)


def is_constant(values: list[Any]) -> bool:
    """True for a column of several values that have the same encoding.

    Whether they are one object makes no difference: that depends on which process has made them.
    A list or a dict is never constant: those who read it may change one of the values and not the others.
    """
    if len(values) < 2 or not never_changes(values[0]):
        return False
    first = values[0]
    if type(first) is str or type(first) is bytes:
        # Not before all are known to be strings: an array, compared with one, is neither true nor false.
        if type(values[-1]) is not type(first) or values[-1] != first or len(set(map(type, values))) > 1:
            return False
        return values.count(first) == len(values)
    if values[-1] is first and all(map(is_, values, repeat(first))):
        return True
    try:  # not ==, for which 0.0 is -0.0 and (1,) is (True,)
        packed = pack_marked(first)
        others = (value for value in reversed(values) if value is not first)
        return all(never_changes(value) and pack_marked(value) == packed for value in others)
    except (BadValue, TypeError, ValueError, RecursionError):
        return False


def never_changes(value: Any, depth: int = 0) -> bool:
    """Whether a value is of a type without changes, or a tuple of such."""
    if type(value) is not tuple:
        return type(value) in ATOMS
    for item in value:
        if type(item) not in ATOMS and (depth >= MAX_MARKED_DEPTH or not never_changes(item, depth + 1)):
            return False
    return True


def _pack_plain(form: int, values: list[Any]) -> tuple[int, bytes]:
    try:
        return form, msgpack.packb(values)
    except UnicodeEncodeError:
        return form | SURROGATES, msgpack.packb(values, unicode_errors="surrogatepass")


def _refuse_value(values: list[Any], error: Exception) -> NoReturn:
    for value in values:
        try:
            pack_marked(value)
        except BadValue:
            raise
        except Exception as cause:
            deep = isinstance(cause, RecursionError) or "recursion" in str(cause)
            reason = _TOO_DEEP if deep else str(cause)
            raise BadValue(f"value {short_repr(value)} cannot be sent: {reason}") from error
    raise error


def unpack_column(form: int, data: bytes | memoryview) -> list[Any]:
    """Decode what `pack_column` made."""
    if form == PLAIN:
        column: list[Any] = msgpack.unpackb(data, strict_map_key=False)
        return column
    if form & CONSTANT:
        unpacker = msgpack.Unpacker(max_buffer_size=len(data))
        unpacker.feed(data)
        count = unpacker.unpack()
        return unpack_column(form & ~CONSTANT, memoryview(data)[unpacker.tell() :]) * int(count)
    if form & MARKED:
        if compiled.core and (found := compiled.core.unpack_marked(data, built)) is not None:
            return found
        marked: list[Any] = _unpack_marked(data)
        return marked
    errors = "surrogatepass" if form & SURROGATES else None
    return list(
        msgpack.unpackb(data, use_list=not form & TUPLES, strict_map_key=False, unicode_errors=errors)
    )


def encoded_size(value: Any) -> int:
    """Return about how many bytes a value takes, for estimates; it depends on the value alone."""
    kind = type(value)
    if kind is str or kind is bytes:
        return len(value)
    if kind in PLAIN_KINDS:
        return 8
    try:
        return len(pack_marked(value))
    except (TypeError, ValueError, RecursionError, BadValue):
        return 64  # its encoding will tell what is wrong with it


def short_repr(value: Any) -> str:
    """Return a value's repr, cut to 80 characters; never fails, whatever the value does."""
    from reprlib import Repr

    brief = Repr()
    brief.maxstring = brief.maxother = brief.maxlong = 100
    brief.repr_UnreadField = lambda one, _: f"<{one.problem}>"  # type: ignore[attr-defined]  # its repr raises
    brief.maxlist = brief.maxtuple = brief.maxdict = 20
    try:
        text = brief.repr(value)
    except Exception:  # of a whole number too long for Python to write it
        text = f"<{type(value).__name__}>"
    return text if len(text) <= 80 else text[:77] + "…"
