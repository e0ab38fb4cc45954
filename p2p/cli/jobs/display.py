"""What a command shows of the job that it waits for."""

from __future__ import annotations

import sys
from dataclasses import replace

from mapreduce.reports.report.progress import Progress, Reporter
from mapreduce.reports.report.script_output import ScriptOutput, streams_are_merged
from p2p.client.jobs import JobHandle
from p2p.client.progress import is_detached, is_launch
from p2p.client.receiving.follower import TROUBLES, Follower
from p2p.messages.jobs import LogEntry


class JobDisplay:
    """Connects a `Follower` to the terminal.

    Attributes:
        script_output: If the job is a launched script, this remembers which of its output was shown.
    """

    def __init__(self, handle: JobHandle, reporter: Reporter, *, quiet: bool) -> None:
        self._handle = handle
        self._reporter = reporter
        self._quiet = quiet
        self._is_merged = streams_are_merged()
        self._is_launch = False
        self._is_redirected_script = False  # its standard error gets no progress
        self._follower = Follower(
            handle, reporter.message, on_progress=self._show_progress, kinds={*TROUBLES, "failed"}
        )
        self.script_output = ScriptOutput(is_merged=self._is_merged)

    def follow(self, timeout_s: float | None) -> None:
        """Show the job until it has ended, and take the bar down."""
        has_failed = False
        try:
            for event in self._handle.events(timeout_s):
                if event.view is not None:
                    has_failed = event.view.failure is not None
                    self._is_launch = is_launch(event.view)
                    is_redirected = is_detached(event.view) and not sys.stderr.isatty()
                    self._is_redirected_script = is_redirected and not has_failed  # then only the log is left
                    if self._shows_output:
                        self._follower.follow_output(self._show_output)
                self._follower.show(event)
        finally:
            self._reporter.close()
        result_has_output = self._is_launch and not has_failed
        if not result_has_output:
            self._follower.finish()

    @property
    def _shows_output(self) -> bool:
        if self._is_redirected_script and not self._is_merged:  # the log does not tell the streams apart
            return False
        is_watched_result = self._is_launch and self._is_merged and sys.stderr.isatty()
        return is_watched_result or not self._quiet

    def _show_progress(self, progress: Progress) -> None:
        if self._is_redirected_script:
            return
        if self._is_launch and not sys.stderr.isatty():
            progress = _without_status(progress)
        self._reporter.update(progress)

    def _show_output(self, entry: LogEntry) -> None:
        if entry.record:
            from mapreduce.packing.user_code.inherited.log_records import as_text

            self._reporter.message(as_text(entry.record))
        elif self._is_launch:
            self.script_output.show(entry.text, entry.attempt_id)
        else:
            self._reporter.message(entry.text)


def _without_status(progress: Progress) -> Progress:
    """A launch's status is the script's latest line, which a log file must have only once."""
    tasks = tuple(task._replace(live=task.live._replace(status="")) for task in progress.tasks)
    return replace(progress, status="", tasks=tasks)
