"""What a job says of itself when it is done: a report for programs, a line or more for people.

Shell: writes the report.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

import click

from mapreduce.errors import EnvironmentFailed, OutputError
from mapreduce.plain_text import plain
from mapreduce.report.progress import size_text

if TYPE_CHECKING:
    from mapreduce.traces.trace import JobTrace

__all__ = [
    "check_report",
    "counted",
    "is_page",
    "page_writer",
    "summary",
    "tell_of_nothing",
    "write_page",
    "write_report",
]

COUNTERS_SHOWN = 20


def check_report(path: str, option: str = "--report") -> None:
    """Refuse, before any work, a report that could not be written after it.

    Raises:
        OutputError: it is a directory, or lies in one that is missing or not writable.
    """
    directory = os.path.dirname(path) or "."
    if os.path.isdir(path):
        raise OutputError(f"{option} {path}: that is a directory")
    if not os.path.isdir(directory):
        raise OutputError(f"{option} {path}: there is no directory {directory}")
    if not os.access(path if os.path.exists(path) and not os.path.isfile(path) else directory, os.W_OK):
        raise OutputError(f"{option} {path}: not writable")


def write_report(path: str, report: Mapping[str, Any]) -> None:
    """Write a report as JSON, so that a reader sees all of it or the file from before.

    Raises:
        EnvironmentFailed: the disk is full, or the directory has gone since it was checked.
    """
    import json

    if len(report.get("steps", ())) > 1:
        from mapreduce.report.critical_path import (
            critical_path,  # networkx takes as long to import as a small job
        )

        report = {**report, "critical_path": critical_path(report["steps"])}
    _write_whole(path, json.dumps(report, indent=2) + "\n")


def is_page(path: str) -> bool:
    """Whether `--report` names an HTML page; all other names get JSON."""
    return path.lower().endswith((".html", ".htm"))


def write_page(path: str, trace: JobTrace) -> None:
    """Write a report as HTML; otherwise as `write_report`."""
    from mapreduce.report.page import report_html

    _write_whole(path, report_html(trace))


def page_writer(path: str | None) -> Callable[[JobTrace], None] | None:
    """Return what writes the page of `--report` when a job ends; None if no page is wanted."""
    if path is None or not is_page(path):
        return None

    def write(trace: JobTrace) -> None:
        try:
            write_page(path, trace)
        except EnvironmentFailed as error:
            if trace.summary.state == "COMMITTED":
                raise
            click.echo(f"warning: {error}", err=True)  # it must not hide why the job failed

    return write


def _write_whole(path: str, text: str) -> None:
    # A pipe or a device cannot be renamed over.
    whole = not os.path.exists(path) or os.path.isfile(path)
    target = f"{path}.{os.getpid()}.tmp" if whole else path
    try:
        with open(target, "w", encoding="utf-8") as file:
            file.write(text)
        if whole:
            os.replace(target, path)
    except BaseException as error:
        if whole:
            with contextlib.suppress(OSError):
                os.unlink(target)
        if isinstance(error, OSError):
            raise EnvironmentFailed(f"cannot write the report {path}: {error.strerror}") from None
        raise


def tell_of_nothing(label: str, report: Mapping[str, Any]) -> None:
    """Say, though a command is quiet, if a job has only counted: perhaps it did not understand its input."""
    if report["output_records"] or not report["input_bytes"] or not report["counters"]:
        return
    counted = ", ".join(
        f"{plain(name)} = {value:,}" for name, value in sorted(report["counters"].items())[:3]
    )
    click.echo(f"{plain(label)}: no output; {counted}", err=True)


def summary(
    label: str, report: Mapping[str, Any], output: str | None, *, limit: int | None = None, note: str = ""
) -> str:
    """Return what a finished job says of itself: a line, and its counters if it has any.

    Args:
        label: what to call the job.
        report: as `--report` writes it.
        output: the directory of its parts.
        limit: it has read no more records than that.
        note: what else there is to say, as one line.
    """
    read = size_text(report["input_bytes"]) if limit is None else f"at most {limit:,} records"
    tasks = [
        counted(report[key], f"{name} task")
        for key, name in (("map_tasks", "map"), ("reduce_tasks", "reduce"))
        if report[key]
    ]
    parts = [f"{read} in {report['wall_s']:.2f} s", *tasks]
    # Not what is left of `attempts`: looking at samples takes attempts too.
    if failed := report["failed_attempts"]:
        parts.append(counted(failed, "failed attempt"))
    where = f" -> {plain(str(output))}" if output is not None else ""
    lines = [f"{plain(label)}: {', '.join(parts)}{where}"]
    if left_out := report.get("inputs_left_out"):
        kinds = ", ".join(f"{count:,} {kind}" for kind, count in left_out.items())
        lines.append(f"  inputs left out or read twice: {kinds}")
    if note:
        lines.append(f"  {note}")
    counters = sorted(report["counters"].items())
    lines += [f"  {plain(name)} = {value:,}" for name, value in counters[:COUNTERS_SHOWN]]
    if len(counters) > COUNTERS_SHOWN:
        lines.append(f"  and {len(counters) - COUNTERS_SHOWN} more counters, in --report")
    if report.get("leader_changes") or report.get("peers_lost"):
        lines.append(
            f"  {counted(report['peers_lost'], 'peer')} lost, "
            f"{counted(report['leader_changes'], 'takeover')}, "
            f"maps run again: {report['maps_run_again']}"
        )
    return "\n".join(lines)


def counted(count: int, noun: str) -> str:
    """Say how many there are of something, one in the singular."""
    return f"{count} {noun}{'s' if count != 1 else ''}"
