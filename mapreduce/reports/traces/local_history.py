"""The history of embedded runs, in `$XDG_STATE_HOME/ringreduce/history`.

A run that takes longer than a moment also keeps a `TraceSnapshot` of its trace in `running` beside that
directory, so that other commands can look into it.  The snapshot of a killed run expires after
`SNAPSHOT_KEPT_S`.

Shell: reads the environment and the clock, reads and writes files.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING

from mapreduce.errors import UsageError
from mapreduce.reports.traces.amendments import Amendment, amended_head
from mapreduce.reports.traces.archive import Archive, job_in
from mapreduce.reports.traces.head import HEAD, Parts
from mapreduce.system.optional_files import state_directory

if TYPE_CHECKING:
    from mapreduce.reports.traces.trace import JobSummary, JobTrace


MIN_ID_CHARS = 4
SNAPSHOT_KEPT_S = 120.0
READ_TRIES = 3
_OFF = frozenset({"0", "false", "f", "no", "n", "off"})  # as click reads a flag


def is_enabled() -> bool:
    """Whether runs are recorded if their caller does not say."""
    return os.environ.get("RINGREDUCE_HISTORY", "").strip().lower() not in _OFF


def record(parts: Parts, warn: Callable[[str], None]) -> None:
    """Add a run to the history; if that fails, only warn."""
    archive = _archive(warn)
    if archive.is_off:
        return
    try:
        if not os.path.isabs(archive.path):
            raise OSError("there is no home directory")
        archive.save(parts)
    except OSError as error:
        warn(
            f"cannot record this run in {archive.path}: {error.strerror or error}"
            " (RINGREDUCE_HISTORY=off turns the history off)"
        )
    archive.prune(time.time())


def amend(job: str, amendment: Amendment) -> None:
    """Amend a recorded run, if it is still there and the disk has room."""
    archive = _archive()
    for name in archive.names(time.time(), job):
        if (parts := archive.load(name)) is not None:
            with suppress(OSError):
                if archive.save({**parts, HEAD: amended_head(parts[HEAD], amendment)}) != name:
                    archive.remove(name)


class TraceSnapshot:
    """The trace of a run so far. If it cannot be written, the run only stays invisible."""

    def __init__(self) -> None:
        self._archive = _snapshots()
        self._name = ""

    def save(self, parts: Parts) -> None:
        """Replace it."""
        if os.path.isabs(self._archive.path) and not _archive().is_off:
            with suppress(OSError):
                before, self._name = self._name, self._archive.save(parts)
                if not before:
                    self._archive.prune(time.time())
                elif before != self._name:
                    self._archive.remove(before)

    def remove(self) -> None:
        """The run is over."""
        if self._name:
            self._archive.remove(self._name)


def running() -> list[JobSummary]:
    """Return the runs that have not ended, as of their snapshots."""
    return list({one.job_id: one for one in reversed(_summaries_in(_snapshots()))}.values())


def summaries() -> list[JobSummary]:
    """Return the recorded runs, newest first."""
    return _summaries_in(_archive())


def _summaries_in(archive: Archive) -> list[JobSummary]:
    from mapreduce.reports.traces.analysis import summary_of

    return [summary_of(index[0]) for index in map(archive.index, archive.names(time.time())) if index]


def find(prefix: str) -> JobTrace | None:
    """Return the trace of the run whose id begins so, or of the session with this id; None if there is none.

    Raises:
        UsageError: several ids begin so, or the run's file is damaged.
    """
    for _ in range(READ_TRIES):  # a snapshot may be replaced between the listing and the reading
        files = {
            job_in(name): (archive, name)
            for archive in (_snapshots(), _archive())
            for name in reversed(archive.names(time.time(), prefix) if len(prefix) >= MIN_ID_CHARS else [])
        }
        if not files:
            from mapreduce.reports.traces.joining import session_trace

            return session_trace(prefix, lambda: [*running(), *summaries()], find)
        if len(files) > 1:
            first, second = (job[:12] for job in list(files)[:-3:-1])
            raise UsageError(f"{prefix!r} may be {first} or {second}: give more characters")
        ((archive, name),) = files.values()
        if (parts := archive.load(name)) is not None:
            from mapreduce.reports.traces.analysis import build_trace

            return build_trace(parts)
    raise UsageError(f"{os.path.join(archive.path, name)} is damaged or cannot be read")


def _archive(warn: Callable[[str], None] = lambda _: None) -> Archive:
    return Archive.configured(_directory("history"), warn)


def _snapshots() -> Archive:
    return Archive(_directory("running"), max_days=SNAPSHOT_KEPT_S / 86_400)


def _directory(name: str) -> str:
    return os.path.join(state_directory(), name)
