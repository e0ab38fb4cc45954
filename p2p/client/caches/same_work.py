"""Has an action wait for a running job with the same cache and inputs.

A job outlives a script that was killed, or that lost its power. If the script starts again, both jobs miss
the same rows, and neither sees the other's logs on other peers. So they would pay twice for all the rest.

The latest job for some work leaves its name in a ring file. That is only a hint, and no lock: jobs that begin
at the same moment both run.

Asks peers, and waits for them.
"""

from __future__ import annotations

import io
import time
from collections.abc import Callable
from contextlib import suppress

from mapreduce.reports.traces.session_names import SessionJob, session_job_in
from p2p.client.file_lookups import FileUnknown
from p2p.client.file_reading import FileLost
from p2p.client.files import FileClient, FileExists
from p2p.errors import FileRefused
from p2p.files.catalogue import INPUTS
from p2p.reasons import Condition

FOLDER = f"{INPUTS}caching-1/"
NOTE_TTL_S = 30 * 24 * 3_600.0
LOOK_EVERY_S = 1.0

# Their jobs may need this process, to upload their inputs or to take their rows.
_own_sessions: set[str] = set()


def await_same_work(client: FileClient, work: str, job_name: str, on_wait: Callable[[str], object]) -> None:
    """Wait until no job of another process does this work, and note that the named job will.

    Args:
        work: It is a digest of a cache's name and a job's inputs.
        on_wait: It gets the id of each job that is awaited.
    """
    own = session_job_in(job_name)
    if own is None:  # only the name of a session's job is unique
        return
    _own_sessions.add(own.session)
    awaited = None
    while (job := _running(client, _noted(client, work))) is not None:
        if job != awaited:
            on_wait(job)
            awaited = job
        time.sleep(LOOK_EVERY_S)
    with suppress(FileExists, FileRefused):  # a full ring can still give stored results
        client.put(io.BytesIO(job_name.encode()), FOLDER + work, replaces=True, ttl_s=NOTE_TTL_S)


def _noted(client: FileClient, work: str) -> SessionJob | None:
    try:
        return session_job_in(client.read(FOLDER + work).decode(errors="replace"))
    except (FileUnknown, FileLost):
        return None


def _running(client: FileClient, noted: SessionJob | None) -> str | None:
    if noted is None or noted.session in _own_sessions:
        return None
    for row in client.jobs().jobs:
        is_over = row.state.is_final or row.condition is Condition.QUORUM_LOST
        if not is_over and session_job_in(row.name) == noted:
            return row.job
    return None
