"""Keys: what they may be, how they are told apart, ordered and partitioned.

Theory of operation
-------------------
*Identity.*  Keys that are equal in Python are one key, as in a dict, and the first of them that came stands
for all: `1`, `1.0`, `True` and `Decimal(1)` are one, `Colour.RED` of a `class Colour(str, Enum)` is `"red"`,
and a namedtuple is its tuple.  Numbers compare exactly, so `2**53 + 1` equals no float.  Times with a zone
compare as instants, which Python does not do in the hour that a zone repeats.

*Order.*  By rank (None, numbers, str, bytes, tuple, then `special_keys`), then by value; tuples element by
element.  Columns of one type, which is nearly all, are sorted by C comparisons without a key function.
`order_key` is equal for equal keys only, so it tells them apart, too.

*Partition.*  xxh3-64 of the encoded key, modulo the number of partitions: stable across processes and
machines, as the builtin `hash` is not.  Equal keys must have one encoding.  So a number is encoded as the
first of these that equals it: an integer of 64 bits, a float, a longer integer, a Decimal.  Anything else
that msgpack does not know is encoded as its `order_key`.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from datetime import date, datetime, time, timedelta, timezone
from itertools import chain, repeat
from math import inf, nextafter
from operator import is_, itemgetter
from typing import Any, NamedTuple

import msgpack
import xxhash
from xxhash import xxh3_64_intdigest

from mapreduce.errors import BadKey, BadValue
from mapreduce.records import compiled
from mapreduce.records.values.columns import mark, pack_marked, short_repr
from mapreduce.records.values.keeping import keep
from mapreduce.records.values.kinds import ATOMS, HELD, kind_of

Pair = tuple[Any, Any]

# The compiled core calls the hash function of this file directly.
HASH_LIBRARY = getattr(getattr(xxhash, "_xxhash", None), "__file__", "/").encode(errors="surrogateescape")

_RANK = {type(None): 0, bool: 2, int: 2, float: 2, str: 4, bytes: 5, tuple: 6}
_EXT_ORDER = 100
_DECIMAL_MARK = 7  # no rank
_ALWAYS_NORMAL = frozenset({str, bytes, int, bool, type(None)})
_HASHED_AS_THEY_ARE = frozenset({str, bytes, int, type(None), date, datetime})
# Python writes no longer integer as text, so none can be sent.
_MAX_INTEGER_DIGITS = 4300
_LARGEST_FLOAT = nextafter(inf, 0)


def normal_key(key: Any) -> Any:
    """Return the key that `key` stands for: subclasses and numpy scalars become their base type.

    Raises:
        BadKey: it cannot be a key; the message says why and what to do.
    """
    kind = type(key)
    if kind in _RANK:
        if kind is float and key != key:
            raise BadKey("NaN cannot be a key: it equals nothing, not even itself")
        if kind is tuple:
            normal = tuple(map(normal_key, key))
            return key if all(map(is_, normal, key)) else normal
        return key
    try:
        found = kind_of(kind)
    except BadValue:
        raise _bad_key(key) from None
    match found.name:
        case "str" | "bytes" | "int" | "float" | "tuple":
            return normal_key(found.apart(key))
        case "namedtuple":
            return tuple.__new__(kind, map(normal_key, key))
        case "numpy scalar":
            return _of_numpy(key)
        case "Decimal" if key.is_nan():
            raise BadKey("NaN cannot be a key: it equals nothing, not even itself")
        case "enum" | "date" | "datetime" | "time" | "timedelta" | "Decimal" | "UUID":
            return keep(key)
        case "numpy array" if not key.ndim:
            return _of_numpy(key)
    raise _bad_key(key)


def _of_numpy(key: Any) -> Any:
    """Return the Python value of a scalar of numpy's."""
    if key.dtype.kind in "mM" and key == key:
        return _of_numpy_time(key)
    plain = key.item()
    if type(plain) is type(key):  # a long double
        plain = float(key)
    return normal_key(plain)


def _of_numpy_time(key: Any) -> Any:
    """Its `item` is a date, a datetime, a timedelta or an integer, as the unit happens to be."""
    in_us = key.astype(f"{key.dtype.kind}8[us]")
    has_no_length = key.dtype.name in ("timedelta64", "timedelta64[Y]", "timedelta64[M]")
    if has_no_length or in_us != key or type(plain := in_us.item()) is int:
        raise BadKey(
            f"the {key.dtype} {short_repr(key)} cannot be a key, since no datetime or timedelta equals it; "
            'use its astype("int64"), or round it to microseconds'
        )
    return plain


