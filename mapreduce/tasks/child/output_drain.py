"""Lets a child's parent see output at once, and know which task printed it.

Output and reports travel apart, and a child begins its next task right after a report.  So the child reports
only when its output pipe is empty.  When the parent finds the pipe readable, the task that printed is
therefore still running, and the reports of all earlier tasks have arrived.  The parent takes those first, and
then reads the pipe once.  A task that prints nothing pays one system call.

Shell: watches the pipe behind standard output.
"""

from __future__ import annotations

import fcntl
import io
import os
import sys
import termios
import time

FIRST_PAUSE_S = 0.000_05
LAST_PAUSE_S = 0.1  # then it gives up, after about a second: a thread of user code may print for ever
PAUSE_GROWTH = 1.1
_EMPTY = bytes(4)


class OutputDrain:
    """Waits until the parent has read a child's output. Make it once, before user code can redirect that."""

    def __init__(self) -> None:
        self._pipe = os.dup(1)
        if isinstance(sys.stdout, io.TextIOWrapper):
            sys.stdout.reconfigure(line_buffering=True)

    def wait(self) -> None:
        """Return when the parent has read all that was printed."""
        pause_s = FIRST_PAUSE_S
        try:
            while pause_s < LAST_PAUSE_S and fcntl.ioctl(self._pipe, termios.FIONREAD, _EMPTY) != _EMPTY:
                time.sleep(pause_s)
                pause_s *= PAUSE_GROWTH
        except OSError:
            pass  # user code closed the descriptor
