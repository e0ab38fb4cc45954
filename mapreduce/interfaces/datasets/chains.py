"""The mappers of datasets: several of the user's functions, fused into one.

A `Chain` works on Python rows and a `TableChain` on Arrow tables.

Shell: runs user code, and reads the parts of earlier steps.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import chain, islice, repeat, takewhile
from typing import TYPE_CHECKING, Any, ClassVar

from mapreduce.context import task
from mapreduce.errors import JobDefinitionError
from mapreduce.instances import is_mapper_class
from mapreduce.interfaces.datasets.chain_outputs import FORMS, Gives, fields_of_stored
from mapreduce.interfaces.datasets.chain_stages import Stage
from mapreduce.interfaces.datasets.functions import Call
from mapreduce.interfaces.datasets.reused_rows import as_given
from mapreduce.interfaces.datasets.verb_functions import (
    Keyed,
    Reducing,
    by_key,
    with_path,
)
from mapreduce.job import ARROW, batch_kind
from mapreduce.plan import Split
from mapreduce.records.columns.plain_rows import rows_among_pairs, rows_of_block
from mapreduce.records.readers.batches import Batch, ListBatch
from mapreduce.records.shuffle.run_format import ARROW_CODEC, ROWS_CODEC, decode_block, read_payloads
from mapreduce.records.values.columns import short_repr
from mapreduce.records.values.keys import Pair
from mapreduce.records.values.kinds import OtherRow
from mapreduce.records.values.memory_sizes import chunks
from mapreduce.records.values.pickled import pickle_of
from mapreduce.tasks.attempts.column_watch import watch_of
from mapreduce.tasks.attempts.user_results import iterable_results
from mapreduce.tasks.calls.current import current_caller
from mapreduce.tasks.division.task_functions import RowFunction, StoredResults, calls_of

if TYPE_CHECKING:
    from mapreduce.interfaces.datasets.overlapped_stages import StageCalls
    from mapreduce.tasks.caching.cached import Cached
    from mapreduce.tasks.calls.numbering import Transform


# It begins a value that holds a row with its place; see `slicing.dealing`.
DEALT = b"\0dealt"
# So many rows stay in the processor's cache from one look at them to the next.
CACHED_ROWS = 512


@dataclass(frozen=True, slots=True)
class Chain:
    """A `@batch("split")` mapper that passes rows through stages.

    Attributes:
        stages: They are applied in this order.
        unwraps: Its records arrive as `(None, row)`.
        gives: It names the form in which the rows leave; see `mapreduce.interfaces.datasets.chain_outputs`.
        limit: The chain stops after giving this many rows for a file.
        reads: It names the `Form` of the parts that the chain reads. It is "" for files, or to leave pairs as
            they are.
        keeps_dtypes: NumPy arrays keep their dtype when the rows become tables.
        joins_files: The chain gets all files of a task at once; see
            `mapreduce.interfaces.datasets.rules.fused_reads`.
        follows_reducer: It has functions of the user's, and runs in a reduce task; see `PlannedStep.then`.
        reads_states: The step before has combined the rows for this step's aggregate.
    """

    stages: tuple[Stage, ...] = ()
    unwraps: bool = False
    gives: Gives = "rows"
    limit: int | None = None
    reads: str = field(default="", compare=False)
    keeps_dtypes: bool = False
    joins_files: bool = field(default=False, compare=False)
    follows_reducer: bool = False
    reads_states: bool = False

    __batch__: ClassVar[str] = "split"
    __not_fingerprinted__: ClassVar[tuple[str, ...]] = ("follows_reducer", "reads_states")  # never kept
    names_rows: ClassVar[bool] = True

    def __call__(self, records: Iterator[Any]) -> Iterator[Any]:
        rows = self._rows_of(records)
        caller = current_caller()
        run = caller.numbering if caller is not None and caller.numbering.passes_rows else None
        if caller is not None and run is None and caller.scout is not None:
            caller.scout.take(partial(self._applied, slice(self._users_span().stop)), rows)
        elif run is None:
            rows = self._applied(slice(None), rows)
        else:
            span = self._users_span()
            rows = self._applied(slice(span.start), rows)
            rows = run.through_mapper(self, partial(self._applied, span), rows)
            rows = self._applied(slice(span.stop, None), rows)
        if self.gives == "fields" and self.reads and not self.stages:
            return chain.from_iterable(map(fields_of_stored, chunks(rows, CACHED_ROWS)))
        return FORMS[self.gives](rows if self.limit is None else islice(rows, self.limit))

    def _rows_of(self, records: Iterator[Any]) -> Iterator[Any]:
        if self.reads == "LOCATED" and not self.has_batches:
            return _with_paths_restored(records)
        if not (self.reads or self.unwraps):
            return records
        rows = rows_among_pairs(records, self.unwraps)
        return without_path(rows) if self.reads else rows

    def _applied(self, span: slice, rows: Iterator[Any]) -> Iterator[Any]:
        for stage in self.stages[span]:
            holds_rows = stage.call.method == "map_batches" or type(stage.call.function) is Reducing
            if holds_rows and self._follows_user(stage):
                rows = as_given(iter(rows), stage.size)
            if stage.call.overlap:
                from mapreduce.interfaces.datasets.overlapped_stages import overlapped_rows

                rows = overlapped_rows(stage, rows, self.limit)
            else:
                rows = stage.applied(rows)
            if stage.expected_columns:
                rows = watch_of(stage.call.place, stage.expected_columns).passed(rows)
        return rows

    def _follows_user(self, stage: Stage) -> bool:
        return any(not one.call.is_ours for one in takewhile(lambda one: one is not stage, self.stages))

    def _users_span(self) -> slice:
        """Return the stages from the user's first function to the last. A fold counts as a combiner."""
        found = [
            at for at, one in enumerate(self.stages) if not one.call.is_ours and one.call.method != "fold"
        ]
        return slice(found[0], found[-1] + 1) if found else slice(0, 0)

    def overlapped(self, *, by_record: bool) -> Callable[[], StageCalls] | None:
        """See `RowFunction`. With `by_record`, the window holds records instead of the function's rows."""
        span = self._users_span()
        if span.stop - span.start != 1 or not self.stages[span.start].call.overlap:
            return None
        if by_record and not all(stage.takes_single_rows for stage in self.stages[: span.start]):
            return None
        from mapreduce.interfaces.datasets.overlapped_stages import StageCalls

        def before(records: Iterator[Any]) -> Iterator[Any]:
            return self._applied(slice(span.start), self._rows_of(records))

        return partial(StageCalls, self.stages[span.start], before if by_record else None)

    @property
    def row_function(self) -> RowFunction:
        """The calls that a task may divide."""
        span = self._users_span()
        if self.limit is not None:  # fragments would pass rows beyond it
            return RowFunction(())
        functions = (stage.call.function for stage in self.stages[span] if not stage.call.is_ours)
        users = (one.key.function if type(one) is Keyed and one.key else one for one in functions)
        expands = any(stage.call.method == "flat_map" for stage in self.stages[span][:-1])
        gets_paths = any(stage.call.function is with_path for stage in self.stages)
        following = self.stages[span.stop :]
        is_by_row = all(one.call.method == "map" or one.call.function is by_key for one in following)
        return RowFunction(
            users=tuple(users),
            transform=partial(self._applied, span),
            multiple=_batch_rows(self.stages[span]),
            expands=expands,
            gets_paths=gets_paths,
            gives_one=all(stage.call.method in ("map", "filter") for stage in self.stages[span]),
            output_of=partial(self._output, slice(span.stop, None)) if is_by_row else None,
            feeds_shuffle=FORMS[self.gives] is iter and self.gives != "states",
            ends_in_plain_text=not following and self.gives != "pickles",
            is_cached=bool(self.caches),
            stored=_stored_results(self.stages[span]),
            overlapped=self.overlapped(by_record=False),
        )

    def _output(self, span: slice, rows: Iterator[Any]) -> Iterator[Any]:
        return FORMS[self.gives](self._applied(span, rows))

    def __per_record__(self) -> Callable[..., Iterator[Any]]:
        """Return a slower mapper of single records, with which bad ones can be left out."""
        if self.has_batches or (self.reads and all(stage.call.is_ours for stage in self.stages)):
            return self
        return RecordChain(self)

    @property
    def side_readers(self) -> tuple[Any, ...]:
        """The readers behind rows that other jobs have computed: for a broadcast join, or for `limit`."""
        return _side_readers(self.stages)

    @property
    def caches(self) -> tuple[Cached, ...]:
        """The caches of its functions."""
        return tuple(stage.cached for stage in self.stages if stage.cached)

    def with_caches(self, completed: Callable[[Cached, object, int], Cached]) -> Chain:
        """Return it with other caches. `completed` also gets a function, and its number of arguments."""
        stages: list[Any] = list(self.stages)
        for at, stage in enumerate(stages):
            if stage.cached:
                cached = completed(stage.cached, stage.call.function, stage.call.arguments)
                stages[at] = replace(stage, cached=cached)
        return replace(self, stages=tuple(stages))

    @property
    def mapper_classes(self) -> list[type]:
        """The classes whose instances it calls: those are no rows."""
        functions = (getattr(stage.call.function, "func", stage.call.function) for stage in self.stages)
        return list(filter(is_mapper_class, functions))  # type: ignore[arg-type]

    @property
    def takes_single_rows(self) -> bool:
        """Whether it reads all rows, and passes each by itself to its functions."""
        return self.limit is None and all(stage.takes_single_rows for stage in self.stages)

    @property
    def only_gives(self) -> str:
        """Its `gives` if its rows are the values of its records, all and unchanged; else ""."""
        return self.gives if self.unwraps and not self.stages and self.limit is None else ""

    @property
    def has_batches(self) -> bool:
        """Whether a function gets several rows at once."""
        return any(stage.call.method == "map_batches" for stage in self.stages)

    @property
    def spans_files(self) -> bool:
        """Whether the engine is to call it once for all files of a task, instead of once for each."""
        batched = [stage for stage in self.stages if stage.call.method == "map_batches"]
        if self.takes_single_rows and any(stage.call.fallback for stage in self.stages):
            return True  # the next file may have a held row's witness
        return self.joins_files or (bool(batched) and all(stage.spans_files for stage in batched))

    @staticmethod
    def part_batches(split: Split) -> Iterator[Batch]:
        """Read an earlier step's part, which the engine would otherwise do."""
        with open(split.path, "rb") as file:
            for codec, payload in read_payloads(file, split.start, split.end - split.start, whole=False):
                yield Chain.batch_of_block(split.name, codec, payload)

    @staticmethod
    def batch_of_block(name: str, codec: int, payload: bytes) -> Batch:
        """Return one of `part_batches`."""
        pairs = pairs_of_block(codec, payload)
        return ListBatch(name, len(payload), pairs, partial(_place_of_pair, name, pairs))


