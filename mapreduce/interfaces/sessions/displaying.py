"""What a session shows of its jobs: progress, messages, skipped rows, and one report and list of them all.

Shell: writes to stderr and to the report.
"""

from __future__ import annotations

import os
import sys
import time
from collections import Counter, deque
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Any

from mapreduce.errors import EnvironmentFailed
from mapreduce.fallback_counts import FELL_BACK
from mapreduce.packing.user_code.user_frames import begins_users, users_frames
from mapreduce.planned import PlannedJob
from mapreduce.records.inputs.damage import SKIPPED
from mapreduce.reports.report.job_report import check_reports, is_page, write_report
from mapreduce.reports.traces.run_summary import count_lines
from mapreduce.reports.traces.session_names import SessionJob
from mapreduce.system import warning_lines
from mapreduce.system.line_starts import say
from mapreduce.system.plain_text import plain_lines
from mapreduce.system.warning_lines import CutListLine

if TYPE_CHECKING:
    from mapreduce.reports.report.progress import Reporter
    from mapreduce.reports.traces.amendments import Amendment
    from mapreduce.reports.traces.trace import JobTrace

# A page shows the last so many jobs, and is written at most this often while they run.
MAX_TRACES = 200
PAGE_EVERY_S = 5.0
# The counters of `mapreduce.records.readers.table_rows`, which a dataset's user sees nowhere else.
_LEFT_OUT = {
    "empty rows skipped": "Csv(empty_rows=True) keeps all but blank lines",
    "repeated headers skipped": "Csv(header=False) keeps them",
}


class Watch:
    """Shows the jobs of one session."""

    def __init__(self, options: Mapping[str, Any]) -> None:
        self._options = options
        self.names = JobNames(options.get("name"))
        self._reporter: Reporter | None = None
        self._total: dict[str, Any] = {}
        self._traces: deque[JobTrace] = deque(maxlen=MAX_TRACES)
        self._page = ""
        self._page_due_s = 0.0
        self._running: list[None] = []  # an item for each job
        self._is_page_stale = self._has_listed = False
        check_reports(options.get("report"), None, ())
        warning_lines.begin_session()

    def tell(self, text: str) -> None:
        """Show a message. A loop would repeat a warning, so each is shown once."""
        if text.startswith(warning_lines.PREFIX) and self._options.get("on_message") is None:
            warning_lines.warn(text.removeprefix(warning_lines.PREFIX))
        else:
            self._show(text)

    def _show(self, text: str) -> None:
        if (on_message := self._options.get("on_message")) is not None:
            on_message(text)
        elif isinstance(text, warning_lines.DelayLine) and _is_quiet():
            return
        elif self._reporter is not None:
            self._reporter.message(text)
        else:
            say(text)

    @contextmanager
    def job(
        self, job: PlannedJob, reports: deque[dict[str, Any]], *, flows: bool = False
    ) -> Iterator[dict[str, Any]]:
        """Yield the options with which a job is watched. The block appends its report to `reports`.

        The bar of a job that `flows` ends at its first part, since the program may print from then on.
        """
        given = self._options
        reads = [path for step in job.steps.values() for path in getattr(step.inputs, "paths", ())]
        check_reports(given.get("report"), given.get("bad_records"), reads)
        options: dict[str, Any] = {"on_message": self.tell}
        if self._has_page:
            options |= {"report": None, "on_trace": self._traced}
        with ExitStack() as stack:
            self._running.append(None)
            stack.callback(self._running.pop)
            if _may_draw() and not (given.get("on_progress") or given.get("inline") or self._reporter):
                from mapreduce.reports.report.progress import Reporter

                self._reporter = stack.enter_context(Reporter())
                stack.callback(setattr, self, "_reporter", None)
                options["on_progress"] = self._reporter.update
                if flows:
                    options["on_part"] = self._reporter.end_bar
            listing = given.get("bad_records")
            if listing is None and self._may_skip(job) and not job.kept_names:  # a list would prevent reuse
                listing = options["bad_records"] = _temporary_list(stack)
                options["on_message"] = lambda text: (
                    None if isinstance(text, CutListLine) else self.tell(text)
                )
            elif listing is not None and self._has_listed and _has_lines(listing):  # a job would replace it
                whole, own = os.fspath(listing), _temporary_list(stack)
                listing = options["bad_records"] = own
                options["on_message"] = lambda text: self.tell(
                    text.replace(own, whole) if isinstance(text, CutListLine) else text
                )
                stack.callback(_append, own, whole)
            yield options
            self._has_listed = True
            if skipped := reports[-1]["counters"].get("bad_records"):
                self._show(plain_lines(_skipped_text(skipped, listing)))
            for name, remedy in _LEFT_OUT.items():
                if count := reports[-1]["counters"].get(name):
                    self.tell(f"{warning_lines.PREFIX}Csv: {name}: {count:,}; {remedy}")
        self._add(reports[-1])

    def _may_skip(self, job: PlannedJob) -> bool:
        is_given = self._options.get("on_bad_record") not in (None, "fail")
        return is_given or any(step.skip_limit for step in job.steps.values())

    @property
    def _has_page(self) -> bool:
        return self._options.get("report") is not None and is_page(self._options["report"])

    def _add(self, report: dict[str, Any]) -> None:
        """Replace the JSON report of the last job by the sum of all."""
        path = self._options.get("report")
        if path is None or self._has_page or not os.path.isfile(path) or os.path.islink(path):
            return
        before, self._total = self._total, report | {"jobs": self._total.get("jobs", 0) + 1}
        for name, value in before.items():
            if type(value) in (int, float) and name != "jobs":
                add = max if name.startswith("peak_") else sum
                self._total[name] = add((value, report.get(name, 0)))
            elif name in ("counters", "inputs_left_out"):
                counts = Counter(value)
                counts.update(report.get(name, {}))
                self._total[name] = dict(counts)
        if before:
            write_report(path, self._total)

    def _traced(self, trace: JobTrace) -> None:
        from mapreduce.engines.run_endings import note_trace

        self._traces.append(trace)
        self._page = os.path.abspath(self._options["report"])  # the script may end in another directory
        note_trace(trace.summary.name, "page", partial(self._amend, trace.summary.job_id))
        self._is_page_stale = True
        if (on_trace := self._options.get("on_trace")) is not None:
            on_trace(trace)
        if trace.summary.state != "COMMITTED" or time.monotonic() >= self._page_due_s:
            self.write_page()

    def _amend(self, job: str, amendment: Amendment) -> None:
        from mapreduce.reports.traces.amendments import amended_trace

        for index, trace in enumerate(list(self._traces)):
            if trace.summary.job_id == job:
                self._traces[index] = amended_trace(trace, amendment)
        self._is_page_stale = True
        is_final = not self._running or self._traces[-1].summary.state != "COMMITTED"
        if is_final or time.monotonic() >= self._page_due_s:
            with suppress(EnvironmentFailed):  # the page without it was written
                self.write_page()

    def write_page(self) -> None:
        """Bring the page up to date, if there is one."""
        if self._is_page_stale:
            from mapreduce.reports.traces.joining import joined_traces

            self._is_page_stale = False
            trace = joined_traces(self.names.title, self._traces)
            write_report(self._page, trace, has_failed=trace.summary.shown_state != "COMMITTED")
            self._page_due_s = time.monotonic() + PAGE_EVERY_S


