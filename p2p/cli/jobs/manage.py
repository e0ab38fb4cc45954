"""The commands about jobs that are on a ring: list them, look at one, follow, fetch, cancel.

Only click and the console are imported here; what a command needs is imported when it runs.  Results go to
stdout, everything else to stderr.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import click

from mapreduce.errors import UsageError
from mapreduce.interfaces.cli.console import Command, interruptible
from mapreduce.system.peer_names import name_of
from p2p.cli.extensions import deliver_running_script, end_scripts_jobs
from p2p.cli.jobs.following import ID_CHARS, FollowOptions, follow_job
from p2p.cli.options import (
    Where,
    job_timeout,
    peer_options,
    print_json,
    print_table,
    same_swarm,
    waiting_options,
)

if TYPE_CHECKING:
    from mapreduce.reports.traces.trace import JobSummary
    from p2p.client.job_client import JobClient
    from p2p.messages.jobs import JobRow


@click.command(cls=Command)
@peer_options
def jobs(format: str, **where_to: Any) -> None:
    """List the jobs of the ring, newest first.

    The jobs of a script's session follow a line for all of them, as in 'history'.
    age_s stops at a job's end, so it is the duration of a finished job. submitted is in local time.
    A failure that no client has followed stays until you remove it. Once it has expired, see 'status'.
    """
    from p2p.cli.jobs.traces import trace_client
    from p2p.client.traces import listed_runs, summary_for

    with trace_client(**where_to) as client:
        answer = client.jobs(with_expired=True)
        since_s = min((row.born_at_s for row in answer.jobs), default=None)
        known = {} if since_s is None else client.summaries(client.views(answer.jobs), since_s)
    if format == "json":
        print_json([_row(row, summary_for(row, known)) for row in answer.jobs])
    else:
        # Users may number their ids.
        is_unique = len({row.job[:ID_CHARS] for row in answer.jobs}) == len(answer.jobs)
        shown = []
        for run, rows in listed_runs(answer.jobs, known):
            is_session = run.job_id != rows[0].job
            if is_session:
                shown.append(_session_line(run))
            for row in rows:
                line = _line(row, summary_for(row, known))
                name = f"  {row.name}" if is_session else row.name
                shown.append(line | {"id": row.job[:ID_CHARS] if is_unique else row.job, "name": name})
        print_table(shown, ("id", "name", "state", "tasks", "leader", "age_s", "submitted", "summary"))
    for node in answer.silent:
        click.echo(f"peer {name_of(node)} did not answer", err=True)


@click.command(cls=Command)
@click.argument("job", metavar="JOB")
@click.option("-w", "--watch", is_flag=True, help="Refresh until the job ends; exit code 1 if it fails.")
@peer_options
def status(job: str, watch: bool, format: str, **where_to: Any) -> int:
    """Show the state and progress of JOB, an id or id prefix, with quantiles, heavy keys and skew.

    Any peer can answer. JOB may also be one that 'ringreduce history' lists.
    """
    from mapreduce.reports.traces import local_history
    from p2p.cli.jobs.status import local_snapshots, show_status, snapshots
    from p2p.cli.jobs.traces import trace_client

    if (trace := local_history.find(job)) is not None:
        return show_status(local_snapshots(trace, watch=watch), format, watch=watch)
    with trace_client(**where_to) as client:
        return show_status(snapshots(client, job, watch=watch), format, watch=watch)


output_option = click.option(
    "-o",
    "--output",
    metavar="DIR",
    help="Write parts to this directory, fsspec URL or ring:NAME.",
)
overwrite_option = click.option(
    "--overwrite", is_flag=True, help="Replace the directory if an earlier job wrote it."
)


_env_option = click.option(
    "--env",
    multiple=True,
    metavar="NAME[=VALUE]",
    help="A variable that peers need to rewrite the job's parts at its URL, such as a key. May be repeated.",
)


@click.command(cls=Command)
@click.argument("job", metavar="JOB")
@output_option
@overwrite_option
@_env_option
@click.option(
    "--share",
    multiple=True,
    metavar="PATH",
    help="Apply a detached script's changes to this path too, with the current folder as its project. "
    "May be repeated.",
)
@click.option("--report", metavar="FILE", help="Write a report: a page if FILE ends in .html, else JSON.")
@click.option("--bad-records", metavar="FILE", help="List the records that it leaves out.")
@job_timeout("--timeout", "--wait", "timeout")
@click.option("-q", "--quiet", is_flag=True, help="No progress and no summary; warnings stay.")
@waiting_options
def attach(job: str, peer_timeout: float, **given: Any) -> int:
    """Follow JOB, an id or id prefix, as 'submit' does, and fetch its result.

    For a script started with 'ringreduce python --detach', show its output, copy the files that it changed
    into its project (or into -o DIR), and exit with its exit code.
    """
    from mapreduce.reports.report.progress import Reporter
    from p2p.client.jobs import JobHandle
    from p2p.client.receiving.download import Download

    options = FollowOptions.of(given, peer_timeout)
    # The settings say what a project's next run shares, and this run may be another project's.
    if click.get_current_context().get_parameter_source("share") is click.core.ParameterSource.COMMANDLINE:
        if options.output is not None:
            raise UsageError("give either -o, for copies of the files, or --share, to apply the changes here")
        options = replace(options, share=given["share"])
    options.check(job=job)
    with (
        interruptible(),
        _client_for(job, options.where) as client,
        Reporter(quiet=options.quiet) as reporter,
    ):
        handle = JobHandle(client, client.find(job))
        handle.finishing_options = {"env": given["env"]}
        try:
            with Download(options.output) as download:
                download.follow(handle)
                return follow_job(handle, options, reporter, label=f"job {handle.id[:ID_CHARS]}")
        except KeyboardInterrupt:  # while the result is fetched
            click.echo(options.through(handle.client.addresses).way_back(handle.id), err=True)
            raise


@click.command(cls=Command)
@click.argument("job", metavar="JOB")
@output_option
@overwrite_option
@_env_option
@click.option("-q", "--quiet", is_flag=True, help="Has no effect: only warnings are shown in any case.")
@peer_options
def result(
    job: str,
    output: str | None,
    overwrite: bool,
    env: tuple[str, ...],
    quiet: bool,  # noqa: ARG001
    format: str,  # noqa: ARG001
    **where_to: Any,
) -> int:
    """Fetch the result of JOB, an id or id prefix; without -o all parts go to stdout in order.

    For a launched or detached script that has no result, -o gets the files that it has written so far.
    """
    from mapreduce.reports.report.progress import Reporter
    from p2p.client.jobs import JobHandle, JobTimeout, QuorumMissing
    from p2p.client.progress import is_launch
    from p2p.reasons import Condition

    options = FollowOptions(where=Where(**where_to), output=output, overwrite=overwrite, quiet=True)
    options.check(job=job)
    with interruptible(), _client_for(job, options.where) as client:
        handle = JobHandle(client, client.find(job))
        handle.finishing_options = {"env": env}
        view = handle.status()
        if view.condition is Condition.QUORUM_LOST:
            raise QuorumMissing(f"job {view.job[:ID_CHARS]} has no result for now: {view.waiting_for}")
        if not view.state.is_final:
            if is_launch(view):
                deliver_running_script(handle, options)
            raise JobTimeout(
                f"job {view.job[:ID_CHARS]} is still running; wait for it with "
                f" {same_swarm('attach', view.job)}"
            )
        return follow_job(handle, options, Reporter(quiet=True), label=f"job {view.job[:ID_CHARS]}")


@click.command(cls=Command)
@click.argument("job", metavar="JOB")
@peer_options
def cancel(job: str, format: str, **where_to: Any) -> int:  # noqa: ARG001
    """Cancel JOB, an id or id prefix, and discard its outputs. A script's files stay."""
    from mapreduce.engines.protocol.outcome import JobStatus
    from p2p.client.jobs import close_task_folder
    from p2p.client.progress import is_launch
    from p2p.errors import NoPeerReached

    with _client_for(job, Where(**where_to)) as client:
        found = client.find(job)
        before = client.view(found)
        view = before if before.state.is_final else client.cancel(found)
        if view is not None and view.failure is not None:
            close_task_folder(view.task_folder)
        if view is not None and view.state in (JobStatus.CANCELLED, JobStatus.FAILED) and is_launch(before):
            end_scripts_jobs(client, found)
            click.echo(f"job {found[:ID_CHARS]} is {view.state}, and its jobs have ended", err=True)
            click.echo(f"fetch the script's files with  {same_swarm('result', found, '-o', 'DIR')}", err=True)
            return 0
        if before.state.is_final:
            done = before.state is JobStatus.CANCELLED
            line = f"job {found[:ID_CHARS]} has already ended: {before.shown_state}"
            click.echo(line if done else f"error: {line}", err=True)
            return 0 if done else 2
    if view is None or not view.state.is_final:
        why = f": {view.waiting_for}" if view is not None and view.waiting_for else ""
        raise NoPeerReached(f"job {found[:ID_CHARS]} could not be cancelled yet, it has no leader now{why}")
    click.echo(f"job {found[:ID_CHARS]} is {view.shown_state}", err=True)
    return 0 if view.state is JobStatus.CANCELLED else 1


