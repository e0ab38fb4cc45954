"""`ringreduce run`: a job on this machine's cores.

The command stands in this package because `job.main()` is the same command, and this package imports nothing
of the peers.  What it adds to `mapreduce.engines.local.run.run` is what a shell expects: results on stdout
and everything else on stderr, settings from environment and file, exit codes, a report, and nothing left
behind.

Without `-o` the parts are written to a private directory and copied to stdout when the job is done, so that a
job that fails half-way prints nothing that could be taken for its result.

Shell: the command line of `run`.
"""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from types import FrameType
from typing import Any, BinaryIO

import click

from mapreduce.engines.running import run_job
from mapreduce.errors import InputError, OutputError
from mapreduce.interfaces.cli.console import (
    Command,
    interruptible,
    iterate_sets_as_children_do,
    loading_a_job,
    told_if_full,
    undisturbed,
)
from mapreduce.interfaces.cli.job_flags import (
    JobArgument,
    check_output_options,
    job_flags,
    options_from,
    require_inputs,
)
from mapreduce.packing.specs.options import SWARM_ONLY, RunOptions
from mapreduce.packing.user_code import code as loading
from mapreduce.packing.user_code import finding
from mapreduce.packing.user_code.environment import variables_set
from mapreduce.planned import PlannedJob
from mapreduce.records.inputs.names import is_url
from mapreduce.records.outputs.styles import CSV_HEADER
from mapreduce.reports.report.job_report import check_reports, show_summary
from mapreduce.reports.report.progress import Reporter
from mapreduce.tasks.starting.interpreter import expect_job

JobLoader = Callable[[Mapping[str, str]], tuple[PlannedJob, loading.Code, dict[str, Any]]]

_COPY_BYTES = 1 << 20


# -- the command line ---------------------------------------------------------------------------------


def _run_named(job_argument: str, **given: Any) -> None:
    _run_given(partial(finding.load, job_argument), job_argument, **given)


def _run_given(source: JobLoader, label: str, inputs: tuple[str, ...], **given: Any) -> None:
    execute(source, list(inputs), options_from(given), label=label, quiet=given["quiet"])


run = Command(
    name="run",
    callback=_run_named,
    params=[
        JobArgument(["job_argument"], metavar="JOB"),
        click.Argument(["inputs"], metavar="INPUT…", nargs=-1),
        *job_flags(without=SWARM_ONLY),
    ],
    short_help="Run a job on this machine's cores.",
    help="""Run a job on this machine's cores.

    JOB is a Python file, a module or the name of a bundled example; JOB:NAME picks one of several jobs.
    INPUT is a file, a directory, a glob, an fsspec URL, or - for standard input.

    SIZE is a number of bytes, or has a unit: 100k, 32MiB, 1G.
    """,
)


def run_as_script(job: PlannedJob) -> None:
    """Be the command line of the running script: `python FILE INPUT…` is `ringreduce run FILE INPUT…`.

    While the file is loaded as a job file, or imported by anybody, this does nothing: the guard
    `if __name__ == "__main__":` may be left out.
    """
    if loading.is_loading() or _is_importing(sys._getframe(1)):
        return
    label = os.path.basename(sys.argv[0]) or job.name

    own = partial(_run_given, partial(finding.load_own, job), label)
    command = Command(name="run", callback=own, params=run.params[1:], help=f"Run {label} on this machine.")
    command.main(prog_name=label)


def _is_importing(frame: FrameType | None) -> bool:
    """True if we are called by the top level of a module, and it is not the running script."""
    while frame is not None and frame.f_globals.get("__name__") == "mapreduce.interfaces.jobs":
        frame = frame.f_back
    return (
        frame is not None and frame.f_code.co_name == "<module>" and frame.f_globals["__name__"] != "__main__"
    )


# -- running ------------------------------------------------------------------------------------------


