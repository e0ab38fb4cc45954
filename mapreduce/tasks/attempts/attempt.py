"""One attempt of a task: user code between a reader and a writer.

`AttemptInput` reads and maps the records.  This module adds the shuffle, the reducer and the output.

Shell: runs user code on files.
"""

from __future__ import annotations

import os
import time
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import replace
from functools import partial
from itertools import chain, islice, repeat, starmap
from typing import TYPE_CHECKING, Any, BinaryIO

from mapreduce.context import task as context
from mapreduce.errors import BadValue, JobDefinitionError
from mapreduce.job import ARROW, MAP_SIDE, STORED_BYTES_COUNTER, Job, Step, TotalOrder, batch_kind, identity
from mapreduce.packing.user_code.pickles import opened
from mapreduce.plan import task_name
from mapreduce.records import compiled
from mapreduce.records.outputs.part_writing import write_encoded, write_part
from mapreduce.records.shuffle.gathering import SortedGroups, gather
from mapreduce.records.shuffle.heavy_keys import HeavyKeys
from mapreduce.records.shuffle.large_partitions import KeyRange, key_ranges, streamed_group
from mapreduce.records.shuffle.map_output import EARLY_PAIRS, MapOutput
from mapreduce.records.shuffle.merging import fan_in_for, merge_runs
from mapreduce.records.shuffle.partitioner import Splitter, split_by_borders, split_by_function, split_by_hash
from mapreduce.records.shuffle.passing import PIECE_BYTES, LineLayout, sorted_lines, sorted_pairs
from mapreduce.records.shuffle.run_format import RunWriter
from mapreduce.records.shuffle.run_ranges import RunRange
from mapreduce.records.values import class_lookup
from mapreduce.records.values.columns import pack_column, short_repr
from mapreduce.records.values.keeping import kept_lists, kept_pairs
from mapreduce.records.values.keys import Pair, are_normal_pairs, normal_key, place_if_special
from mapreduce.records.values.memory_sizes import chunks, next_chunk
from mapreduce.records.values.pickled import pickling
from mapreduce.records.values.value_order import FailedAtKey
from mapreduce.slices import KeyRanges
from mapreduce.system.failpoints import failpoint
from mapreduce.tasks.attempts.attempt_input import AttemptInput
from mapreduce.tasks.attempts.dataset_rows import (
    as_pairs,
    cuts_for_pieces,
    watched,
    write_in_pieces,
)
from mapreduce.tasks.attempts.user_results import (
    checked_counters,
    is_pair,
    iterable_results,
    one_at_a_time,
    refuse_pairs,
    value_order_of,
)
from mapreduce.tasks.orders import (
    MapOrder,
    Order,
    ReduceOrder,
    SampleOrder,
    StepSetup,
    TaskDone,
    TaskProgress,
    task_kind,
)
from mapreduce.tasks.ranges.reducing import SLICE_VALUES, Cores, RangeReducer, slices_of
from mapreduce.tasks.task_files import OutputFile, SharedRuns, TaskFiles, file_lock, resident_bytes, stay_one

if TYPE_CHECKING:
    from mapreduce.records.columns.shuffle import TableOutput

Group = tuple[Any, Iterable[Any]]

CHUNK_PAIRS = 4096
MAX_SAMPLE_BYTES = 512 << 10
MAX_SAMPLED_BYTES = 32 << 20
# The next task reuses the memory of this one's blocks, and the kernel need not clear it again.
KEPT_FREE_BYTES = 64 << 20

# Formats in which a part without pairs has nothing to keep, unlike a gzip or Parquet file.
_WITHOUT_FRAME = (None, "text", "jsonl", "msgpack")
# By what a step gives, and the format of its parts. Compressed bytes may depend on the pieces that the
# library is fed, so those parts are written from lists of pairs.
_LINE_LAYOUTS: Mapping[tuple[str, str | None], LineLayout] = {
    ("pairs", "text"): LineLayout.PAIR_AS_TEXT,
    ("pairs", "lines"): LineLayout.PAIR_AS_LINE,
    ("pairs", "jsonl"): LineLayout.PAIR_AS_JSON,
    ("fields", "lines"): LineLayout.ROW_AS_LINE,
    ("json", "lines"): LineLayout.ROW_AS_JSON,
}
_DictItems: Any = type({}.items())


