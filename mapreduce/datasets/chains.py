"""The mappers of datasets: several of the user's functions, fused into one.

A `Chain` works on Python rows and a `TableChain` on Arrow tables. The engine moves pairs, so a row that is
not known to be a pair travels as `(None, row)`.

Stages are generators, not `map` and `filter`: those would take a StopIteration of user code for the end of
the input, and lose the remaining rows without a word.

Shell: runs user code, and reads the parts of earlier steps.
"""

from __future__ import annotations

import pickle
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from inspect import isgeneratorfunction
from itertools import chain, islice, repeat
from operator import itemgetter
from typing import Any, ClassVar, Literal

from mapreduce.columns.rows import row_of, rows_of_block
from mapreduce.datasets.functions import Call
from mapreduce.errors import BadKey, BadValue, JobDefinitionError
from mapreduce.job import ARROW, batch_kind
from mapreduce.plan import Split
from mapreduce.readers.batches import Batch, ListBatch
from mapreduce.shuffle.run_format import ARROW_CODEC, ROWS_CODEC, decode_block, read_payloads
from mapreduce.stored_by_name import stored_by_name
from mapreduce.tasks.attempts.user_results import is_pair, iterable_results
from mapreduce.values.columns import short_repr
from mapreduce.values.keys import Pair, normal_key
from mapreduce.values.sizes import chunks

__all__ = ["Chain", "Gives", "PicklingReducer", "Stage", "TableChain", "pairs_of_block"]

# Of `map_batches` without a size. Large rows make a batch smaller.
BATCH_ROWS = 4096

Gives = Literal["as is", "rows", "tables", "pickles", "nothing", "fields", "json", "objects"]


@stored_by_name()
@dataclass(frozen=True, slots=True)
class Stage:
    """One call in a chain. `size` is that of `map_batches`."""

    call: Call
    size: int | None = None

    def applied(self, rows: Iterator[Any]) -> Iterator[Any]:
        """Return the stage's rows, given those before it."""
        call, function = self.call, self.call.prepared()
        if call.method == "map":
            return _mapped(call, function, rows)
        if call.method == "filter":
            return _filtered(call, function, rows)
        if call.method == "map_batches":
            rows = _batches(rows, self.size) if self.size else chunks(rows, BATCH_ROWS)
        is_plain = isgeneratorfunction(function)  # it neither runs nor returns anything when it is called
        return chain.from_iterable(map(function, rows) if is_plain else _collections(call, function, rows))


def _batches(rows: Iterator[Any], size: int) -> Iterator[list[Any]]:
    while some := list(islice(rows, size)):
        yield some


def _mapped(call: Call, function: Callable[[Any], Any], rows: Iterator[Any]) -> Iterator[Any]:
    for row in rows:
        try:
            yield function(row)
        except Exception as error:
            error.add_note(f"in {call.place}")  # a builtin leaves no frame of the user's
            raise


def _filtered(call: Call, function: Callable[[Any], Any], rows: Iterator[Any]) -> Iterator[Any]:
    for row in rows:
        try:
            if not function(row):
                continue
        except Exception as error:
            error.add_note(f"in {call.place}")
            raise
        yield row


def _collections(call: Call, function: Callable[[Any], Any], rows: Iterator[Any]) -> Iterator[Iterable[Any]]:
    for row in rows:
        try:
            result = function(row)
        except Exception as error:
            error.add_note(f"in {call.place}")
            raise
        yield result if type(result) is list else _checked_rows(call, result)


def _checked_rows(call: Call, result: Any) -> Iterable[Any]:
    if result is None and call.method == "flat_map":
        return ()
    # These can be iterated, but give characters or column names.
    is_single = isinstance(result, (str, bytes, Mapping)) or hasattr(result, "columns")
    if is_single or not hasattr(result, "__iter__"):
        raise JobDefinitionError(
            f"{call.place} returned {short_repr(result)} (a {type(result).__name__}); "
            "it must return a list of rows, or yield them"
        )
    rows: Iterable[Any] = result
    return rows


@stored_by_name()
@dataclass(frozen=True, slots=True)
class Chain:
    """A `@batch("split")` mapper that passes rows through stages.

    Attributes:
        stages: in order.
        unwraps: its records are `(None, row)`.
        gives: in which form its rows leave; see `_FORMS`.
        limit: it stops after so many rows of each file.
    """

    stages: tuple[Stage, ...] = ()
    unwraps: bool = False
    gives: Gives = "rows"
    limit: int | None = None

    __batch__: ClassVar[str] = "split"

    def __call__(self, records: Iterator[Any]) -> Iterator[Any]:
        rows: Iterator[Any] = map(itemgetter(1), records) if self.unwraps else records
        for stage in self.stages:
            rows = stage.applied(rows)
        return _FORMS[self.gives](rows if self.limit is None else islice(rows, self.limit))

    def __per_record__(self) -> Callable[..., Iterator[Any]]:
        """Return a slower mapper of single records, with which bad ones can be left out."""
        return self if any(stage.call.method == "map_batches" for stage in self.stages) else RecordChain(self)

    @staticmethod
    def part_batches(split: Split) -> Iterator[Batch]:
        """Read an earlier step's part, in place of the engine."""
        with open(split.path, "rb") as file:
            for codec, payload in read_payloads(file, split.start, split.end - split.start, whole=False):
                pairs = pairs_of_block(codec, payload)
                yield ListBatch(split.name, len(payload), pairs, partial(_place_of_pair, split.name, pairs))


