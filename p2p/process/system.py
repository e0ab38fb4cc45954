"""What a peer's process arranges with the operating system."""

from __future__ import annotations

import contextlib
import ctypes
import os
import select
import signal
import socket
import sys
from collections.abc import Iterator
from types import FrameType

PR_SET_PDEATHSIG = 1
# Of glibc's mallopt.
M_TRIM_THRESHOLD = -1
M_MMAP_THRESHOLD = -3
# Blocks up to the first come from a heap, which keeps as much as the second when they are freed: several
# messages of bulk, of a megabyte each.
M_ARENA_MAX = -8
HEAP_BLOCK_BYTES = 4 << 20
KEPT_FREE_BYTES = 16 << 20


def kill_with_parent() -> None:
    """On Linux, have the kernel kill us when the thread that started us ends; the lifeline does elsewhere."""
    if sys.platform == "linux":
        ctypes.CDLL(None, use_errno=True).prctl(PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)


def keep_freed_memory() -> bool:
    """Have malloc keep the memory of one large message for the next, up to `KEPT_FREE_BYTES`.

    Otherwise glibc returns each megabyte to the system and maps another. Mapping, faulting and unmapping then
    cost the receiver of a transfer more than all its other work on a chunk.

    Returns:
        False where malloc is another one; then nothing is changed.
    """
    try:
        mallopt = ctypes.CDLL(None).mallopt
    except AttributeError:
        return False
    mallopt(M_ARENA_MAX, 1)  # or each thread would keep that much in a heap of its own
    return bool(mallopt(M_MMAP_THRESHOLD, HEAP_BLOCK_BYTES) and mallopt(M_TRIM_THRESHOLD, KEPT_FREE_BYTES))


def silence_stderr() -> None:
    """Drop what this process and those that it starts write to stderr from now on."""
    nowhere = os.open(os.devnull, os.O_WRONLY)
    os.dup2(nowhere, 2)
    os.close(nowhere)


class Wakeup:
    """A descriptor that becomes readable when a signal has arrived, so that a wait ends at once."""

    def __init__(self) -> None:
        self._read, self._write = socket.socketpair()
        self._read.setblocking(False)
        self._write.setblocking(False)
        self._poll = select.poll()
        self._poll.register(self._read, select.POLLIN)

    def fileno(self) -> int:
        """What to watch."""
        return self._read.fileno()

    def wake(self) -> None:
        """End a wait from another thread."""
        with contextlib.suppress(OSError):  # a full pipe already wakes the loop, and the reader may be gone
            self._write.send(b"\0")

    def drain(self) -> None:
        """Forget the signals so far."""
        if self._poll.poll(0):  # in most turns there is none, and an exception costs more
            self._read.recv(4_096)

    @contextlib.contextmanager
    def on_signals(self) -> Iterator[None]:
        """Within the block, every signal that Python handles writes to the descriptor."""
        before = signal.set_wakeup_fd(self._write.fileno(), warn_on_full_buffer=False)
        try:
            yield
        finally:
            signal.set_wakeup_fd(before)

    def close(self) -> None:
        """Close both ends."""
        self._read.close()
        self._write.close()


@contextlib.contextmanager
def stop_signals(received: list[int]) -> Iterator[None]:
    """Within the block, SIGTERM, SIGINT and SIGHUP are noted in `received`; the third one ends us at once."""

    def note(number: int, _frame: FrameType | None) -> None:
        received.append(number)
        if len(received) >= 3:
            os._exit(128 + number)

    chosen = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)
    # What was ignored when we were started (nohup, a background job) stays ignored.
    obeyed = [number for number in chosen if signal.getsignal(number) is not signal.SIG_IGN]
    before = {number: signal.signal(number, note) for number in obeyed}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
