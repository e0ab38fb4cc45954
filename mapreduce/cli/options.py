"""The options of commands that run a job: what they are called, and what they may be.

`run` and `submit` share most of them.

Shell: the command line of jobs.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping
from dataclasses import dataclass, fields, is_dataclass, replace
from typing import Any

import click

from mapreduce.cli.console import Seconds, Size
from mapreduce.errors import UsageError
from mapreduce.job import Job
from mapreduce.loading import finding
from mapreduce.loading.code import Code, repack
from mapreduce.outputs.styles import COMPRESSIONS, OUT_FORMATS
from mapreduce.plan import DEFAULT_SPLIT_BYTES

__all__ = [
    "InputsArgument",
    "JobArgument",
    "RunOptions",
    "check_output_options",
    "job_options",
    "reading_options",
    "run_options",
    "with_limits",
    "with_options",
]


@dataclass(frozen=True, slots=True, kw_only=True)
class RunOptions:
    """The options of `ringreduce run`, as the command line gives them."""

    output: str | None
    workers: int | None
    partitions: int | None
    split_size: int
    out_format: str
    param: dict[str, str]
    report: str | None
    memory: int | None
    encoding: str | None
    errors: str | None
    on_bad_record: str | None
    bad_records: str | None
    temp_dir: str | None
    quiet: bool
    limit: int | None = None
    inline: bool = False
    compress: str | None = None
    by_key: bool = False
    overwrite: bool = False
    hidden: bool = False
    max_runtime: float | None = None
    task_timeout: float | None = None
    history: bool | None = None
    on: str | None = None


def parse_pairs(_ctx: click.Context, _parameter: click.Parameter, values: tuple[str, ...]) -> dict[str, str]:
    """Turn repeated K=V into a mapping; a click callback."""
    pairs = {}
    for text in values:
        name, equals, value = text.partition("=")
        if not equals or not name.strip():
            raise click.BadParameter(f"{text!r} is not of the form NAME=VALUE")
        pairs[name.strip()] = value
    return pairs


class JobArgument(click.Argument):
    """JOB; where it is missing, the message says what there is to run."""

    def process_value(self, ctx: click.Context, value: Any) -> Any:
        """Take the value, or list the examples."""
        try:
            return super().process_value(ctx, value)
        except click.MissingParameter:
            raise click.UsageError(
                "JOB is missing: a Python file, a module, or one of the examples:\n\n"
                + finding.examples_text(),
                ctx,
            ) from None


class InputsArgument(click.Argument):
    """INPUT…; where it is missing, the message says how to read standard input."""

    def process_value(self, ctx: click.Context, value: Any) -> Any:
        """Take the value, or say what an input is."""
        try:
            return super().process_value(ctx, value)
        except click.MissingParameter:
            raise click.UsageError(
                "INPUT is missing: name files, directories, globs or URLs; - reads standard input", ctx
            ) from None


# What `run` and `submit` share: how a job is named and shaped.
def job_options() -> list[click.Parameter]:
    """Return the options that say what a job is to do, wherever it runs."""
    return [
        click.Option(
            ["-o", "--output"], metavar="DIR", help="Write parts into this directory, or below an fsspec URL."
        ),
        click.Option(
            ["-r", "--partitions"],
            type=click.IntRange(1, 100_000),
            metavar="N",
            help="Number of reduce tasks and parts.  [default: follows from the input's size]",
        ),
        click.Option(
            ["--split-size"],
            type=Size(),
            default=DEFAULT_SPLIT_BYTES,
            metavar="SIZE",
            help="How much input a map task reads.  [default: 32MiB]",
        ),
        click.Option(
            ["--param"],
            multiple=True,
            metavar="K=V",
            callback=parse_pairs,
            help="A parameter of the job, found in task.params; may be repeated.",
        ),
        click.Option(
            ["--max-runtime"],
            type=Seconds(min=0.001),
            metavar="S",
            help="Fail the job if it runs longer than this.  [default: the job's, else none]",
        ),
        click.Option(
            ["--task-timeout"],
            type=Seconds(min=0.001),
            metavar="S",
            help="Stop a task that runs longer than this, and retry it.  [default: the job's, else none]",
        ),
        click.Option(
            ["--report"], metavar="FILE", help="Write a report: a page if FILE ends in .html, else JSON."
        ),
        click.Option(["-q", "--quiet"], is_flag=True, help="No progress and no summary."),
        click.Option(
            ["--out-format"],
            type=click.Choice(OUT_FORMATS),
            default="text",
            show_default=True,
            help="text is KEY<tab>VALUE; lines leaves out what is None.",
        ),
        click.Option(["--compress"], type=click.Choice(list(COMPRESSIONS)), help="Compress the output."),
        click.Option(["--by-key"], is_flag=True, help="Write a file for each key instead of parts."),
        click.Option(["--overwrite"], is_flag=True, help="Replace the directory if a job wrote it."),
    ]


def with_limits(job: Job, max_runtime: float | None, task_timeout: float | None) -> Job:
    """Return the job with the time limits of the command line, in seconds, where those are given."""
    given = {"max_runtime_s": max_runtime, "task_timeout_s": task_timeout}
    changes: dict[str, Any] = {name: limit for name, limit in given.items() if limit is not None}
    return replace(job, **changes) if changes else job


def check_output_options(output: str | None, *, by_key: bool, overwrite: bool) -> None:
    """Refuse options that need a directory where there is none, and compressed output on a terminal.

    A setting to replace directories may have been made for all commands; then it waits for one.

    Raises:
        UsageError: so it is.
    """
    if output is not None:
        return
    context = click.get_current_context(silent=True)
    source = context.get_parameter_source("overwrite") if context is not None else None
    is_meant = source in (None, click.core.ParameterSource.COMMANDLINE)
    for option, is_given in (("--by-key", by_key), ("--overwrite", overwrite and is_meant)):
        if is_given:
            raise UsageError(f"{option} needs a directory for the files: name one with -o")
    if (
        context is not None
        and context.params.get("out_format") == "parquet"
        and not context.params.get("detach")
    ):
        raise UsageError("--out-format parquet needs a directory for the files: name one with -o")
    is_compressed = context is not None and context.params.get("compress") is not None
    if is_compressed and sys.stdout is not None and sys.stdout.isatty():
        raise UsageError("a terminal cannot show compressed output: redirect it, or name a directory with -o")


def reading_options() -> list[click.Parameter]:
    """Return the options that say how a job reads its records, wherever it runs; see `with_options`."""
    return [
        click.Option(["--encoding"], metavar="NAME", help="Of text inputs.  [default: utf-8]"),
        click.Option(["--errors"], metavar="NAME", help="For undecodable bytes: strict, replace, ignore, …"),
        click.Option(
            ["--on-bad-record"], metavar="fail|skip:N", help="Leave out and count up to N bad records."
        ),
        click.Option(
            ["--bad-records"],
            metavar="FILE",
            help="List the records that --on-bad-record leaves out, with place and reason.",
        ),
        click.Option(
            ["--hidden"], is_flag=True, help="Read names in directories that begin with . or _ too."
        ),
    ]


def run_options() -> list[click.Parameter]:
    return [
        click.Option(
            ["-j", "--workers"],
            type=click.IntRange(1, 1024),
            metavar="N",
            help="Worker processes.  [default: one a core]",
        ),
        *job_options(),
        click.Option(["--memory"], type=Size(), metavar="SIZE", help="Limit of each task; beyond it, spill."),
        *reading_options(),
        click.Option(
            ["--on"], metavar="ENGINE", help="Run the tasks on dask://HOST:PORT, ray://HOST:PORT or ray."
        ),
        click.Option(
            ["--temp-dir"],
            metavar="DIR",
            help="For intermediate files; with --on, a directory or URL that all workers see.",
        ),
        click.Option(
            ["--limit"],
            type=click.IntRange(min=1),
            metavar="N",
            help="Read only the first N records of the input, in its order.",
        ),
        click.Option(
            ["--inline"],
            is_flag=True,
            help="Run the job's functions in this process and terminal: for breakpoint() and profilers.",
        ),
        click.Option(
            ["--history/--no-history"],
            default=None,
            help="Record the run for 'ringreduce history' and 'ringreduce tasks'.  [default: yes]",
        ),
    ]


def with_options(job: Job, code: Code, given: Mapping[str, Any]) -> tuple[Job, Code]:
    """Return a job and its code as the options for reading and for time limits change them."""
    changed = _with_reading(job, given["encoding"], given["errors"], given["on_bad_record"])
    if changed is not job:
        code = repack(changed, code)
    return with_limits(changed, given["max_runtime"], given["task_timeout"]), code


def _with_reading(job: Job, encoding: str | None, errors: str | None, on_bad_record: str | None) -> Job:
    """Return the job with another way to read text, and to meet bad records.

    Raises:
        UsageError: a step's reader decodes no text.
        JobDefinitionError: there is no such encoding or error handler, or `on_bad_record` is neither "fail"
            nor "skip:N".
    """
    given = {"encoding": encoding, "errors": errors}
    changes = {option: value for option, value in given.items() if value is not None}
    if not changes and on_bad_record is None:
        return job
    steps = {}
    for name, step in job.steps.items():
        if changes and not step.after:
            step = replace(step, reader=_reader_with(name, step.reader, changes))
        steps[name] = replace(step, on_bad_record=on_bad_record) if on_bad_record is not None else step
    return replace(job, steps=steps)


def _reader_with(step: str, reader: Any, changes: Mapping[str, str]) -> Any:
    if reader is None:
        from mapreduce.readers import Text

        reader = Text()
    known = {field.name for field in fields(reader)} if is_dataclass(reader) else set()
    for option in changes:
        if option not in known:
            raise UsageError(f"--{option}: the reader of step {step!r} takes no {option}")
    return replace(reader, **changes)