class Attempt(AttemptInput):
    """Runs one order of a step in this process.

    Args:
        job: with the user's functions.
        setup: what the step's tasks share.
        order: the task.
        shared: where small outputs of map tasks go.
        tell: takes signs of life.
        ask_lock: gives the named locks of a step that `asks_for_locks`.
        cores: lends idle cores to a slow reducer; None: the attempt stays on one.
    """

    def __init__(
        self,
        job: Job,
        setup: StepSetup,
        order: Order,
        shared: SharedRuns,
        tell: Callable[[TaskProgress], None],
        ask_lock: Callable[[str], AbstractContextManager[int]] | None = None,
        cores: Cores | None = None,
    ) -> None:
        super().__init__(job, setup, order, tell)
        self._shared = shared
        self._ask_lock = ask_lock
        self._cores = cores
        self._files = TaskFiles(setup.work_dir, f"{setup.step}.{self._name}", setup.head_bytes)
        keep = self._step.keep
        # A kept step is keyed by its runs, which must not depend on where the spills fall.
        self._most_spills = order.most_spills if isinstance(order, MapOrder) and not keep else 0
        self._pairs_mapped = 0
        self._records_followed: int | None = None  # that the step's `then` has given
        # Kept parts are compared by their digests, so their bytes must not depend on the attempt.
        self._label = "kept" if keep else f"{setup.step}/{self._name}"
        if keep and keep.side == "reduce" and isinstance(order, MapOrder):  # the map side has run them
            self._step = replace(self._step, setup=None, teardown=None)
        if compiled.core and cores is not None and setup.memory_bytes >= 8 * KEPT_FREE_BYTES:
            compiled.core.keep_freed_memory(KEPT_FREE_BYTES)  # with `cores`, the process is ours
        self._cpu_before_s = time.process_time()

    def run(self) -> TaskDone:
        """Run user code over the task's input and write its output.

        Raises:
            JobError: the input, a key or a value is not what it must be.
            BaseException: whatever user code raises; `position` then says where.
        """
        try:
            with pickling(opened if self._step.pickles else None):
                return self._run()
        except FailedAtKey as failed:
            self._batch = None
            self._keys = [failed.key]
            self._inside = iter(())
            failure = failed.failure
        raise failure  # out here, so that it keeps its own cause and context

    def _run(self) -> TaskDone:
        self._enter_context()
        was_in_task, class_lookup.in_task = class_lookup.in_task, True
        try:
            if self._step.setup is not None:
                refuse_pairs("setup", self._step.setup())
            match self._order:
                case MapOrder():
                    self._map(self._order)
                case ReduceOrder():
                    self._reduce(self._order)
                case SampleOrder():
                    self._sample(self._order)
            if self._failed_reads:  # user code has caught it
                raise self._failed_reads[0]
            self._forget_position()
            if self._step.teardown is not None:
                refuse_pairs("teardown", self._step.teardown())
            self._bad.commit()
        finally:
            class_lookup.in_task = was_in_task
            context._note_failed_read = None
            self._files.close()
            self._bad.close()
        if self._records_followed is not None:
            self._done.records_out = self._records_followed
        self._done.counters = checked_counters(context.counters)
        self._done.left_out = self._bad.lines
        self._done.cpu_s += time.process_time() - self._cpu_before_s
        self._done.measures = self.measures()
        return self._done

    def measures(self) -> bytes:
        """Return what the attempt has read, written and used so far, for the job's trace."""
        done = self._done
        order = self._order
        bytes_in = order.size_bytes if isinstance(order, ReduceOrder) else self._bytes_read
        cpu_s = done.cpu_s or time.process_time() - self._cpu_before_s
        records = self._records_read or done.records_in, self._pairs_mapped or done.records_out
        return self._meter.packed(cpu_s, *records, bytes_in, done.bytes_out)

    # -- map -------------------------------------------------------------------------------------------

    def _map(self, order: MapOrder) -> None:
        failpoint("attempt.map")
        if self._step.map_only and self._step.combiner is None:
            self._write_mapped(chain.from_iterable(self._streams(order.split)), order.out_path)
            return
        splitter = self._splitter()
        heavy = HeavyKeys()
        if sketching := getattr(self._step.mapper, "__sketching__", None):
            self._step = replace(self._step, mapper=sketching(heavy))
        output = MapOutput(
            partitions=self._setup.partitions,
            splitter=splitter,
            grouped=not (self._only_sorts and self._step.combiner is None)
            or value_order_of(self._step) is not None,
            combine=self._combine if self._step.combiner is not None else None,
            value_order=value_order_of(self._step),
            files=self._files,
            output=self._files.output,
            most_spills=self._most_spills,
            label=f"{self._setup.step}/{self._name}",
            # Where the system tells what is really used, the estimate only has to be roughly right.
            spill_bytes=self._setup.memory_bytes // (2 if resident_bytes() else 4),
            memory_is_short=lambda: resident_bytes() > self._setup.memory_bytes * 6 // 10,
            fan_in=fan_in_for(self._setup.memory_bytes // 3),
            observe=heavy.observe,
            # A failure of the job's own partitioner must not be blamed on the record that was read last.
            early_pairs=EARLY_PAIRS if self._step.partitioner is None else None,
            # A kept step is keyed by its runs.
            sorts_large_runs=self._setup.sorts_large_runs or self._step.keep is not None,
        )
        for pairs in self._streams(order.split):
            if isinstance(pairs, _DictItems):
                mapping: Mapping[Any, Any] = pairs.mapping
                output.add_items(list(mapping), list(mapping.values()))
            else:
                output.add(iter(pairs), _check_pair)
        if self._step.map_only:
            self._write_combined(output, order.out_path)
        else:
            self._write_runs(output, splitter, heavy)

    @property
    def _only_sorts(self) -> bool:
        """Whether the reducer is one of ours that passes all values on, and need not be called."""
        reducer = self._step.reducer
        return reducer is identity or getattr(reducer, "gives_its_values", False) is True

    def _write_mapped(self, pairs: Iterator[Pair], out_path: str) -> None:
        layout = self._line_layout("pairs")
        if layout is None or not compiled.core:
            self._write_part(chain.from_iterable(self._checked(pairs)), out_path)
        else:
            self._write_lines(self._mapped_lines(pairs, layout), out_path)

    def _mapped_lines(self, pairs: Iterator[Pair], layout: LineLayout) -> Iterator[bytes]:
        """Write each plain pair as it comes, which saves its copy. Any other one begins a checked chunk."""
        assert compiled.core
        while True:
            lines, count, declined = compiled.core.next_lines(pairs, layout, PIECE_BYTES)
            self._done.records_out += count
            if count:
                yield lines
            if declined:
                chunk = islice(chain(declined, pairs), CHUNK_PAIRS)
                yield from self._encoded(chain.from_iterable(self._checked(chunk)))
            elif not count:
                return

    def _write_combined(self, output: MapOutput, out_path: str) -> None:
        """Write the combined pairs of a kept map side as a part."""
        self._batch = self._inside = None
        path, file = self._files.create()
        with file:
            runs = [run for run in output.finish(file, path) if run is not None]
        groups = merge_runs(runs, self._files, None)
        self._write_part(((key, value) for key, values in groups for value in values), out_path)

    def _write_runs(self, output: MapOutput | TableOutput, splitter: Splitter, heavy: HeavyKeys) -> None:
        stay_one()
        self._batch = self._inside = None
        if output.is_small:
            path = self._shared.path
            file = self._shared.file
            before = file.tell()
            ranges = output.finish(file, path)
            file.flush()
            self._done.bytes_out = file.tell() - before
        else:
            path, own = self._files.output()
            ranges = output.finish(own, path)
            self._done.bytes_out = own.tell() - self._setup.head_bytes
            self._done.digest = own.digest
            own.close()
        self._done.path = path
        self._done.spilled_bytes = output.spills.size_bytes
        by_partition = list(zip(*output.spills.runs[: output.spills.in_output], ranges, strict=True))
        self._done.ranges = [(index, run) for index, runs in enumerate(by_partition) for run in runs if run]
        self._pairs_mapped = heavy.pairs
        if self._done.ranges:
            lengths = [sum(run.plain_bytes for run in runs if run) for runs in by_partition]
            self._meter.shuffled(heavy.located(splitter), lengths)

    def _combine(self, keys: list[Any], columns: Sequence[Iterable[Any]]) -> list[list[Pair]]:
        assert self._step.combiner is not None
        call = iterable_results(self._step.combiner)
        mapping = self._batch, self._inside  # a round may end in the middle of a batch
        self._batch = None
        self._keys = keys
        self._inside = iter(keys)
        given = kept_lists(map(call, self._inside, map(iter, columns)))
        self._batch, self._inside = mapping
        return given

    def _splitter(self) -> Splitter:
        if self._setup.borders is not None:
            return split_by_borders(self._setup.borders, self._setup.partitions)
        partitioner = self._step.partitioner
        if partitioner is None or isinstance(partitioner, TotalOrder):
            return split_by_hash(self._setup.partitions)
        return split_by_function(partitioner, self._setup.partitions)

    def _sample(self, order: SampleOrder) -> None:
        pairs = chain.from_iterable(self._streams(order.split))
        keys = list(next_chunk(map(_sampled_key, pairs), order.keys, MAX_SAMPLED_BYTES))
        self._done.sample = packed = pack_column(keys)
        while len(packed[1]) > MAX_SAMPLE_BYTES and len(keys) > 1:
            # Long keys: every second one of them says nearly as much, in a report of a size that can be sent.
            keys = keys[::2]
            self._done.sample = packed = pack_column(keys)
        if len(packed[1]) > MAX_SAMPLE_BYTES and isinstance(self._step.partitioner, KeyRanges):
            self._done.sample = pack_column([])  # a huge key must not fail a job that needs no border
        # The same records are mapped, and counted, again.
        context.counters.clear()
        self._done.bad_records = 0

    # -- reduce ----------------------------------------------------------------------------------------

    def _reduce(self, order: ReduceOrder) -> None:
        failpoint("attempt.reduce")
        ranges = self._key_ranges(order)
        if self._only_sorts and value_order_of(self._step) is None:
            self._pass_on(ranges, order)
            return
        if batch_kind(self._step.reducer) == "partition":
            slices = chain.from_iterable(self._begun(map(self._slices, ranges)))
            groups = chain.from_iterable(self._noting_failure(slices))
            reduced = self._checked(self._reduced_stream(groups))
            self._write_part(chain.from_iterable(reduced), order.out_path)
            return

        def reduce(keys: list[Any], columns: list[Any]) -> Iterator[list[Pair]]:
            return self._checked(self._reduced(keys, columns))

        reducer = RangeReducer(self._step, reduce=reduce, cores=self._cores, prefix=self._files.prefix)
        try:
            reduced = chain.from_iterable(self._begun(map(partial(self._reduced_range, reducer), ranges)))
            self._write_part(chain.from_iterable(reduced), order.out_path)
        finally:
            reducer.finish(self._done)

    def _key_ranges(self, order: ReduceOrder) -> Iterator[KeyRange]:
        done_bytes = 0
        for one in key_ranges(order.runs, self._files, self._setup.memory_bytes // 3):
            self._advance(done_bytes)
            yield one
            self._forget_position()
            done_bytes += sum(run.plain_bytes for run in one.runs)

    def _advance(self, done_bytes: float) -> None:
        assert isinstance(self._order, ReduceOrder)
        self._bytes_read = min(int(done_bytes), self._order.size_bytes)
        self._tell_progress()

    def _gathered(self, runs: Sequence[RunRange]) -> SortedGroups:
        groups = gather(runs, self._files, value_order_of(self._step))
        self._enter_range(runs, len(groups))
        return groups

    def _enter_range(self, runs: Sequence[RunRange], keys: int) -> None:
        self._keys_entered = 0
        self._key_range = self._done.records_in, self._bytes_read, sum(run.plain_bytes for run in runs)
        self._done.records_in += keys

    def _reduced_range(self, reducer: RangeReducer, one: KeyRange) -> Iterator[list[Pair]]:
        if not one.fits:
            return self._checked(self._reduced_stream(chain.from_iterable(self._slices(one))))
        before = self._bytes_read
        size_bytes = sum(run.plain_bytes for run in one.runs)
        values = sum(run.values for run in one.runs)
        groups = self._gathered(one.runs)
        return reducer.reduced(groups, values, lambda share: self._advance(before + share * size_bytes))

    def _slices(self, one: KeyRange) -> Iterator[Iterator[Group]]:
        """Return the groups of a range, some at a time. The position follows the one that was given last."""
        if not one.fits:
            self._enter_range(one.runs, 1)
            memory_bytes = self._setup.memory_bytes // 3
            streamed = streamed_group(one.runs, self._files, value_order_of(self._step), memory_bytes)
            return (self._entered_groups([key], [values]) for key, values in streamed)
        groups = self._gathered(one.runs)
        slices = slices_of(groups, sum(run.values for run in one.runs), 0, len(groups))
        return starmap(self._entered_groups, slices)

    def _noting_failure(self, items: Iterator[Any]) -> Iterator[Any]:
        """User code may catch what its input raises, and must not succeed with a part of it."""
        try:
            yield from items
        except Exception as error:
            self._failed_reads.append(error)
            raise

    def _entered_groups(self, keys: list[Any], columns: Sequence[Iterable[Any]]) -> Iterator[Group]:
        return zip(self._entered_keys(keys), columns, strict=False)

    def _entered_keys(self, keys: list[Any]) -> Iterator[Any]:
        self._keys = keys
        self._inside = iter(keys)
        self._keys_entered += len(keys)
        return self._inside

    def _pass_on(self, ranges: Iterator[KeyRange], order: ReduceOrder) -> None:
        """Write the pairs of a step that only sorts. They are ours, and need no check."""
        step = self._step
        self._done.records_in = self._done.records_out = sum(run.values for run in order.runs)
        has_keys = step.reducer is identity
        follower = None if step.then is None else step.then.mapper
        gives = "pairs" if has_keys and follower is None else getattr(follower, "only_gives", "")
        layout = self._line_layout(gives)
        if layout is None:
            self._write_part(
                self._begun(sorted_pairs(ranges, self._files, has_keys=has_keys)), order.out_path
            )
            return

        def encode(pairs: list[Pair]) -> Iterator[bytes]:
            return self._encoded(
                pairs if follower is None else _with_normal_keys(list(follower(iter(pairs))))
            )

        self._write_lines(self._begun(sorted_lines(ranges, self._files, layout, encode)), order.out_path)

    def _begun(self, output: Iterator[Any]) -> Iterator[Any]:
        """Make the first item of an output now. That reads all runs, and sorts the first range."""
        first = list(islice(output, 1))
        self._meter.input_read()
        return chain(iter(first), output)

    def _reduced(self, keys: list[Any], columns: list[list[Any]]) -> Iterator[Pair]:
        reducer = self._step.reducer
        assert reducer is not None
        if reducer is identity:
            return chain.from_iterable(map(zip, map(repeat, keys), columns))
        if self._only_sorts:
            return zip(repeat(None), chain.from_iterable(columns))
        call = iterable_results(reducer)
        groups = watched(columns) if self._step.other_rows else map(iter, columns)
        return chain.from_iterable(map(call, self._entered_keys(keys), groups))

    def _reduced_stream(self, groups: Iterator[Group]) -> Iterator[Pair]:
        assert self._step.reducer is not None
        call = iterable_results(self._step.reducer)
        if batch_kind(self._step.reducer) == "partition":
            return iter(call(one_at_a_time(groups)))
        is_watched = self._step.other_rows
        return chain.from_iterable(
            call(key, next(watched([values])) if is_watched else iter(values)) for key, values in groups
        )

    # -- output ----------------------------------------------------------------------------------------

    def _checked(self, pairs: Iterator[Pair]) -> Iterator[list[Pair]]:
        """Check what user code gives as a step's output, a chunk at a time."""
        role = "mapper" if isinstance(self._order, MapOrder) else "reducer"
        if self._step.reducer is identity or (self._only_sorts and role == "reducer"):  # the pairs are ours
            for chunk in chunks(pairs, CHUNK_PAIRS):
                self._done.records_out += len(chunk)
                yield chunk
            return
        if self._step.other_rows and role == "reducer":
            pairs = as_pairs(pairs, self._step.other_rows)
        for chunk in chunks(pairs, CHUNK_PAIRS, kept_pairs):
            # The chunk's last record or key is not where a mistake in it was made.
            mapping, self._batch = self._batch, None
            keys, self._keys = self._keys, []
            plain = are_normal_pairs(chunk)
            if not (plain or all(map(is_pair, chunk))):
                _check_pair(next(pair for pair in chunk if not is_pair(pair)), role)
            if not plain:
                chunk = [(normal_key(key), value) for key, value in chunk]
            self._done.records_out += len(chunk)
            yield chunk
            self._batch = mapping
            self._keys = keys

    def _write_part(self, pairs: Iterator[Pair], out_path: str) -> None:
        """Write a part under its attempt's name; the engine's rename makes it visible."""
        if self._step.only_measures:
            self._measure(pairs)
            pairs = iter(())
        # Making and removing a file is a fifth of what such a task costs.
        is_plain = self._setup.out_format in _WITHOUT_FRAME and not self._step.uses_tables
        if self._setup.omits_empty_parts and is_plain and not self._pieces:
            with self._writing_values():
                first = list(islice(pairs, 1))
            pairs, out_path = chain(first, pairs), out_path if first else ""
        may_share = is_plain and self._setup.out_format is None and self._setup.head_bytes > 0  # a peer
        with self._part_file(out_path, may_share=may_share) as file:
            if self._step.then is not None and isinstance(self._order, ReduceOrder):
                self._write_followed(pairs, self._step.then, file)
            else:
                self._write(pairs, file)

    def _line_layout(self, gives: str) -> LineLayout | None:
        if self._step.uses_tables or self._step.only_measures:
            return None
        return _LINE_LAYOUTS.get((gives, self._setup.out_format))

    def _encoded(self, pairs: Iterable[Pair]) -> Iterator[bytes]:
        from mapreduce.records.outputs.formats import encoded

        assert self._setup.out_format is not None
        return encoded(self._setup.out_format, pairs)

    def _write_lines(self, pieces: Iterator[bytes], out_path: str) -> None:
        """Like `_write_part`, for pairs that are lines already."""
        with self._writing_values():
            first = list(islice(pieces, 1))
        if not first:
            self._write_part(iter(()), out_path)
            return
        with self._part_file(out_path, may_share=False) as file:
            write_encoded(chain(first, pieces), "", file)

    @contextmanager
    def _part_file(self, out_path: str, *, may_share: bool) -> Iterator[BinaryIO]:
        stay_one()
        with (
            self._writing_values(),
            OutputFile(out_path, self._setup.head_bytes, may_share=may_share) as file,
        ):
            yield file
            stay_one()
            if (offset := file.moved_to_shared(self._shared)) is not None:
                out_path = self._shared.path
                self._done.offset = offset
            self._done.bytes_out = file.tell() - self._setup.head_bytes
            self._done.digest = file.digest
        failpoint("attempt.written")
        self._done.path = out_path

    @contextmanager
    def _writing_values(self) -> Iterator[None]:
        try:
            yield
        except BadValue:
            self._forget_position()  # it names its key; what was read last is another one
            raise

    def _measure(self, output: Iterator[Any]) -> None:
        """Count the bytes that a later step would read of this output, and leave its part empty."""
        with open(os.devnull, "wb") as nowhere:
            self._write(output, nowhere)
        if cuts := self._done.cuts:
            context.counters[STORED_BYTES_COUNTER] += cuts[-1] - cuts[0]
        self._done.records_out = 0
        self._step = replace(self._step, pieces=0)

    def _write_followed(self, output: Iterator[Any], then: Step, file: BinaryIO) -> None:
        """Write what the step's `then` makes of the reducer's output."""
        mapper = then.mapper
        assert mapper is not None
        if batch_kind(mapper) == ARROW:
            self._write(chain.from_iterable(mapper(table) for table in output if table.num_columns), file)
            return
        pairs = self._as_stored(output)
        if then.gives_tables:
            from mapreduce.tasks.attempts.followers import write_as_tables

            assert self._setup.out_format is not None
            self._records_followed = write_as_tables(
                mapper(pairs),
                file,
                self._setup.out_format,
                keeps_dtypes=getattr(mapper, "keeps_dtypes", False),
                held_bytes=self._setup.memory_bytes // 8,
            )
        else:
            self._records_followed = 0
            self._write_pairs(chain.from_iterable(self._followed(mapper(pairs))), file)
        deque(pairs, maxlen=0)  # a follower may stop early, but the reducer sees all its keys

    def _as_stored(self, output: Iterator[Any]) -> Iterator[Pair]:
        """Return the reducer's output as the pairs that a later step would read."""
        return output

    def _followed(self, pairs: Iterator[Pair]) -> Iterator[list[Pair]]:
        for chunk in chunks(pairs, SLICE_VALUES):
            self._records_followed = (self._records_followed or 0) + len(chunk)
            yield _with_normal_keys(chunk)

    def _write(self, pairs: Iterator[Pair], file: BinaryIO) -> None:
        self._write_pairs(pairs, file)

    def _write_pairs(self, pairs: Iterator[Pair], file: BinaryIO) -> None:
        if self._setup.out_format is None:
            writer = RunWriter(file, self._label)
            if self._pieces:
                write_in_pieces(writer, pairs, self._pieces)
            else:
                writer.write_stream(pairs)
            self._finish_run(writer)
        else:
            write_part(self._setup.out_format, file, pairs)

    @property
    def _pieces(self) -> int:
        """This part's share of the step's `pieces`."""
        if self._step.map_only:  # also the first half of a kept shuffle
            return int(self._step.pieces == 1)
        return -(-self._step.pieces // self._setup.partitions)

    def _finish_run(self, writer: RunWriter) -> None:
        length = writer.finish()
        if self._setup.out_format is not None:
            return
        cuts = (
            [] if self._step.pieces == 1 else cuts_of(writer.block_offsets, length, self._setup.split_bytes)
        )
        if self._pieces:
            cuts = max(cuts, cuts_for_pieces(writer.block_offsets, length, self._pieces), key=len)
        self._done.cuts = cuts

    # -- what user code sees ---------------------------------------------------------------------------

    def _enter_context(self) -> None:
        order = self._order
        setup = self._setup
        context.counters = Counter()
        context.params = dict(setup.params)
        context.input_path = order.split.name if not isinstance(order, ReduceOrder) else ""
        is_half = self._step.keep is not None and self._step.keep.side == "map"
        context.step = setup.step.removesuffix(MAP_SIDE) if is_half else setup.step
        context.task_id = task_name(task_kind(order), order.task)
        context.attempt = order.number or order.attempt
        context._side_files = setup.side_files
        context._report_skipped = self._report_skipped
        context._note_failed_read = self._failed_reads.append
        context._directory = setup.work_dir
        context._map_tasks = setup.map_tasks
        context._step_is_empty = isinstance(order, ReduceOrder) and order.step_is_empty
        ask = self._ask_lock if setup.asks_for_locks else None
        context._lock = ask or (lambda name: file_lock(setup.work_dir, name))
        context._status = lambda text: self._tell(
            TaskProgress(order.task, order.attempt, self._bytes_read, status=str(text))
        )


def _check_pair(pair: Any, role: str = "mapper") -> None:
    if not is_pair(pair):
        raise JobDefinitionError(
            f"the {role} gave {short_repr(pair)} (a {type(pair).__name__}); it must yield pairs, (key, value)"
        )


def _with_normal_keys(pairs: list[Pair]) -> list[Pair]:
    return pairs if are_normal_pairs(pairs) else [(normal_key(key), value) for key, value in pairs]


def _sampled_key(pair: Any) -> Any:
    _check_pair(pair)
    return place_if_special(normal_key(pair[0]))


def cuts_of(block_offsets: list[int], length: int, split_bytes: int) -> list[int]:
    """Return where the splits of a part begin, on block borders, and where the last one ends."""
    cuts: list[int] = []
    for offset in block_offsets:
        if not cuts or offset - cuts[-1] >= split_bytes:
            cuts.append(offset)
    return [*cuts, length] if cuts else []
