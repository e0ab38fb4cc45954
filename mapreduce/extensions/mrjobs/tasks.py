"""What the engine calls for a step: a mapper of a whole split and a reducer of a whole partition.

Each makes an object of the job's class, as mrjob does for each task, in a directory that holds the job's
files.  Commands and filters run as in Hadoop Streaming (`mapreduce.extensions.streaming.tasks`).

Shell: changes directory, environment and module path while a task runs.
"""

from __future__ import annotations

import os
import re
import shlex
import shutil
import sys
import tempfile
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from contextlib import chdir, contextmanager
from dataclasses import dataclass, replace
from itertools import chain, repeat, starmap
from typing import Any, ClassVar

from mapreduce.context import MAX_COUNTER_CHARS, task
from mapreduce.extensions.mrjobs import stages
from mapreduce.extensions.mrjobs.job import MRJob, counter_name
from mapreduce.extensions.mrjobs.job_class import JobClass
from mapreduce.extensions.mrjobs.protocol import TextValueProtocol
from mapreduce.extensions.mrjobs.stdout import PRINTED, Printed, Written, route_prints
from mapreduce.extensions.mrjobs.wire import JsonWire, LineWire, Pair, Wire, cut, is_method_of
from mapreduce.extensions.streaming.directories import TEMPORARY, task_directory
from mapreduce.extensions.streaming.line_blocks import SplitInfo
from mapreduce.extensions.streaming.tasks import TaskSetup, joined, lines_of
from mapreduce.instances import watched_build
from mapreduce.plan import task_name
from mapreduce.records.inputs.names import is_url
from mapreduce.records.inputs.streams import open_source, open_stored
from mapreduce.records.shuffle.groups import Groups
from mapreduce.records.shuffle.heavy_keys import SHORT_CHARS, HeavyKeys
from mapreduce.records.values.memory_sizes import LARGE_BYTES, next_chunk

# A mapper's output is combined after this many pairs, or about this many bytes of values.
ROUND_PAIRS = 4_000_000
ROUND_BYTES = 64 << 20
CHUNK_PAIRS = 4_096
_EVERY = 64  # the size of every 64th small value is measured
_METHODS = {"mapper": "map_pairs", "combiner": "combine_pairs", "reducer": "reduce_pairs"}


_RETURNS = re.compile(rb"\r+\n")


class _Commands(TaskSetup):
    """Runs commands and filters as mrjob does."""

    def line_ends(self, chunks: Iterable[bytes]) -> Iterable[bytes]:
        """Return the output unchanged: only a newline ends a line."""
        return chunks

    counter_name = staticmethod(counter_name)


