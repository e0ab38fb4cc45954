"""The command `logs`: what a job's functions printed, filtered or as it comes.

Only click and the console are imported here; what the command needs is imported when it runs.
"""

from __future__ import annotations

import re
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import click

from mapreduce.errors import UsageError
from mapreduce.interfaces.cli.console import Command
from mapreduce.system.peer_names import name_of
from mapreduce.system.plain_text import plain_lines
from p2p.cli.jobs.traces import trace_client
from p2p.cli.options import peer_options, print_json

if TYPE_CHECKING:
    from mapreduce.reports.traces.trace import LogLine, StageTrace
    from p2p.client.traces import LogCursor, TraceClient


FOLLOW_INTERVAL_S = 0.25
PEER_CHARS = 8


def _task_ending(_ctx: click.Context, _parameter: click.Parameter, value: str | None) -> str:
    """Return how the names of the wanted tasks end."""
    if value is None:
        return ""
    found = re.fullmatch(r"(?:(sample|map|reduce)-)?([0-9]{1,9})", value)
    if found is None:
        raise click.BadParameter(f"{value!r} is not a task: write map-00012, reduce-3, or a number")
    return f"{found[1] or ''}-{int(found[2]):05d}"


@click.command(cls=Command)
@click.argument("job", metavar="JOB")
@click.option("-f", "--follow", is_flag=True, help="Print new lines until the job ends.")
@click.option("--task", metavar="TASK", callback=_task_ending, help="Only this task, such as map-00012.")
@click.option("--attempt", type=click.IntRange(min=1), metavar="N", help="Only each task's Nth attempt.")
@click.option("--step", metavar="NAME", help="Only the tasks of this step.")
@peer_options
def logs(
    job: str, follow: bool, task: str, attempt: int | None, step: str | None, format: str, **where_to: Any
) -> None:
    """Show what user code of JOB, an id, an id prefix or a session, has printed on each peer.

    Long output is cut to its beginning and its end. With -f or a filter, each line names its task and
    attempt, as 'ringreduce tasks' lists them.
    """
    import json

    from mapreduce.reports.traces import local_history
    from p2p.client.traces import LEFT_OUT

    def is_wanted(line: LogLine) -> bool:
        return line.task.endswith(task) and attempt in (None, line.attempt) and step in (None, line.step)

    if local_history.find(job) is not None:
        raise UsageError(f"job {job} ran without peers: its output went to its terminal and is not stored")
    with trace_client(**where_to) as client:
        jobs = client.jobs_of(job)
        if not (follow or task or attempt or step):
            _show_excerpts(client, jobs, format)
            return
        if len(jobs) == 1 and (task or step):
            _check_filter(client.trace(jobs[0]).stages, step, task)
        for batch in _batches(client, jobs, follow=follow):
            lines = list(filter(is_wanted, batch))
            if format == "json" and not follow:
                print_json([_fields(line) for line in lines])
            elif lines:
                click.echo("\n".join(json.dumps(_fields(x)) if format == "json" else _text(x) for x in lines))
            for peer in sorted({x.peer for x in batch if x.text == LEFT_OUT and not is_wanted(x)}):
                click.echo(f"warning: peer {name_of(peer)} has dropped some lines of this job", err=True)
        for node in client.silent:
            click.echo(f"peer {name_of(node)} did not answer", err=True)


def _check_filter(stages: Sequence[StageTrace], step: str | None, task: str) -> None:
    """Refuse a filter that can match nothing: it would look as if the job had printed nothing."""
    if not stages:
        return
    chosen = [stage for stage in stages if step in (None, stage.step)]
    if not chosen:
        steps = ", ".join(dict.fromkeys(repr(stage.step) for stage in stages))
        raise UsageError(f"--step {step}: the job has no such step; it has {steps}")
    kind, _, number = task.partition("-")
    sizes = [stage.tasks for stage in chosen if kind in ("", stage.kind)]
    if task and all(0 <= size <= int(number) for size in sizes):
        raise UsageError(
            f"--task {task.lstrip('-')}: there is no such task; 'ringreduce tasks JOB' lists them"
        )


def _show_excerpts(client: TraceClient, jobs: Sequence[str], format: str) -> None:
    from p2p.client.job_client import JobUnknown

    found = [(str(peer_log.node), peer_log.text) for job in jobs for peer_log in client.logs(job)]
    # An unknown job is an error, a silent one is not. The peer that ran a script may be gone.
    if not any(text for _, text in found) and _has_ended(client, jobs[-1]):
        with suppress(JobUnknown):
            trace = client.trace(jobs[-1])
            found += [(one.peer, trace.output.rstrip()) for one in trace.attempts[-1:] if trace.output]
    if format == "json":
        print_json([{"node": node, "text": text} for node, text in found])
        return
    for node, text in found:
        for line in plain_lines(text).split("\n") if text else ():
            click.echo(f"{name_of(node[:PEER_CHARS])} {line}")


def _batches(client: TraceClient, jobs: Sequence[str], *, follow: bool) -> Iterator[list[LogLine]]:
    cursors: dict[str, LogCursor] = {job: {} for job in jobs}
    while True:
        has_ended = _has_ended(client, jobs[-1])  # asked first, so that the last lines are not missed
        yield [line for job in jobs for line in client.log_lines(job, cursors[job])]
        if has_ended or not follow:
            return
        time.sleep(FOLLOW_INTERVAL_S)


def _has_ended(client: TraceClient, job: str) -> bool:
    view = client.view_unless_expired(job)
    return view is None or view.state.is_final


def _fields(line: LogLine) -> dict[str, Any]:
    return {"node": line.peer} | {name: getattr(line, name) for name in ("step", "task", "attempt", "text")}


def _text(line: LogLine) -> str:
    source = f"{line.task}.{line.attempt}" if line.task else "-"
    return plain_lines(f"{name_of(line.peer[:PEER_CHARS])} {source} {line.text}")
