"""Processes as greenlets under one virtual clock.

One process runs at a time, until it waits.  What happens next is the earliest event of a queue; events of one
moment happen in the order in which they were asked for.  So a run depends on its seed alone.

A kill raises `Killed` where the process waits. Its `finally` blocks run then, which those of a killed
process would not: whoever kills has to take away first what they could change (`machines` moves the disk
aside).
"""

from __future__ import annotations

import heapq
from collections.abc import Callable
from itertools import count
from typing import Any

from greenlet import GreenletExit, getcurrent, greenlet

# A process that never waits still uses time, so that a loop without a pause ends a run and not the simulator.
TURN_S = 0.000_2
MAX_EVENTS_AT_ONCE = 100_000
BEGIN_S = 1_000.0


class Killed(BaseException):
    """Raised in a process that was killed; no code of the product catches it for good."""


class Process:
    """One process.

    Attributes:
        host: where it runs; anything that the one who starts it chooses.
        on_switch: called with True before it goes on, and with False when it waits.
        paused_until: it does not run before this moment.
    """

    def __init__(self, name: str, host: Any, main: Callable[[], object]) -> None:
        self.name = name
        self.host = host
        self.on_switch: Callable[[bool], None] | None = None
        self.on_end: Callable[[BaseException | None], None] | None = None
        self.paused_until = 0.0
        self.is_killed = False
        self.is_over = False
        self.has_news = False
        self._main = main
        self.greenlet = greenlet(self._run)
        self.ticket = 0  # of the event that goes on with it; an older one is void

    def _run(self) -> None:
        error: BaseException | None = None
        try:
            self._main()
        except Killed:
            pass
        except GreenletExit:  # it is collected after its world has ended
            return
        except KeyboardInterrupt:  # meant for the simulator
            self.is_over = True
            raise
        except BaseException as raised:  # it is for `on_end` to judge
            error = raised
        self.is_over = True
        if self.on_end is not None:
            self.on_end(error)


class Kernel:
    """The clock, the queue of events, and who runs.

    Args:
        now: where the clock begins.
    """

    def __init__(self, now: float = BEGIN_S) -> None:
        self.now = now
        self.current: Process | None = None
        self.turns = 0
        self.skipped_s = 0.0
        self._events: list[tuple[float, int, Callable[[], object]]] = []
        self._numbers = count(1)
        self._loop = getcurrent()
        self._spawned: list[Process] = []

    # ---- for the world -------------------------------------------------------------------------------------

    def at(self, when: float, action: Callable[[], object]) -> None:
        """Have something happen at a moment, or as soon as possible."""
        heapq.heappush(self._events, (max(when, self.now), next(self._numbers), action))

    def after(self, seconds: float, action: Callable[[], object]) -> None:
        """Have something happen in a while."""
        self.at(self.now + seconds, action)

    def run(self, until: float, is_enough: Callable[[], bool] = lambda: False) -> bool:
        """Let time pass up to a moment, or until something holds; returns whether that was the end."""
        events, at_once = self._events, 0
        while events and events[0][0] <= until:
            if is_enough():
                return True
            at_once = at_once + 1 if events[0][0] == self.now else 0
            assert at_once < MAX_EVENTS_AT_ONCE, f"time stands still in {events[0][2]}"
            self.now, _, action = heapq.heappop(events)
            action()
        self.now = max(self.now, until)
        return is_enough()

    def skip(self, seconds: float) -> None:
        """Move the clock ahead while nothing runs, as if all machines were suspended for so long."""
        self.now += seconds
        self.skipped_s += seconds
        self._events[:] = sorted((when + seconds, number, action) for when, number, action in self._events)

    def spawn(self, name: str, host: Any, main: Callable[[], object]) -> Process:
        """Start a process."""
        process = Process(name, host, main)
        process.greenlet.parent = self._loop
        self._spawned.append(process)
        self._go_on(process, self.now)
        return process

    def kill(self, process: Process) -> None:
        """End a process in the midst of what it does; from the world only, not from a process."""
        assert self.current is None, "a process asks for a kill by `kill_soon`"
        process.is_killed = True
        while not process.is_over:
            if not process.greenlet:  # it has not begun
                process.is_over = True
                return
            self._switch(process, Killed)

    def kill_all(self) -> None:
        """End the processes that are left. One that waits would keep its whole world from being freed."""
        while self._spawned:
            self.kill(self._spawned.pop())

    def kill_soon(self, process: Process) -> None:
        """End a process as soon as nobody runs; it does nothing any more."""
        if not process.is_killed:
            process.is_killed = True
            self.at(self.now, lambda: self.kill(process))

    def pause(self, process: Process, seconds: float) -> None:
        """Stop a process for a while, as SIGSTOP and SIGCONT do."""
        process.paused_until = max(process.paused_until, self.now + seconds)

    def wake(self, process: Process) -> None:
        """Something has come that a process may wait for."""
        if not process.has_news:
            process.has_news = True
            if process.ticket and not process.is_over:
                self._go_on(process, self.now)

    # ---- for processes -------------------------------------------------------------------------------------

    def wait(self, seconds: float) -> None:
        """Let others run until there is news for this process, or the time has passed."""
        me = self.current
        assert me is not None, "only a process can wait"
        if me.has_news:
            seconds = 0.0
        self._go_on(me, self.now + max(seconds, TURN_S))
        self._yield(me)
        me.has_news = False

    def sleep(self, seconds: float) -> None:
        """Let others run for so long, whatever comes."""
        me = self.current
        assert me is not None, "only a process can sleep"
        until = self.now + max(seconds, TURN_S)
        me.ticket = 0  # news does not end it
        number = next(self._numbers)
        heapq.heappush(self._events, (until, number, lambda: self._resume(me, 0)))
        self._yield(me)

    def _yield(self, me: Process) -> None:
        if me.is_killed:
            raise Killed
        self._loop.switch()
        if me.is_killed:
            raise Killed

    # ---- inside --------------------------------------------------------------------------------------------

    def _go_on(self, process: Process, when: float) -> None:
        ticket = process.ticket = next(self._numbers)
        heapq.heappush(self._events, (when, ticket, lambda: self._resume(process, ticket)))

    def _resume(self, process: Process, ticket: int) -> None:
        if process.is_over or process.is_killed or process.ticket != ticket:
            return
        if process.paused_until > self.now:
            number = next(self._numbers)
            again = process.paused_until
            heapq.heappush(self._events, (again, number, lambda: self._resume(process, ticket)))
            return
        process.ticket = 0
        self._switch(process)

    def _switch(self, process: Process, error: type[BaseException] | None = None) -> None:
        self.turns += 1
        self.current = process
        if process.on_switch is not None:
            process.on_switch(True)
        try:
            if error is None:
                process.greenlet.switch()
            else:
                process.greenlet.throw(error)
        finally:
            self.current = None
            if process.on_switch is not None:
                process.on_switch(False)