@dataclass(frozen=True)
class _Task:
    """A stage of a step.

    Attributes:
        arguments: Each instance of the job's class gets them on its command line.
        step: Steps are numbered from 0.
        steps: The job has this many steps.
        py_files: These zip files in the task's directory are added to the module path.
        as_local_runner: As with mrjob's `-r local`, printed text is output and `mapper_raw` gets plain files.
    """

    job: JobClass
    arguments: tuple[str, ...]
    step: int
    steps: int
    setup: TaskSetup
    py_files: tuple[str, ...] = ()
    as_local_runner: bool = False

    def new_job(self, stage: str) -> Any:
        """Return a new instance of the job's class for a stage."""
        with watched_build(None) as built:  # the class's attributes begin fresh for each small file
            built.append(self.job.value)
        job = self.job.value([f"--{stage}", f"--step-num={self.step}", *self.arguments])
        job._stdout = Written(os.path.abspath(TEMPORARY))
        route_prints(job._stdout)
        return job

    @contextmanager
    def entered(self, role: str, part: SplitInfo | None) -> Iterator[None]:
        """Switch to the task's directory, environment, module path, counters and standard output."""
        environment = dict(os.environ)
        module_path = list(sys.path)
        temporary = tempfile.tempdir
        counters = task.counters
        stdout = sys.stdout
        with task_directory(self.setup.files, self.setup.archives) as directory, chdir(directory):
            os.environ.update(self.setup.environment_in(directory, role, part))
            extra = filter(None, self.setup.environment.get("PYTHONPATH", "").split(os.pathsep))
            sys.path[:0] = map(os.path.abspath, (".", *self.py_files, *extra))
            task.counters = Counter()
            sys.stdout = printed = Printed(stdout, self.as_local_runner)
            try:
                yield
            finally:
                sys.stdout = stdout
                if printed.has_logged:
                    counters[PRINTED] += 1
                prefix = f"step {self.step + 1}, " if self.steps > 1 else ""
                for name, count in task.counters.items():
                    counters[(prefix + name)[:MAX_COUNTER_CHARS]] += count
                task.counters = counters
                sys.path[:] = module_path
                tempfile.tempdir = temporary
                os.environ.clear()
                os.environ.update(environment)

    def run_on_lines(
        self, job: Any, stage: str, blocks: Iterable[bytes], wire: Wire | None, part: SplitInfo | None
    ) -> Iterator[Pair]:
        """Run a stage's filter, then its command or method, over blocks of lines; encode for `wire`."""
        step = job.steps()[self.step]
        commands = _Commands(**vars(self.setup))
        if pre_filter := step[f"{stage}_pre_filter"]:
            # Its exit code is ignored, as in a shell pipeline: grep exits with 1 if nothing matches.
            blocks = replace(commands, may_fail=True).run(("sh", "-c", pre_filter), blocks, stage, part)
        if command := step.command(stage):
            lines = lines_of(commands.run(tuple(shlex.split(command)), blocks, stage, part))
            return zip(lines, repeat(None)) if wire is None else map(cut, _without_returns(lines))
        pairs = read_pairs(job.pick_protocols(self.step, stage)[0], blocks)
        return self.encode(job, stage, getattr(job, _METHODS[stage])(pairs, self.step), wire)

    def run_on_groups(
        self,
        job: Any,
        stage: str,
        groups: Iterable[tuple[bytes, Iterable[Any]]],
        wires: tuple[Wire, Wire | None],
        part: SplitInfo | None = None,
    ) -> Iterator[Pair]:
        """Run a combiner or reducer over sorted groups; `wires` encode its input and its output."""
        source, target = wires
        is_overridden = getattr(type(job), _METHODS[stage]) is not getattr(MRJob, _METHODS[stage])
        if is_overridden or _has_command(job.steps()[self.step], stage):
            blocks = joined(source.line(key, value) for key, values in groups for value in values)
            return self.run_on_lines(job, stage, blocks, target, part)
        return self.encode(job, stage, stages.call(job, self.step, stage, source.groups(groups)), target)

    def encode(self, job: Any, stage: str, pairs: Iterable[Pair], wire: Wire | None) -> Iterator[Pair]:
        """Encode what user code yields and writes: for the next stage, or without a wire as output lines."""
        written: Written = job._stdout
        if wire is not None:
            return chain(wire.sent(pairs), map(cut, _without_returns(written.lines())))
        return written.merged(starmap(job.pick_protocols(self.step, stage)[1], pairs))


def _without_returns(lines: Iterable[bytes]) -> Iterator[bytes]:
    return (line.rstrip(b"\r") for line in lines)  # as mrjob does before a protocol reads them


def _has_command(step: Any, stage: str) -> bool:
    return bool(step[f"{stage}_pre_filter"] or step.command(stage))


def counters_by_step(counters: Mapping[str, int], steps: int) -> list[dict[str, dict[str, int]]]:
    """Convert the engine's counters to {group: {counter: count}} for each step."""
    result: list[dict[str, dict[str, int]]] = [{} for _ in range(steps)]
    for name, count in counters.items():
        prefix = re.match(r"step (\d+), ", name) if steps > 1 else None
        rest = name[prefix.end() :] if prefix else name
        group, found, counter = rest.partition(", " if ", " in rest else ": ")  # see `counter_name`
        if found:
            result[int(prefix[1]) - 1 if prefix else 0].setdefault(group, {})[counter] = count
    return result


def value_order(value: bytes | None) -> bytes:
    """Return the sort key of an encoded value, for SORT_VALUES."""
    return value or b""


def read_pairs(read: Any, blocks: Iterable[bytes]) -> Iterator[Pair]:
    """Read lines by a protocol, without final carriage returns; text is decoded many lines at a time."""
    blocks = (_RETURNS.sub(b"\n", block) if b"\r" in block else block for block in blocks)
    if not is_method_of(read, TextValueProtocol):
        return map(read, lines_of(blocks))
    return chain.from_iterable(map(_text_pairs, blocks))


def _text_pairs(block: bytes) -> Iterable[Pair]:
    try:
        lines = block.decode().split("\n")
    except UnicodeDecodeError:
        return map(TextValueProtocol().read, block.split(b"\n")[:-1])
    lines.pop()
    return zip(repeat(None), lines)