@dataclass(frozen=True, slots=True)
class RecordChain:
    """Passes one record through a chain."""

    chain: Chain

    names_rows: ClassVar[bool] = True
    part_batches: ClassVar[Any] = staticmethod(Chain.part_batches)

    @property
    def side_readers(self) -> tuple[Any, ...]:
        """See `Chain.side_readers`."""
        return self.chain.side_readers

    @property
    def caches(self) -> tuple[Cached, ...]:
        """See `Chain.caches`."""
        return self.chain.caches

    def with_caches(self, completed: Callable[[Cached, object, int], Cached]) -> RecordChain:
        """See `Chain.with_caches`."""
        return replace(self, chain=self.chain.with_caches(completed))

    @property
    def keeps_dtypes(self) -> bool:
        """See `Chain`."""
        return self.chain.keeps_dtypes

    @property
    def spans_files(self) -> bool:
        """See `Chain.spans_files`."""
        return self.chain.spans_files

    @property
    def row_function(self) -> RowFunction:
        """See `Chain`. The attempt calls all stages for each record, so none may number the rows."""
        calls = self.chain.row_function
        return RowFunction(
            calls.users,
            multiple=int(self.chain.takes_single_rows),
            gets_paths=calls.gets_paths,
            is_cached=calls.is_cached,
            overlapped=self.chain.overlapped(by_record=True),
        )

    def overlapping(self, transform: Transform) -> Transform:
        """Return what stands for the `transform` of an attempt without a tape."""
        if (calls := self.chain.overlapped(by_record=True)) is None:
            return transform
        from mapreduce.interfaces.datasets.overlapped_stages import overlapping

        return partial(overlapping, calls(), transform)

    def __call__(self, *record: Any) -> Iterator[Any]:
        return self.chain(iter(record if len(record) == 1 else [record]))


