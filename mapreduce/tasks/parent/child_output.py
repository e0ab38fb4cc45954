"""What a child process prints: passed on by whole lines, its end kept for an error, both within bounds.

Each task has three bounds.  The last `KEPT_OUTPUT_BYTES` are retained, to be shown if the child dies.  For
people to see, the first `SHOWN_OUTPUT_BYTES` are passed on at once.  Then output is held for `HOLD_S`, of
which the last `SHOWN_END_BYTES` are passed on; as much again passes at once, and so on.  A flood thus has
gaps, but the newest lines always appear.  A task that prints more than `MAX_TASK_OUTPUT_BYTES` is stuck or
mistaken, and whoever reads its output should end it.

Shell: reads what children print.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from math import inf
from typing import NamedTuple

from mapreduce.system.excerpts import Excerpt, WholeLines

READ_BYTES = 1 << 18
# A task that prints more than this is stuck or mistaken; its output would fill somebody's disk.
MAX_TASK_OUTPUT_BYTES = 64 << 20
KEPT_OUTPUT_BYTES = 16 << 10
SHOWN_OUTPUT_BYTES = 256 << 10
SHOWN_END_BYTES = 64 << 10
HOLD_S = 0.5
# Nobody reads so much within one excerpt, so the next is tiny. Or a runaway task would show more on a
# slower machine, where it takes longer to reach its limit.
RUNAWAY_BYTES = 1 << 20
SHOWN_RUNAWAY_BYTES = 4 << 10
# Of what is retained, so much is told when the child has died.
TOLD_OUTPUT_BYTES = 4096
TOLD_LINES = 20
MAX_LINE_CHARS = 200


class Printed(NamedTuple):
    """Something user code printed, for people to see."""

    text: str


class Logged(NamedTuple):
    """A log record for the script's handlers; see `mapreduce.packing.user_code.inherited.log_records`."""

    record: bytes


class ChildOutput:
    """The reading end of the pipe that a child prints to.

    Args:
        fd: It is the pipe's descriptor, and must not block. `close` closes it.
    """

    def __init__(self, fd: int) -> None:
        self.fd = fd
        self.is_ended = False
        self.release_at = inf
        self._lines = WholeLines(drops_redrawn=True)
        self._kept = bytearray()
        self._task_bytes = 0
        self._shown = Excerpt(SHOWN_OUTPUT_BYTES, SHOWN_END_BYTES)
        self._excerpt_bytes = 0  # read since `_shown` began

    @property
    def excess(self) -> str:
        """What is to be said of a task that has printed more than any task should; "" of others."""
        if self._task_bytes <= MAX_TASK_OUTPUT_BYTES:
            return ""
        most = f"{MAX_TASK_OUTPUT_BYTES >> 20} MiB"
        return f"it printed more than {most} in one task (results are yielded, not printed)"

    def begin_task(self) -> None:
        """What comes from now on was printed by another task."""
        self._task_bytes = 0

    def read(self, *, once: bool = False) -> Iterator[Printed]:
        """Give what was printed by now, a whole number of lines at a time; stops at an `excess`.

        Args:
            once: True reads the pipe only once, and leaves what is printed meanwhile.
        """
        while True:
            try:
                data = os.read(self.fd, READ_BYTES)
            except BlockingIOError:
                return
            if not data:
                self.is_ended = True
                return
            self._task_bytes += len(data)
            self._excerpt_bytes += len(data)
            self._kept += data
            del self._kept[:-KEPT_OUTPUT_BYTES]
            if self.excess:
                return
            yield from self._pass_on(self._lines.add(data))
            if once:
                return

    def release(self, now: float) -> Iterator[Printed]:
        """Give the lines that were held for long enough. Call it after reading, and at `release_at`."""
        if now >= self.release_at:
            size_bytes = SHOWN_RUNAWAY_BYTES if self._excerpt_bytes > RUNAWAY_BYTES else SHOWN_END_BYTES
            yield from self._next_excerpt(size_bytes, size_bytes)
        elif self._shown.is_head_full:
            self.release_at = min(self.release_at, now + HOLD_S)

    def last_line(self) -> Iterator[Printed]:
        """Give what was printed and not passed on yet, if anything: its task is over."""
        yield from self._pass_on(self._lines.rest())
        yield from self._next_excerpt(SHOWN_OUTPUT_BYTES, SHOWN_END_BYTES)

    def _pass_on(self, data: bytes) -> Iterator[Printed]:
        lines = self._shown.add(data)
        if lines is not None:
            yield Printed(text=lines.decode(errors="replace"))

    def _next_excerpt(self, head_bytes: int, end_bytes: int) -> Iterator[Printed]:
        rest = self._shown.rest()
        self._shown = Excerpt(head_bytes, end_bytes)
        self._excerpt_bytes = 0
        self.release_at = inf
        if rest is not None:
            yield Printed(text=rest.decode(errors="replace"))

    def last_lines(self) -> list[str]:
        """Return the last that was printed, shown or not, as an error tells it."""
        output = bytes(self._kept[-TOLD_OUTPUT_BYTES:]).decode(errors="replace").strip()
        return [line[:MAX_LINE_CHARS] for line in output.splitlines()[-TOLD_LINES:]]

    def close(self) -> None:
        """Close the pipe; once more does nothing."""
        fd, self.fd = self.fd, -1  # first: it must not be closed twice
        if fd >= 0:
            os.close(fd)
