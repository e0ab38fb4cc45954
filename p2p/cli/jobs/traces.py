"""The commands `tasks` and `history`, for jobs of a ring and for embedded runs.

Only click and the console are imported here; what a command needs is imported when it runs.
"""

from __future__ import annotations

import re
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from math import inf
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from mapreduce.errors import UsageError
from mapreduce.interfaces.cli.console import Command
from mapreduce.system.peer_names import SHORT_ID_CHARS, name_of, named
from mapreduce.system.plain_text import seconds_text, size_text
from p2p.cli.jobs.following import ID_CHARS
from p2p.cli.options import Where, peer_options, print_json, print_table

if TYPE_CHECKING:
    from mapreduce.reports.traces.trace import AttemptRecord, JobSummary, JobTrace
    from p2p.client.traces import TraceClient


SLOWEST = 10
_TASK_COLUMNS = (
    *("step", "task", "attempt", "peer", "state", "start", "time"),
    *("records_in", "records_out", "bytes_in", "bytes_out", "memory", "cpu"),
)
_IF_ANY = ("leader", "home", "holders", "done", "input", "rows", "status", "failure")
_JOB_COLUMNS = (
    *("id", "name", "state", "engine", "ended", "time"),
    *("input", "tasks", "failed", "takeovers", "summary"),
)


@contextmanager
def trace_client(**where_to: Any) -> Iterator[TraceClient]:
    """Connect to the ring that a command's options name."""
    from p2p.client.traces import TraceClient

    with Where(**where_to).client() as jobs, TraceClient(jobs) as client:
        yield client


def find_trace(job: str, **where_to: Any) -> JobTrace:
    """Return the trace of an embedded run of this user, or else of a job of the ring.

    Raises:
        UsageError, PeerError: there is no such job, or no peer answers.
    """
    from mapreduce.reports.traces import local_history
    from p2p.errors import KeysMissing, NoPeerReached

    if (trace := local_history.find(job)) is not None:
        return trace
    try:
        with trace_client(**where_to) as client:
            return client.trace(job)
    except (KeysMissing, NoPeerReached):
        if _peer_source() is not ParameterSource.DEFAULT:
            raise
        raise UsageError(
            f"no job {job!r} is known: 'ringreduce history' lists the runs here; --peer names a ring"
        ) from None


