"""Keeps a forked copy of a reduce task from having effects, and from reading what only the task knows.

The work of such a copy is speculative, and may be discarded (`mapreduce.tasks.ranges.parallel`).

A copy exits before it writes a file, opens a connection, starts a process, takes a lock or reads a counter.
It exits instead of raising, because the reducer might catch an exception and yield something else.

This is no sandbox.  It only has to cover the libraries that `mapreduce.tasks.ranges.state` accepts, and these
raise audit events (PEP 578).

Shell: ends the process.
"""

from __future__ import annotations

import os
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from operator import index
from typing import Any, NoReturn

from mapreduce.context import TaskContext, task
from mapreduce.tasks.access_tracing.hooks import is_unheard

# Exit codes of a copy.
FAILED = 1
CHANGED_STATE = 2
HAS_EFFECT = 3
READS_COUNTER = 4
REASONS = {
    FAILED: "a range of keys failed on another core",
    CHANGED_STATE: "the reducer keeps state between keys",
    HAS_EFFECT: "the reducer writes files, logs, takes locks or has other side effects",
    READS_COUNTER: "the reducer reads or sets counters",
}

TASK_HOOKS = tuple(name for name, hook in vars(TaskContext()).items() if hook is None)
"""The attributes through which `task` calls the engine.  They are unset outside a job."""

_WRITING = os.O_WRONLY | os.O_RDWR | os.O_CREAT | os.O_TRUNC
_EFFECTS = ("os.", "socket.", "subprocess.", "shutil.", "tempfile.", "fcntl.", "sqlite3.", "_thread.")
_HARMLESS = frozenset({"os.listdir", "os.scandir", "os.walk"})

_refusals: list[Callable[[], NoReturn]] = []


class Guards:
    """Installs the guards for the rest of this process's life.

    Attributes:
        status: It is the last text given to `task.status`, or None.
    """

    def __init__(self) -> None:
        self.status: str | None = None
        self._counters = _AddOnly()
        task.counters["stale"] += 1  # changes the digest if the reducer holds the real counters under a name
        vars(task)["counters"] = self._counters
        vars(task).update(dict.fromkeys(TASK_HOOKS, _has_effect))
        task._status = lambda text: setattr(self, "status", str(text))
        logging: Any = sys.modules.get("logging")
        if logging is not None:
            logging.Logger.handle = logging.basicConfig = _has_effect
        sys.addaudithook(_audit)

    def counted(self) -> dict[str, int]:
        """Return what was added to each counter."""
        if vars(task)["counters"] is not self._counters or self._counters.unfinished:
            _reads_counter()
        return {name: index(count) for name, count in self._counters.added.items()}


def is_effect(event: str, arguments: tuple[Any, ...]) -> bool:
    """Whether an audit event announces a side effect."""
    if is_unheard():  # we are noting what the function reads
        return False
    if event == "open":
        path, _, flags = arguments
        # Reading from an inherited descriptor would move its position for the task's process, too.
        return bool(flags & _WRITING) or isinstance(path, int)
    return event.startswith(_EFFECTS) and event not in _HARMLESS


@contextmanager
def add_only_counters(refuse: Callable[[], NoReturn]) -> Iterator[None]:
    """Within the block, code that reads or sets a counter calls `refuse`, and the process does not exit."""
    counters = vars(task)["counters"] = _AddOnly()
    _refusals.append(refuse)
    try:
        yield
        if vars(task)["counters"] is not counters or counters.unfinished:
            refuse()
    finally:
        _refusals.pop()
        task.counters = counters.added


def readable_counters() -> dict[str, int]:
    """Return the task's counters for our own use, also while user code may only add to them."""
    counters: Any = task.counters
    readable: dict[str, int] = counters.added if type(counters) is _AddOnly else counters
    return readable


def add_to_counter(name: str, count: int) -> None:
    """Add to one of the task's counters; see `readable_counters`."""
    counts = readable_counters()
    counts[name] = counts.get(name, 0) + count


def _audit(event: str, arguments: tuple[Any, ...]) -> None:
    if is_effect(event, arguments):
        os._exit(HAS_EFFECT)


def _has_effect(*_: Any) -> NoReturn:
    os._exit(HAS_EFFECT)


def _reads_counter(*_: Any) -> NoReturn:
    if _refusals:
        _refusals[-1]()
    os._exit(READS_COUNTER)


class _Unreadable:
    """Ends the copy at each use that would otherwise succeed silently, or be caught."""

    __slots__ = ()
    __getattr__ = __bool__ = __repr__ = __format__ = __hash__ = __iter__ = __len__ = _reads_counter
    __eq__ = __lt__ = __le__ = __gt__ = __ge__ = __index__ = __delitem__ = _reads_counter


class _Sum(_Unreadable):
    """A counter's unknown value plus `amount`."""

    __slots__ = ("amount", "name")

    def __init__(self, name: str, amount: int) -> None:
        self.name = name
        self.amount = amount

    def __add__(self, amount: int) -> _Sum:
        return _Sum(self.name, self.amount + amount)

    def __sub__(self, amount: int) -> _Sum:
        return _Sum(self.name, self.amount - amount)


class _AddOnly(_Unreadable):
    """Stands for `task.counters`: supports `counters[name] += n` and `update`, whose order does not matter.

    Attributes:
        unfinished: This many counters were read and not assigned again, as `+=` would have done.
    """

    def __init__(self) -> None:
        self.added: Counter[str] = Counter()
        self.update = self.added.update
        self.unfinished = 0

    def __getitem__(self, name: str) -> _Sum:
        self.unfinished += 1
        return _Sum(name, self.added[name])

    def __setitem__(self, name: str, value: object) -> None:
        if type(value) is not _Sum or value.name != name:
            _reads_counter()
        self.unfinished -= 1
        self.added[name] = value.amount
