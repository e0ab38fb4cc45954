"""Connections to Ray and Spark that outlast a job, so that a loop does not start an engine in every round.

Both engines have one connection for each process.  A job that has made it hands it over to its session, and
later jobs find it open, as if the user had made it.

Neither engine lets a program connect while there is a connection, nor tells anybody that it tries.  So while
one is kept, the backend's `connectors` are wrapped: a call between two jobs closes the kept one first.

Shell: connects to clusters.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from contextvars import ContextVar
from functools import wraps
from typing import Any

from mapreduce.errors import ClusterUnavailable
from mapreduce.extensions.backends.backend import Backend

_lent: ContextVar[Connections | None] = ContextVar("connections", default=None)


class Connections:
    """The connections to Ray or Spark that the jobs of one session have made."""

    def __init__(self) -> None:
        self._kept = ExitStack()
        self._running: list[None] = []  # an entry for each job
        self._lock = threading.Lock()
        self._pid = os.getpid()

    @contextmanager
    def lent(self) -> Iterator[None]:
        """Keep the connection that the job in this block makes, unless the cluster fails."""
        token = _lent.set(self)
        self._running.append(None)
        try:
            yield
        except ClusterUnavailable:
            with suppress(Exception):  # the job has a better error to tell
                self.close()
            raise
        finally:
            self._running.pop()
            _lent.reset(token)

    def adopt(self, connect: Callable[[], Backend]) -> Backend:
        """Connect, and take the connection over if it is new."""
        with self._lock:
            backend = connect()
            if hasattr(backend, "hand_over") and (disconnect := backend.hand_over()) is not None:
                self._kept.callback(disconnect)
                for owner, name in getattr(backend, "connectors", ()):
                    self._kept.callback(setattr, owner, name, vars(owner)[name])
                    setattr(owner, name, self._after_closing(getattr(owner, name)))
            return backend

    def close(self) -> None:
        """Disconnect.  A forked process leaves that to its parent."""
        if os.getpid() == self._pid:
            with self._lock:
                self._kept.close()

    def _after_closing(self, connect: Callable[..., Any]) -> Callable[..., Any]:
        @wraps(connect)
        def call(*arguments: Any, **options: Any) -> Any:
            if not self._running:
                self.close()
            return connect(*arguments, **options)

        return call


def connected_for_session(connect: Callable[[], Backend]) -> Backend:
    """Connect; if the job runs in a session, the connection lasts as long as that."""
    connections = _lent.get()
    return connect() if connections is None else connections.adopt(connect)