@contextmanager
def _client_for(job: str, where: Where) -> Iterator[JobClient]:
    """Yield a client. If the job proves unknown, but `jobs` lists its id, the error says why."""
    from mapreduce.reports.traces.session_names import session_job_in
    from p2p.client.job_client import JobUnknown, is_id_prefix

    with where.client() as client:
        try:
            yield client
        except JobUnknown:
            if not is_id_prefix(job):
                raise
            listed = client.jobs(with_expired=True).jobs
            if any(one.session == job for row in listed if (one := session_job_in(row.name))):
                raise JobUnknown(f"{job} is a session: name one of its jobs from 'ringreduce jobs'") from None
            rows = client.jobs(job, with_expired=True).jobs
            if len(rows) != 1 or not rows[0].is_expired:
                raise
            short = rows[0].job[:ID_CHARS]
            raise JobUnknown(
                f"job {short} has failed, and its data has expired: 'ringreduce status {short}' shows why, "
                f"and 'ringreduce rm {short}' takes it off the list"
            ) from None


# ---- how things are shown ----------------------------------------------------------------------------------


def _local_time(at_s: float) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.localtime(at_s)) if at_s else "-"


def _session_line(session: JobSummary) -> dict[str, Any]:
    from p2p.cli.jobs.traces import summary_fields

    return {
        "id": session.job_id,
        "name": session.name,
        "state": session.shown_state,
        "tasks": "-",
        "leader": "-",
        "age_s": round(session.wall_s, 1),
        "submitted": _local_time(session.started_at_s),
        **summary_fields(session),
    }


def _line(row: JobRow, summary: JobSummary) -> dict[str, Any]:
    return _row(row, summary) | {
        "state": summary.shown_state,
        "tasks": "expired" if row.is_expired else f"{row.done}/{max(row.total, 0)}",
        "submitted": _local_time(row.born_at_s),
    }


def _row(row: JobRow, summary: JobSummary) -> dict[str, Any]:
    from p2p.cli.jobs.traces import summary_fields

    return {
        "id": row.job,
        "name": row.name,
        "state": row.state.value,
        "leader": row.leader,
        "done": row.done,
        "total": max(row.total, 0),
        "born": row.born_at_s,
        "age_s": round(row.age_s, 1),
        "members": list(row.members),
        "condition": row.condition.value,
        "has_failed_script": row.has_failed_script,
        **summary_fields(summary),
        "is_expired": row.is_expired,
    }
