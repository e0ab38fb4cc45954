"""The parent's end of a template (`mapreduce.tasks.starting.template`), and the children that it forks.

A *template* is a process that has imported modules once, so that its forks start quickly.

On a peer, one idle child, the *standby*, is forked ahead, so a job does not wait for it. The caller chooses
when it is replaced.

An embedded run has a `LocalTemplate`, so that its workers import the engine and Arrow only once.

Shell: starts and ends processes.
"""

from __future__ import annotations

import os
import resource
import select
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass

from mapreduce.tasks.parent.child_output import ChildOutput
from mapreduce.tasks.parent.child_process import Child
from mapreduce.tasks.starting import (
    BE_LOCAL_TEMPLATE,
    FORK,
    LIMIT_BYTES,
    NOTICE_FORMAT,
    STARTED,
    template_libraries,
)
from mapreduce.tasks.starting.interpreter import Started

# Elsewhere, system libraries may not work after a fork.
CAN_FORK = sys.platform == "linux"
FORK_LIMIT_S = 0.25
START_LIMIT_S = 30.0
CLOSE_LIMIT_S = 2.0
# The list must fit into the socket's buffer, or the peer would wait for the template to start.
MAX_NAMES_BYTES = 128 << 10


@dataclass(slots=True)
class _Fork:
    pid: int
    returncode: int | None = None


@dataclass(slots=True, kw_only=True, eq=False, repr=False)
class _ForkedChild(Child):
    """A child that its template guards and reaps."""

    template: Template

    def begin_guard(self) -> None:
        """Do nothing: the template guards it."""

    def reap(self, options: int) -> None:
        """See `Child.reap`."""
        if self.process.returncode is None and options == os.WNOHANG:
            self.template.poll()
        elif self.process.returncode is None:
            self.template.await_killed(self)


