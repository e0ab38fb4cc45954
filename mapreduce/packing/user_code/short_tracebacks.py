"""Prints the error that ends a script with the user's frames and one message.

Under `ringreduce python` that is any error, since our frames surround its pools. Under plain `python` it is
only an error of ours, or one that was raised from it.

Python's own hook prints it, with its suggestions and colours. The exceptions are shortened only for that
moment, so whoever catches or debugs one finds it whole. These errors, and those of a pool's calls, are also
masked.

Shell: replaces `sys.excepthook`, and prints.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, redirect_stderr
from io import StringIO
from types import TracebackType

from mapreduce.errors import RingreduceError, TaskFailed
from mapreduce.packing.user_code.user_frames import begins_users, frames_of
from mapreduce.system.our_files import MAPREDUCE_FOLDER, OUR_ROOT
from mapreduce.system.own_secrets import hidden
from mapreduce.system.plain_text import coloured_lines

_OUR_FOLDERS = tuple(
    os.path.join(OUR_ROOT, name, "") for name in ("mapreduce", "membership", "p2p", "ringreduce")
)
_EXAMPLES = os.path.join(MAPREDUCE_FOLDER, "examples", "")
_SWITCHES = ("RINGREDUCE_TRACEBACK", "RINGREDUCE_DEBUG")
_OFF = ("", "0", "f", "false", "n", "no", "off")
MOST_LINES_BELOW = 8  # a message is repeated below a longer traceback, such as one through a client library

_keeps_tracebacks = False


def keep_tracebacks() -> None:
    """Leave all errors whole, as `--traceback` asks."""
    global _keeps_tracebacks  # noqa: PLW0603  # a process has one hook
    _keeps_tracebacks = True


def shorten_our_errors() -> None:
    """Have `print_our_error` print uncaught errors, unless another hook is set."""
    if sys.excepthook is sys.__excepthook__:
        sys.excepthook = print_our_error


def print_our_error(kind: type[BaseException], error: BaseException, trace: TracebackType | None) -> None:
    """Like `print_error` if an error of ours is involved, and otherwise like Python."""
    is_switched = any(os.environ.get(name, "").lower() not in _OFF for name in _SWITCHES)
    is_ours = any(isinstance(one, RingreduceError) for one in _linked(error))
    if is_ours and not (_keeps_tracebacks or is_switched):
        print_error(kind, error, trace)
    elif is_ours or any(type(one).__name__ == "RemoteTraceback" for one in _linked(error)):
        _print_masked(kind, error, trace)
    else:
        sys.__excepthook__(kind, error, trace)


def shorten_tracebacks() -> None:
    """Have `print_error` print uncaught errors, unless another hook is set."""
    if sys.excepthook is sys.__excepthook__:
        sys.excepthook = print_error


def print_error(kind: type[BaseException], error: BaseException, trace: TracebackType | None) -> None:
    """Like `sys.__excepthook__`, without our frames and without repeating a task's error."""
    with ExitStack() as undo:

        def change(one: BaseException, name: str, value: object) -> None:
            # The user's class may be frozen.
            undo.callback(BaseException.__setattr__, one, name, getattr(one, name, []))
            BaseException.__setattr__(one, name, value)

        for one in list(_linked(error)):
            change(one, "__traceback__", _users_trace(one.__traceback__))
            if isinstance(one, RingreduceError):
                _say_once(one, change)
        _print_masked(kind, error, _users_trace(trace))


def _print_masked(kind: type[BaseException], error: BaseException, trace: TracebackType | None) -> None:
    """A call's exception stays exact for the script, so it may hold secrets and control characters."""
    with redirect_stderr(StringIO()) as printed:
        sys.__excepthook__(kind, error, trace)
    text = coloured_lines(hidden(printed.getvalue(), error))
    if text == printed.getvalue() or sys.stderr is None:
        sys.__excepthook__(kind, error, trace)  # now with its colours
    else:
        print(text, end="", file=sys.stderr, flush=True)


def _linked(error: BaseException) -> Iterator[BaseException]:
    """Yield an error, and then its causes, contexts and members."""
    seen: set[int] = set()
    waiting: list[BaseException | None] = [error]
    while waiting:
        one = waiting.pop()
        if one is None or id(one) in seen:
            continue
        seen.add(id(one))
        yield one
        waiting += (one.__cause__, one.__context__)
        if isinstance(one, BaseExceptionGroup):
            waiting += one.exceptions


def _users_trace(trace: TracebackType | None) -> TracebackType | None:
    """Return a traceback without our frames, and without those of the standard library that we call."""
    shown = []
    is_inside_ours = False
    for part in frames_of(trace):
        file = part.tb_frame.f_code.co_filename
        if file.startswith(_OUR_FOLDERS) and not file.startswith(_EXAMPLES):
            is_inside_ours = True
        elif not is_inside_ours or begins_users(file):
            is_inside_ours = False
            shown.append(part)
    shorter = None
    for part in reversed(shown):
        shorter = TracebackType(shorter, part.tb_frame, part.tb_lasti, part.tb_lineno or 0)
    return shorter


def _say_once(error: RingreduceError, change: Callable[[BaseException, str, object], None]) -> None:
    """Show a task's traceback below our message, and hide a cause that would only repeat either."""
    details = error.details.rstrip() if isinstance(error, TaskFailed) else ""
    earlier = error.__cause__ or error.__context__
    trace = None if earlier is None else earlier.__traceback__
    is_internal = trace is not None and _users_trace(trace) is None
    if is_internal or (details and error.__cause__ is not None):
        change(error, "__suppress_context__", True)  # undone last, since assigning a cause sets it too
        change(error, "__cause__", None)
    if details:
        others = [note for note in getattr(error, "__notes__", ()) if note != details]
        lines = _without_message(details, str(error))
        again = [str(error)] if len(lines) > MOST_LINES_BELOW else []
        change(error, "__notes__", [*lines, *others, *again])


def _without_message(details: str, message: str) -> list[str]:
    """Return the lines of a traceback, except the last one that names the same exception as the message."""
    lines = details.splitlines()
    for index in reversed(range(len(lines))):
        name, colon, text = lines[index].partition(": ")
        name = name.rpartition(".")[2]  # the message has no module
        if name.isidentifier() and f": {name}{colon}{text}" in message:
            return lines[:index] + lines[index + 1 :]
    return lines
