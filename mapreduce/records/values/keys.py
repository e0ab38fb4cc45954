"""Keys: what they may be, how they are told apart, ordered and partitioned.

Theory of operation
-------------------
*Identity.*  Keys that are equal in Python are one key, as in a dict, and the first of them that came stands
for all: `Colour.RED` of a `class Colour(str, Enum)` is `"red"`, a namedtuple is its tuple, and so are two
Decimals of one value and two datetimes of one instant.  But the types of numbers stay apart: `1`, `1.0`,
`True` and `Decimal(1)` are four keys, and `0.0` and `-0.0` are two.

*Order.*  By type rank (None, bool, int, float, str, bytes, tuple, then `special_keys`), then by value;
tuples element by element.  Columns of one type, which is nearly all, are sorted by C comparisons without a
key function.  `order_key` is equal for equal keys only, so it tells them apart, too.

*Partition.*  xxh3-64 of the encoded key, modulo the number of partitions: stable across processes,
machines and versions, as the builtin `hash` is not.  What msgpack does not know is encoded as its
`order_key`, so that equal keys have one partition.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from itertools import repeat
from math import copysign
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

_RANK = {type(None): 0, bool: 1, int: 2, float: 3, str: 4, bytes: 5, tuple: 6}
_EXT_ORDER = 100
_ALWAYS_NORMAL = frozenset({str, bytes, int, bool, type(None)})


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
    if key.dtype.kind == "M":
        in_us = key.astype("M8[us]")
        if in_us == key:  # else nanoseconds, which stay a whole number
            return normal_key(in_us.item())
    plain = key.item()
    if type(plain) is type(key):  # a long double
        plain = float(key)
    return normal_key(plain)


def _bad_key(key: Any) -> BadKey:
    hint = ""
    if isinstance(key, list):
        hint = "; use a tuple"
    elif isinstance(key, (bytearray, memoryview)):
        hint = "; use bytes(…)"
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
    """True when two keys are one: equal, and of one type where they are numbers."""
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
    if kind is float:
        return 3, key, copysign(1.0, key)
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
    """Whether a key is of msgpack's types and tuples, and so has no equal of another form."""
    kind = type(key)
    return kind in _RANK and (kind is not tuple or all(map(is_plain, key)))


def plain_form(key: Any) -> Any:
    """Return the plain key that equals this one, if there is one: of an IntEnum's member a number."""
    for base, value_of in HELD:
        if isinstance(key, base):
            return key if type(key) in _RANK else value_of(key)
    return tuple(map(plain_form, key)) if isinstance(key, tuple) else key


_OWN_KINDS = frozenset({"date", "timedelta", "UUID", "enum"})


def equals_its_like(key: Any) -> bool:
    """Whether whatever equals a key, in Python, is the same key: so it is with strings, but not with 1."""
    kind = type(key)
    if kind is str or kind is bytes or key is None:
        return True
    if kind is tuple:
        return all(map(equals_its_like, key))
    if kind in _RANK or kind not in ATOMS:
        return False
    return kind_of(kind).name in _OWN_KINDS and not isinstance(key, (int, float))


_SORTED_BY_C = frozenset({str, bytes, int, bool})


def sorts_by_itself(keys: Sequence[Any]) -> bool:
    """Whether Python's own comparison puts these keys into key order."""
    kinds = set(map(type, keys))
    if len(kinds) != 1:
        return not kinds
    kind = kinds.pop()
    if kind is tuple:
        shapes = {tuple(map(type, key)) for key in keys}
        # Tuples of one shape compare by C unless an element is itself a tuple or a float (-0.0, 0.0).
        return len(shapes) == 1 and _SORTED_BY_C.issuperset(shapes.pop())
    return kind in _SORTED_BY_C


def sort_keys(keys: list[Any]) -> None:
    """Sort keys in place, by type rank, then value."""
    keys.sort(key=None if sorts_by_itself(keys) else order_key)


def mark_key(key: Any) -> Any:
    """Say how msgpack shall carry a part of a key, so that equal keys have equal bytes."""
    if type(key) is int:
        return mark(key)
    return msgpack.ExtType(_EXT_ORDER, pack_marked(order_key(key)))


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
        return [digest % count for digest in map(xxh3_64_intdigest, map(self._pack, keys))]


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
    # What stands between two keys of one type has that type; tuples have shapes besides.
    kinds = set(map(type, (*keys[:1], *keys[-1:], *borders)))
    if kinds in ({str}, {bytes}, {int}):
        return [bisect_right(keys, border) for border in borders]
    return [bisect_right(keys, order_key(border), key=order_key) for border in borders]
