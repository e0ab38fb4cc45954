"""The channel of warnings: lines on stderr that begin with "warning: ".

A warning says that an answer may differ from what the user expects, so `--quiet` does not silence it.  Code
that reports to a `Reporter` marks a message as one by its prefix.  Code without a reporter calls `warn`.
Other lines that some listeners leave out are told apart by their class, never by their words.

Shell: writes to stderr.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Self

from mapreduce.system.line_starts import say
from mapreduce.system.own_secrets import hidden
from mapreduce.system.peer_names import named, without_peers
from mapreduce.system.plain_text import plain_lines

PREFIX = "warning: "
# Beyond so many different warnings, a process forgets them all, and may repeat some.
MAX_REMEMBERED = 10_000

_given: set[str] = set()
_kinds_of_session: set[str] = set()
_held: ContextVar[list[tuple[str, str]] | None] = ContextVar("held_warnings", default=None)
# The last one takes the lines: a reporter that has a bar on the screen, or a task's child process.
outlets: list[Callable[[str], None]] = []


class DelayLine(str):
    """A line that says what a slow submission is sending or waiting for."""

    __slots__ = ()


class CutListLine(str):
    """The warning that the file of `bad_records` lists only some of them."""

    __slots__ = ()


class KeepLine(str):
    """A line about the kept steps that have these `names`."""

    names: tuple[str, ...] = ()

    def about(self, *names: str) -> Self:
        """Set `names`, and return this line."""
        self.names = names
        return self


class ReuseLine(KeepLine):
    """A line about what one job has reused.

    Attributes:
        surprise: It says why tasks run again, unless the only reason is a new input or mapper.
    """

    surprise = ""


def is_warning_or_delay(line: str) -> bool:
    """Whether a line is shown to a user who has not asked what a submission is doing."""
    return line.startswith(PREFIX) or isinstance(line, DelayLine)


def warn(text: str, *, kind: str = "") -> None:
    """Show a warning, once in this process, unless the session has had one of its kind.

    Args:
        kind: By default, warnings are of one kind if they differ only in the peers that they name.
    """
    if (held := _held.get()) is not None:
        held.append((text, kind))
        return
    kind = kind or without_peers(text)
    if kind in _kinds_of_session:
        return
    text = hidden(named(text))
    if text in _given:
        return
    if len(_given) >= MAX_REMEMBERED:
        forget_warnings()
    _given.add(text)
    _kinds_of_session.add(kind)
    if outlets:
        outlets[-1](PREFIX + text)
    else:
        say(plain_lines(PREFIX + text))


@contextmanager
def warning_on_success() -> Iterator[None]:
    """Show the warnings that this thread gives in the block at its end, unless it raises."""
    held: list[tuple[str, str]] = []
    token = _held.set(held)
    try:
        yield
    finally:
        _held.reset(token)
    for text, kind in held:
        warn(text, kind=kind)


def forget_warnings() -> None:
    """Let `warn` show again what it has shown."""
    _given.clear()
    _kinds_of_session.clear()


def begin_session() -> None:
    """Let `warn` show one more warning of each kind, if its text is new."""
    _kinds_of_session.clear()
