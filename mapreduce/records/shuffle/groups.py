"""Grouping by hash: pairs, as they come, under their keys.

Python's `==` would let in what is no key, and merge the instants of a zone's repeated hour (see
`mapreduce.records.values.keys`).  But checking every key's type costs as much as the grouping itself.  So
keys that equal nothing outside their kind (str, bytes, None, dates and tuples of these) have a dict of their
own, in which any key may be looked up as it is.  Only a key that is not found there is checked, and gets a
token in a second dict if it is of another kind.

The loops over pairs see each before the user's generator goes on, so they also keep its value as it is then
(`mapreduce.records.values.keeping`).  Nearly all values never change.  To know that costs one comparison
where a value has the type of the one before it; a tuple costs a look at the type of each item."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator
from itertools import chain, repeat
from operator import add, sub
from typing import Any, NamedTuple

from mapreduce.errors import JobDefinitionError
from mapreduce.records import compiled
from mapreduce.records.shuffle.run_format import columns_of
from mapreduce.records.values.columns import never_changes
from mapreduce.records.values.keeping import keep_all, keep_under
from mapreduce.records.values.keys import (
    Pair,
    equals_its_like,
    in_key_order,
    normal_key,
    order_key,
    plain_form,
)
from mapreduce.records.values.kinds import ATOMS, kind_of

_OWN_TOKENS = frozenset({str, bytes, type(None), int, float, bool})
_TEXTS = frozenset({str, bytes, type(None)})

_NOTHING: Any = object()

# Keys and the number of pairs of each; None: one each.  A key may occur more than once.
KeyCounts = tuple[Collection[Any], Collection[int] | None]


class Rows(NamedTuple):
    """Keys and what stands beside each: a list of its values, or with `is_single` its one value.

    With `is_distinct` no key stands twice.
    """

    keys: list[Any]
    rows: list[Any]
    is_single: bool
    is_distinct: bool = True


class Groups:
    """Values grouped under their keys, in the order they came.

    Grows by `add_pairs` and `add_block`; read by `take`, which empties it.

    It begins in the cheapest form and changes to the next when it must:

        unique      one dict's items, which a batch mapper gave: nothing has to be grouped
        table       plain keys, in the compiled core if there is one
        counts      strings or bytes, and one object is every value, as of (word, 1): a number a key
        lists       any keys and values

    A list a key costs two cache misses a pair more than a number; for counting words that is half of the
    whole work.

    Args:
        adds: The pairs are those of `reduce_by_key(operator.add)`. The table may then replace a key's first
            values by their sum. Bytes say the same of the states of an aggregate, and name its functions.
    """

    def __init__(self, *, adds: bool | bytes = False) -> None:
        self._adds = adds
        self._restart()

    def _restart(self) -> None:
        self._unique: tuple[list[Any], list[Any]] | None = None
        self._table = compiled.core.Table(self._adds) if compiled.core else None
        self._added: list[
            int
        ] = []  # for each key of a table that was left, the values that its sum has saved
        self._counts: Counter[Any] = Counter()
        self._constant: Any = _NOTHING
        self._kind: type | None = None  # of all keys that are counted
        self._keys: list[Any] = []
        self._columns: list[list[Any]] = []
        self._by_key: dict[Any, list[Any]] = {}
        self._by_token: dict[Any, list[Any]] = {}

    def __len__(self) -> int:
        return len(self._unique[0] if self._unique else self._table or self._counts or self._keys)

    @property
    def pairs(self) -> int:
        """How many pairs are grouped here; counted anew at each call."""
        keys, counts = self.key_counts()
        return len(keys) if counts is None else sum(counts)

    def key_counts(self) -> KeyCounts:
        """Return the keys and how many pairs each has."""
        if self._unique is not None:
            return self._unique[0], None
        if self._table is not None:
            return self._table.keys(), self._table.counts()
        if self._counts:
            return self._counts.keys(), self._counts.values()
        return self._keys, list(map(add, map(len, self._columns), chain(self._added, repeat(0))))

    def add_pairs(self, pairs: Iterator[Pair]) -> None:
        """Group all pairs of an iterator.

        Raises:
            BadKey: a key cannot be a key.
            JobDefinitionError: something is not a pair.
            Exception: what the iterator itself raises; pairs before it are grouped.
        """
        self._group_unique()
        if self._table is not None:
            declined = self._table.add_pairs(pairs, ATOMS, keep_under)
            if not declined:
                return
            self._leave_table()
            pairs = chain(declined, pairs)
        add_all(self._add_pairs, pairs)

    def _add_pairs(self, pairs: Iterator[Pair]) -> None:
        if not self._keys:
            odd: list[Pair] = []
            self._counts.update(self._countable(pairs, odd))  # counted in C: one look at the key a pair
            if not odd:
                return
            self._leave_counts()
            pairs = chain(odd, pairs)
        by_key = self._by_key
        by_token = self._by_token
        atoms = ATOMS
        same = None
        for key, value in pairs:
            if type(value) is not same:
                if type(value) in atoms:
                    same = type(value)
                elif not never_changes(value):
                    value = keep_under(key, value)
            try:
                if (kind := type(key)) is str or kind is tuple or kind is bytes:
                    column = by_key.get(key)
                elif kind is int or kind is float:
                    column = by_token.get(key)
                elif not issubclass(kind, (str, bytes)):
                    column = by_key.get(key)
                else:  # a subclass may equal other texts
                    column = None
            except (TypeError, ValueError):  # it has no hash; a writable memoryview raises the second
                column = None
            (column or self._column(key)).append(value)

    def _countable(self, pairs: Iterator[Pair], odd: list[Pair]) -> Iterator[Any]:
        """Yield keys while all are strings, or all bytes, and one object is every value.

        The pair that is another one goes into `odd`, and ends it.
        """
        constant = self._constant
        kind = self._kind
        for key, value in pairs:
            if value is constant and type(key) is kind:
                yield key
            elif constant is _NOTHING and type(key) in (str, bytes) and never_changes(value):
                constant = self._constant = value
                kind = self._kind = type(key)
                yield key
            else:
                odd.append((key, value))
                return

    def add_block(self, keys: list[Any], counts: list[int] | None, values: list[Any]) -> None:
        """Group a block of a run: `counts` says how many of the values each key has; None: one each."""
        self._group_unique()
        if self._table is None or not self._table.add_block(keys, counts, values):
            self._leave_table()
            self._add_columns(keys, columns_of(counts, values), values)

    def add_column(self, keys: list[Any], columns: list[list[Any]] | None, values: Any) -> None:
        """Group rows: `columns` holds each key's values, or is None when `values` is one a key."""
        if columns is None:
            self.add_block(keys, None, list(values))
        else:
            self.add_block(keys, list(map(len, columns)), list(chain.from_iterable(columns)))

    def _add_columns(self, keys: list[Any], columns: Iterable[Iterable[Any]] | None, values: Any) -> None:
        self._leave_counts()
        by_key = self._by_key
        for key, some in zip(keys, zip(values) if columns is None else columns, strict=True):
            ((type(key) is str and by_key.get(key)) or self._column(key)).extend(some)

    def add_items(self, keys: list[Any], values: list[Any]) -> None:
        """Group the items of one dict; raises as `add_pairs` does."""
        if not set(map(type, keys)) <= {str, bytes}:
            self.add_pairs(zip(keys, values, strict=True))
        elif len(self):
            self.add_column(keys, None, keep_all(keys, values))
        else:
            self._unique = keys, keep_all(keys, values)

    def take(self) -> tuple[list[Any], list[list[Any]]]:
        """Return the keys in order of first arrival and each one's values, and start anew."""
        self._group_unique()
        if self._table is not None:
            return self._table.take()
        keys = self._keys
        columns = self._columns
        if self._counts:
            keys = list(self._counts)
            columns = [[self._constant] * count for count in self._counts.values()]
        self._restart()
        return keys, columns

    def take_in_key_order(self) -> tuple[list[Any], list[list[Any]]]:
        """Return what `take` does, sorted by key."""
        return in_key_order(*self.take(), distinct=True)

    def take_rows(self) -> Rows:
        """Return the keys in order of first arrival with rows of values, or of one value each; start anew."""
        if self._unique is not None:
            keys, values = self._unique
            self._restart()
            return Rows(keys, values, is_single=True)
        return Rows(*self.take(), is_single=False)

    def take_to_combine(self) -> tuple[list[Any], list[Any], list[int], list[Iterable[Any]]]:
        """Return everything in the shape a combiner needs, and start anew.

        Returns:
            The keys; each one's first value; the indexes of the keys that have several values; and all
            the values of these.
        """
        columns: list[Iterable[Any]]
        if self._unique is not None:
            keys, values = self._unique
            several = []
            columns = []
        elif self._table is not None:
            return self._table.take_to_combine(repeat)
        elif self._counts:
            keys = list(self._counts)
            counts = list(self._counts.values())
            values = [self._constant] * len(keys)
            several = [index for index, count in enumerate(counts) if count > 1]
            columns = [repeat(self._constant, counts[index]) for index in several]
        else:
            keys, held = self.take()
            values = [column[0] for column in held]
            several = [index for index, column in enumerate(held) if len(column) > 1]
            columns = [held[index] for index in several]
        self._restart()
        return keys, values, several, columns

    def _group_unique(self) -> None:
        if self._unique is not None:
            keys, values = self._unique
            self._unique = None
            self.add_column(keys, None, values)

    def _column(self, key: Any) -> list[Any]:
        """Return the list of a key's values, which is empty if the key is new."""
        index = self._by_key
        token = key
        if (kind := type(key)) is int:
            index = self._by_token
        elif not (kind in _TEXTS or (kind is tuple and _TEXTS.issuperset(map(type, key)))):
            key = normal_key(key)
            token = plain_form(key)
            if not equals_its_like(token):
                index, token = self._by_token, _token(token)
        if (column := index.get(token)) is None:
            column = index[token] = []
            self._keys.append(key)
            self._columns.append(column)
        return column

    def _leave_table(self) -> None:
        table, self._table = self._table, None
        if table:
            counts = table.counts() if self._adds else []
            self._add_columns(*table.take(), None)
            self._added = list(map(sub, counts, map(len, self._columns)))

    def _leave_counts(self) -> None:
        for key, count in self._counts.items():
            self._column(key).extend(repeat(self._constant, count))
        self._counts.clear()