def _bad_key(key: Any) -> BadKey:
    hint = ""
    if isinstance(key, list):
        hint = "; use a tuple"
    elif isinstance(key, (bytearray, memoryview)):
        hint = "; use bytes(…)"
    elif isinstance(key, (str, bytes, int, float, tuple, date, time, timedelta)):
        hint = "; its class behaves unlike its base, so convert it to that"
    return BadKey(
        f"the {type(key).__name__} {short_repr(key)} cannot be a key{hint}: "
        "keys are None, bool, int, float, str, bytes, dates, times, Decimals, UUIDs, enums or tuples of these"
    )


def are_normal_pairs(pairs: list[Any]) -> bool:
    """True if all items are pairs whose keys need no `normal_key`; False if that is not known at once."""
    if compiled.core:
        return compiled.core.are_plain_pairs(pairs)
    are_pairs = set(map(type, pairs)) == {tuple} and set(map(len, pairs)) == {2}
    return are_pairs and _ALWAYS_NORMAL.issuperset(map(type, map(itemgetter(0), pairs)))


def is_one_key(left: Any, right: Any) -> bool:
    """True when two keys are one."""
    if left is right:
        return True
    return bool(order_key(normal_key(left)) == order_key(normal_key(right)))


class KeyStandIn(NamedTuple):
    """Stands for a key of the same order in a process that may not know the key's class."""

    order: Any


def place_if_special(key: Any) -> Any:
    """Return a key that can be sorted anywhere."""
    return key if is_plain(key) else KeyStandIn(order_key(key))


def order_key(key: Any) -> Any:
    """Return a value that sorts as `key` does among keys of any type, and is equal for equal keys only."""
    kind = type(key)
    if kind is tuple:
        return 6, tuple(map(order_key, key))
    rank = _RANK.get(kind)
    if rank is not None:
        return rank, (0 if key is None else key)
    if kind is KeyStandIn:
        return key.order
    for base, value_of in HELD:
        if isinstance(key, base):
            return order_key(value_of(key))
    if isinstance(key, tuple):
        return 6, tuple(map(order_key, key))
    from mapreduce.records.values.special_keys import place_of

    return place_of(key, lambda value: order_key(normal_key(value)))


def is_plain(key: Any) -> bool:
    """Whether a key is of msgpack's types and tuples."""
    kind = type(key)
    return kind in _RANK and (kind is not tuple or all(map(is_plain, key)))


def plain_form(key: Any) -> Any:
    """Return the plain key that equals this one, if there is one: of an IntEnum's member a number."""
    for base, value_of in HELD:
        if isinstance(key, base):
            return key if type(key) in _RANK else value_of(key)
    return tuple(map(plain_form, key)) if isinstance(key, tuple) else key


def unambiguous(key: Any) -> Any:
    """Give each time in a zone's repeated hour a fixed offset, so that Python compares it by its instant."""
    if isinstance(key, tuple):
        items = tuple(map(unambiguous, key))
        return key if all(map(is_, items, key)) else tuple.__new__(type(key), items)
    if not isinstance(key, datetime) or key.tzinfo is None:
        return key
    offset = key.utcoffset()
    if offset is None or key.replace(fold=1 - key.fold).utcoffset() == offset:
        return key
    return key.replace(tzinfo=timezone(offset), fold=0)


_OWN_KINDS = frozenset({"date", "timedelta", "UUID", "enum"})


def equals_its_like(key: Any) -> bool:
    """Whether whatever equals a key, in Python, is the same key. 1 equals a Fraction, which is none."""
    kind = type(key)
    if kind is str or kind is bytes or key is None:
        return True
    if kind is tuple:
        return all(map(equals_its_like, key))
    if kind in _RANK or kind not in ATOMS:
        return False
    return kind_of(kind).name in _OWN_KINDS and not isinstance(key, (int, float))


_SORTED_BY_C = frozenset({str, bytes, int, bool, float})


def sorts_by_itself(keys: Sequence[Any]) -> bool:
    """Whether Python's own comparison puts these keys into key order."""
    kinds = set(map(type, keys))
    if len(kinds) != 1:
        return not kinds
    kind = kinds.pop()
    if kind is tuple:
        shapes = {tuple(map(type, key)) for key in keys}
        # Tuples of one shape compare by C unless an element is itself a tuple.
        return len(shapes) == 1 and _SORTED_BY_C.issuperset(shapes.pop())
    return kind in _SORTED_BY_C


