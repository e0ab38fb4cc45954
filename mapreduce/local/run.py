"""The embedded engine: a job on this machine's cores, without any peer.

`run` checks what is asked, packs the job, and gives it to `mapreduce.local.engine` with a private directory
for everything between input and output (`mapreduce.work_directory`).  What goes wrong with the machine
becomes an error that says so; whatever goes wrong, nothing of the output is left.

Shell: the embedded engine.
"""

from __future__ import annotations

import os
import shutil
import sys
import weakref
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from itertools import islice
from typing import TYPE_CHECKING, Any, TypeVar

from mapreduce.errors import EnvironmentFailed, InputError, UsageError, told
from mapreduce.inputs.planning import expand
from mapreduce.inputs.remarks import Remarks
from mapreduce.job import Job
from mapreduce.loading.code import Code, pack
from mapreduce.local.engine import Engine
from mapreduce.machine import MIN_MEMORY_BYTES, room_for_tasks, usable_cores
from mapreduce.outputs.places import place_of
from mapreduce.outputs.styles import style_of
from mapreduce.plan import DEFAULT_SPLIT_BYTES
from mapreduce.report.progress import Progress
from mapreduce.shuffle.run_format import decode_block, read_payloads
from mapreduce.values.columns import short_repr
from mapreduce.values.keys import Pair
from mapreduce.work_directory import WorkDirectory

if TYPE_CHECKING:
    from mapreduce.columns.table import Table
    from mapreduce.traces.trace import JobTrace

MAX_WORKERS = 1024
# Of a result, so many pairs stand in its repr.
SHOWN_PAIRS = 5

_T = TypeVar("_T")


