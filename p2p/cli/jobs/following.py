"""Follows a job at a terminal and delivers its result, for `submit`, `attach` and `result`.

Ctrl-C leaves the job running and says how to come back to it, unless it reads this command's standard input.

Only what the commands' definitions need is imported here; the rest is imported when it is used.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

import click

from mapreduce.errors import JobError
from mapreduce.interfaces.cli.console import interruptible, told_if_full
from mapreduce.records.inputs.names import is_ring, is_url
from mapreduce.system.shell_words import line_of
from p2p.cli.extensions import deliver_script
from p2p.cli.options import Where, split_addresses

if TYPE_CHECKING:
    from mapreduce.reports.report.progress import Reporter
    from p2p.client.jobs import JobHandle


INTERRUPTED = 130
ID_CHARS = 12
"""How much of a job's id is shown to people."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FollowOptions:
    """What a command wants of the job that it follows.

    Attributes:
        where: It says how to reach the ring.
        output: The result goes to this directory or URL. None means standard output.
        is_output_temporary: The command made the directory for itself, so messages do not name it.
        share: A detached script's changes may be stored at these paths, besides those named at its start.
        has_share: Tasks use paths that this command shares, so Ctrl-C cancels the job.
        on_report: It is called with the report when the job has ended.
    """

    where: Where
    output: str | None = None
    is_output_temporary: bool = False
    overwrite: bool = False
    report: str | None = None
    bad_records: str | None = None
    timeout_s: float | None = None
    quiet: bool = False
    share: tuple[str, ...] = ()
    has_share: bool = False
    on_report: Callable[[Mapping[str, Any]], None] | None = None

    @classmethod
    def of(cls, given: Mapping[str, Any], peer_timeout_s: float = 3.0) -> FollowOptions:
        """Pick them from all options of a command."""
        names = given.keys() & {"output", "overwrite", "report", "bad_records", "quiet"}
        where = Where.of(given, peer_timeout_s)
        return cls(where=where, timeout_s=given["timeout"], **{name: given[name] for name in names})

    @property
    def shown_output(self) -> str | None:
        """The directory that messages name."""
        return None if self.is_output_temporary else self.output

    def check(self, reads: Sequence[str] = (), *, by_key: bool = False, job: str = "") -> None:
        """Raise `UsageError` now for a file that the job `reads`, or that could not be written after it.

        A ring output may exist if it is that of `job`, the prefix of an id. So may a partial output.
        """
        from mapreduce.interfaces.cli.job_flags import check_output_options
        from mapreduce.reports.report.job_report import check_reports

        check_reports(self.report, self.bad_records, reads)
        if job and self.has_partial_output():
            return
        check_output_options(self.output, by_key=by_key, overwrite=self.overwrite)
        if self.output is not None and is_ring(self.output):
            from p2p.client.receiving.direct_outputs import check_ring_output

            with interruptible(), self.where.client() as client:
                check_ring_output(client, self.output, overwrite=self.overwrite, job=job)
        elif self.output is not None and not (job and self._has_uploaded(job)):
            from mapreduce.records.outputs.styles import Style
            from p2p.client.receiving.delivery import check_directory

            with interruptible():
                check_directory(self.output, Style(), overwrite=self.overwrite, inputs=reads)

    def _has_uploaded(self, job: str) -> bool:
        """Whether a job has ended whose tasks wrote below the output. Publishing checks the destination."""
        from p2p.errors import PeerError

        if self.output is not None and is_url(self.output):
            with interruptible(), suppress(PeerError), self.where.client() as client:
                view = client.view(client.find(job))
                folder = view.task_folder
                return view.state.is_final and folder is not None and folder.url == self.output.rstrip("/")
        return False

    def has_partial_output(self) -> bool:
        """Whether the directory has only the files of an unfinished script."""
        from mapreduce.records.outputs.partial_output import is_partial_output

        return self.output is not None and is_partial_output(self.output)

    def way_back(self, job: str) -> str:
        """Return the hint with the command that follows the job again and writes the same files."""
        files = {"-o": self.shown_output, "--report": self.report, "--bad-records": self.bad_records}
        words = [word for flag, path in files.items() if path is not None for word in (flag, path)]
        if self.shown_output is not None and self.overwrite:
            words.append("--overwrite")
        words += (word for path in self.share for word in ("--share", path))
        return f"come back with  ringreduce attach {line_of([job, *words])} {self.where.flags}"

    def through(self, addresses: Sequence[str]) -> FollowOptions:
        """Return these options with the peer that a client now talks to: the given ones may have died."""
        peers = dict.fromkeys((*split_addresses(self.where.peer), *addresses[:1]))
        return replace(self, where=replace(self.where, peer=",".join(peers)))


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
        label: The summary calls the job by this name.
        reads_stdin: Peers read this command's copy of standard input, so Ctrl-C cancels the job.
        note: This line is added to the summary.

    Returns:
        The exit code.

    Raises:
        JobError, PeerError: the job failed, no peer answers, or the timeout has passed.
    """
    from mapreduce.reports.report.job_report import show_summary
    from p2p.cli.jobs.display import JobDisplay
    from p2p.client.jobs import JobTimeout, close_task_folder
    from p2p.client.progress import is_launch
    from p2p.client.receiving.delivery import write_reports
    from p2p.errors import NoPeerReached, PeerError

    name = f"job {handle.id[:ID_CHARS]}"
    handle.publishes = is_ring(options.output)
    display = JobDisplay(handle, reporter, quiet=options.quiet)
    try:
        display.follow(options.timeout_s)
    except KeyboardInterrupt:
        handle.client.contact.give_up()
        if reads_stdin or options.has_share:
            handle.cancel()
            needed = "standard input" if reads_stdin else "shared paths"
            click.echo(f"{name} is cancelled: it read this command's {needed}", err=True)
        else:
            way_back = options.through(handle.client.addresses).way_back(handle.id)
            click.echo(f"detached: {name} continues; {way_back}", err=True)
        return INTERRUPTED
    except JobTimeout as error:
        if reads_stdin:
            error.add_note("it fails if it still needs this command's standard input; --detach keeps that")
        error.add_note(options.through(handle.client.addresses).way_back(handle.id))
        raise
    except NoPeerReached as error:
        error.add_note(f"when a peer is up, {options.through(handle.client.addresses).way_back(handle.id)}")
        raise

    if handle.status().failure is not None:  # its submitter may be gone
        close_task_folder(handle.status().task_folder)
    report = handle.report()
    if options.on_report is not None:
        options.on_report(report)
    write_reports(handle, options.report, options.bad_records, reporter.message)
    if is_launch(handle.status()):
        return deliver_script(handle, options, display.script_output)
    result = handle.result()
    try:
        if options.output is not None:
            result.deliver(options.output, overwrite=options.overwrite, tell=reporter.message)
        else:
            with told_if_full():
                result.write_to(sys.stdout.buffer)
    except BrokenPipeError:
        raise
    except (JobError, PeerError, OSError) as error:
        flags = options.through(handle.client.addresses).where.flags
        place = "URL" if is_url(options.output or "") else "DIR"  # it may not fit on this machine
        command = f"ringreduce result {handle.id} -o {place} {flags}"
        error.add_note(f"the job is done; fetch its result with  {command}")
        raise
    show_summary(label, report, options.shown_output, quiet=options.quiet, note=note)
    return 0
