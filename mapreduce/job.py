"""What a job is: steps of plain functions, checked when they are put together.

A step is  read -> map -> (combine) -> shuffle -> reduce.  A job is a graph of steps without cycles that
ends in one step; most jobs have one.  `Job` and `Step` are immutable values: `then` gives a new job.

Checks happen where a mistake is made, not where it would hurt: the graph and the arity of every function
are checked when the job is built, so a wrong job never starts a process.

Order is part of the contract.  A step's reducer sees its keys in key order and each key's values in
(map task, sequence) order; this is what makes any two runs comparable byte for byte.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, fields, replace
from math import inf
from typing import TYPE_CHECKING, Any, TypeVar, Unpack, overload

from mapreduce.concurrency import dataset_stages
from mapreduce.equality import equal_values
from mapreduce.errors import JobDefinitionError, TaskFailed, note_details
from mapreduce.stored_by_name import stored_by_name

if TYPE_CHECKING:
    import os

    from mapreduce.packing.specs.options import RunOptions
    from mapreduce.packing.specs.step_inputs import OwnInputs
    from mapreduce.records.inputs.split_planning import Reader
    from mapreduce.reports.report.result import Result
    from mapreduce.slices import Layout
    from mapreduce.steps.operations import Operation

    FilePath = str | os.PathLike[str]

Pair = tuple[Any, Any]
# Gives pairs; a batch mapper may return a dict and mean its items, and a step on tables takes rows or tables.
Mapper = Callable[..., Any]
# With one argument, a reducer takes a table or a whole partition.
Reducer = Callable[[Any, Iterator[Any]], Iterable[Pair] | None] | Callable[[Any], Any]
Partitioner = Callable[[Any, int], int]
Hook = Callable[[], Any]
F = TypeVar("F", bound=Callable[..., Any])

UNNAMED = "job"
MAP_SIDE = ".map"  # ends the name of a step's first half; see `Keep.side`
STORED_BYTES_COUNTER = "ringreduce: bytes to store"  # see `Step.only_measures`
BATCH_KINDS = ("records", "split", "text", "bytes")
PARTITION = "partition"
ARROW = "arrow"
STEP_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,63}")


@overload
def batch(mapper: F) -> F: ...
@overload
def batch(mapper: str) -> Callable[[F], F]: ...
def batch(mapper: F | str) -> F | Callable[[F], F]:
    """Mark a mapper that takes many records at a time, or a reducer that takes a whole partition.

    `@batch` gets a list of records, `@batch("text")` one string of whole lines, `@batch("bytes")` the
    undecoded bytes of whole records; each may return or yield any number of pairs.  Such a batch holds a
    few MiB at most, however large the split is, so a batch mapper has bounded memory too.

    `@batch("split")` is called once for each split, with an iterator over its records, which are read as the
    mapper asks for them. Such a mapper can total a whole split, in a dict for example, and so yield fewer
    pairs. It must limit its own use of memory. If small files share a task, it is called once for each file.

    `@batch("partition")` is for a reducer. It is called once for each partition, with an iterator over its
    `(key, values)` in key order.

    `@batch("arrow")` marks a mapper, combiner or reducer that takes a `Table` and returns any table with the
    Arrow PyCapsule interface. A reducer gets whole groups, sorted by the step's `key` columns.

    Raises:
        JobDefinitionError: there is no such kind of batch, or the function cannot be marked.
    """
    if callable(mapper):
        return _marked(mapper, "records")
    if mapper not in (kinds := (*BATCH_KINDS, PARTITION, ARROW)):
        problem = f"@batch({mapper!r}): the kind of batch is one of {', '.join(kinds)}"
        if not isinstance(mapper, str):
            problem += '; for batches of a chosen size, use @batch("split") and cut its records with islice'
        raise JobDefinitionError(problem)
    return lambda function: _marked(function, mapper)


def _marked(function: F, kind: str) -> F:
    try:
        function.__batch__ = kind  # type: ignore[attr-defined]
    except (AttributeError, TypeError):  # a bound method, a builtin
        raise JobDefinitionError(
            f"@batch cannot mark {function!r}: call it from a function of your own"
        ) from None
    return function


def batch_kind(mapper: Mapper | None) -> str | None:
    """Return the kind of batch that a function marked with `batch` takes, else None."""
    kind: str | None = getattr(mapper, "__batch__", None)
    return kind or getattr(getattr(mapper, "__call__", None), "__batch__", None)  # noqa: B004  # of a class


def identity(key: Any, values: Any) -> Iterable[Pair]:
    """Pass pairs on unchanged: as a mapper of a later step (key, value), or as a reducer (key, values)."""
    # Tasks recognise this very function and never call it. The body serves users who call it as a reducer.
    return ((key, value) for value in values)


@stored_by_name("sample")
@dataclass(frozen=True, slots=True, kw_only=True)
class TotalOrder:
    """A partitioner that gives each part a range of keys, so that the whole output is sorted.

    Before the step runs, its mapper is applied to a sample of records from all over the input. The
    quantiles of those keys become the boundaries between the parts (the sampling partitioner of TeraSort,
    O'Malley 2008). They depend only on the job and its input.

    Attributes:
        sample: Roughly this many keys are sampled. A larger sample gives parts of more equal size.
    """

    sample: int = 20_000

    def __post_init__(self) -> None:
        if not isinstance(self.sample, int) or isinstance(self.sample, bool) or self.sample < 1:
            problem = "expected a whole number, at least 1"
            raise JobDefinitionError(f"TotalOrder(sample={self.sample!r}): {problem}")


@stored_by_name()
@dataclass(frozen=True, slots=True, kw_only=True)
class Keep:
    """Says that a step's parts outlive its job; see `mapreduce.engines.kept.reuse_planning`.

    Attributes:
        name: Later runs reuse the parts under this name. With None, only later jobs of the session read them.
        version: It stands for what cannot be checked for changes, in this step and those before it. That
            counts as unchanged as long as the version is.
        id: The session knows the step by this id.
        out_format: It is the style of the parts if they are an output, and "" if they are runs.
        side: It is "map" or "reduce" in the halves of a step that `mapreduce.engines.kept.marking` has cut.
        is_done: An earlier job has completed the step, so it has no tasks.
        definitions: The step's values refer to these classes and functions of the user's by name.
        is_wanted: The session gets the step's parts, even if all steps after it are reused.
    """

    name: str | None = None
    version: str | int | None = None
    id: str = ""
    out_format: str = ""
    side: str = ""
    is_done: bool = False
    definitions: tuple[Any, ...] = ()
    is_wanted: bool = False

    def __post_init__(self) -> None:
        if self.name is not None and not (isinstance(self.name, str) and STEP_NAME.fullmatch(self.name)):
            raise JobDefinitionError(
                f"keep {self.name!r}: a name has letters, digits, '_', '-' and '.', at most 64, a letter or "
                "digit first" + ("; pass a version as version=" if "@" in str(self.name) else "")
            )
        if not isinstance(self.version, str | int | None):
            raise JobDefinitionError(f"keep: version={self.version!r}; expected text or a whole number")


@stored_by_name(
    "mapper",
    "reducer",
    "combiner",
    "partitioner",
    "partitions",
    "sort_values",
    "setup",
    "teardown",
    "reader",
    "on_bad_record",
    "after",
)
@dataclass(frozen=True, slots=True, kw_only=True)
class Step:
    """One map-shuffle-reduce step of a `Job(steps=…)`.

    Attributes:
        mapper: It yields (key, value) pairs. It is called as `mapper(record)` if the step reads files, and as
            `mapper(key, value)` if it reads another step or its reader gives pairs. In a later step, None
            passes the pairs on unchanged. A class with `__call__` is instantiated once for each process and
            step.
        reducer: `reducer(key, values)` gets an iterator over all values of a key, and yields pairs. Without a
            reducer, nothing is shuffled.
        combiner: `combiner(key, values)` reduces some values of a key inside a map task, and must keep the
            key. It may run several times or never, and is not called for a key with a single value.
        partitioner: `partitioner(key, partitions)` returns the number of the key's partition, from 0. A
            `TotalOrder` sorts across partitions. By default, a hash of the key decides.
        partitions: It sets the number of reduce tasks. The default depends on the size of the input.
        sort_values: True sorts each key's values; a function `value -> sort key` sorts by that.
        setup, teardown: They are called without arguments before and after every task, or each of its files
            if it reads several. `teardown` is skipped if the attempt has failed.
        reader: It turns files into records, which are lines of text by default. A step with `after` takes no
            reader.
        on_bad_record: Give "fail", or "skip:N" to count and leave out up to N records of the whole step.
        after: It names the steps whose output this step reads. By default, the step reads the job's inputs.
        key: In a step on tables, rows are partitioned and sorted by this column or these columns.
        operation: It says what a ready-made step computes. `ringreduce.steps` sets it.
        limit: Each map task reads at most this many records; 0 means all. The option `limit` sets it on a
            ring.
        max_attempts: A failing task of this step is tried this many times. The default is the job's setting.
        task_timeout_s: Each attempt in this step may take this many seconds. The default is the job's
            setting.
        inputs: A first step reads these files, directories, globs or URLs instead of the job's inputs.
        gives_tables: The dicts that the mapper yields are the rows of tables. `Dataset` sets it.
        needs: Each map task needs these resources, such as `{"gpu": 1, "memory": "8G"}`, and runs only where
            they are free.
        backups: False prevents a second attempt of a slow task on another peer, for example if the task calls
            a service that costs money.
        keep: It makes the step's parts outlive the job. `Dataset.keep` and the option `keep` set it.
        pickles: Values may be of any class. `Dataset` sets this field and the next two.
        other_rows: It lets the reducer yield rows that are not pairs. Each becomes the value of the key None:
            wrapped in an `OtherRow` with "tagged", and unchanged with "bare".
        pieces: The step's parts are divided among at least this many tasks of the next step. With 1, each
            part is one task.
        cuts: Its parts are cut into "even" `pieces`, or "at keys" for a task each. `Dataset` sets it.
        pieces_per_task: A map task reads up to this many small pieces of one part. `Dataset` sets it.
        width: Its default partitions are enough for so many slots, if its input is large. `Dataset` sets it.
        piece_width: Its parts, if they are large, are cut into enough pieces for so many slots.
        split_width: It tells its tasks the width of `inputs`, which do not travel to them.
        initializer: It is called once in each process, before its first task of the job. `session` sets it.
        slices: It says what each map task reads of its split. `Dataset` sets it.
        skips_damaged_files: Damaged input files are read as empty ones. The option `skip_damaged_files` sets
            it.
        then: Each reduce task runs this step, which has no shuffle, on its own output. That output is
            therefore never stored. With an `operation`, it is the map side of the aggregate that follows.
            `Dataset` sets it.
        sides: The map tasks of a join run these named steps, which have no shuffle, on their own input. The
            join has their `after` or `inputs`. See `mapreduce.interfaces.datasets.rules.fused_joins`.
        only_measures: The step's parts stay empty, and a counter gets the bytes that they would have had.
        divisible: True says that the functions need no earlier records, and may run many times at once. False
            keeps running tasks whole. By default, a slow task is divided if it shows no state or side effect.
        concurrency: At most this many calls of the step's functions run at once; see `Job`.
        is_sliceable: The mapper may be divided without a look at its side effects. `Dataset` sets it.
        whole_maps, whole_reduces: They name the user's option that keeps these tasks whole, if there is one.
        is_declared_by_run: Its `divisible=True` is an option of the run or the session, and not its own.
        empty_names: The job's code has these names for containers that were empty when it was submitted.
        exact_rows: In a dataset it is "in": CSV rows and sentinels arrive as they were. It is "out" if later
            functions get the step's CSV rows too.
        may_merge: One task reduces all partitions of this join if its tables prove small. `Dataset` sets it.
        may_shrink: The planner may give this aggregate fewer bytes, and so fewer partitions.
    """

    mapper: Mapper | None = None
    reducer: Reducer | None = None
    combiner: Reducer | None = None
    partitioner: Partitioner | TotalOrder | None = None
    partitions: int | None = None
    sort_values: bool | Callable[[Any], Any] = False
    setup: Hook | None = None
    teardown: Hook | None = None
    reader: Reader | None = None
    on_bad_record: str = "fail"
    after: tuple[str, ...] = ()
    key: str | Sequence[str] = ()
    operation: Operation | None = None
    limit: int = 0
    max_attempts: int | None = None
    task_timeout_s: float | None = None
    inputs: FilePath | Sequence[FilePath] | OwnInputs = field(default=(), compare=False)
    gives_tables: bool = False
    needs: Mapping[str, int | str] | None = field(default=None, hash=False)
    backups: bool = True
    keep: Keep | None = None
    pickles: bool = field(default=False, compare=False)
    other_rows: str = field(default="", compare=False)
    pieces: int = field(default=0, compare=False)
    initializer: Callable[[], object] | None = None
    slices: Layout | None = None
    skips_damaged_files: bool = False
    then: Step | None = None
    sides: Mapping[str, Step] | None = field(default=None, hash=False)
    only_measures: bool = False
    divisible: bool | None = field(default=None, compare=False)
    is_sliceable: bool = field(default=False, compare=False)
    whole_maps: str = field(default="", compare=False)
    whole_reduces: str = field(default="", compare=False)
    pieces_per_task: int = field(default=1, compare=False)
    concurrency: int | None = field(default=None, compare=False)
    width: int = field(default=0, compare=False)
    piece_width: int = field(default=0, compare=False)
    split_width: int = field(default=0, compare=False)
    cuts: str = field(default="", compare=False)
    is_declared_by_run: bool = field(default=False, compare=False)
    empty_names: tuple[str, ...] = field(default=(), compare=False)
    exact_rows: str = field(default="", compare=False)
    may_merge: bool = False
    may_shrink: bool = field(default=False, compare=False)

    @property
    def uses_tables(self) -> bool:
        """True when the step works on rows with named columns instead of pairs."""
        is_marked = ARROW in map(batch_kind, (self.mapper, self.combiner, self.reducer)) or self.gives_tables
        return self.key != () or self.operation is not None or is_marked

    @property
    def skip_limit(self) -> int:
        """How many bad records may be left out; 0 when any is an error."""
        return 0 if self.on_bad_record == "fail" else int(self.on_bad_record.removeprefix("skip:"))

    @property
    def has_caches(self) -> bool:
        """Whether its mapper stems from a dataset with `cache=`."""
        mapper: Any = self.mapper
        return hasattr(type(mapper), "with_caches") and bool(mapper.caches)

    @property
    def has_fallback(self) -> bool:
        """Whether its mapper stems from a dataset with `fallback=`."""
        mappers = (self.mapper, *(side.mapper for side in (self.sides or {}).values()))
        return any(stage.call.fallback for mapper in mappers for stage in dataset_stages(mapper))

    @property
    def map_only(self) -> bool:
        """True when the mapper's pairs are the step's output, without shuffle or reduce."""
        return self.reducer is None

    def without_sides(self) -> Step:
        """Return a join as it would be if its `sides` were steps of the job."""
        if not self.sides:
            return self
        join: Any = self.operation
        return replace(self, after=(join.left, join.right), inputs=(), sides=None)


@stored_by_name("steps", "name", "params", "side_files", "max_attempts", "task_timeout_s")
@dataclass(frozen=True, slots=True, init=False)
class Job:
    """A MapReduce job: one step given by its functions, or a graph of named steps.

    The mapper turns each record of the input into (key, value) pairs. The reducer combines the values of
    each key.

    >>> def mapper(line):
    ...     for word in line.split():
    ...         yield word, 1
    >>> def reducer(word, counts):
    ...     yield word, sum(counts)
    >>> job = rr.Job(mapper, reducer, combiner=reducer)
    >>> dict(job.run(lines=["to be or", "not to be"], inline=True))
    {'be': 2, 'not': 1, 'or': 1, 'to': 2}

    Args:
        mapper: `mapper(record)` yields any number of (key, value) pairs. If the job follows another job or
            reads pairs, it is `mapper(key, value)`, and None passes the pairs on unchanged. A class with
            `__call__` is instantiated once in each process.
        reducer: `reducer(key, values)` gets an iterator over all values of a key, and yields pairs. Within
            a partition, the keys arrive in sorted order. Without a reducer, nothing is shuffled, and the
            mapper's pairs are the output.
        combiner: `combiner(key, values)` reduces some values of a key inside a map task, so that less data
            is shuffled. It must keep the key. It may run several times or never, so the result must not
            depend on it: a sum works, but a mean does not.
        partitioner: `partitioner(key, partitions)` returns the number of the key's partition, from 0.
            `TotalOrder()` sorts the keys across all partitions. By default, a hash of the key decides.
        partitions: It sets the number of reduce tasks, each of which writes one part of the output. The
            default depends on the size of the input.
        sort_values: True sorts each key's values before the reducer gets them (a secondary sort). A
            function gives the sort key of each value. By default, values arrive in the order of the input.
        setup: It is called without arguments at the start of every task, for example to open a connection. If
            small files share a task, it is called before each of them.
        teardown: It is called without arguments at the end of that task or file, unless the attempt has
            failed.
        reader: A reader, such as `Csv()` or `JsonLines()`, turns files into records. By default, a record is
            a line of text.
        on_bad_record: It decides what happens if a record cannot be read, or makes the mapper raise an
            exception. "fail" fails the job. "skip:N" skips and counts up to N such records in the whole step.
        steps: Give `{name: Step}` for a job of several steps. Exactly one step must be read by no other; its
            output is the job's. The arguments above, and those from `key` on, then go to each `Step`
            instead. For a simple chain, use `Job.then`.
        name: Messages and listings call the job by this name. It also names a single step, if it has only
            letters, digits, `_`, `-` and `.`.
        params: Give `{name: default}` for the parameters that your functions find in `task.params`. Override
            them with `--param` or `run(params=…)`.
        side_files: These files or directories are sent with the job; `task.side_file(name)` finds them. Give
            `{name: path}`, or one or more paths, which are then named by their last component. Relative paths
            are looked up beside the file that creates the job, then in the current directory. On a ring, a
            path may be `ring:NAME`.
        max_attempts: A failing task is tried this many times before the job fails. For a slow function that
            may be divided, each record has so many attempts.
        task_timeout_s: An attempt that runs longer than this many seconds is stopped, and counts as failed.
            For such a function, the limit holds for each call. None means no limit.
        fresh: True starts every task with the globals of the job's modules as they were after import.
            By default, a process runs one task after another, and each sees what the previous one changed.
        max_runtime_s: The job fails if it runs longer than this many seconds. Time in a ring's queue does not
            count. None means no limit.
        key: In a job on tables (see `batch`), rows are partitioned and sorted by this column or these
            columns.
        needs: Each map task needs these resources, such as `{"gpu": 1, "memory": "8G"}`, and runs only where
            they are free.
        backups: By default, a ring may start a second attempt of a slow task on another peer. False prevents
            that, for example if the task calls a service that costs money.
        divisible: By default, idle slots share a slow task if its function shows no state or side effect.
            True says that the mapper and reducer need no earlier records, and may run many times at once;
            each process then runs `setup` once. False keeps tasks whole, and so does a `teardown`.
            A function with state gets a new process after a failure, unless this is True.
        concurrency: At most this many calls of the functions run at once in the job, on all machines
            together. Each needs a slot. From 2 on, side effects do not keep a slow task whole; state does.

    Raises:
        JobDefinitionError: an argument is invalid, or the steps do not form a job.
    """

    steps: Mapping[str, Step]
    name: str
    params: Mapping[str, Any] = field(default_factory=dict)
    side_files: Mapping[str, str] = field(default_factory=dict)
    max_attempts: int = 3
    task_timeout_s: float | None = None
    fresh: bool = False
    max_runtime_s: float | None = None

    def __init__(
        self,
        mapper: Mapper | None = None,
        reducer: Reducer | None = None,
        *,
        combiner: Reducer | None = None,
        partitioner: Partitioner | TotalOrder | None = None,
        partitions: int | None = None,
        sort_values: bool | Callable[[Any], Any] = False,
        setup: Hook | None = None,
        teardown: Hook | None = None,
        reader: Reader | None = None,
        on_bad_record: str = "fail",
        steps: Mapping[str, Step] | None = None,
        name: str | None = None,
        params: Mapping[str, Any] | None = None,
        side_files: Mapping[str, FilePath] | Sequence[FilePath] | FilePath = (),
        max_attempts: int = 3,
        task_timeout_s: float | None = None,
        fresh: bool = False,
        max_runtime_s: float | None = None,
        key: str | Sequence[str] = (),
        needs: Mapping[str, int | str] | None = None,
        backups: bool = True,
        divisible: bool | None = None,
        concurrency: int | None = None,
    ) -> None:
        only = Step(
            mapper=mapper,
            reducer=reducer,
            combiner=combiner,
            partitioner=partitioner,
            partitions=partitions,
            sort_values=sort_values,
            setup=setup,
            teardown=teardown,
            reader=reader,
            on_bad_record=on_bad_record,
            key=key,
            needs=needs,
            backups=backups,
            divisible=divisible,
            concurrency=concurrency,
        )
        if not isinstance(side_files, Iterable) or isinstance(side_files, str):
            side_files = (side_files,)
        for what, given in (("steps", steps), ("params", params)):
            if given is not None and not isinstance(given, Mapping):
                raise JobDefinitionError(f"{what}={given!r}: expected a dict")
        if name is not None and not isinstance(name, str):
            raise JobDefinitionError(f"name={name!r}: expected text")
        if steps is None:
            steps = {name if name and STEP_NAME.fullmatch(name) else "main": only}
        elif only != (blank := Step()) or divisible is not None or concurrency is not None:
            misplaced = ", ".join(
                f"{one.name}=" for one in fields(Step) if getattr(only, one.name) != getattr(blank, one.name)
            )
            raise JobDefinitionError(f"with steps=, give {misplaced} to each Step that needs it, not to Job")
        if not isinstance(side_files, Mapping):
            paths = list(map(str, side_files))
            side_files = {path.removeprefix("ring:").rstrip("/").rsplit("/", 1)[-1]: path for path in paths}
            if len(side_files) < len(set(paths)):
                raise JobDefinitionError(
                    f"side_files={paths!r}: two have one name; give names, as in {{'old': …, 'new': …}}"
                )
        from mapreduce.job_checks import check_limits, check_step

        check_limits(max_attempts, task_timeout_s=task_timeout_s, max_runtime_s=max_runtime_s)
        put = object.__setattr__
        put(self, "steps", dict(steps))
        put(self, "name", name or UNNAMED)
        put(self, "params", dict(params or {}))
        side_files = {key: str(path) for key, path in side_files.items()}
        if side_files:  # by whole paths, as the job may be run from elsewhere
            from mapreduce.packing.user_code.relative_paths import beside_caller

            side_files = beside_caller(side_files)
        put(self, "side_files", side_files)
        put(self, "max_attempts", max_attempts)
        put(self, "task_timeout_s", None if task_timeout_s == inf else task_timeout_s)
        put(self, "fresh", bool(fresh))
        put(self, "max_runtime_s", None if max_runtime_s == inf else max_runtime_s)
        for step_name, step in self.steps.items():
            check_step(step_name, step)
        from mapreduce.plan import check_graph

        check_graph(self.steps)

    @property
    def last_step(self) -> str:
        """The name of the step whose output is the job's."""
        from mapreduce.plan import last_step

        return last_step(self.steps)

    @property
    def steps_with_sides(self) -> Mapping[str, Step]:
        """Its steps as they would be if no join ran its `sides` itself."""
        steps: dict[str, Step] = {}
        for name, step in self.steps.items():
            steps |= {**(step.sides or {}), name: step.without_sides()}
        return steps

    @property
    def has_caches(self) -> bool:
        """Whether it stems from a dataset with `cache=`."""
        return any(step.has_caches for step in self.steps.values())

    @property
    def kept_names(self) -> list[str]:
        """The names under which it keeps steps."""
        return sorted({step.keep.name for step in self.steps.values() if step.keep and step.keep.name})

    @property
    def keeps(self) -> bool:
        """Whether it keeps steps, or reads kept ones."""
        return any(step.keep for step in self.steps.values())

    @property
    def needs_inputs(self) -> bool:
        """False when every first step names its own inputs."""
        first = (step for step in self.steps.values() if not (step.after or step.inputs))
        return any(not (step.keep and step.keep.is_done) for step in first)

    def without_inputs(self) -> Job:
        """Return the job as tasks get it: only planning needs the steps' own inputs, which may be large."""
        if not any(step.inputs for step in self.steps.values()):
            return self
        return replace(self, steps={name: _without_inputs(step) for name, step in self.steps.items()})

    def check_inputs(self) -> None:
        """Check that the steps which read the job's inputs take what their readers give.

        A job that follows another may have a mapper of (key, value) where this one reads
        lines; so this is checked when a job is run, before anything else is done.

        Raises:
            JobDefinitionError: a mapper is missing, or takes another number of arguments.
        """
        from mapreduce.job_checks import check_mapper, reads_pairs

        for name, step in self.steps.items():
            check_mapper(f"step {name!r}", step, pairs=bool(reads_pairs(step)))

    def then(self, other: Job) -> Job:
        """Return a new job that runs this job, and then runs `other` on its output.

        The new job has the parameters and side files of both. If a step's name is already in use, a number is
        appended to it. If `other` sets `max_attempts` or `task_timeout_s`, they apply to its own steps.
        `fresh=True` on either job applies to all steps, and so does the shorter `max_runtime_s`.

        Args:
            other: Its mapper must take (key, value). If that job has `reader=Pairs()`, you can also run it by
                itself, on files that this job has written.

        Raises:
            JobDefinitionError: the jobs give one parameter or side file different values, or `other` cannot
                read pairs.
        """
        if not isinstance(other, Job):
            raise JobDefinitionError(f"then({other!r}): expected a Job")
        from mapreduce.job_checks import reads_pairs

        renamed: dict[str, str] = {}
        taken = set(self.steps)
        for name in other.steps:
            fresh = name
            number = 2
            while fresh in taken:
                fresh, number = f"{name}-{number}", number + 1
            taken.add(fresh)
            renamed[name] = fresh
        settings = _settings(other)
        of_steps = {one.name: settings.pop(one.name) for one in fields(Step) if one.name in settings}
        for setting, ours in _settings(self).items():
            settings[setting] = min(ours, settings.get(setting, ours))  # flags that are both set are equal
        steps = dict(self.steps)
        for name, step in other.steps.items():
            after = tuple(renamed[before] for before in step.after)
            if not (after or step.inputs) and step.operation is not None:
                from mapreduce.steps.file_joins import joined_with_file

                if joined := joined_with_file(steps, self.last_step, step):
                    steps |= joined[0]
                    step = joined[1]
                    after = joined[1].after
            if not (after or step.inputs):
                if reads_pairs(step) is False:
                    raise JobDefinitionError(
                        f"step {name!r} reads single records, so it cannot follow another job; leave its "
                        "reader out, or give it reader=Pairs(), and a mapper of (key, value)"
                    )
                step = replace(step, reader=None)
                after = (self.last_step,)
            unset = {key: value for key, value in of_steps.items() if getattr(step, key) is None}
            steps[renamed[name]] = replace(step, after=after, **unset)
        return Job(
            steps=steps,
            name=self.name,
            params=_united("parameter", self.params, other.params),
            side_files=_united("side file", self.side_files, other.side_files),
            **settings,
        )

    def run(
        self,
        inputs: FilePath | Sequence[FilePath] = (),
        **options: Unpack[RunOptions],
    ) -> Result:
        """Run the job on this machine's cores, or with `on=` on a ring, Dask, Ray or Spark, and wait for it.

            job.run("books/")
            job.run(lines=["a b a"])
            job.run(records=[("a", 1)], inline=True)
            job.run("books/", on=Swarm("10.0.0.7:7700"), output="counts", compress="gzip")

        Args:
            inputs: Give files, directories, globs, fsspec URLs, or "-" for standard input.
            options: They include `lines` or `records` instead of inputs, `limit`, `inline`, `workers`,
                `params`, `output` and others; `RunOptions` lists them all.

        Returns:
            A `Result`: an iterable of (key, value) in part and key order, with `.counters` and `.report()`.

        Raises:
            JobError: the job has failed. It is a `TaskFailed` if your code raised an exception, and a
                `UsageError` if the job, an option, an input or the output is invalid.
            PeerError: the ring cannot be reached, or refuses the job.
            TypeError: there is no such option, or the inputs or an option have the wrong type.
        """
        from mapreduce.interfaces.sessions.default_engine import HERE, RING_NAMES, engine_named
        from mapreduce.tasks.starting.interpreter import early_child, expect_job

        if options.get("on") in (HERE, *RING_NAMES):
            options["on"] = engine_named(options["on"])
        with early_child(options):
            expect_job(self)
            from mapreduce.engines.engine import engine_for
            from mapreduce.packing.specs.configuring import check_call
            from mapreduce.packing.user_code.short_tracebacks import shorten_our_errors

            shorten_our_errors()
            paths = check_call(self, inputs, options)
            engine = engine_for(options.get("on"))
            try:
                if self.has_caches:
                    from mapreduce.engines.kept.cached_runs import run_with_caches

                    return run_with_caches(engine, self, paths, options)
                return engine.run(self, paths, options)
            except TaskFailed as error:
                note_details(error)
                raise

    def main(self) -> None:
        """Run the job with this program's command line. Call it under `if __name__ == "__main__":`.

        `python count.py INPUT…` then does the same as `ringreduce run count.py INPUT…`.
        """
        from mapreduce.tasks.starting.interpreter import start_for_script

        start_for_script()
        from mapreduce.interfaces.cli.run_command import run_as_script

        run_as_script(self)


def _without_inputs(step: Step) -> Step:
    """The sides of a join keep their paths, by which a task tells which one it is to run."""
    if not step.sides:
        return replace(step, inputs=())
    paths = {name: getattr(side.inputs, "paths", side.inputs) for name, side in step.sides.items()}
    return replace(
        step, inputs=(), sides={name: replace(step.sides[name], inputs=paths[name]) for name in paths}
    )


def _settings(job: Job) -> dict[str, Any]:
    """Return the fields that hold for a whole job, such as its limits, where they differ from the default."""
    return {
        one.name: getattr(job, one.name)
        for one in fields(job)
        if one.name not in ("steps", "name", "params", "side_files") and getattr(job, one.name) != one.default
    }


def _united(what: str, ours: Mapping[str, Any], theirs: Mapping[str, Any]) -> dict[str, Any]:
    for key in ours:
        if key in theirs and not equal_values(ours[key], theirs[key]):
            raise JobDefinitionError(
                f"both jobs set {what} {key!r}: {ours[key]!r} and {theirs[key]!r}; a chain has one value "
                "for all its steps"
            )
    return {**ours, **theirs}