def execute(
    source: JobLoader,
    inputs: list[str],
    options: RunOptions,
    *,
    label: str,
    quiet: bool,
    tells_output: bool = True,
) -> Mapping[str, Any]:
    """Run a job as `ringreduce run` does, and return its report.

    Args:
        source: It returns the job, given the command line's parameters.
        tells_output: False keeps the output directory out of the summary, for a caller that only uses it
            internally.
        label: The summary calls the job by this name.
        quiet: True hides the progress and the summary.

    Raises:
        JobError: what went wrong; nothing was written to stdout.
        BrokenPipeError: the reader of stdout has left.
        KeyboardInterrupt: the user, or a signal, wants to end it.
    """
    output = options["output"]
    is_inline = options["inline"]
    if is_inline:
        iterate_sets_as_children_do()
    check_reports(options["report"], options["bad_records"], [label, *inputs])
    check_output_options(output, by_key=options["by_key"], overwrite=options["overwrite"])
    if output is None and sys.stdout is None:
        raise OutputError("standard output is closed; name a directory for the parts with -o")
    if "-" in inputs and sys.stdin is None:
        raise InputError("-: standard input is closed; name a file")
    options = options.copy()
    with loading_a_job(), variables_set(options["env"]):
        job, options["code"], options["params"] = source(options["params"] or {})
    expect_job(job)
    require_inputs(job, inputs)
    with interruptible(), contextlib.ExitStack() as stack:
        if output is None:
            parent = None if options["on"] and is_url(str(options["temp_dir"] or "")) else options["temp_dir"]
            options["output"] = os.path.join(stack.enter_context(_private_directory(parent)), "out")
        prints_here = is_inline or options["on"] is not None  # Ray prints warnings to stdout
        terminal = _terminal_for_tasks() if prints_here else contextlib.nullcontext()
        with Reporter(quiet=quiet) as reporter, terminal:
            from mapreduce.engines.local import run as local
            from mapreduce.engines.ordered_runs import run_in_order

            options["on_progress"] = (lambda _: None) if is_inline else reporter.update
            options["on_message"] = reporter.message
            run = run_job if job.has_caches else local.run
            result = run_in_order(job, inputs, options, lambda job, options: run(job, inputs, **options))
        with contextlib.closing(result):
            report = result.report()
        if output is None:
            with told_if_full():
                _copy_parts(str(options["output"]), options["out_format"], options["compress"] or "")
        shown = os.fspath(output) if tells_output and output is not None else None
        show_summary(label, report, shown, quiet=quiet, limit=options["limit"], note=finding.note_on(job))
    return report


@contextlib.contextmanager
def _terminal_for_tasks() -> Iterator[None]:
    """Within the block what tasks in this process print goes to stderr, where debuggers find a terminal.

    Standard output itself is led there, not only `sys.stdout`: `input()` edits lines on a terminal alone.
    """
    try:
        out = sys.stdout.fileno()
    except (OSError, ValueError, AttributeError):  # a stream in memory
        with contextlib.redirect_stdout(sys.stderr):
            yield
        return
    sys.stdout.flush()
    results = os.dup(out)
    os.dup2(sys.stderr.fileno(), out)
    try:
        yield
    finally:
        sys.stdout.flush()
        os.dup2(results, out)
        os.close(results)


@contextlib.contextmanager
def _private_directory(parent: str | os.PathLike[str] | None) -> Iterator[str]:
    from mapreduce.system.work_directory import WorkDirectory

    work = WorkDirectory(parent)
    try:
        yield work.path
    finally:
        with undisturbed():
            work.remove()


def _copy_parts(directory: str, out_format: str, compress: str) -> None:
    """Copy all parts to stdout, one after the other."""
    out = sys.stdout.buffer
    if out_format == CSV_HEADER:
        from mapreduce.records.outputs.printing import print_with_one_header

        print_with_one_header(_opened_parts(directory), compress, out)
        return
    for part in _opened_parts(directory):
        while block := part.read(_COPY_BYTES):
            out.write(block)
    out.flush()


def _opened_parts(directory: str) -> Iterator[BinaryIO]:
    parts = [entry for entry in os.listdir(directory) if entry.startswith("part-")]
    # A map-only job may have more parts than five digits can number: the longer name is the later one.
    for name in sorted(parts, key=lambda name: (len(name), name)):
        with open(os.path.join(directory, name), "rb") as part:
            yield part
