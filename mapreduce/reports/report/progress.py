"""What a running job shows: a bar on a terminal, a line a second elsewhere, only warnings if quiet.

The engine calls `Reporter.update` when something has changed and `Reporter.message` for a line that user code
printed.  Both reach stderr through `mapreduce.system.terminal`, whose footer is the bar.  Nothing is shown
at first: a job that is over by then needs no bar, and should not wait for the import of one.

Shell: shows progress as time passes.
"""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple, TextIO

from mapreduce.system import terminal, warning_lines
from mapreduce.system.line_starts import start_line
from mapreduce.system.peer_names import name_of, named
from mapreduce.system.plain_text import counted, left_text, plain, plain_lines, size_text

if TYPE_CHECKING:
    from mapreduce.reports.traces.live import Live

BAR_AFTER_S = 0.3
LINE_EVERY_S = 1.0
TASKS_SHOWN = 4  # below the bar
SHOWN_AFTER_S = 1.0  # shorter tasks would only flicker
_UNITS = {"reduce": "key", "calls": "call"}


class RunningTask(NamedTuple):
    """A running attempt: its task such as "map-00012", its peer ("" in an embedded run), and its figures."""

    task: str
    peer: str
    live: Live


@dataclass(frozen=True, slots=True, kw_only=True)
class Progress:
    """The state of a running job, which is passed to the function `on_progress`.

    Attributes:
        stage: "sample", "map" or "reduce".
        step: The running step.
        done, total: This stage's finished tasks and all its tasks, unless `unit` says otherwise.
        bytes_done, bytes_total: This stage's input, or 0 if unknown.
        running: The number of running tasks.
        failed_attempts: The number of failed attempts, which were or will be retried.
        records: The finished tasks of this stage have read this many records.
        status: The last line that user code gave to `task.status`, or "".
        unit: What `done` and `total` count.
        stage_number, stages: Which stage of how many is running, from 1; 0 without stages.
        job_fraction: How much of the job is done, from 0 to 1. All stages count alike.
        left_s: The estimated seconds left in this stage, or None.
        tasks: The attempts that have run for half a second or more.
        shortfall: What the ring of a waiting job lacks, such as absent peers, or "".
        divided: The name of each divided task, with the share of it that is done.
    """

    stage: str
    step: str
    done: int
    total: int
    bytes_done: int = 0
    bytes_total: int = 0
    running: int = 0
    failed_attempts: int = 0
    records: int = 0
    status: str = ""
    unit: str = "tasks"
    stage_number: int = 0
    stages: int = 0
    job_fraction: float = 0.0
    left_s: float | None = None
    tasks: tuple[RunningTask, ...] = ()
    shortfall: str = ""
    divided: tuple[tuple[str, float], ...] = ()

    @property
    def fraction(self) -> float:
        """The share that is done, 0 to 1: of the bytes where they are known, else of the tasks."""
        if self.bytes_total > 0:
            return min(1.0, self.bytes_done / self.bytes_total)
        shares = dict(sorted((one.task, one.live.share_done) for one in self.tasks)) | dict(self.divided)
        return min(1.0, (self.done + sum(shares.values())) / self.total) if self.total else 1.0


def task_line(one: RunningTask) -> str:
    """Return the figures of a running task as one line of text."""
    live = one.live
    facts = (
        f"{live.share_done:.0%}",
        counted(live.records, _UNITS.get(one.task.partition("-")[0], "record")),
        f"{size_text(live.memory_bytes)} of {size_text(live.memory_limit_bytes)}",
        f"CPU {live.cpu_share:.0%}",
    )
    where = one.peer and f"on {name_of(one.peer[:8])}"
    name = " ".join(filter(None, (one.task, where, live.input.rpartition("/")[2])))
    return plain(f"{name}: {', '.join(facts)}" + (f" [{live.status}]" if live.status else ""))


def shown_fraction(progress: Progress) -> float:
    """Return how full the bar is. A ring reports a stage before it has planned any task."""
    return progress.fraction if progress.total or progress.bytes_total else 0.0


def _count_text(progress: Progress) -> str:
    is_starting = not (progress.total or progress.done)
    return "starting" if is_starting else f"{progress.done}/{progress.total} {progress.unit}"


def _longest_first(progress: Progress) -> list[RunningTask]:
    shown = (one for one in progress.tasks if one.live.running_s >= SHOWN_AFTER_S)
    return sorted(shown, key=lambda one: -round(one.live.running_s))


def stage_left_text(left_s: float, *, is_last: bool) -> str:
    """Return a stage's time left, which is the job's only in the last stage."""
    return left_text(left_s) if is_last else f"{left_text(left_s)} in this stage"


def _job_facts(progress: Progress) -> list[str]:
    facts = []
    if progress.stages > 1:
        facts += [f"stage {progress.stage_number} of {progress.stages}", f"job {progress.job_fraction:.0%}"]
    if progress.left_s is not None:
        facts.append(stage_left_text(progress.left_s, is_last=progress.stage_number >= progress.stages))
    if progress.shortfall:
        facts.append(plain(named(progress.shortfall)))
    return facts