@stored_by_name()
@dataclass(frozen=True, slots=True)
class RecordChain:
    """Passes one record of a reader through a chain."""

    chain: Chain

    def __call__(self, *record: Any) -> Iterator[Any]:
        return self.chain(iter(record if len(record) == 1 else [record]))


def pairs_of_block(codec: int, payload: bytes) -> list[Pair]:
    """Decode a block of a part. Rows with named columns become `(None, dict)`."""
    if codec in (ARROW_CODEC, ROWS_CODEC):
        return list(zip(repeat(None), rows_of_block(codec, payload).dicts()))
    keys, _, values = decode_block(codec, payload)
    return list(zip(keys, values, strict=True))


def _place_of_pair(name: str, pairs: list[Pair], index: int) -> str:
    key, value = pairs[index]
    return f"{name}, row {short_repr(value)}" if key is None else f"{name}, key {short_repr(key)}"


def _wrapped(rows: Iterator[Any]) -> Iterator[Pair]:
    return zip(repeat(None), rows)


def _nothing(rows: Iterator[Any]) -> Iterator[Pair]:
    deque(rows, maxlen=0)
    yield from ()


def _pickled(row: Any) -> bytes:
    try:
        return pickle.dumps(row, protocol=5)
    except Exception:  # lambdas and local classes, each with its own kind of error
        import cloudpickle

    try:
        data: bytes = cloudpickle.dumps(row, protocol=5)
    except Exception as error:
        raise BadValue(f"row {short_repr(row)} cannot be pickled: {error}") from None
    return data


def _fields(rows: Iterator[Any]) -> Iterator[Pair]:
    """Give a pair as key and value, so that it is written as a reducer's pair is."""
    for row in rows:
        if type(row) is not tuple or len(row) != 2:
            yield None, row
            continue
        try:
            normal_key(row[0])
        except BadKey:
            from mapreduce.values.json_text import text_of

            yield text_of(row[0]), row[1]
        else:
            yield row


def _json(rows: Iterator[Any]) -> Iterator[Pair]:
    from mapreduce.outputs.formats import encode_jsonl

    for row in rows:
        yield None, encode_jsonl([(None, row)]).decode()[len("[null, ") : -len("]\n")]


_FORMS: Mapping[Gives, Callable[[Iterator[Any]], Iterator[Any]]] = {
    "as is": iter,  # for a shuffle of pairs, or a ready-made step
    "rows": _wrapped,
    "tables": partial(map, row_of),
    "pickles": lambda rows: _wrapped(map(_pickled, rows)),
    "nothing": _nothing,
    "fields": _fields,
    "json": _json,
    "objects": lambda rows: _wrapped(map(row_of, rows)),
}


@stored_by_name()
@dataclass(frozen=True, slots=True)
class TableChain:
    """A `@batch("arrow")` mapper that passes a table through stages."""

    stages: tuple[Stage, ...] = ()

    __batch__: ClassVar[str] = ARROW

    def __call__(self, table: Any) -> Iterator[Any]:
        from mapreduce.columns.conversion import tables_among

        tables = tables_among([table], given=table.column_names)
        for stage in self.stages:
            tables = _tables(stage.call, tables)
        return tables


def _tables(call: Call, tables: Iterator[Any]) -> Iterator[Any]:
    from mapreduce.columns.reduction import called

    function = call.prepared()
    for table in tables:
        if not len(table):  # as in the engine, user code gets no empty table
            continue
        try:
            yield from called(function, table)
        except Exception as error:
            error.add_note(f"in {call.place}")
            raise


@stored_by_name()
@dataclass(frozen=True, slots=True)
class PicklingReducer:
    """Gives each pair of a reducer as `(None, its pickle)`."""

    reducer: Callable[..., Any]

    @property
    def __batch__(self) -> str | None:
        return batch_kind(self.reducer)

    def __call__(self, *arguments: Any) -> Iterator[Pair]:
        for pair in iterable_results(self.reducer)(*arguments):
            if not is_pair(pair):
                raise JobDefinitionError(f"the reducer gave {short_repr(pair)}; it must yield pairs")
            yield None, _pickled(tuple(pair))
