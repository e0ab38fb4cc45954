"""Ends a job on the peers when its only reader is done or gone; see `sessions.job_ownership`."""

from __future__ import annotations

import os
import time
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import partial
from typing import TYPE_CHECKING

from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.interfaces.sessions.job_ownership import (
    Retention,
    cancelled_on_termination,
    is_owned,
    result_retention,
)
from mapreduce.plan import LAUNCH_VARIABLE
from mapreduce.system.warning_lines import warn
from p2p.client.connection import RETRY_S
from p2p.client.job_client import JobClient, JobUnknown
from p2p.client.jobs import ID_CHARS, JobHandle, close_task_folder
from p2p.errors import PeerError

if TYPE_CHECKING:
    from p2p.client.receiving.download import Download
    from p2p.client.sending.submit_client import SubmitClient
    from p2p.messages.jobs import JobView


MAX_CANCEL_TRIES = 20


def release(handle: JobHandle, view: JobView) -> bool:
    """Tell the peers that a session will read nothing more of its job; return False if it has to stay."""
    retention = result_retention()
    if retention is Retention.KEPT or view.uses_locks:
        return False
    with suppress(PeerError):  # then it ends with its time to live
        handle.client.release(handle.id, is_spare=retention is Retention.SPARE)
    return True


def abandon(handle: JobHandle, *, may_release: bool = True, replaced: str = "") -> None:
    """Cancel a job. If it has ended by itself, its error or undelivered result stays for the user.

    Args:
        replaced: Once the job has finished, this client may have asked a peer to replace this ring output.
    """
    view = None
    with suppress(PeerError):
        view = handle.cancel()
        if may_release and view is not None and view.state is JobStatus.CANCELLED:
            release(handle, view)
    if handle.promised and handle.promised.overwrite and (view is None or view.failure is None):
        job = handle.id[:ID_CHARS]
        warn(
            f"job {job} could not be cancelled, so ring:{handle.promised.name} may be replaced all the same; "
            f"see 'ringreduce status {job}' before you repeat it"
        )
    elif replaced and (view is None or view.failure is None):
        warn(
            f"job {handle.id[:ID_CHARS]} could not be cancelled, so {replaced} may be replaced already, or "
            "in a moment; wait, and look at its rows before you repeat a job that reads it"
        )


def ending_with_process(client: SubmitClient) -> AbstractContextManager[None]:
    """Within the block, SIGTERM and SIGHUP cancel the job that a session submits through this client."""
    # A launched script starts again after these signals, and then uses what its jobs have computed.
    if not is_owned() or LAUNCH_VARIABLE in os.environ:
        return nullcontext()
    return cancelled_on_termination(partial(_cancel_latest, client, client.submitted))


def removed_on_termination(download: Download) -> AbstractContextManager[None]:
    """Within the block, SIGTERM and SIGHUP remove the parts that wait for the job's end."""
    return cancelled_on_termination(download.close) if download.is_possible else nullcontext()


def _cancel_latest(submitter: SubmitClient, earlier_job: str) -> None:
    job = submitter.submitting or submitter.submitted
    if job == earlier_job:
        return
    # The submitter's sockets belong to another thread. A plain list leaves its patience behind too.
    with suppress(PeerError), JobClient(submitter.keys, list(submitter.addresses)) as client:
        for _ in range(MAX_CANCEL_TRIES):
            try:
                view = client.cancel(job)
            except JobUnknown:  # its submission is under way
                time.sleep(RETRY_S)
            else:
                if view is not None and view.failure is not None:
                    close_task_folder(view.task_folder)
                return
