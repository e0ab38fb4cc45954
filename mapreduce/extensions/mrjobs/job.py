"""`MRJob`, the base class of jobs that were written for mrjob.

A job's file ends by calling `run`, which creates a runner (`runner`) and runs all steps.  Each task creates
its own instance of the class.

Shell: reads the command line and the standard streams.
"""

from __future__ import annotations

import inspect
import os
import sys
from argparse import ArgumentParser
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from io import BytesIO
from typing import IO, Any, ClassVar

from mapreduce.context import MAX_COUNTER_CHARS, task
from mapreduce.errors import UsageError
from mapreduce.extensions.mrjobs import stages
from mapreduce.extensions.mrjobs.options import add_engine_options, add_options
from mapreduce.extensions.mrjobs.protocol import JSONProtocol, RawValueProtocol
from mapreduce.extensions.mrjobs.step import STAGE_PARAMS, MRStep, SparkStep, StepFailedException
from mapreduce.extensions.mrjobs.util import expand_path, log_to_null, log_to_stream, to_lines
from mapreduce.extensions.mrjobs.wire import Pair, grouped
from mapreduce.packing.user_code import code as loading
from mapreduce.records.inputs.streams import open_source
from mapreduce.records.values import class_lookup

__all__ = ["MRJob", "UsageError", "counter_name"]

_TYPES = {"int": int, "long": int, "float": float, "string": str, "str": str, "choice": str}