def _token(plain: Any) -> Any:
    """Return something that equals another key's token exactly if both are one key."""
    if type(plain) is tuple:
        return plain if _OWN_TOKENS.issuperset(map(type, plain)) else tuple(map(_token, plain))
    if type(plain) in _OWN_TOKENS or kind_of(type(plain)).name == "Decimal":
        return plain
    return _NOTHING, order_key(plain)  # equals no tuple of the user's


def add_all(add: Callable[[Iterator[Pair]], None], pairs: Iterator[Pair]) -> None:
    """Call a function that takes pairs apart, one after another.

    Raises:
        JobDefinitionError: one was no pair; told by where the exception comes from: this module.
        Exception: what else the function or the iterator raises.
    """
    try:
        add(pairs)
    except (TypeError, ValueError) as error:
        trace = error.__traceback__
        while trace is not None and trace.tb_next is not None:
            trace = trace.tb_next
        if trace is not None and trace.tb_frame.f_globals is globals() and "unpack" in str(error):
            raise JobDefinitionError(f"user code must yield pairs, (key, value): {error}") from None
        raise


class Pile:
    """Pairs as they came, ungrouped: for steps that only sort, where hashing keys would be wasted."""

    def __init__(self) -> None:
        self._keys: list[Any] = []
        self._values: list[Any] = []

    def __len__(self) -> int:
        return len(self._keys)

    def key_counts(self) -> KeyCounts:
        """Return the key of each pair."""
        return self._keys, None

    def add_pairs(self, pairs: Iterator[Pair]) -> None:
        """Add all pairs of an iterator; raises as `Groups.add_pairs` does."""
        if compiled.core:
            declined = compiled.core.pile(pairs, ATOMS, keep_under, self._keys, self._values)
            if not declined:
                return
            pairs = chain(declined, pairs)
        add_all(self._add_pairs, pairs)

    def _add_pairs(self, pairs: Iterator[Pair]) -> None:
        keys = self._keys
        values = self._values
        atoms = ATOMS
        same = None
        for key, value in pairs:
            if type(value) is not same:
                if type(value) in atoms:
                    same = type(value)
                elif not never_changes(value):
                    value = keep_under(key, value)
            kind = type(key)
            keys.append(key if kind is str or kind is bytes or kind is int else normal_key(key))
            values.append(value)

    def add_items(self, keys: list[Any], values: list[Any]) -> None:
        """Add the items of one dict."""
        self.add_pairs(zip(keys, values, strict=True))

    def take(self) -> tuple[list[Any], list[Any]]:
        """Return keys, with repetitions, and their values, and start anew."""
        taken = self._keys, self._values
        self._keys = []
        self._values = []
        return taken

    def take_rows(self) -> Rows:
        """Return what `take` does, as rows of one value each."""
        return Rows(*self.take(), is_single=True, is_distinct=False)
