"""Runs all steps of an `MRJob` as one job of the engine.

    with MyJob(args=["input.txt"]).make_runner() as runner:
        runner.run()
        for key, value in job.parse_output(runner.cat_output()):
            …

A job that is made by other code runs in this process, so that tests may replace parts of it and see its own
exceptions (`-r inline`).  With `-r local`, and from `ringreduce mrjob`, it runs on all cores.

Shell: runs a job and keeps its output.
"""

from __future__ import annotations

import getpass
import logging
import os
from argparse import Namespace
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, ClassVar, Protocol, Self

from mapreduce.errors import JobDefinitionError, JobError, UsageError
from mapreduce.extensions.mrjobs.compat import jobconf_from_dict
from mapreduce.extensions.mrjobs.conf import combine_jobconfs, combine_lists, with_conf_files
from mapreduce.extensions.mrjobs.job_class import JobClass, Script, ScriptLoaded
from mapreduce.extensions.mrjobs.stdout import PRINTED
from mapreduce.extensions.mrjobs.step import MRStep, StepFailedException
from mapreduce.extensions.mrjobs.tasks import MapTask, ReduceTask, counters_by_step, value_order
from mapreduce.extensions.mrjobs.util import to_lines
from mapreduce.extensions.streaming.line_blocks import Lines, WholeFiles
from mapreduce.extensions.streaming.shipping import JobFiles
from mapreduce.extensions.streaming.tasks import TaskSetup
from mapreduce.interfaces.jobs import Job
from mapreduce.job import identity
from mapreduce.planned import PlannedStep
from mapreduce.system.work_directory import WorkDirectory

log = logging.getLogger("mrjob.runner")

# With these Hadoop sorts or partitions differently.  mrjob's local runners ignore them, and so does this one.
_IGNORED_PROPERTIES = (
    "mapreduce.job.output.key.comparator.class",
    "mapreduce.job.partitioner.class",
    "mapreduce.partition.keycomparator.options",
    "mapreduce.partition.keypartitioner.options",
)
_PRINTED_WARNING = (
    b"warning: what tasks printed went to the log, not to the output; to make it output, as mrjob's "
    b"local and Hadoop runners do, add -r local; for messages, print to sys.stderr\n"
)


class Launcher(Protocol):
    """Runs a job somewhere."""

    def is_remote(self, options: Namespace) -> bool:
        """Whether a job with these options runs on a ring."""

    def run(
        self, job: Job, inputs: list[str], output: str, options: Namespace, stdin_copy: str | None
    ) -> Mapping[str, int]:
        """Run a job into a directory; return its counters. The input `stdin_copy` ends with this process."""


