"""Threads of simulated processes: each is a greenlet of the same machine, and ends with its process."""

from __future__ import annotations

import queue
from collections import deque
from collections.abc import Callable
from functools import partial
from types import SimpleNamespace
from typing import Any

from p2p.client.sending import upload
from p2p.storage import io_threads, removals, syncing
from tools.simulation.peers.interception import Interception
from tools.simulation.peers.kernel import Kernel, Process

LONG_S = 3_600.0


class Event:
    """As much of `threading.Event` as is used."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self._is_set = False
        self._waiter: Process | None = None

    def is_set(self) -> bool:
        """Whether it has been set."""
        return self._is_set

    def set(self) -> None:
        """Wake the thread that waits."""
        self._is_set = True
        if self._waiter is not None:
            self._kernel.wake(self._waiter)

    def wait(self, timeout_s: float = LONG_S) -> None:
        """Return when it is set, or after the timeout."""
        self._waiter = self._kernel.current
        deadline = self._kernel.now + timeout_s
        while not self._is_set and self._kernel.now < deadline:
            self._kernel.wait(deadline - self._kernel.now)
        self._waiter = None


def install_threads(interception: Interception, kernel: Kernel) -> None:
    """Have the modules of peers and clients that use threads start these."""

    class Thread:
        """As much of `threading.Thread` as is used."""

        def __init__(
            self,
            *,
            target: Callable[..., object],
            args: tuple[Any, ...] = (),
            name: str = "",
            daemon: bool = False,
        ) -> None:
            del daemon
            self._target = partial(target, *args)
            self._name = name
            self._process: Process | None = None
            self._joining: list[Process] = []

        def start(self) -> None:
            """Begin."""
            parent = kernel.current
            assert parent is not None, "a process starts its threads"
            self._process = kernel.spawn(f"{parent.name} {self._name}", parent.host, self._target)
            self._process.on_end = self._has_ended
            parent.host.children.append(self._process)

        def _has_ended(self, _error: BaseException | None) -> None:
            for one in self._joining:
                kernel.wake(one)

        def join(self) -> None:
            """Wait for its end."""
            assert kernel.current is not None
            self._joining.append(kernel.current)
            while self._process is not None and not self._process.is_over:
                kernel.wait(LONG_S)

    class Queue:
        """As much of `queue.SimpleQueue` as is used."""

        def __init__(self) -> None:
            self._items: deque[Any] = deque()
            self._reader: Process | None = None

        def put(self, item: Any) -> None:
            """Append an item."""
            self._items.append(item)
            if self._reader is not None:
                kernel.wake(self._reader)

        def get(self) -> Any:
            """Take the first item, as soon as there is one."""
            self._reader = kernel.current
            while not self._items:
                kernel.wait(LONG_S)
            return self._items.popleft()

        def get_nowait(self) -> Any:
            """Take the first item.

            Raises:
                queue.Empty: there is none.
            """
            if not self._items:
                raise queue.Empty
            return self._items.popleft()

    # Simulated data is small, and shall take both ways.
    interception.replace(io_threads, "LEAST_BYTES", 1 << 10)
    for module in (io_threads, syncing, removals):
        interception.replace(module, "threading", SimpleNamespace(Thread=Thread))
        interception.replace(module, "queue", SimpleNamespace(SimpleQueue=Queue, Empty=queue.Empty))
    interception.replace(upload, "threading", SimpleNamespace(Thread=Thread, Event=partial(Event, kernel)))
