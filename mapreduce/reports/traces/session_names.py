"""A job says in its name to which session it belongs: `SCRIPT [ID] #2, line 14`.

So peers of any release store it, and each listing of single jobs shows it.
"""

from __future__ import annotations

import re
from typing import NamedTuple

MAX_SESSION_JOBS = 200  # the history and the joined trace of a session have its last so many
_NAME = re.compile(r"(.*) \[([0-9a-f]{8})\] #(\d{1,18}), ", re.DOTALL)


class SessionJob(NamedTuple):
    """The name and id of a session, and the number of one of its jobs, from 1."""

    title: str
    session: str
    number: int

    def name(self, origin: str) -> str:
        """Return the job's name; `origin` says what has started it."""
        return f"{self.title} [{self.session}] #{self.number}, {origin}"


def session_job_in(name: str) -> SessionJob | None:
    """Parse a job's name; None if the job belongs to no session."""
    match = _NAME.match(name)
    return None if match is None else SessionJob(match[1], match[2], int(match[3]))