class MRJob:
    """A job: methods called `mapper`, `combiner` and `reducer`, or `steps`.

    Args:
        args: They are the words of the command line. With None, those of this process are used.
    """

    INPUT_PROTOCOL: ClassVar[Any] = RawValueProtocol
    INTERNAL_PROTOCOL: ClassVar[Any] = JSONProtocol
    OUTPUT_PROTOCOL: ClassVar[Any] = JSONProtocol
    HADOOP_INPUT_FORMAT: ClassVar[str | None] = None
    HADOOP_OUTPUT_FORMAT: ClassVar[str | None] = None
    PARTITIONER: ClassVar[str | None] = None
    SORT_VALUES: ClassVar[bool | None] = None
    JOBCONF: ClassVar[dict[str, Any]] = {}
    LIBJARS: ClassVar[Sequence[str]] = []
    FILES: ClassVar[Sequence[str]] = []
    DIRS: ClassVar[Sequence[str]] = []
    ARCHIVES: ClassVar[Sequence[str]] = []

    _was_instantiated: ClassVar[bool] = False  # if not, `ringreduce mrjob` must start the job itself

    def __init__(self, args: Sequence[str] | None = None) -> None:
        MRJob._was_instantiated = True
        self._file_options: list[Any] = []
        self.arg_parser = ArgumentParser(
            prog=os.path.basename(sys.argv[0]), usage="%(prog)s [options] [INPUT ...]", add_help=False
        )
        self.configure_args()
        self._cl_args = list(sys.argv[1:] if args is None else args)
        add_engine_options(self.arg_parser, self._cl_args)
        if args is not None:

            def error(message: str) -> None:
                raise ValueError(message)

            self.arg_parser.error = error  # type: ignore[method-assign,assignment]  # as mrjob's callers expect
        self.load_args(self._cl_args)
        self._stdin: Any = None
        self._stdout: Any = None
        self._stderr: Any = None

    # -- what jobs define ------------------------------------------------------------------------------

    def mapper(self, key: Any, value: Any) -> Any:
        """Yield pairs for a pair of the input."""
        raise NotImplementedError

    def reducer(self, key: Any, values: Iterator[Any]) -> Any:
        """Yield pairs for a key and its values."""
        raise NotImplementedError

    def combiner(self, key: Any, values: Iterator[Any]) -> Any:
        """Yield fewer pairs for a key and some of its values."""
        raise NotImplementedError

    def mapper_raw(self, input_path: str, input_uri: str) -> Any:
        """Yield pairs for a whole file."""
        raise NotImplementedError

    def _undefined(self) -> Any:
        raise NotImplementedError

    # Begin and end a task, or combining; they may yield pairs.
    mapper_init = combiner_init = reducer_init = _undefined
    mapper_final = combiner_final = reducer_final = _undefined
    # Return a command that is the stage, and a shell command that filters its input.
    mapper_cmd = combiner_cmd = reducer_cmd = _undefined
    mapper_pre_filter = combiner_pre_filter = reducer_pre_filter = _undefined

    def steps(self) -> list[Any]:
        """Return the steps; by default one, of the methods that the job defines."""
        if callable(getattr(type(self), "spark", None)):
            return [SparkStep()]
        defined = {}
        for name in STAGE_PARAMS:
            method = getattr(self, name)
            if getattr(method, "__func__", method) is not getattr(MRJob, name):
                defined[name] = method() if name.endswith(("_cmd", "_pre_filter")) else method
        return [MRStep(**defined)] if defined else []

    # -- counters, status ------------------------------------------------------------------------------

    def increment_counter(self, group: Any, counter: Any, amount: int = 1) -> None:
        """Add to a counter."""
        if not isinstance(amount, int):
            raise TypeError(f"amount must be an integer, not {amount!r}")
        names = [str(name).replace(",", ";") for name in (group, counter)]
        if self._stderr is None and class_lookup.in_task:
            task.counters[counter_name(*names)[:MAX_COUNTER_CHARS]] += amount
        else:
            _report(self, f"reporter:counter:{','.join(names)},{amount}")

    def set_status(self, msg: Any) -> None:
        """Show what the task is doing."""
        if self._stderr is None and class_lookup.in_task:
            task.status(str(msg))
        else:
            _report(self, f"reporter:status:{msg}")

    # -- running ---------------------------------------------------------------------------------------

    @classmethod
    def run(cls) -> None:
        """Run the job with the process's command line, unless a task is only loading the file."""
        from mapreduce.extensions.mrjobs.job_class import Script, ScriptLoaded

        if Script.is_loading:
            raise ScriptLoaded
        if not loading.is_loading():
            cls().execute()

    def execute(self) -> None:
        """Run the stage that the command line names, or the whole job."""
        for stage in ("mapper", "combiner", "reducer"):
            if getattr(self.options, f"run_{stage}"):
                getattr(self, f"run_{stage}")(self.options.step_num)
                return
        self.run_job()

    def run_job(self) -> None:
        """Run the whole job; its output goes to standard output, unless it has a directory."""
        self.set_up_logging(quiet=self.options.quiet, verbose=self.options.verbose)
        with self.make_runner() as runner:
            try:
                runner.run()
            except StepFailedException as error:
                lines = [f"error: {error.reason or error}", *getattr(error, "__notes__", ())]
                _report(self, "\n".join(lines))
                sys.exit(1)
            shown = self.options.cat_output
            if shown or (shown is None and not self.options.output_dir):
                for chunk in runner.cat_output():
                    self.stdout.write(chunk)
                self.stdout.flush()

    @classmethod
    def set_up_logging(
        cls, quiet: bool = False, verbose: bool = False, stream: IO[str] | None = None
    ) -> None:
        """Configure the loggers that jobs use."""
        for name in ("mrjob", "__main__"):
            if quiet:
                log_to_null(name)
            else:
                log_to_stream(name, debug=verbose, stream=stream)

    def make_runner(self) -> Any:
        """Return a runner for the job; use it as a context manager."""
        from mapreduce.extensions.mrjobs.runner import MRJobRunner

        if self.is_task():
            raise UsageError("make_runner() cannot be called inside a task")
        return MRJobRunner(self)

    def run_mapper(self, step_num: int = 0) -> None:
        """Run a step's mapper over the input files, or over standard input."""
        _run_stage(self, step_num, "mapper", self.map_pairs)

    def run_combiner(self, step_num: int = 0) -> None:
        """Run a step's combiner over sorted input lines."""
        _run_stage(self, step_num, "combiner", self.combine_pairs)

    def run_reducer(self, step_num: int = 0) -> None:
        """Run a step's reducer over sorted input lines."""
        _run_stage(self, step_num, "reducer", self.reduce_pairs)

    def map_pairs(self, pairs: Iterable[Pair], step_num: int = 0) -> Iterator[Pair]:
        """Run a step's mapper, with `_init` and `_final`, over pairs."""
        if any(step["mapper_raw"] for step in self.steps()[step_num : step_num + 1]):
            # As in mrjob, it ignores the pairs: the last two arguments are a file's path and its URL.
            return stages.call(self, step_num, "mapper_raw", [self.options.args[-2:]])
        return stages.call(self, step_num, "mapper", pairs)

    def combine_pairs(self, pairs: Iterable[Pair], step_num: int = 0) -> Iterator[Pair]:
        """Run a step's combiner over sorted pairs."""
        return stages.call(self, step_num, "combiner", grouped(pairs))

    def reduce_pairs(self, pairs: Iterable[Pair], step_num: int = 0) -> Iterator[Pair]:
        """Run a step's reducer over sorted pairs."""
        return stages.call(self, step_num, "reducer", grouped(pairs))

    # -- protocols -------------------------------------------------------------------------------------

    def input_protocol(self) -> Any:
        """Return the protocol of the input."""
        return self.INPUT_PROTOCOL()

    def internal_protocol(self) -> Any:
        """Return the protocol between stages."""
        return self.INTERNAL_PROTOCOL()

    def output_protocol(self) -> Any:
        """Return the protocol of the output."""
        return self.OUTPUT_PROTOCOL()

    def pick_protocols(self, step_num: int, step_type: str) -> tuple[Callable[..., Any], Callable[..., Any]]:
        """Return the functions by which a stage reads and writes lines.

        Raises:
            ValueError: the stage is a command.
        """
        scripts = [stage for stage, is_command in stages.stages_of(self).items() if not is_command]
        if step_type == "combiner":
            # It may run any number of times, so it writes what it reads: what the mapper writes.
            if (step_num, "mapper") not in scripts:
                protocol = RawValueProtocol()
            else:
                is_last = scripts[-1] == (step_num, "mapper")
                protocol = self.output_protocol() if is_last else self.internal_protocol()
            return protocol.read, protocol.write
        if (step_num, step_type) not in scripts:
            raise ValueError("Can't pick a protocol for a non-script step")
        is_first = scripts[0] == (step_num, step_type)
        is_last = scripts[-1] == (step_num, step_type)
        reads = self.input_protocol() if is_first else self.internal_protocol()
        writes = self.output_protocol() if is_last else self.internal_protocol()
        return reads.read, writes.write

    # -- options ---------------------------------------------------------------------------------------

    def configure_args(self) -> None:
        """Define the job's options; jobs add theirs."""
        add_options(self.arg_parser)
        self.configure_options()

    def load_args(self, args: Sequence[str]) -> None:
        """Read the command line into `options`."""
        self.options = self.arg_parser.parse_intermixed_args(list(args))
        if self.options.help:
            self.arg_parser.print_help()
            sys.exit(0)
        self.load_options(args)

    def add_passthru_arg(self, *args: Any, **kwargs: Any) -> None:
        """Define an option of the job, as argparse's `add_argument` does."""
        self.arg_parser.add_argument(*args, **kwargs)

    def add_file_arg(self, *args: Any, **kwargs: Any) -> None:
        """Define an option that names a file; tasks get the name that it has in their directory."""
        self._file_options.append(self.arg_parser.add_argument(*args, **kwargs))

    # The names before mrjob 0.6, when option types could be strings.

    def configure_options(self) -> None:
        """Define options of an old job."""

    def load_options(self, args: Sequence[str]) -> None:
        """Use the options of an old job."""

    def add_passthrough_option(self, *args: Any, **kwargs: Any) -> None:
        """Define an option of an old job."""
        if isinstance(kwargs.get("type"), str):
            kwargs["type"] = _TYPES[kwargs["type"]]
        if kwargs.get("help"):
            kwargs["help"] = kwargs["help"].replace("%default", "%(default)s")
        self.add_passthru_arg(*args, **kwargs)

    def add_file_option(self, *args: Any, **kwargs: Any) -> None:
        """Define an option of an old job that names a file."""
        self.add_file_arg(*args, **{name: value for name, value in kwargs.items() if name != "type"})

    def pass_through_option(self, opt_str: str) -> None:
        """Let tasks of an old job have an option of the runner."""
        self.pass_arg_through(opt_str)

    @staticmethod
    def mr(mapper: Any = None, reducer: Any = None, **functions: Any) -> MRStep:
        """Return a step of an old job."""
        return MRStep(mapper=mapper, reducer=reducer, **functions)

    def pass_arg_through(self, opt_str: str) -> None:
        """Make a runner option visible to tasks; here all are visible anyway."""
        if not any(opt_str in (*one.option_strings, one.dest) for one in self.arg_parser._actions):
            raise ValueError(f"unknown arg: {opt_str}")

    def is_task(self) -> bool:
        """Whether this object runs a stage, and not the whole job."""
        return bool(self.options.run_mapper or self.options.run_combiner or self.options.run_reducer)

    # -- what else a job may say -----------------------------------------------------------------------

    def hadoop_input_format(self) -> str | None:
        """Return the Java class that reads the input."""
        return self.HADOOP_INPUT_FORMAT

    def hadoop_output_format(self) -> str | None:
        """Return the Java class that writes the output."""
        return self.HADOOP_OUTPUT_FORMAT

    def partitioner(self) -> str | None:
        """Return the Java class that chooses partitions."""
        return self.PARTITIONER

    def sort_values(self) -> bool | None:
        """Return whether reducers get each key's values sorted."""
        return self.SORT_VALUES

    def jobconf(self) -> dict[str, Any]:
        """Return Hadoop properties."""
        return dict(self.JOBCONF)

    def libjars(self) -> list[str]:
        """Return the JAR files that the job needs."""
        return list(self.LIBJARS or [])

    def files(self) -> list[str]:
        """Return files that tasks need."""
        return self._beside_script("FILES")

    def dirs(self) -> list[str]:
        """Return directories that tasks need."""
        return self._beside_script("DIRS")

    def archives(self) -> list[str]:
        """Return archives that are unpacked for tasks."""
        return self._beside_script("ARCHIVES")

    def _beside_script(self, name: str) -> list[str]:
        paths = getattr(self, name)
        if isinstance(paths, str):
            raise TypeError(f"{name} must be a list or other sequence.")
        here = os.path.dirname(self.mr_job_script() or "")
        return [os.path.join(here, expand_path(path) or "") for path in paths]

    @classmethod
    def mr_job_script(cls) -> str | None:
        """Return the path of the job's file, None if there is none."""
        try:
            return inspect.getsourcefile(cls)
        except TypeError:
            return None

    # -- tests -----------------------------------------------------------------------------------------

    def sandbox(self, stdin: Any = None, stdout: Any = None, stderr: Any = None) -> MRJob:
        """Read and write bytes in memory instead of the standard streams."""
        self._stdin = stdin or BytesIO()
        self._stdout = stdout or BytesIO()
        self._stderr = stderr or BytesIO()
        return self

    @property
    def option_parser(self) -> ArgumentParser:
        """The name of `arg_parser` before mrjob 0.6."""
        return self.arg_parser

    @property
    def stdin(self) -> Any:
        """Standard input, as bytes."""
        return self._stdin or getattr(sys.stdin, "buffer", sys.stdin)

    @property
    def stdout(self) -> Any:
        """Standard output, as bytes."""
        return self._stdout or getattr(sys.stdout, "buffer", sys.stdout)

    @property
    def stderr(self) -> Any:
        """Standard error, as bytes."""
        return self._stderr or getattr(sys.stderr, "buffer", sys.stderr)

    def parse_output(self, chunks: Iterable[bytes]) -> Iterator[Pair]:
        """Read the output that a runner gives."""
        # As in mrjob, raw values keep their newline.
        return map(self.output_protocol().read, to_lines(chunks))

    def parse_output_line(self, line: bytes) -> Pair:
        """Read a line of the output."""
        pair: Pair = self.output_protocol().read(line)
        return pair


def counter_name(group: str, name: str) -> str:
    """Return the engine's name of a counter.  Neither part has a comma, so one can end an ambiguous group."""
    return f"{group}, {name}" if ": " in group else f"{group}: {name}"


def _report(job: MRJob, line: str) -> None:
    job.stderr.write(f"{line}\n".encode(errors="backslashreplace"))
    job.stderr.flush()


def _run_stage(
    job: MRJob, step_num: int, stage: str, run: Callable[[Iterable[Pair], int], Iterable[Pair]]
) -> None:
    read, write = job.pick_protocols(step_num, stage)
    for key, value in run((read(line.rstrip(b"\r\n")) for line in _input_lines(job)), step_num):
        job.stdout.write(write(key, value) + b"\n")


def _input_lines(job: MRJob) -> Iterator[bytes]:
    for path in job.options.args or ["-"]:
        if path == "-":
            yield from job.stdin
        else:
            with open_source(path, path) as file:
                yield from to_lines(iter(partial(file.read, 1 << 16), b""))
