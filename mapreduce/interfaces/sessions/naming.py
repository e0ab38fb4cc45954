"""Names a session after the user's script or command, and its jobs after the lines that start them.

Shell: looks at the running program.
"""

from __future__ import annotations

import os
import sys
from itertools import count

from mapreduce.packing.user_code.user_frames import begins_users, users_frames
from mapreduce.reports.traces.session_names import SessionJob

MAX_TITLE_CHARS = 100  # a name that is cut elsewhere would lose the session's id


class JobNames:
    """The names of the jobs that form one entry of the history. Threads may share it."""

    def __init__(self, title: str | None) -> None:
        self.title = " ".join((title or _program_name()).splitlines())
        if len(self.title) > MAX_TITLE_CHARS:
            self.title = self.title[: MAX_TITLE_CHARS - 1] + "…"
        self._id = os.urandom(4).hex()
        self._numbers = count(1)

    def take(self, origin: str = "") -> str:
        """Return the name of a job that this thread starts now. By default, `origin` is the user's line."""
        return SessionJob(self.title, self._id, next(self._numbers)).name(origin or _origin())


def _program_name() -> str:
    if not sys.argv or not getattr(sys.modules.get("__main__"), "__file__", None):
        return "session"
    folder, file = os.path.split(sys.argv[0])
    name = os.path.basename(folder) if file == "__main__.py" else os.path.splitext(file)[0]
    return name or "session"


def _origin() -> str:
    frame = next(users_frames())
    module = frame.f_globals.get("__name__", "")
    if module.startswith("p2p.") and "cli" in module.split("."):
        return "from the command line"
    if module.startswith(("p2p.client.", "p2p.extensions.")) or not begins_users(frame.f_code.co_filename):
        return "in the background"
    return f"line {frame.f_lineno}"
