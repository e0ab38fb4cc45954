"""Follows a job at a terminal and delivers its result, for `submit`, `attach` and `result`.

Ctrl-C leaves the job running and says how to come back to it, unless it reads this command's standard input.

Only what the commands' definitions need is imported here; the rest is imported when it is used.
"""

from __future__ import annotations

import shlex
import sys
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import click

from p2p.cli.options import Where

if TYPE_CHECKING:
    from mapreduce.report.progress import Reporter
    from p2p.client.handles import JobHandle
    from p2p.client.results import SwarmResult
    from p2p.messages.jobs import JobView

__all__ = ["ID_CHARS", "INTERRUPTED", "FollowOptions", "check_output", "deliver", "follow_job"]

INTERRUPTED = 130
ID_CHARS = 12
"""How much of a job's id is shown to people."""

# What of a job's log is worth a line while it is followed.
WORTH_TELLING = frozenset(
    {"leader", "waiting", "lost", "again", "failed", "quorum", "healed", "warning", "restarted", "moved"}
)


@dataclass(frozen=True, slots=True, kw_only=True)
class FollowOptions:
    """What a command wants of the job that it follows.

    Attributes:
        where: the swarm.
        output: the result's directory or URL; None: standard output.
        is_output_temporary: the command made the directory for itself, so messages do not name it.
        overwrite, report, bad_records, timeout_s, quiet: the command's options.
        on_report: is called with the report when the job has ended.
    """

    where: Where
    output: str | None = None
    is_output_temporary: bool = False
    overwrite: bool = False
    report: str | None = None
    bad_records: str | None = None
    timeout_s: float | None = None
    quiet: bool = False
    on_report: Callable[[Mapping[str, Any]], None] | None = None

    @property
    def shown_output(self) -> str | None:
        """The directory that messages name."""
        return None if self.is_output_temporary else self.output

    def check(self, *, by_key: bool = False) -> None:
        """Raise `UsageError` now for any file that could not be written after the job."""
        from mapreduce.report.job_report import check_report

        if self.report is not None:
            check_report(self.report)
        check_output(self.output, by_key=by_key, overwrite=self.overwrite)
        if self.bad_records is not None:
            from mapreduce.readers.bad_records import write_list

            write_list(self.bad_records, ())

    def way_back(self, job: str) -> str:
        """Return the hint with the command that follows the job again."""
        into = ""
        if self.shown_output is not None:
            into = f" -o {shlex.quote(self.shown_output)}{' --overwrite' * self.overwrite}"
        return f"come back with  ringreduce attach {job}{into} {self.where.flags}"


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
    options: FollowOptions,
    reporter: Reporter,
    *,
    label: str,
    reads_stdin: bool = False,
    note: str = "",
) -> int:
    """Follow a job to its end, write its report and result, and show its summary.

    Args:
        handle: the job.
        options: the command's.
        reporter: shows progress.
        label: the job's name in the summary.
        reads_stdin: peers read this command's copy of standard input, so Ctrl-C cancels the job.
        note: a line for the summary.

    Returns:
        The exit code.

    Raises:
        JobError, PeerError: the job failed, no peer answers, or the timeout has passed.
    """
    from mapreduce.errors import JobError
    from mapreduce.report.job_report import is_page, show_summary, write_report
    from p2p.client.handles import JobTimeout
    from p2p.errors import PeerError

    name, way_back = f"job {handle.id[:ID_CHARS]}", options.way_back(handle.id)
    try:
        _show_events(handle, options.timeout_s, reporter)
    except KeyboardInterrupt:
        if reads_stdin:
            handle.cancel()
            click.echo(f"{name} is cancelled: it read this command's standard input", err=True)
        else:
            click.echo(f"detached: {name} continues; {way_back}", err=True)
        return INTERRUPTED
    except JobTimeout as error:
        error.add_note(way_back)
        raise

    # These are written for a failed job too.
    view = handle.status()
    report = handle.report()
    if options.on_report is not None:
        options.on_report(report)
    if options.report is not None:
        content = handle.trace() if is_page(options.report) else report
        write_report(options.report, content, has_failed=view.failure is not None)
    if options.bad_records is not None:
        _list_bad_records(options.bad_records, view, reporter)

    result = handle.result()
    try:
        deliver(result, options.output, overwrite=options.overwrite)
    except BrokenPipeError:
        raise
    except (JobError, PeerError, OSError) as error:
        command = f"ringreduce result {handle.id} -o DIR {options.where.flags}"
        error.add_note(f"the job is done; fetch its result with  {command}")
        raise
    reporter.close()
    show_summary(label, report, options.shown_output, quiet=options.quiet, note=note)
    return 0


def _show_events(handle: JobHandle, timeout_s: float | None, reporter: Reporter) -> None:
    """Show what happens until the job has ended."""
    had_leader = False
    for event in handle.events(timeout_s):
        if event.kind == "progress" and (progress := event.progress):
            reporter.update(progress)
        elif event.kind == "leader" and not had_leader:
            had_leader = True  # only a change of leader is news
        elif event.kind in WORTH_TELLING:
            reporter.message(f"{event.node} {event.text}".strip())


def _list_bad_records(path: str, view: JobView, reporter: Reporter) -> None:
    from mapreduce.readers.bad_records import write_list

    write_list(path, view.left_out)
    count = view.counters.get("bad_records", 0)
    if count > len(view.left_out):
        reporter.message(f"{path} lists the first {len(view.left_out):,} of {count:,} bad records")