class Result:
    """A finished job's output: iterate it for (key, value) pairs, in part and key order.

    The pairs of a job that ran without `output=` lie in a temporary directory, which goes when the result
    is closed or no longer used.

    Attributes:
        counters: {name: value}, summed over all tasks; `bad_records` is among them when any was left out.
        output: the output directory, None when there is none.
    """

    def __init__(
        self,
        report: dict[str, Any],
        parts: Sequence[str],
        work: WorkDirectory,
        output: str | None,
        trace: Callable[[], JobTrace] | None = None,
    ) -> None:
        self._report = report
        self._trace = trace
        self._parts = list(parts)
        self.counters: dict[str, int] = dict(report["counters"])
        self.output = output
        self._clean_up = weakref.finalize(self, work.remove)
        if output is not None:
            self._clean_up()

    def __iter__(self) -> Iterator[Pair]:
        for codec, payload in self._blocks():
            keys, _, values = decode_block(codec, payload)
            yield from zip(keys, values, strict=True)

    def to_arrow(self) -> Table:
        """Return all rows as one table; pairs give the columns `key` and `value`. Needs `[arrow]`."""
        from mapreduce.columns.table import table_of_result

        return table_of_result(self._blocks())

    def _blocks(self) -> Iterator[tuple[int, bytes]]:
        if self.output is not None:
            raise UsageError(f"the output was written to {self.output}; run without output= to iterate it")
        for path in self._parts:
            if not self._clean_up.alive:
                raise UsageError("the result was closed and its pairs are gone; iterate it before that")
            with open(path, "rb") as file:
                yield from read_payloads(file, 0, os.path.getsize(path))

    def __repr__(self) -> str:
        report = self._report
        count = f"{report['output_records']:,} pair{'s' if report['output_records'] != 1 else ''}"
        begin = f"<Result of {report['job']}: {count} in {report['wall_s']:.2f} s"
        if self.output is not None:
            return f"{begin}, in {self.output}>"
        if not self._clean_up.alive:
            return f"{begin}, closed>"
        shown = ", ".join(
            f"{short_repr(key)}: {short_repr(value)}" for key, value in islice(self, SHOWN_PAIRS)
        )
        more = ", …" if report["output_records"] > SHOWN_PAIRS else ""
        return f"{begin}: {{{shown}{more}}}>"

    def report(self) -> dict[str, Any]:
        """Return what the job did and cost, as `--report` writes it."""
        return dict(self._report)

    def trace(self) -> JobTrace:
        """Return a record of each attempt, quantiles of each stage, and the heaviest keys."""
        if self._trace is None:
            raise UsageError("this result has no trace")
        return self._trace()

    def close(self) -> None:
        """Remove the temporary files."""
        self._clean_up()

    def __enter__(self) -> Result:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def run(
    job: Job,
    inputs: Sequence[str] = (),
    *,
    lines: Iterable[str] | None = None,
    records: Iterable[Any] | None = None,
    limit: int | None = None,
    inline: bool = False,
    workers: int | None = None,
    partitions: int | None = None,
    split_bytes: int = DEFAULT_SPLIT_BYTES,
    params: Mapping[str, Any] | None = None,
    output: str | os.PathLike[str] | None = None,
    out_format: str = "text",
    compress: str | None = None,
    by_key: bool = False,
    overwrite: bool = False,
    memory_bytes: int | None = None,
    temp_dir: str | os.PathLike[str] | None = None,
    bad_records: str | os.PathLike[str] | None = None,
    hidden: bool = False,
    code: Code | None = None,
    on_progress: Callable[[Progress], None] | None = None,
    on_message: Callable[[str], None] | None = None,
    on: object = None,
    history: bool | None = None,
    on_trace: Callable[[JobTrace], None] | None = None,
) -> Result:
    """Run a job in child processes on this machine.

    Args:
        job: what to run.
        inputs: files, directories, globs, fsspec URLs, or "-" for standard input.
        lines: instead of inputs: lines of text for the job's reader, or one text.
        records: instead of inputs: any values, which the job's mappers get as they are.
        limit: read only so many records, the first of the input in its order.
        inline: run user code in this process, one task after another and each once: for debuggers and
            profilers. Limits of memory and of a task's time do not hold then, and a job's only between tasks.
        workers: number of processes; default: the cores this process may use.
        partitions: number of reduce tasks of every step that does not say; default: follows from the input.
        split_bytes: about how much input a map task reads.
        params: values for `task.params`, laid over the job's defaults.
        output: a directory or an fsspec URL for the parts; None keeps them for iterating the result.
        out_format: "text", "lines", "csv", "jsonl", "msgpack" or "parquet".
        compress: "gzip" or "zstd": of the parts.
        by_key: write a file for each key instead of parts.
        overwrite: replace the output directory, if a job wrote it, when the new output is whole.
        memory_bytes: what one task may use; default: a fair share of what the machine has left.
        temp_dir: where intermediate files go; default: the system's temporary directory.
        bad_records: a file for a list of the records that `on_bad_record="skip:N"` leaves out, with their
            places and reasons.
        hidden: in directories, read names that begin with "." or "_" too.
        code: the job as it travels to children; default: packed here.
        on_progress: called about ten times a second; default: a bar in a notebook, nothing elsewhere.
        on_message: called with each text that user code prints, and with warnings.
        history: record the run for `ringreduce history`; default: yes, unless RINGREDUCE_HISTORY is off.
        on_trace: called with the job's trace when it ends, also when it fails.
        on: run the tasks on Dask or Ray: a Dask client, "dask://HOST:PORT", "ray://HOST:PORT" or "ray".
            `temp_dir` is then a directory or an fsspec URL that all workers see.

    Returns:
        The finished job's result.

    Raises:
        JobError: anything that went wrong; nothing of the output is left then.
        TypeError: an option is not of the type that it is to have.
    """
    _check_types(
        {
            "workers": workers,
            "partitions": partitions,
            "split_bytes": split_bytes,
            "memory_bytes": memory_bytes,
            "limit": limit,
        },
        {"output": output, "temp_dir": temp_dir, "bad_records": bad_records},
        {"on_progress": on_progress, "on_message": on_message, "on_trace": on_trace},
        params,
    )
    cluster = None
    if on is not None:
        from mapreduce.engines.executor import ClusterExecutor

        cluster = ClusterExecutor(
            on, job, workers=workers, memory_bytes=memory_bytes, temp_dir=temp_dir, inline=inline
        )
        temp_dir = cluster.local_temp_dir
    if workers is None:
        workers = usable_cores() if memory_bytes is not None else room_for_tasks().tasks
    _check_options(workers, partitions, split_bytes, limit)
    style = style_of(out_format, compress, by_key)
    if memory_bytes is None:
        memory_bytes = room_for_tasks(workers).memory_bytes
    elif memory_bytes < MIN_MEMORY_BYTES:
        raise UsageError(
            f"{memory_bytes:,} bytes of memory are too few for a task: give it {MIN_MEMORY_BYTES >> 20} MiB"
        )
    in_memory = lines is not None or records is not None
    if records is None:
        job.check_inputs()
    if in_memory and (inputs or (lines is not None and records is not None)):
        raise TypeError("a job reads either inputs, or lines=, or records=")
    if not inputs and not in_memory:
        raise InputError("a job needs at least one input; - reads standard input")
    side_files = _side_files(job)
    target = None
    if output is not None:
        target = place_of(output, style, overwrite=overwrite, temp_dir=temp_dir)
        target.check()
    elif by_key or overwrite:
        raise UsageError(
            f"{'by_key' if by_key else 'overwrite'}=True needs output=: a directory for the files"
        )
    shown = None
    if on_progress is None and "IPython" in sys.modules:
        from mapreduce.local.notebook import notebook_progress

        shown = notebook_progress()
        on_progress = shown.update if shown is not None else None
    tell = _apart(on_message or (lambda text: print(text, file=sys.stderr)))
    remarks = Remarks()
    work = WorkDirectory(temp_dir)
    try:
        if in_memory:
            from mapreduce.readers.given import from_memory

            job, sources = from_memory(job, work.path, lines, records, split_bytes, here=inline)
        if not inline and (code is None or records is not None):
            code = pack(job)
        engine = Engine(
            job=job,
            work=work.path,
            workers=workers,
            partitions=partitions,
            split_bytes=split_bytes,
            params={**job.params, **(params or {})},
            side_files=side_files,
            target=target,
            out_format=str(style) if output is not None else None,
            memory_bytes=memory_bytes,
            code=code,
            on_progress=_apart(on_progress or (lambda _: None)),
            on_message=tell,
            limit=limit or 0,
            inline=inline,
            executor=cluster,
        )
        if not in_memory:
            stdin_path = _spool_stdin(work.path) if "-" in inputs else None
            sources = expand(inputs, stdin_path=stdin_path, hidden=hidden, remarks=remarks)
            for line in remarks.lines():
                tell(f"warning: {line}")
            if inline and "-" in inputs:
                _read_from_terminal()
        with (
            _listing(work.path, bad_records),
            cluster.connected(code, work.path, sources, side_files, tell) if cluster else nullcontext(),
        ):
            try:
                report, parts = engine.run(sources)
            finally:
                engine.recorder.publish(history, {**job.params, **(params or {})}.values(), on_trace, tell)
        if remarks.counts:
            report["inputs_left_out"] = remarks.report()
        return Result(
            report, parts, work, None if output is None else os.fspath(output), engine.recorder.trace
        )
    except _CallerFailed as failed:
        work.remove()
        raise failed.error from None
    except OSError as error:
        work.remove()
        raise EnvironmentFailed(told(error)) from error
    except BaseException:
        work.remove()
        raise
    finally:
        if shown is not None:
            shown.close()


