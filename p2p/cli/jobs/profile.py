"""The command `profile`, for jobs of a ring and for embedded runs.

Only click and the console are imported here; the rest is imported when the command runs.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import click

from mapreduce.interfaces.cli.console import Command
from mapreduce.system.plain_text import plain, seconds_text
from p2p.cli.jobs.traces import find_trace
from p2p.cli.options import peer_options

if TYPE_CHECKING:
    from mapreduce.reports.traces.trace import JobTrace, Profile


_PART_NAMES = {"user": "user code"}


@click.command(cls=Command)
@click.argument("job", metavar="JOB")
@click.option(
    "--top",
    type=click.IntRange(min=1),
    default=15,
    show_default=True,
    metavar="N",
    help="How many lines to list.",
)
@peer_options
def profile(job: str, top: int, format: str, **where_to: Any) -> None:
    """List the hottest lines of JOB's code, and divide its tasks' time into parts.

    JOB is an id or id prefix from 'ringreduce jobs' or 'ringreduce history'; it may still be running. A line
    is charged with the libraries that it calls.
    """
    from msgspec import to_builtins

    trace = find_trace(job, **where_to)
    found = trace.profile
    summary = trace.summary
    if format == "json":
        about = {"id": summary.job_id, "name": summary.name, "state": summary.state}
        about["shown_state"] = summary.shown_state
        click.echo(json.dumps(about | to_builtins(found) | {"lines": to_builtins(found.lines[:top])}))
    elif found.sampled_s:
        click.echo("\n".join(map(plain, _lines(found, top))))
    if not found.sampled_s:
        click.echo(f"job {summary.job_id[:12]} has no samples: {_why_none(trace)}", err=True)


def _lines(found: Profile, top: int) -> Iterator[str]:
    from mapreduce.packing.user_code.user_frames import near_path

    yield f"{'SHARE':>6}  {'TIME':>9}  {'WAITING':>7}  LINE"
    for one in found.lines[:top]:
        place = f"{near_path(one.file) if one.file.startswith('/') else one.file}:{one.line} {one.function}"
        waiting = one.waiting_s / one.seconds if one.seconds else 0.0
        yield f"{one.share:>6.1%}  {seconds_text(one.seconds):>9}  {waiting:>7.0%}  {place}"
    if not found.lines:
        yield "(no sample fell on a line of the job's own code)"
    yield ""
    yield f"{seconds_text(found.sampled_s)} of tasks sampled:"
    for part, seconds in found.parts_s.items():
        yield f"{seconds / found.sampled_s:>6.1%}  {seconds_text(seconds):>9}  {_PART_NAMES.get(part, part)}"


def _why_none(trace: JobTrace) -> str:
    if trace.summary.engine not in ("swarm", "embedded"):
        return f"profiles are not collected on {trace.summary.engine}"
    if trace.summary.ended_at_s is None:
        return "its tasks have not reported any yet"
    return "its tasks were too short, or ran with RINGREDUCE_SAMPLING=off or on a release before 0.3"