@dataclass(frozen=True)
class MapTask(_Task):
    """The mapper of a step, and its combiner."""

    heavy_keys: HeavyKeys | None = None

    __batch__: ClassVar[str] = "split"

    def __sketching__(self, heavy_keys: HeavyKeys) -> MapTask:
        """See `mapreduce.records.shuffle.heavy_keys`; keys are shown as their protocol writes them."""
        heavy_keys.describe = lambda key: key[:SHORT_CHARS].decode(errors="backslashreplace") or "''"
        return replace(self, heavy_keys=heavy_keys)

    def __call__(self, records: Iterator[Any]) -> Iterator[Pair]:
        """Map a split: in the first step a `SplitInfo` and blocks of lines, in later steps pairs."""
        part = next(records) if self.step == 0 else SplitInfo(f"/{task.input_path}", 0, 0)
        with self.entered("mapper", part):
            job = self.new_job("mapper")
            target = stages.wire_after(job, self.step, "mapper")
            if not job.steps()[self.step].has("combiner"):
                yield from self._map(job, records, target, part)
                return
            read, write = job.pick_protocols(self.step, "combiner")
            wire = target if isinstance(target, JsonWire) else LineWire(write, read)
            for groups in _rounds(self._map(job, records, wire, part), self.heavy_keys):
                if job.sort_values():
                    groups = ((key, sorted(values, key=value_order)) for key, values in groups)
                combining = self.new_job("combiner")
                yield from self.run_on_groups(combining, "combiner", groups, (wire, target), part)
                route_prints(job._stdout)

    def _map(
        self, job: Any, records: Iterator[Any], wire: Wire | None, part: SplitInfo | None
    ) -> Iterator[Pair]:
        step = job.steps()[self.step]
        if step["mapper_raw"]:
            path, name = next(records)
            files = [(_local_path(path, name, self.as_local_runner), name)]
            return self.encode(job, "mapper", stages.call(job, self.step, "mapper_raw", files), wire)
        if self.step > 0:
            source = stages.wire_before(job, self.step, "mapper")
            if not _has_command(step, "mapper"):
                return self.encode(job, "mapper", job.map_pairs(source.received(records), self.step), wire)
            records = joined(starmap(source.line, records))
        return self.run_on_lines(job, "mapper", records, wire, part)


def _rounds(pairs: Iterator[Pair], heavy: HeavyKeys | None) -> Iterator[Iterable[tuple[bytes, list[Any]]]]:
    """Group pairs, as many at a time as can be held; where a round ends depends on the pairs alone."""
    groups = Groups()
    count = 0
    size = 0
    while True:
        weighed = next_chunk(pairs, CHUNK_PAIRS)
        chunk = list(weighed)
        if not chunk:
            break
        groups.add_pairs(iter(chunk))
        count += len(chunk)
        sampled = (len(value) for _, value in chunk[::_EVERY] if type(value) in (bytes, str))
        size += weighed.large_bytes + _EVERY * sum(length for length in sampled if length < LARGE_BYTES)
        if count >= ROUND_PAIRS or size >= ROUND_BYTES:
            yield _take(groups, heavy)
            count = size = 0
    yield _take(groups, heavy)


def _take(groups: Groups, heavy: HeavyKeys | None) -> Iterable[tuple[bytes, list[Any]]]:
    keys, values = groups.take_in_key_order()
    if heavy is not None:
        heavy.mapper_counts = True
        heavy.count(keys, list(map(len, values)))
    return zip(keys, values, strict=True)


@dataclass(frozen=True)
class ReduceTask(_Task):
    """The reducer of a step."""

    __batch__: ClassVar[str] = "partition"

    def __call__(self, groups: Iterator[tuple[bytes, Iterable[Any]]]) -> Iterator[Pair]:
        """Reduce a partition."""
        first = next(groups, None)
        # mrjob starts a reducer without input only if the step has no input at all, and then only one.
        if first is None and not (task._step_is_empty and task.task_id == task_name("reduce", 0)):
            return
        groups = chain([first] if first else [], groups)
        with self.entered("reducer", None):
            job = self.new_job("reducer")
            source = stages.wire_before(job, self.step, "reducer")
            target = stages.wire_after(job, self.step, "reducer")
            yield from self.run_on_groups(job, "reducer", groups, (source, target))


def _local_path(path: str, name: str, unpacks: bool) -> str:
    """Return a local path of an input file that ends in the file's name, copying the file if necessary."""
    base = os.path.basename(name) or "input"
    unpacks = unpacks and base.endswith((".gz", ".bz2"))
    if unpacks:
        base = base.rpartition(".")[0] or "input"
    if not is_url(path) and os.path.basename(path) == base:
        return path
    target = os.path.join(tempfile.mkdtemp(dir=os.path.abspath(TEMPORARY)), base)
    with (open_source if unpacks else open_stored)(path, name) as source, open(target, "wb") as file:
        shutil.copyfileobj(source, file, 1 << 20)
    return target