class MRJobRunner:
    """Runs a job.

    Args:
        job: This instance of the job's class holds the options.

    Attributes:
        launcher: The command `ringreduce mrjob` sets it. With None, jobs run in this process, unless they
            have `-r local`.
    """

    launcher: ClassVar[Launcher | None] = None

    def __init__(self, job: Any) -> None:
        if Script.is_loading:
            raise ScriptLoaded
        self._job = job
        self._options = options = with_conf_files(job.options)
        self._work = WorkDirectory(options.local_tmp_dir)
        self._output = options.output_dir or os.path.join(self._work.path, "output")
        self._counters: list[dict[str, dict[str, int]]] = []
        self._input_paths: Sequence[str] = options.args or ["-"]  # some scripts set it

    def run(self) -> None:
        """Run all steps.

        Raises:
            StepFailedException: a step failed.  A job that runs in this process raises its own exception.
        """
        options = self._options
        launcher = self.launcher
        remote = launcher is not None and launcher.is_remote(options)
        if options.runner == "inline" and not remote:
            launcher = None
        if launcher is None and options.engine_args:
            raise UsageError(f"{options.engine_args[0][0]} needs 'ringreduce mrjob' without -r inline")
        inline = launcher is None and options.runner != "local"
        job = self._plan(remote=remote, inline=inline)
        try:
            copy = self._copy_stdin()
            inputs = [copy if copy and given == "-" else given for given in self._input_paths]
            if launcher is None:
                counters = _run_embedded(job, inputs, self._output, options)
            else:
                counters = launcher.run(job, inputs, self._output, options, copy)
        except UsageError:
            raise
        except JobError as error:
            if inline and isinstance(error.__cause__, Exception):
                raise error.__cause__ from None
            failed = StepFailedException(str(error))
            if details := getattr(error, "details", ""):
                failed.add_note(str(details))
            raise failed from error
        self._counters = counters_by_step(counters, len(job.steps))
        if counters.get(PRINTED):  # also with --quiet: results may be missing from the output
            self._job.stderr.write(_PRINTED_WARNING)
            self._job.stderr.flush()

    def cat_output(self) -> Iterator[bytes]:
        """Yield the output, in chunks of bytes; an empty one ends a part."""
        from mapreduce.records.inputs.names import is_url
        from mapreduce.records.inputs.streams import open_stored
        from mapreduce.records.outputs.url_outputs import UrlStorage

        if self._output.startswith("ring:"):
            raise UsageError(f"{self._output}: an output on the ring cannot be printed; use 'ringreduce get'")
        directory = os.path.expanduser(self._output).rstrip("/")
        for name in sorted(UrlStorage(directory).sizes() if is_url(directory) else os.listdir(directory)):
            if name.startswith("part-"):
                path = f"{directory}/{name}"
                with open_stored(path, path) as part:
                    while chunk := part.read(1 << 20):
                        yield chunk
                yield b""

    def stream_output(self) -> Iterator[bytes]:
        """Yield the lines of the output."""
        yield from to_lines(self.cat_output())

    def counters(self) -> list[dict[str, dict[str, int]]]:
        """Return {group: {counter: count}} for each step."""
        return self._counters

    def get_output_dir(self) -> str:
        """Return the output directory."""
        return str(self._output)

    def cleanup(self, mode: Any = None) -> None:  # noqa: ARG002  # there is nothing else to choose
        """Remove temporary files; an output directory that was named stays."""
        self._work.remove()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.cleanup()

    # -- planning --------------------------------------------------------------------------------------

    def _plan(self, *, remote: bool, inline: bool) -> Job:
        job = self._job
        options = self._options
        _check_supported(job)
        job_files = JobFiles(
            combine_lists(options.upload_files, options.upload_dirs, job.files(), job.dirs()),
            combine_lists(options.upload_archives, job.archives()),
            remote=remote,
            downloads=self._work.path,
        )
        arguments = self._task_arguments(job_files)
        py_files = tuple(map(job_files.add, options.py_files))
        defaults = {
            "mapreduce.job.id": "job_0_0001",
            "mapreduce.job.name": type(job).__name__,
            "mapreduce.job.user.name": getpass.getuser(),
        }
        # The job overrides configuration files, and its command line overrides the job.
        jobconfs = defaults, options.jobconf, job.jobconf(), job.options.jobconf
        job_class = JobClass(type(job), remote)
        steps = job.steps()
        planned: dict[str, PlannedStep] = {}
        for number, step in enumerate(steps):
            properties = combine_jobconfs(*jobconfs, step["jobconf"])
            for name in _IGNORED_PROPERTIES:
                if jobconf_from_dict(properties, name):
                    log.warning("step %d: %s is ignored, as in mrjob's local runners", number + 1, name)
            setup = TaskSetup(
                files=tuple(job_files.files),
                archives=job_files.archives,
                properties=properties,
                environment={name: str(value) for name, value in options.cmdenv.items()},
                home="",
            )
            fields = (job_class, arguments, number, len(steps), setup, py_files, options.runner == "local")
            described = step.description(number)
            mapper: Any = MapTask(*fields) if "mapper" in described else identity
            reducer: Any = ReduceTask(*fields) if "reducer" in described else None
            input_reader = WholeFiles() if step["mapper_raw"] else Lines(newline_only=True)
            planned[f"step-{number + 1}"] = PlannedStep(
                mapper=mapper,
                reducer=reducer,
                partitions=_reduce_tasks(properties) if reducer else None,
                sort_values=value_order if reducer and job.sort_values() else False,
                reader=input_reader if number == 0 else None,
                after=(f"step-{number}",) if number else (),
            )
        # Under Hadoop every task is a new process, and jobs keep a task's state in class attributes.
        return Job(steps=planned, name=type(job).__name__, side_files=job_files.side_files, fresh=not inline)

    def _task_arguments(self, job_files: JobFiles) -> tuple[str, ...]:
        """Return the command line of tasks, in which file options have paths in a task's directory."""
        arguments = list(self._job._cl_args)
        actions = self._job.arg_parser._option_string_actions
        for index, word in enumerate(arguments):
            option, equals, path = word.partition("=")
            if option not in actions and option.startswith("--") and option != "--":  # abbreviated
                option = next((name for name in actions if name.startswith(option)), option)
            elif option not in actions:  # -fPATH
                option = word[:2]
                equals = "="
                path = word[2:]
            action = actions.get(option)
            if action in self._job._file_options:
                convert: Callable[[str], str] = job_files.add
            elif option == "--token" and action is not None and action.dest == "engine_args":
                convert = _hide  # the cluster's keys must not be stored with the job
            else:
                continue
            if equals:
                arguments[index] = f"{option}={convert(path)}"
            elif index + 1 < len(arguments):
                arguments[index + 1] = convert(arguments[index + 1])
        return tuple(arguments)

    def _copy_stdin(self) -> str | None:
        """Copy standard input to a file if the job reads it; return the path."""
        if "-" not in self._input_paths:
            return None
        if self._job._stdin is None and os.isatty(0):
            log.info("reading standard input; end it with Ctrl-D")
        path = os.path.join(self._work.path, "stdin")
        with open(path, "wb") as file:
            # A sandbox may list lines without newlines.  A stream may be compressed, so it must not change.
            lines = self._job.stdin
            is_stream = hasattr(lines, "read")
            file.writelines(lines if is_stream else (line.removesuffix(b"\n") + b"\n" for line in lines))
        return path