def _stage_facts(progress: Progress, elapsed_s: float, *details: str) -> list[str]:
    sizes = f"{size_text(progress.bytes_done)} of {size_text(progress.bytes_total)}"
    failed = f"{progress.failed_attempts} failed attempts" if progress.failed_attempts else ""
    return list(filter(None, (sizes if progress.bytes_total else "", *details, failed, f"{elapsed_s:.0f} s")))


def line(progress: Progress, elapsed_s: float) -> str:
    """Return a job's progress as one line of text."""
    records = f"{progress.records:,} records" if progress.records else ""
    running = f"{progress.running} running" if progress.running else ""
    parts = [_count_text(progress), f"{shown_fraction(progress):.0%}"]
    parts += _stage_facts(progress, elapsed_s, records, running)
    text = f"{progress.stage} {progress.step}: {', '.join([*parts, *_job_facts(progress)])}"
    longest = _longest_first(progress)[:1]
    if progress.status and not any(one.live.status for one in longest):
        text += f" [{plain(progress.status)}]"
    return "; ".join([text, *map(task_line, longest)])


class Reporter:
    """Shows a job's progress and messages; use it as a context manager, so that the bar is taken down.

    Args:
        stream: The default is stderr.
        quiet: Only warnings are shown. Errors are reported elsewhere in any case.
        clock: It returns seconds, of which only differences are used.
    """

    def __init__(
        self,
        stream: TextIO | None = None,
        *,
        quiet: bool = False,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._stream = stream if stream is not None else sys.stderr
        self._quiet = quiet
        self._clock = clock
        self._started_s = clock()
        self._next_line_s = self._started_s + LINE_EVERY_S
        self._terminal = not quiet and self._stream.isatty()
        self._bar: _Bar | None = None
        self._lock = threading.RLock()  # a job's thread may send updates while another takes the bar down

    def __enter__(self) -> Reporter:
        warning_lines.outlets.append(self.message)
        return self

    def __exit__(self, *_: object) -> None:
        warning_lines.outlets.remove(self.message)
        self.end_bar()

    def update(self, progress: Progress) -> None:
        """Show how far the job is, if it is time to."""
        if not self._quiet:
            with self._lock:
                self._show(progress, self._clock())

    def _show(self, progress: Progress, now_s: float) -> None:
        if self._terminal:
            if self._bar is None and now_s - self._started_s >= BAR_AFTER_S:
                self._bar = _Bar(self._stream)
            if self._bar is not None:
                self._bar.update(progress, now_s - self._started_s)
        elif now_s >= self._next_line_s:
            self._next_line_s = now_s + LINE_EVERY_S
            self.message(line(progress, now_s - self._started_s))

    def message(self, text: str) -> None:
        """Show a line, or several, above the bar."""
        if self._quiet and not text.startswith(warning_lines.PREFIX):
            return
        start_line(self._stream)
        terminal.write(self._stream, plain_lines(named(text)).rstrip("\n") + "\n")

    def end_bar(self, *_: object) -> None:
        """Take the bar down, and show no more progress."""
        with self._lock:
            self.close()
            self._terminal = False
            self._next_line_s = float("inf")

    def close(self) -> None:
        """Take the bar down; messages may still follow."""
        if self._bar is not None:
            terminal.remove_footer()
            self._bar = None


class _Bar:
    """A bar that is drawn when it is told something, without a thread of its own."""

    def __init__(self, stream: TextIO) -> None:
        from rich.console import Console
        from rich.progress import BarColumn, TextColumn
        from rich.progress import Progress as RichBar
        from rich.text import Text

        below: list[str] = []

        class BarWithLines(RichBar):
            def get_renderables(self) -> Iterable[Any]:
                yield from super().get_renderables()
                yield from (Text(f"  {text}", "dim", no_wrap=True, overflow="ellipsis") for text in below)

        self._below = below
        self._stream = stream
        self._console = Console(file=stream, highlight=False)
        self._bar = BarWithLines(
            TextColumn("{task.description}", markup=False),
            BarColumn(),
            TextColumn("{task.percentage:>3.0f}%"),
            TextColumn("{task.fields[facts]}", markup=False),
            console=self._console,
        )
        self._task = self._bar.add_task("", total=1.0, visible=False)

    def update(self, progress: Progress, elapsed_s: float) -> None:
        facts = [_count_text(progress), *_stage_facts(progress, elapsed_s)]
        tasks = _longest_first(progress)
        if progress.status and not any(one.live.status for one in tasks[:TASKS_SHOWN]):
            facts.append(plain(progress.status))
        job = ", ".join(_job_facts(progress))
        self._below[:] = [*([job] if job else []), *map(task_line, tasks[:TASKS_SHOWN])]
        if len(tasks) > TASKS_SHOWN:
            self._below.append(f"and {counted(len(tasks) - TASKS_SHOWN, 'more task')}")
        stage = f"{progress.stage} {progress.step}"
        self._bar.update(self._task, description=stage, visible=True)
        self._bar.update(self._task, completed=shown_fraction(progress), facts=", ".join(facts))
        if self._console.is_dumb_terminal:
            return
        with self._console.capture() as rendered:
            self._console.print(self._bar.get_renderable())
        terminal.show_footer(self._stream, rendered.get().splitlines()[: self._console.height - 1])