def _may_draw() -> bool:
    return sys.stderr is not None and sys.stderr.isatty() and not _is_quiet()


def _is_quiet() -> bool:
    from mapreduce.reports.report.waits import is_quiet  # a short job on this machine never needs it

    return is_quiet()


def _temporary_list(stack: ExitStack) -> str:
    from mapreduce.system.work_directory import WorkDirectory

    return os.path.join(stack.enter_context(WorkDirectory()), "skipped")


def _has_lines(path: Any) -> bool:
    return os.path.isfile(path) and os.path.getsize(path) > 0


def _append(source: str, target: str) -> None:
    if _has_lines(source):
        with open(source, "rb") as lines, open(target, "ab") as file:
            file.writelines(lines)


def _skipped_text(count: int, listing: Any) -> str:
    text = warning_lines.PREFIX + count_lines({"bad_records": count})[0]
    if listing is not None and os.path.isfile(listing):
        with suppress(OSError), open(listing, encoding="utf-8", errors="replace") as file:
            others = f"\t{SKIPPED}: ", f"\t{FELL_BACK}: "
            first = next((line for line in file if not any(one in line for one in others)), "")
            place, _, problem = first[:500].rstrip("\n").partition("\t")
            if place:
                return f"{text}; the first at {place}: {problem}"
    return f"{text}; session(bad_records=FILE) lists them"


# -- naming ---------------------------------------------------------------------------------------------
#
# Names a session after the user's script or command, and its jobs after the lines that start them.

MAX_TITLE_CHARS = 100  # a name that is cut elsewhere would lose the session's id


class JobNames:
    """The names of the jobs that form one entry of the history. Threads may share it."""

    def __init__(self, title: str | None) -> None:
        self.title = " ".join((title or _program_name()).splitlines())
        if len(self.title) > MAX_TITLE_CHARS:
            self.title = self.title[: MAX_TITLE_CHARS - 1] + "…"
        self._id = os.urandom(4).hex()
        self._numbers = count(1)

    def take(self, origin: str = "") -> str:
        """Return the name of a job that this thread starts now. By default, `origin` is the user's line."""
        return SessionJob(self.title, self._id, next(self._numbers)).name(origin or _origin())


def _program_name() -> str:
    if not sys.argv or not getattr(sys.modules.get("__main__"), "__file__", None):
        return "session"
    folder, file = os.path.split(sys.argv[0])
    name = os.path.basename(folder) if file == "__main__.py" else os.path.splitext(file)[0]
    return name or "session"


def _origin() -> str:
    frame = next(users_frames())
    module = frame.f_globals.get("__name__", "")
    if module.startswith("p2p.") and "cli" in module.split("."):
        return "from the command line"
    if module.startswith(("p2p.client.", "p2p.extensions.")) or not begins_users(frame.f_code.co_filename):
        return "in the background"
    return f"line {frame.f_lineno}"