class _TasksCommand(Command):
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Do not take the id in `--slowest JOB` for a number."""
        args = [
            f"{word}={SLOWEST}"
            if word == "--slowest" and not (after.isdecimal() and len(after) < 8)
            else word
            for word, after in zip(args, [*args[1:], ""], strict=False)
        ]
        return super().parse_args(ctx, args)


@click.command(cls=_TasksCommand)
@click.argument("job", metavar="JOB")
@click.option(
    "--slowest",
    type=click.IntRange(min=1),
    metavar="[N]",
    help=f"Only the N slowest attempts, the slowest first.  [default N: {SLOWEST}]",
)
@click.option("--failed", is_flag=True, help="Only attempts that failed or were lost with their peer.")
@click.option("--running", is_flag=True, help="Only attempts that run now.")
@peer_options
def tasks(job: str, slowest: int | None, failed: bool, running: bool, format: str, **where_to: Any) -> None:
    """List every attempt of JOB with its peer, times, input, sizes and failure, and how far running ones are.

    On a ring it also names the attempt's leader, whether its home peer claimed it, and the holders of its
    output. JOB is an id or id prefix from 'ringreduce jobs' or 'ringreduce history'.
    """
    from msgspec import to_builtins

    trace = find_trace(job, **where_to)
    attempts = [one for one in trace.attempts if not failed or one.state in ("failed", "lost")]
    attempts = [one for one in attempts if not running or one.state == "running"]
    if slowest is not None:
        attempts = sorted(attempts, key=lambda one: -one.duration_s)[:slowest]
    if format == "json":
        print_json(to_builtins(attempts))
    else:
        rows = [_task_row(one, trace.summary) for one in attempts]
        print_table(rows, (*_TASK_COLUMNS, *(name for name in _IF_ANY if any(row[name] for row in rows))))
    for peer in trace.unanswered:
        click.echo(f"peer {name_of(peer)} did not say which outputs it holds", err=True)
    if not trace.is_complete:
        click.echo("warning: some attempts are missing: too many, or their records were lost", err=True)


@click.command(cls=Command)
@click.option("--local", is_flag=True, help="Only runs on this machine; ask no peer.")
@click.option("--jobs", is_flag=True, help="List each job of a script's session, as JSON does.")
@click.option("-n", "--last", type=click.IntRange(min=1), metavar="N", help="Only the N newest jobs.")
@peer_options
def history(local: bool, jobs: bool, last: int | None, format: str, **where_to: Any) -> None:
    """List finished jobs, newest first, even after their results have expired.

    With --peer, list the jobs of that ring. Without it, list your runs on this machine, running ones
    included, and the jobs of the default ring if it answers. The jobs of a script's session are one line,
    whose id 'status', 'report', 'tasks' and 'profile' take.
    """
    from msgspec import to_builtins

    from mapreduce.reports.traces import local_history
    from mapreduce.reports.traces.joining import with_sessions
    from p2p.errors import PeerError

    is_swarm_only = _peer_source() is ParameterSource.COMMANDLINE
    if local and is_swarm_only:
        raise UsageError("--local and --peer exclude each other")
    found = [] if is_swarm_only else [*local_history.running(), *local_history.summaries()]
    if not local:
        try:
            with trace_client(**where_to) as client:
                found += client.history()
            for node in client.silent:
                click.echo(f"peer {node} did not answer", err=True)
        except PeerError as error:
            if is_swarm_only:
                raise
            if _peer_source() is not ParameterSource.DEFAULT:
                click.echo(f"warning: only runs on this machine are listed: {error}", err=True)
    if not jobs and format != "json":
        found = with_sessions(found)
    found = sorted(found, key=lambda job: -(job.ended_at_s or inf))[:last]
    if format == "json":
        print_json(
            [
                {
                    "id": row.pop("job_id"),
                    **row,
                    **summary_fields(job),
                    "session": _session_id(job.name),
                }
                for job, row in zip(found, to_builtins(found), strict=True)
            ]
        )
    else:
        print_table([_job_row(job) for job in found], _JOB_COLUMNS)
        for job in found:
            if job.is_evicted:
                click.echo(
                    f"{job.job_id[:ID_CHARS]}: its unfetched result was deleted to make room for new work"
                )


def summary_fields(job: JobSummary) -> dict[str, str]:
    """Return what every command says of a run in JSON, and the listings in their columns."""
    from mapreduce.reports.traces.run_summary import run_summary

    run = run_summary(job)
    return {"shown_state": run.state, "summary": named(run.text)}


def _session_id(name: str) -> str | None:
    from mapreduce.reports.traces.session_names import session_job_in

    member = session_job_in(name)
    return None if member is None else member.session


def _peer_source() -> ParameterSource | None:
    return click.get_current_context().get_parameter_source("peer")


def _task_row(one: AttemptRecord, job: JobSummary) -> dict[str, Any]:

    row = dict.fromkeys(_TASK_COLUMNS, "-")
    row.update(step=one.step, task=one.task, attempt=str(one.attempt), peer=one.peer, state=one.state)
    if one.is_copying:
        row.update(state="copying")
    if one.started_at_s is not None:
        row.update(start=f"{one.started_at_s - job.started_at_s:+.3f} s", time=seconds_text(one.duration_s))
    if one.peak_memory_bytes or one.records_out:  # it was measured
        row.update(records_in=f"{one.records_in:,}", records_out=f"{one.records_out:,}")
        row.update(bytes_in=size_text(one.bytes_in), bytes_out=size_text(one.bytes_out))
        row.update(memory=size_text(one.peak_memory_bytes))
    if one.share_done is not None:  # it runs
        row.update(records_in=f"{one.records_in:,}", bytes_in=size_text(one.bytes_in))
        row.update(memory=f"{size_text(one.memory_bytes)} of {size_text(one.memory_limit_bytes)}")
    if one.cpu_share is not None:
        row.update(cpu=f"{one.cpu_share:.0%}")
    row.update(leader=one.leader, home=_home_text(one), holders=_holders_text(one))
    row.update(rows=f"{one.rows[0] + 1:,} to {one.rows[1]:,}" if one.rows else "")
    done = "" if one.share_done is None else f"{one.share_done:.0%}"
    return {**row, "done": done, "input": one.input, "status": one.status, "failure": one.failure or ""}


def _home_text(one: AttemptRecord) -> str:
    if not one.home:
        return ""
    return "yes" if one.home == one.peer else f"no: {_names([one.home])}"


def _holders_text(one: AttemptRecord) -> str:
    if one.copied_to and not one.holders:
        return f"was: {_names(one.copied_to)}"
    return _names(one.holders)


def _names(peers: Iterable[str]) -> str:
    return ",".join(sorted(_short_name(peer) for peer in peers))


def _short_name(peer: str) -> str:
    """A shuffled output has many holders, so random ids are shortened."""
    return name_of(peer[:SHORT_ID_CHARS] if re.fullmatch("[0-9a-f]{16}", peer) else peer)


def _job_row(job: JobSummary) -> dict[str, Any]:

    return {
        "id": job.job_id[:ID_CHARS],
        "name": job.name,
        "state": job.shown_state,
        "engine": "ring" if job.engine == "swarm" else job.engine,  # traces and JSON keep the released word
        "ended": time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(job.ended_at_s))
        if job.ended_at_s
        else "-",
        "time": seconds_text(job.wall_s),
        "input": size_text(job.input_bytes),
        "tasks": job.map_tasks + job.reduce_tasks,
        "failed": job.failed_attempts,
        "takeovers": job.leader_changes,
        **summary_fields(job),
    }
