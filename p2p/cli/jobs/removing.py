"""`ringreduce rm ID`: drops what the ring holds of a job or a script that has ended."""

from __future__ import annotations

import time
from collections.abc import Collection

from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.errors import UsageError
from mapreduce.system.plain_text import some_of
from mapreduce.system.warning_lines import warn
from membership.view import Status
from p2p.cli.extensions import remove_scripts_files
from p2p.client.job_client import JobClient, JobUnknown, is_id_prefix, matching_id
from p2p.client.jobs import ID_CHARS, close_task_folder
from p2p.client.progress import is_launch
from p2p.client.sending.launched import mark_of
from p2p.errors import NoPeerReached

LEAST_ID_CHARS = 8  # a mistyped file name, such as "2026", must not remove a result
REMOVAL_LIMIT_S = 20.0
POLL_S = 0.5


def ended_job(client: JobClient, name: str) -> str:
    """Return the id of the job that a name stands for; "" if it is no job's.

    Raises:
        UsageError: the job still runs.
    """
    if len(name) < LEAST_ID_CHARS or not is_id_prefix(name):
        return ""
    if not (found := {row.job: row for row in client.jobs(name, with_expired=True).jobs}):
        return ""
    job = matching_id(name, list(found))
    if not (found[job].is_expired or client.view(job).state.is_final):
        raise UsageError(f"job {name} is still running: end it first with 'ringreduce cancel {name}'")
    return job


def refuse_if_reused(client: JobClient, jobs: Collection[str]) -> None:
    """Raise `UsageError` if another listed job, which runs or has a result, reuses tasks of these."""
    users: dict[str, list[str]] = {}
    for row in client.jobs().jobs:
        has_failed = row.state.is_final and row.state is not JobStatus.COMMITTED
        if not row.may_reuse or has_failed or row.job in jobs:
            continue
        try:
            reused = client.view(row.job).reused_jobs
        except JobUnknown:  # it has just expired
            continue
        for job in set(reused).intersection(jobs):
            users.setdefault(job, []).append(row.job[:ID_CHARS])
    if users:
        job = min(users)
        raise UsageError(
            f"tasks of job {job[:ID_CHARS]} are reused by {some_of(users[job])}, whose result may be lost "
            "with them: fetch and remove that first, or pass --force"
        )


def remove_job(client: JobClient, job: str, *, gives_up_output: bool = False) -> None:
    """Remove a job's result and kept steps, and wait until no peer lists it. Its ring output stays.

    Raises:
        NoPeerReached: the ring still has it.
    """
    if client.jobs(job).jobs:  # first, since only the job leads to these
        view = client.view(job)
        close_task_folder(view.task_folder)
        if is_launch(view):
            _remove_scripts_work(client, job)
    deadline = time.monotonic() + REMOVAL_LIMIT_S
    while client.jobs(job, with_expired=True).jobs:
        if time.monotonic() >= deadline:
            raise NoPeerReached(
                f"some peers still have job {job[:ID_CHARS]}: repeat the command. A job stays until its "
                "ring: output is written; --force gives that output up"
            )
        # Peers do not repeat it among themselves.
        client.release(job, is_forced=True, gives_up_output=gives_up_output)
        time.sleep(POLL_S)
    warn_of_absent(client, f"job {job[:ID_CHARS]}")


def _remove_scripts_work(client: JobClient, job: str) -> None:
    remove_scripts_files(client, job)
    for row in client.jobs().jobs:
        if row.name.endswith(mark_of(job)) and row.state.is_final:
            client.release(row.job)


def warn_of_absent(client: JobClient, what: str) -> None:
    """Warn if some peers have missed a removal."""
    members = client.ask_members().members
    here = {member.address for member in members if member.status is Status.ALIVE}
    if absent := sorted({member.address for member in members} - here):
        warn(f"a copy of {what} may stay on peers that are away, until it expires: {some_of(absent)}")
