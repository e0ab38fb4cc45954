"""Following a job at a terminal: what `submit` and `attach` do until the job has ended.

What is worth a line is told while the job runs; then its result is brought and a summary shown.  An interrupt
leaves the job running and says how to come back to it, unless the job reads what only this command can give.

Only click and options are imported here; what is needed of a swarm is imported when it is used.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

import click

from p2p.cli.options import same_swarm

if TYPE_CHECKING:
    from mapreduce.report.progress import Reporter
    from p2p.client.handles import JobHandle
    from p2p.client.results import SwarmResult
    from p2p.messages.jobs import JobView

__all__ = ["ID_CHARS", "INTERRUPTED", "attach_command", "check_output", "deliver", "follow_job"]

INTERRUPTED = 130
ID_CHARS = 12
"""How much of a job's id is shown to people."""

# What of a job's log is worth a line while it is followed.
WORTH_TELLING = frozenset({"lost", "again", "failed", "quorum", "healed", "warning", "restarted", "moved"})


def check_output(
    output: str | None, *, by_key: bool = False, overwrite: bool = False, tries: bool = True
) -> None:
    """Create the output directory and remove it again, so that no job runs for an unwritable result.

    Args:
        output: the directory or URL; None: standard output.
        by_key: a file for each key is wanted.
        overwrite: an earlier output may be there.
        tries: False only looks, and creates nothing.

    Raises:
        UsageError: it cannot be used.
    """
    from mapreduce.cli.console import interruptible
    from mapreduce.cli.options import check_output_options

    check_output_options(output, by_key=by_key, overwrite=overwrite)
    if output is not None:
        from mapreduce.outputs.places import place_of
        from mapreduce.outputs.styles import Style

        place = place_of(output, Style(), overwrite=overwrite)
        place.check()
        if not tries:
            return
        with interruptible():
            place.prepare()
            place.abort()


def deliver(result: SwarmResult, output: str | None, *, overwrite: bool) -> None:
    """Write a result into a directory, or to standard output."""
    from mapreduce.cli.console import told_if_full

    if output is not None:
        result.save(output, overwrite=overwrite)
        return
    with told_if_full():
        result.write_to(sys.stdout.buffer)


def follow_job(
    handle: JobHandle,
    given: Mapping[str, Any],
    reporter: Reporter,
    *,
    label: str,
    lives_without_us: bool = True,
    note: str = "",
) -> int:
    """Follow a job to its end, fetch its result, tell what it did.

    Args:
        handle: the job.
        given: the command's `output`, `overwrite`, `report`, `bad_records` and `timeout`;
            `told_output` is what the summary calls the output directory, if that is another name;
            `on_report` is called with the job's report.
        reporter: what shows progress.
        label: how the job is called in the summary.
        lives_without_us: whether the job goes on when this command is interrupted.
        note: a line for the summary.

    Returns:
        The exit code.

    Raises:
        JobError, PeerError: the job failed, nobody answers, or time is over.
    """
    from mapreduce.errors import JobError
    from mapreduce.report.job_report import page_writer, summary, tell_of_nothing, write_report
    from p2p.client.handles import JobTimeout
    from p2p.errors import PeerError

    output, back = given.get("output"), attach_command(handle.id, given)
    try:
        view = _followed(handle, given.get("timeout"), reporter)
    except KeyboardInterrupt:
        if not lives_without_us:
            handle.cancel()
            click.echo(
                f"job {handle.id[:ID_CHARS]} is cancelled: it read this command's standard input", err=True
            )
            return INTERRUPTED
        click.echo(f"detached: job {handle.id[:ID_CHARS]} continues; come back with  {back}", err=True)
        return INTERRUPTED
    except JobTimeout as error:
        error.add_note(f"come back with  {back}")
        raise
    report = handle.report()
    if "on_report" in given:
        given["on_report"](report)
    if write_page := page_writer(given.get("report")):
        write_page(handle.trace())
    elif given.get("report") is not None:
        write_report(given["report"], report)
    if given.get("bad_records") is not None:
        _list_bad_records(given["bad_records"], view, reporter)
    result = handle.result()
    try:
        deliver(result, output, overwrite=bool(given.get("overwrite")))
    except BrokenPipeError:
        raise
    except (JobError, PeerError, OSError) as error:
        fetching = same_swarm("result", handle.id, "-o", "DIR")
        error.add_note(f"the job is done; fetch its result with  {fetching}")
        raise
    shown = given.get("told_output", output)
    reporter.message(summary(label, report, shown, note=note))
    if given.get("quiet"):
        tell_of_nothing(label, report)
    return 0


def _list_bad_records(path: str, view: JobView, reporter: Reporter) -> None:
    from mapreduce.readers.bad_records import write_list

    write_list(path, view.left_out)
    count = view.counters.get("bad_records", 0)
    if count > len(view.left_out):
        reporter.message(f"{path} lists the first {len(view.left_out):,} of {count:,} bad records")


def attach_command(job: str, given: Mapping[str, Any]) -> str:
    """Return the command that follows a job again, and puts its result where the present one was to."""
    output = given.get("output")
    into = [] if output is None else ["-o", output]
    into += ["--overwrite"] if output is not None and given.get("overwrite") else []
    return same_swarm("attach", job, *into)


def _followed(handle: JobHandle, timeout_s: float | None, reporter: Reporter) -> JobView:
    """Show what happens until the job has ended."""
    led = False
    for event in handle.events(timeout_s):
        if event.kind == "progress" and event.view is not None:
            progress = _progress(event.view)
            if progress is not None:
                reporter.update(progress)
        elif event.kind == "waiting":
            reporter.message(event.text)
        elif event.kind == "leader":
            if led:
                reporter.message(f"{event.node} {event.text}")
            led = True
        elif event.kind in WORTH_TELLING:
            reporter.message(f"{event.node} {event.text}".strip())
    return handle.status()


def _progress(view: JobView) -> Any:
    from mapreduce.report.progress import Progress

    for stage in view.stages:
        if stage.total < 0 or stage.done < stage.total:
            kind, _, step = stage.name.partition(" ")
            return Progress(stage=kind, step=step, done=stage.done, total=max(stage.total, 0))
    return None