def _batch_rows(stages: tuple[Stage, ...]) -> int:
    """Return at multiples of how many rows these stages can begin anew; 0 if they need all rows.

    Where a batch begins is known only as long as each row has become one row.
    """
    if len(stages) > 1 and any(stage.call.overlap for stage in stages):  # it would read ahead of a tape
        return 0
    multiple = 1
    keeps_count = True
    for stage in stages:
        if stage.size and keeps_count:
            multiple = stage.size
        elif not stage.takes_single_rows:
            return 0
        keeps_count &= stage.call.method == "map"
    return multiple


def _stored_results(stages: tuple[Stage, ...]) -> Callable[[], StoredResults | None] | None:
    """See `RowFunction.stored`. Only a `CachedStage` has any."""
    is_single_call = len(stages) == 1 and stages[0].takes_single_rows and not stages[0].call.overlap
    return getattr(stages[0], "stored_results", None) if is_single_call else None


def _side_readers(stages: Iterable[Stage]) -> tuple[Any, ...]:
    owners = (getattr(one.call.function, "__self__", None) for one in stages if one.call.is_ours)
    return tuple(reader for owner in owners for reader in getattr(owner, "hidden_readers", ()))


def pairs_of_block(codec: int, payload: bytes) -> list[Pair]:
    """Decode a block of a part. Rows with named columns become `(None, dict)`."""
    if codec in (ARROW_CODEC, ROWS_CODEC):
        return list(zip(repeat(None), rows_of_block(codec, payload).dicts()))
    keys, _, values = decode_block(codec, payload)
    return list(zip(keys, values, strict=True))


