"""How a server's single thread waits: work that lacks something is begun again once that has arrived.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

import errno
from collections.abc import Callable, Hashable


class Missing(Exception):
    """Something was asked for, and is not here yet. Whoever raises this has changed nothing else."""

    def __init__(self, subject: Hashable) -> None:
        self.subject = subject


class Unservable(Exception):
    """No true answer can be given.

    Attributes:
        reason: It follows "cannot read PATH: ".
        is_final: The client has failed the work, so another attempt is useless.
    """

    def __init__(self, path: bytes, reason: str, *, is_final: bool = False) -> None:
        self.path = path
        self.reason = reason
        self.is_final = is_final


Problem = OSError | Unservable
Retry = Callable[[Problem | None], None]


class Waiting:
    """The work that waits, by what it lacks."""

    def __init__(self) -> None:
        self._retries: dict[Hashable, list[Retry]] = {}

    def add(self, subject: Hashable, retry: Retry) -> None:
        """Have `retry` called once, with the problem if there is one."""
        self._retries.setdefault(subject, []).append(retry)

    def end(self, subject: Hashable, problem: Problem | None = None) -> None:
        """Something has arrived, or never will."""
        for retry in self._retries.pop(subject, ()):
            retry(problem)


def error_named(name: str, path: bytes) -> Problem:
    """Return the problem that a client's refusal stands for. Numbers of errors differ between systems."""
    number = getattr(errno, name, None)
    if isinstance(number, int):
        return OSError(number, name)
    return Unservable(path, "the client has refused it", is_final=True)
