"""A job's report: its keys, its summary, and the files of `--report` and `--bad-records`.

Shell: writes the report.
"""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from mapreduce.errors import EnvironmentFailed, OutputError
from mapreduce.reports.traces.run_summary import count_lines, users_counters
from mapreduce.system.peer_names import named
from mapreduce.system.plain_text import counted, plain, plain_lines, size_text
from mapreduce.system.whole_files import renamed

if TYPE_CHECKING:
    from mapreduce.reports.traces.trace import JobTrace


FilePath = str | os.PathLike[str]

COUNTERS_SHOWN = 20
_TOTALS = (
    *("shuffle_bytes", "spilled_bytes", "output_bytes", "output_records", "replica_bytes"),
    *("map_tasks", "reduce_tasks", "attempts", "failed_attempts", "retried_calls"),
    *("maps_run_again", "leader_changes", "peers_lost"),
)


def job_report(
    *,
    job_id: str,
    name: str,
    state: str,
    wall_s: float,
    cpu_s: float,
    input_bytes: int,
    totals: Mapping[str, int],
    counters: Mapping[str, int],
) -> dict[str, Any]:
    """Return the keys that both engines report; each adds its own. Missing `totals` are 0."""
    return {
        "job_id": job_id,
        "job": name,
        "state": state,
        "wall_s": round(wall_s, 6),
        "cpu_s": round(cpu_s, 6),
        "input_bytes": input_bytes,
        **{key: totals.get(key, 0) for key in _TOTALS},
        "counters": dict(counters),
    }


def check_report(
    path: str, option: str = "--report", *, reads: Iterable[str] = (), in_place: bool = False
) -> None:
    """Refuse, before any work, a report that could not be written after it, by a rename or `in_place`.

    Raises:
        OutputError: it is a directory or a file that the job `reads`, or its directory is unusable.
    """
    directory = os.path.dirname(path) or "."
    if os.path.isdir(path):
        raise OutputError(f"{option} {path}: that is a directory")
    if not os.path.isdir(directory):
        raise OutputError(f"{option} {path}: there is no directory {directory}")
    needs_directory = not os.path.exists(path) if in_place else _is_replaced(path)
    if not os.access(directory if needs_directory else path, os.W_OK):
        raise OutputError(f"{option} {path}: not writable")
    if os.path.isfile(path) and any(os.path.isfile(read) and os.path.samefile(read, path) for read in reads):
        raise OutputError(f"{option} {path}: the job reads that file; choose another name")


def check_reports(report: FilePath | None, bad_records: FilePath | None, reads: Sequence[str]) -> None:
    """`check_report` for a command's two options; `reads` are its job argument and its inputs."""
    reads = [*reads, *(job.rpartition(":")[0] for job in reads[:1])]  # FILE:NAME
    reads += [read.rpartition("::")[2].removeprefix("file://") for read in reads]  # archives and local URLs
    if report is not None:
        check_report(os.fspath(report), reads=reads)
    if bad_records is not None:
        is_dangling = os.path.islink(bad_records) and not os.path.exists(bad_records)
        path = os.path.realpath(bad_records) if is_dangling else os.fspath(bad_records)
        check_report(path, "--bad-records", reads=reads, in_place=True)


def is_page(path: FilePath) -> bool:
    """Whether `--report` names an HTML page; all other names get JSON."""
    return os.fspath(path).lower().endswith((".html", ".htm"))


def write_report(path: FilePath, content: Mapping[str, Any] | JobTrace, *, has_failed: bool = False) -> None:
    """Write a report as JSON, or a trace as a page. Readers see all of it or the previous file.

    Args:
        has_failed: The job's own error follows, so a failure to write is only a warning.

    Raises:
        EnvironmentFailed: the disk is full, or the directory has gone since it was checked.
    """
    if isinstance(content, Mapping):
        import json

        text = json.dumps(content, indent=2) + "\n"
    else:
        from mapreduce.reports.report.page import report_html

        text = report_html(content)
    path = os.fspath(path)
    _write(path, text, whole=_is_replaced(path), only_warns=has_failed)


def write_bad_records(path: FilePath, lines: Sequence[str], count: int, *, has_failed: bool) -> str:
    """Write the lines that peers have kept of `count` bad records; return a note if some are missing."""
    path = os.fspath(path)
    _write(path, "".join(f"{line}\n" for line in lines), whole=False, only_warns=has_failed)
    return f"{path} lists the first {len(lines):,} of {count:,} bad records" if count > len(lines) else ""