def sort_keys(keys: list[Any]) -> None:
    """Sort keys in place, by rank, then value."""
    keys.sort(key=None if sorts_by_itself(keys) else order_key)


def hashed_forms(keys: list[Any]) -> Iterable[Any]:
    """Give floats and bools the form in which they are hashed: msgpack never passes them to `mark_key`."""
    kinds = set(map(type, keys))
    if kinds == {tuple}:
        kinds = set(map(type, chain.from_iterable(keys)))
    return keys if kinds <= _HASHED_AS_THEY_ARE else map(_hashed_form, keys)


def _hashed_form(key: Any) -> Any:
    if isinstance(key, float):
        number = float.__float__(key)
        return int(number) if number.is_integer() and _has_64_bits(number) else number
    if isinstance(key, tuple):
        return tuple(map(_hashed_form, key))
    return int(key) if type(key) is bool else key


def _has_64_bits(number: Any) -> bool:
    return bool(-(1 << 63) <= number < 1 << 64)


def mark_key(key: Any) -> Any:
    """Say how msgpack shall carry a part of a key, so that equal keys have equal bytes."""
    order = order_key(key)
    if order[0] != _RANK[int]:
        return msgpack.ExtType(_EXT_ORDER, pack_marked(order))
    number = order[1]
    return _mark_long_integer(number) if type(number) is int else _mark_decimal(number)


def _mark_long_integer(number: int) -> Any:
    is_float = abs(number) <= _LARGEST_FLOAT and float(number) == number
    return float(number) if is_float else mark(number)


def _mark_decimal(number: Any) -> Any:
    is_short = number.is_finite() and (number.adjusted() < _MAX_INTEGER_DIGITS or not number)
    if is_short and number == (whole := int(number)):
        return whole if _has_64_bits(whole) else _mark_long_integer(whole)
    if number.from_float(near := float(number)) == number:
        return near
    from mapreduce.records.values.special_keys import without_zeros

    return msgpack.ExtType(_EXT_ORDER, pack_marked((_DECIMAL_MARK, without_zeros(number))))


class Partitions:
    """Tells the partition of each key by the hash of its encoded form."""

    def __init__(self, count: int) -> None:
        self._count = count
        self._pack = msgpack.Packer(default=mark_key, unicode_errors="surrogatepass").pack

    def of(self, keys: Iterable[Any]) -> list[int]:
        """Return the partition of each key, in order."""
        count = self._count
        if type(keys) is not list:
            keys = list(keys)
        if count == 1:
            return [0] * len(keys)
        if compiled.core and (
            found := compiled.core.partitions(keys, count, xxh3_64_intdigest, HASH_LIBRARY)
        ):
            return found
        return [digest % count for digest in map(xxh3_64_intdigest, map(self._pack, hashed_forms(keys)))]


def in_key_order(keys: list[Any], rows: list[Any], *, distinct: bool) -> tuple[list[Any], list[Any]]:
    """Sort keys and take the rows beside them along; rows of equal keys keep their order.

    Args:
        keys: This list may be sorted in place.
        rows: It holds one item of any type for each key, and may be reordered in place too.
        distinct: No key occurs twice, which allows a faster sort.
    """
    if compiled.core and compiled.core.sort(keys, rows):
        return keys, rows
    if sorts_by_itself(keys):
        if rows and all(map(is_, rows, repeat(rows[0]))):
            keys.sort()
            return keys, rows
        if distinct:
            by_key = dict(zip(keys, rows, strict=True))
            keys.sort()
            return keys, list(map(by_key.__getitem__, keys))
        order = sorted(range(len(keys)), key=keys.__getitem__)
    else:
        ordering = list(map(order_key, keys))
        order = sorted(range(len(keys)), key=ordering.__getitem__)
    return list(map(keys.__getitem__, order)), list(map(rows.__getitem__, order))


def cuts_at(borders: Sequence[Any], keys: Sequence[Any]) -> list[int]:
    """Return where keys have to be cut so that behind each cut they are greater than its border.

    Args:
        borders, keys: Both must be in key order.
    """
    # What stands between two keys of one of these types compares with it; tuples have shapes besides.
    kinds = set(map(type, (*keys[:1], *keys[-1:], *borders)))
    if kinds in ({str}, {bytes}, {int}):
        return [bisect_right(keys, border) for border in borders]
    return [bisect_right(keys, order_key(border), key=order_key) for border in borders]
