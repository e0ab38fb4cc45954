"""Shows on a terminal what a script is waiting for, once that has taken `SHOW_AFTER_S`.

    with Wait("sending shared files") as wait:
        wait.reach(sent_bytes, total_bytes)

Any thread may open a wait. One line shows the newest, with the seconds since the oldest began, so short steps
within a *span* add up. A thread of its own draws the line, because the waiting one may be blocked. It exists
only while something waits, and only if stderr is a terminal. The program's own output comes first
(`mapreduce.reports.report.idle_line`).

Shell: starts a thread, looks at the clock, and reads variables.
"""

from __future__ import annotations

import atexit
import os
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Self

from mapreduce.reports.report.idle_line import idle_line
from mapreduce.system.plain_text import plain, size_text

SHOW_AFTER_S = 2.0
DRAW_EVERY_S = 0.25
BAR_SWITCH = "RINGREDUCE_POOL_BAR"
QUIET_SWITCH = "RINGREDUCE_QUIET"

_quiet_blocks: list[None] = []


class Wait:
    """One reason to wait. Use it as a context manager, or call `begin` and `end`, from any threads.

    Args:
        text: It says what is happening, such as "sending shared files". It may be assigned later.
        is_span: This wait surrounds others, and is shown only while none of them is open.
    """

    def __init__(self, text: str, *, is_span: bool = False) -> None:
        self.text = text
        self.is_span = is_span
        self._files = 0
        self._done_bytes = 0
        self._total_bytes = 0

    def __str__(self) -> str:
        if self._done_bytes < self._total_bytes:
            return f"{self.text}: {size_text(self._done_bytes)} of {size_text(self._total_bytes)}"
        if self._done_bytes > self._total_bytes:
            return f"{self.text}: {size_text(self._done_bytes)}"
        return f"{self.text}: {self._files:,} so far" if self._files else self.text

    def add_files(self, count: int) -> None:
        """Count files that are done."""
        self._files += count

    def add(self, more_bytes: int, total_bytes: int = 0) -> None:
        """Count bytes that are done. Without `total_bytes`, the end is unknown."""
        self.reach(self._done_bytes + more_bytes, total_bytes)

    def reach(self, done_bytes: int, total_bytes: int) -> None:
        """As `add`, for a caller that counts the bytes itself."""
        self._done_bytes = done_bytes
        self._total_bytes = total_bytes

    def begin(self) -> None:
        """Open the wait, unless it is open."""
        wait_line.add(self)

    def end(self) -> None:
        """Close the wait, if it is open. It may begin again."""
        wait_line.remove(self)

    def __enter__(self) -> Self:
        self.begin()
        return self

    def __exit__(self, *_: object) -> None:
        self.end()


class WaitLine:
    """The open waits of a process, and their line."""

    def __init__(self) -> None:
        self.forget()

    def forget(self) -> None:
        """Begin without waits, as a forked process must."""
        self._began_at: dict[Wait, float] = {}  # the oldest comes first
        self._has_thread = False
        self._is_paused = False
        self._lock = threading.RLock()  # garbage collection may close a pool at any point

    def add(self, wait: Wait) -> None:
        """Open a wait. Without a terminal, this does nothing."""
        with self._lock:
            if self._began_at or (may_use_idle_line() and idle_line.join(self)):
                self._began_at.setdefault(wait, time.monotonic())
                self._start_thread()

    def remove(self, wait: Wait) -> None:
        """Close a wait. The line goes with the last."""
        with self._lock:
            if self._began_at.pop(wait, None) is not None and not self._began_at:
                idle_line.leave(self)

    def close(self) -> None:
        """Close all waits."""
        for wait in list(self._began_at):
            self.remove(wait)

    def pause(self) -> None:
        """Leave the terminal to another program until `resume`. It may ask a question there."""
        with self._lock:
            self._is_paused = True
            idle_line.hide(self)

    def resume(self) -> None:
        """Undo `pause`."""
        self._is_paused = False

    def shows(self, wait: Wait) -> bool:
        """Whether a wait is open on a terminal."""
        return wait in self._began_at

    def reason(self, now: float) -> str:
        """Return what is being waited for; "" unless that has lasted."""
        with self._lock:
            waits = list(self._began_at)
            if not waits or now < self._began_at[waits[0]] + SHOW_AFTER_S:
                return ""
        steps = [wait for wait in waits if not wait.is_span]
        return plain(str((steps or waits)[-1]))

    def draw(self, now: float) -> None:
        """Draw the line, if a wait has lasted."""
        with self._lock:
            reason = self.reason(now)
            if reason and not self._is_paused:
                elapsed_s = now - min(self._began_at.values(), default=now)
                idle_line.show(self, f"ringreduce: {reason}, {elapsed_s:.0f} s", now, is_wait=True)

    def _start_thread(self) -> None:
        if not self._has_thread:
            with suppress(RuntimeError):  # the program is exiting, or has too many threads
                threading.Thread(target=self._serve, name="ringreduce-waits", daemon=True).start()
                self._has_thread = True

    def _serve(self) -> None:
        while True:
            time.sleep(DRAW_EVERY_S)
            with self._lock:
                if not self._began_at:
                    self._has_thread = False
                    return
                self.draw(time.monotonic())


def is_quiet() -> bool:
    """Whether the user wants to see no progress."""
    is_set = os.environ.get(QUIET_SWITCH, "").lower() in ("1", "true", "t", "yes", "y", "on")
    return is_set or bool(_quiet_blocks)


def may_use_idle_line() -> bool:
    """Whether the user wants to see waits and a pool's bar."""
    is_off = os.environ.get(BAR_SWITCH, "").lower() in ("0", "false", "no", "off")
    return not is_off and not is_quiet()


@contextmanager
def quietly() -> Iterator[None]:
    """Make the whole process quiet during a block."""
    _quiet_blocks.append(None)
    try:
        yield
    finally:
        _quiet_blocks.pop()


wait_line = WaitLine()
os.register_at_fork(after_in_child=wait_line.forget)
atexit.register(wait_line.close)  # those of daemon threads