def _listing(work_dir: str, path: str | os.PathLike[str] | None) -> AbstractContextManager[None]:
    if path is None:
        return nullcontext()
    from mapreduce.readers.bad_records import listing

    return listing(work_dir, path)


class _CallerFailed(Exception):
    """A function that the caller gave us could not do its work."""

    def __init__(self, error: OSError) -> None:
        super().__init__(error)
        self.error = error


def _apart(function: Callable[[_T], None]) -> Callable[[_T], None]:
    """Keep errors of the caller's function apart from those of our own files."""

    def told(about: _T) -> None:
        try:
            function(about)
        except OSError as error:
            raise _CallerFailed(error) from error

    return told


def _check_types(
    numbers: Mapping[str, Any], paths: Mapping[str, Any], functions: Mapping[str, Any], params: Any
) -> None:
    for name, value in numbers.items():
        if value is not None and (not isinstance(value, int) or isinstance(value, bool)):
            raise TypeError(f"{name}={value!r}: expected a whole number")
    for name, value in paths.items():
        if value is not None and not isinstance(value, str | os.PathLike):
            raise TypeError(f"{name}={value!r}: expected a path")
    for name, value in functions.items():
        if value is not None and not callable(value):
            raise TypeError(f"{name}={value!r}: expected a function")
    if params is not None and not isinstance(params, Mapping):
        raise TypeError(f"params={params!r}: expected a dict")


def _check_options(workers: int, partitions: int | None, split_bytes: int, limit: int | None) -> None:
    if not 1 <= workers <= MAX_WORKERS:
        raise UsageError(f"{workers} workers: choose 1 to {MAX_WORKERS}")
    if partitions is not None and not 1 <= partitions <= 100_000:
        raise UsageError(f"{partitions} partitions: choose 1 to 100,000")
    if split_bytes < 1:
        raise UsageError(f"a split of {split_bytes} bytes is too small: choose at least 1 byte")
    if limit is not None and limit < 1:
        raise UsageError(f"a limit of {limit} records: choose at least 1")


def _side_files(job: Job) -> dict[str, str]:
    found: dict[str, str] = {}
    for name, path in job.side_files.items():
        if not os.path.isfile(path):
            where = (
                "" if os.path.isabs(path) else ", neither beside the job file nor in the current directory"
            )
            raise InputError(f"side file {name}: no such file: {path}{where}")
        found[name] = os.path.abspath(path)
    return found


def _spool_stdin(directory: str) -> str:
    """Copy standard input to a file: children read it by ranges, and perhaps more than once."""
    if sys.stdin is None or sys.stdin.closed:
        raise InputError("-: standard input is closed; pipe something into it, or name a file")
    path = os.path.join(directory, "stdin")
    with open(path, "wb") as file:
        shutil.copyfileobj(sys.stdin.buffer, file, 1 << 20)
    return path


def _read_from_terminal() -> None:
    """Let a debugger ask the user, after standard input has been read to its end."""
    with suppress(OSError):  # there is no terminal
        terminal = os.open("/dev/tty", os.O_RDWR)
        os.dup2(terminal, 0)
        os.close(terminal)