def _place_of_pair(name: str, pairs: list[Pair], index: int) -> str:
    key, value = pairs[index]
    if type(value) is tuple and len(value) == 4 and type(value[0]) is bytes and value[0] == DEALT:
        return value[1] or name
    if type(value) is OtherRow:
        row = value.row
    else:
        row = value if key is None else (key, value)
    return f"row {short_repr(row)}"  # the user's program has no part of that name


def without_path(rows: Iterator[Any]) -> Iterator[Any]:
    """Pass on rows whose file is no longer known, and have `task.input_path` fail."""
    if vars(task).get("input_path"):
        del task.input_path
        task._part_path = _refuse_path
    return rows


def _refuse_path() -> str:
    raise JobDefinitionError(
        "task.input_path is unknown here, since the rows come from an earlier step; carry their file in the "
        "rows with read(…, with_path=True), or use task.task_id for a unique name"
    )


def _with_paths_restored(records: Iterator[Pair]) -> Iterator[Any]:
    for task.input_path, row in records:
        yield row


@dataclass(frozen=True, slots=True)
class TableChain:
    """A `@batch("arrow")` mapper that passes a table through stages."""

    stages: tuple[Stage, ...] = ()

    __batch__: ClassVar[str] = ARROW
    passes_columns: ClassVar[bool] = True  # it also gets tables without rows

    @property
    def side_readers(self) -> tuple[Any, ...]:
        """See `Chain.side_readers`."""
        return _side_readers(self.stages)

    def __call__(self, table: Any) -> Iterator[Any]:
        from mapreduce.interfaces.datasets.table_stages import applied_to_tables, watched_tables
        from mapreduce.records.columns.conversion import tables_among

        tables = tables_among([table], given=table.column_names)
        for stage in self.stages:
            tables = applied_to_tables(stage, tables)
            if stage.expected_columns:
                tables = watched_tables(stage, tables)
        return tables

    @property
    def row_function(self) -> RowFunction:
        """See `Chain`. Tables are passed whole."""
        return RowFunction(
            tuple(one.call.function for one in self.stages if not one.call.is_ours), multiple=0
        )

    @property
    def table_calls(self) -> list[Call]:
        """The user's functions of tables in this chain."""
        return [stage.call for stage in self.stages if stage.call.takes_tables]


@dataclass(frozen=True, slots=True)
class PicklingReducer:
    """Gives each row of a reducer as `(None, its pickle)`."""

    reducer: Callable[..., Any]

    @property
    def __batch__(self) -> str | None:
        return batch_kind(self.reducer)

    @property
    def row_function(self) -> RowFunction:
        """See `Chain`."""
        return calls_of(self.reducer)

    def __call__(self, *arguments: Any) -> Iterator[Pair]:
        rows: Iterable[Any] = iterable_results(self.reducer)(*arguments)
        for row in rows:
            yield None, pickle_of(tuple(row) if type(row) is list and len(row) == 2 else row)