def _hide(_: str) -> str:
    return "***"


def _check_supported(job: Any) -> None:
    steps = job.steps()
    if not steps:
        raise JobDefinitionError(f"{type(job).__name__} has no mapper and no reducer")
    for number, step in enumerate(steps):
        if not isinstance(step, MRStep):
            raise JobDefinitionError(f"a {type(step).__name__} needs Java or Spark; only MRStep is supported")
        if number and step["mapper_raw"]:
            raise JobDefinitionError(f"step {number + 1} has a mapper_raw; only the first step may have one")
    for name in ("libjars", "hadoop_input_format", "hadoop_output_format"):
        if value := getattr(job, name)():
            raise JobDefinitionError(f"{name.upper()} = {value!r}: Java classes are not supported")


def _reduce_tasks(properties: Mapping[str, str]) -> int | None:
    text = jobconf_from_dict(properties, "mapreduce.job.reduces", "0")
    if not text.isdecimal():
        raise UsageError(f"mapreduce.job.reduces={text}: expected a whole number")
    return int(text) or None


def _run_embedded(job: Job, inputs: list[str], output: str, options: Namespace) -> Mapping[str, int]:
    """Run a job in this process, or with `-r local` in one for each core."""
    from mapreduce.engines.local.run import run

    inline = options.runner != "local"
    workers = options.num_cores
    temp_dir = options.local_tmp_dir
    result = run(
        job, inputs, output=output, out_format="lines", inline=inline, workers=workers, temp_dir=temp_dir
    )
    return result.counters