def _is_replaced(path: str) -> bool:
    """Whether a report is written by a rename. Pipes and devices must stay."""
    return not _own_descriptor(path) and (os.path.isfile(path) or not os.path.exists(path))


def _own_descriptor(path: str) -> int:
    """Return 1 or 2 for a link like /dev/stdout, else 0. Opening it again would overwrite what it has."""
    if not os.path.islink(path):
        return 0
    for descriptor in (1, 2):
        with contextlib.suppress(OSError):
            if os.path.samestat(os.stat(path), os.fstat(descriptor)):
                return descriptor
    return 0


def _write(path: str, text: str, *, whole: bool, only_warns: bool) -> None:
    own = _own_descriptor(path)
    place = renamed(path) if whole else contextlib.nullcontext(path)
    try:
        with place as target, open(own or target, "w", encoding="utf-8", closefd=not own) as file:
            file.write(text)
    except OSError as error:
        reason = f"cannot write the report {path}: {error.strerror}"
        if not only_warns:
            raise EnvironmentFailed(reason) from None
        _tell(f"warning: {reason}")


def show_summary(
    label: str,
    report: Mapping[str, Any],
    output: str | None,
    *,
    quiet: bool,
    limit: int | None = None,
    note: str = "",
) -> None:
    """Print `summary` to stderr.

    A quiet command prints a line only if the job has counters but no output: it may have misread its input.
    """
    if not quiet:
        text = summary(label, report, output, limit=limit, note=note)
    elif report["counters"] and report["input_bytes"] and not report["output_records"]:
        counters = [f"{plain(name)} = {value:,}" for name, value in sorted(report["counters"].items())[:3]]
        text = f"{plain(label)}: no output; {', '.join(counters)}"
    else:
        return
    _tell(text)


def tell_retried_calls(count: int, tell: Callable[[str], object]) -> None:
    """Say how many calls a finished job has retried, unless there were none or the user wants quiet."""
    if not count:
        return
    from mapreduce.reports.report.waits import is_quiet  # most jobs never need it

    if not is_quiet():
        tell(f"retried {counted(count, 'failed call')}")


def _tell(text: str) -> None:
    if sys.stderr is not None:  # if it is closed, `print` would write into the results
        print(plain_lines(named(text)), file=sys.stderr, flush=True)


def reuse_text(report: Mapping[str, Any]) -> str:
    """Say how many tasks a job that keeps steps has reused, of those that it could have."""
    reuse = report["reuse"]
    if not reuse["reused_tasks"]:
        return f"computed {counted(reuse['reusable_tasks'], 'task')}"
    return f"reused {reuse['reused_tasks']:,} of {counted(reuse['reusable_tasks'], 'task')}"


def summary(
    label: str, report: Mapping[str, Any], output: str | None, *, limit: int | None = None, note: str = ""
) -> str:
    """Return what a finished job says of itself: a line, and its counters if it has any.

    Args:
        label: The summary calls the job by this name.
        report: It is the dict that `--report` writes.
        output: The job's parts are in this directory.
        limit: The job was limited to this many records.
        note: It is added as a line of its own.
    """
    read = size_text(report["input_bytes"]) if limit is None else f"at most {limit:,} records"
    stages = [kind for kind in ("map", "reduce") if report[f"{kind}_tasks"]]
    tasks = [counted(report[f"{kind}_tasks"], f"{kind} task") for kind in stages]
    parts = [f"{read} in {report['wall_s']:.2f} s", *tasks]
    if "reuse" in report:
        parts.append(reuse_text(report))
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
    lines += [f"  {plain(line)}" for line in count_lines(report["counters"])]
    counters = users_counters(report["counters"])
    lines += [f"  {plain(name)} = {value:,}" for name, value in counters[:COUNTERS_SHOWN]]
    if len(counters) > COUNTERS_SHOWN:
        lines.append(f"  and {len(counters) - COUNTERS_SHOWN} more counters, in --report")
    if report.get("leader_changes") or report.get("peers_lost"):
        lost = counted(report["peers_lost"], "peer")
        takeovers = counted(report["leader_changes"], "takeover")
        lines.append(f"  {lost} lost, {takeovers}, maps run again: {report['maps_run_again']}")
    return "\n".join(lines)