class Template:
    """Starts a template.

    Args:
        modules: The template imports them in this order, as far as forks may share them.
        memory_limit_bytes: It applies to the template and to each child; 0 means no limit.
        packages: The modules are looked for in this directory first; "" means none.
        started: This new child becomes the template. By default, another process is started.
        variables: They are set before the imports. Each is NAME=VALUE, without white space.

    Attributes:
        is_ready: The template has imported the modules and forked a child.
        is_dead: The template has ended, and forks no more.

    Raises:
        OSError: there is no room for another process or descriptor.
    """

    def __init__(
        self,
        modules: Sequence[str],
        memory_limit_bytes: int,
        packages: str = "",
        started: Started | None = None,
        variables: Iterable[str] = (),
    ) -> None:
        self.modules = tuple(modules)
        self.is_ready = self.is_dead = False
        self._memory_limit_bytes = memory_limit_bytes
        self._forks: dict[int, _Fork] = {}
        self._standby: Child | None = None
        self._is_forking = True
        if started is None:
            started = Started(as_template=True)
        else:
            started.tell(BE_LOCAL_TEMPLATE)
        os.close(started.output_fd)
        self._process = started.process
        self._control = started.connect(memory_limit_bytes)
        settings = _with_size(os.fsencode(" ".join(variables))) + _with_size(os.fsencode(packages))
        self._send(settings + _listed(modules) + FORK)
        self._control.setblocking(False)

    @property
    def is_in_use(self) -> bool:
        """Whether a child that was taken from it still lives."""
        standby = self._standby and self._standby.process
        return any(fork.returncode is None and fork is not standby for fork in self._forks.values())

    @property
    def has_standby(self) -> bool:
        """Whether `take` would return a child at once."""
        return self._standby is not None

    @property
    def exit_code(self) -> int | None:
        """How its process has ended; None if that is not known yet."""
        return self._process.poll()

    def take(self) -> Child | None:
        """Return a new child, or None if there is none within `FORK_LIMIT_S`."""
        self.poll()
        is_in_demand = self._standby is None
        self.ask_for_standby()
        self._wait(lambda: not self._is_forking, FORK_LIMIT_S)
        child = self._take_standby()
        if child is not None and is_in_demand:
            self.ask_for_standby()
        return child

    def await_killed(self, child: Child) -> None:
        """Take a killed child for dead. A peer has no time to wait for it."""
        if child.process.returncode is None:
            child.process.returncode = -signal.SIGKILL

    def _wait(self, is_done: Callable[[], bool], silence_s: float) -> None:
        waiting = select.poll()
        waiting.register(self._control, select.POLLIN)
        while not (is_done() or self.is_dead) and waiting.poll(silence_s * 1000):
            self.poll()

    def _take_standby(self) -> Child | None:
        child, self._standby = self._standby, None
        if child is not None:
            with suppress(ConnectionError):  # it has died, which its pool will report
                child.channel.sendall(min(self._memory_limit_bytes, sys.maxsize).to_bytes(LIMIT_BYTES))
        return child

    def ask_for_standby(self) -> None:
        """Have a child forked ahead, unless there is one."""
        if self._standby is None and not self._is_forking:
            self._is_forking = True
            self._send(FORK)

    def poll(self) -> None:
        """Take the notices of children that have started or ended, without waiting."""
        while not self.is_dead:
            try:
                data, descriptors, _, _ = socket.recv_fds(self._control, NOTICE_FORMAT.size, 2)
            except BlockingIOError:
                return
            except OSError:
                data = b""
            if len(data) < NOTICE_FORMAT.size:
                self._died()
                return
            pid, code = NOTICE_FORMAT.unpack(data)
            if code == STARTED:
                self._started(pid, descriptors)
            elif (fork := self._forks.pop(pid, None)) is None:
                self._fork_failed()
            else:
                fork.returncode = code
                if self._standby is not None and self._standby.pid == pid:
                    self._drop_standby()

    def close(self) -> None:
        """End the template and all its children."""
        self._control.close()
        if self.is_ready:
            with suppress(subprocess.TimeoutExpired):
                self._process.wait(CLOSE_LIMIT_S)
        if self._process.returncode is None:
            with suppress(ProcessLookupError):
                os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()
        self._died()

    def _started(self, pid: int, descriptors: Sequence[int]) -> None:
        if len(descriptors) < 2:  # this process may open no more
            for descriptor in descriptors:
                os.close(descriptor)
            self._forks[pid] = _Fork(pid, returncode=1)
            self._fork_failed()
            return
        for descriptor in descriptors:
            os.set_inheritable(descriptor, False)
        fork = self._forks[pid] = _Fork(pid)
        channel = socket.socket(fileno=descriptors[0])
        output = ChildOutput(descriptors[1])
        self._standby = _ForkedChild(process=fork, channel=channel, output=output, template=self)
        self.is_ready = True
        self._is_forking = False

    def _fork_failed(self) -> None:
        self._is_forking = False  # the next `take` asks again
        if not self.is_ready:
            self._died()

    def _died(self) -> None:
        """Nothing guards the children any more, so they end too."""
        self.is_dead = True
        self._drop_standby()
        for fork in self._forks.values():
            if fork.returncode is None:
                with suppress(OSError):
                    os.killpg(fork.pid, signal.SIGKILL)
                fork.returncode = -signal.SIGKILL
        self._forks.clear()

    def _drop_standby(self) -> None:
        if self._standby is not None:
            self._standby.close()
            self._standby = None

    def _send(self, data: bytes) -> None:
        with suppress(OSError):  # it has died, which `poll` will find
            self._control.sendall(data)


def _listed(modules: Sequence[str]) -> bytes:
    shared = filter(template_libraries.is_shareable, modules)
    return _with_size(" ".join([*shared, ""]).encode(errors="replace")[:MAX_NAMES_BYTES].rpartition(b" ")[0])


def _with_size(data: bytes) -> bytes:
    return len(data).to_bytes(LIMIT_BYTES) + data


class LocalTemplate(Template):
    """The template of an embedded run. It has no idle child, and its caller can afford to wait."""

    def take(self) -> Child | None:
        """Return a new child, or None if the template cannot fork one."""
        self.ask_for_standby()
        self._wait(lambda: not self._is_forking, START_LIMIT_S)
        return self._take_standby()

    def await_killed(self, child: Child) -> None:
        """Wait until a killed child is dead, so that it writes no more files."""
        self._wait(lambda: child.process.returncode is not None, CLOSE_LIMIT_S)
        super().await_killed(child)

    def end(self) -> float:
        """Close it; return the processor time that it and its children have used."""
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        # It has reaped them all, so nothing is left to guard.
        if not self.is_in_use and self._standby is None:
            self.is_ready = False
        self.close()
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
