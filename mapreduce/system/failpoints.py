"""Named points in the code at which a test can inject a fault.

Theory
------
A crash is only interesting at certain moments: a vote is on disk and its promise is not sent, a chunk has
left and its acknowledgement has not come.  Such a moment is a *failpoint*: one line in the shell, with a
name.
The pure machines hold none: they are hurt where their effects are performed.

`RINGREDUCE_HOOK` names a module, which says what happens at each moment, as `p2p.chaos.hook` and
`tools.chaos.injectors.hook` do.  Without it a failpoint is a call that looks at one variable.

Shell: reads its environment.
"""

from __future__ import annotations

import importlib
import os
from collections.abc import Iterator
from functools import cache
from typing import Any, Final, Protocol, TypeVar, cast

VARIABLE: Final = "RINGREDUCE_HOOK"
TransportT = TypeVar("TransportT")


class Hook(Protocol):
    """What a hook's module has."""

    def reached(self, name: str) -> None:
        """This process has come to a failpoint; an `OSError` from here is a disk that fails."""

    def sending(self, message: Any) -> None:
        """A message to a peer is about to be sent."""

    def heard(self, message: Any) -> None:
        """A message of a peer, or of a child's parent, was heard, and nothing was done about it yet."""

    def reporting(self, report: bytes) -> bytes:
        """A child has run a task. Return the packed report that it shall send instead of this one."""

    def passing(self, rows: Iterator[Any]) -> Iterator[Any]:
        """Return what stands for some of a task's rows, on their way to user code."""

    def retries_here(self) -> bool:
        """An attempt has failed, and its process goes on. Return whether it shall run again at once."""

    def around(self, transport: Any) -> Any:
        """Return the transport that this process shall use instead of this one."""


_module = os.environ.get(VARIABLE, "")


@cache
def _hook() -> Hook:
    return cast(Hook, importlib.import_module(_module))


def failpoint(name: str) -> None:
    """Be hurt here, if a test wants it."""
    if _module:
        _hook().reached(name)


def before_sending(message: Any) -> None:
    """See `Hook.sending`."""
    if _module:
        _hook().sending(message)


def on_hearing(message: Any) -> None:
    """See `Hook.heard`."""
    if _module:
        _hook().heard(message)


def before_reporting(report: bytes) -> bytes:
    """See `Hook.reporting`."""
    return _hook().reporting(report) if _module else report


def interruptible(rows: Iterator[Any]) -> Iterator[Any]:
    """See `Hook.passing`."""
    return _hook().passing(rows) if _module else rows


def runs_again() -> bool:
    """See `Hook.retries_here`."""
    return bool(_module) and _hook().retries_here()


def around(transport: TransportT) -> TransportT:
    """See `Hook.around`."""
    return cast(TransportT, _hook().around(transport)) if _module else transport
