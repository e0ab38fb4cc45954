"""Tells what the script's main thread waits for, and raises an error within a wait for a shared object.

Such a wait sits in a system call, which only a signal with a Python handler interrupts. So a pool takes one
signal that programs seldom use, unless the script has a handler for it. An `acquire()` that the script calls
itself has no frame, and is not seen.

Shell: looks at the main thread, and sends it a signal.
"""

from __future__ import annotations

import signal
import threading
from contextlib import suppress
from types import FrameType
from typing import Any, NamedTuple

from mapreduce.extensions.calls.objects.object_kinds import PACKAGES, Kind, kind_of
from mapreduce.frames import caller_of, current_frames, locals_of

SIGNAL = signal.SIGRTMIN + 7 if hasattr(signal, "SIGRTMIN") else signal.Signals["SIGINFO"]
_OURS = ("mapreduce.extensions", "mapreduce.interfaces", "mapreduce.system.awake_waits")
_LIBRARIES = tuple(f"{name}." for name in (*PACKAGES, "threading", "queue", "concurrent.futures", *_OURS))

_pending: list[tuple[BlockingCall, BaseException]] = []  # at most one


class BlockingCall(NamedTuple):
    """A call of the script into a library that blocks.

    Attributes:
        frame: of the library's outermost function, which tells this wait from the next.
        shared: the object of `multiprocessing` that it waits for; None for a thread, a future or a pool.
    """

    frame: FrameType
    shared: Any
    has_timeout: bool


def wait_of_main_thread() -> BlockingCall | None:
    """Return None while the main thread runs other code."""
    frame = current_frames().get(threading.main_thread().ident or 0)
    outermost = None
    while frame is not None and f"{frame.f_globals.get('__name__')}.".startswith(_LIBRARIES):
        outermost = frame
        frame = caller_of(frame)
    if outermost is None:
        return None
    variables = locals_of(outermost)
    subject = variables.get("self")
    cls: type = type(subject)
    is_shared = kind_of(cls) not in (None, Kind.MEMORY, Kind.PIPE, Kind.PROGRESS_LOCK)
    return BlockingCall(outermost, subject if is_shared else None, _has_timeout(dict(variables)))


def _has_timeout(variables: dict[str, Any]) -> bool:
    if "methodname" not in variables:
        return variables.get("timeout") is not None
    # The generated methods of a Manager's proxies pass their arguments on, and a timeout comes last.
    arguments = variables["args"][1:] if variables["methodname"] == "put" else variables["args"]
    timeout = arguments[-1] if arguments else None
    return type(timeout) in (int, float) or (variables["kwds"] or {}).get("timeout") is not None


def prepare_interrupts() -> None:
    """Take the signal, if it is free. Only the main thread can."""
    if signal.getsignal(SIGNAL) == signal.SIG_DFL:
        with suppress(ValueError):
            signal.signal(SIGNAL, _raise_pending)


def interrupt_main_thread(wait: BlockingCall, error: BaseException) -> None:
    """Have the main thread's wait for a shared object raise an error."""
    if signal.getsignal(SIGNAL) is _raise_pending:
        _pending[:] = [(wait, error)]
        signal.pthread_kill(threading.main_thread().ident or 0, SIGNAL)


def _raise_pending(_number: int, _frame: FrameType | None) -> None:
    if not _pending:
        return
    wait, error = _pending.pop()
    # A Manager would send the answer to the abandoned question when the script asks its next one.
    with suppress(AttributeError):
        wait.shared._tls.connection.close()
        del wait.shared._tls.connection
    raise error
