"""What the adapters of the standard classes share. It does not import the engine.

Shell: changes classes, and prints.
"""

from __future__ import annotations

import gc
import re
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import wraps
from typing import TYPE_CHECKING, Any, NamedTuple

from mapreduce.extensions.stand_in.installation import current_installation
from mapreduce.interfaces.sessions.default_engine import HERE
from mapreduce.system.difference_rule import command_for, has_stand_in
from mapreduce.system.warning_lines import warn

if TYPE_CHECKING:
    from mapreduce.extensions.stand_in.fork_marks import ForkMarks
    from mapreduce.system.difference_rule import Difference


STAND_IN = "_ringreduce_stand_in"  # the attribute of a standard pool that holds ours
SAMPLED_ITEMS = 100
NEW_CONTAINERS = 100_000


class PoolRequest(NamedTuple):
    """What the script has asked of a pool. `marks` is None unless its workers are forks."""

    workers: int | None
    initializer: Callable[..., object] | None = None
    initargs: Sequence[object] = ()
    marks: ForkMarks | None = None


class FirstCall(NamedTuple):
    """A function and its arguments, as far as they are known. `further_items` samples the rest of a map."""

    values: Sequence[Any]
    keywords: Mapping[str, Any] = {}
    further_items: Sequence[Any] = ()


class RunsHere(Exception):
    """Raised when a pool cannot run on the ring. Its text is the reason."""

    def __init__(self, reason: str, differences: Sequence[Difference] = ()) -> None:
        super().__init__(reason)
        self.differences = differences


def sample_of(items: object) -> Sequence[Any]:
    """Return some items from all parts of a map's input; none unless it is a list or tuple."""
    if type(items) is not list and type(items) is not tuple:
        return ()
    return items[:: len(items) // SAMPLED_ITEMS + 1]


def wrap_method(kind: type, name: str, handler: Callable[..., Any]) -> None:
    """Let a pool with a stand-in call `handler(stand_in, standard_method, …)` instead of a method."""
    standard = getattr(kind, name)

    @wraps(standard)
    def method(self: object, /, *args: Any, **kwargs: Any) -> Any:
        stand_in = vars(self).get(STAND_IN)
        if stand_in is None:
            return standard(self, *args, **kwargs)
        return handler(stand_in, standard.__get__(self), *args, **kwargs)

    setattr(kind, name, method)


def can_stand_in(kind: type, standard: type) -> bool:
    """Whether a new pool of this class may run on the ring, which would bypass its private methods."""
    is_joblibs = kind.__module__.startswith("joblib.")  # its backend has chosen this machine already
    if is_joblibs or current_installation() is None:
        return False
    for name, value in vars(standard).items():
        is_internal = name == "Process" or (name.startswith("_") and not name.endswith("__"))
        if is_internal and callable(value) and getattr(kind, name) is not getattr(standard, name):
            say_runs_here(f"its class {kind.__name__} replaces {name}()")
            return False
    return True


def say_runs_here(reason: str, differences: Sequence[Difference] = ()) -> None:
    """Tell the user in one line why a pool stays the standard one."""
    installation = current_installation()
    if installation is not None:
        installation.is_used = True
    line = re.sub(r"\s*\n\s*", " ", reason.strip())  # other spaces may belong to a quoted word
    # A loop of pools may name other files in each round, but it needs one command.
    warn(f"a pool runs on this machine: {line}", kind=command_for(differences))


def is_too_late() -> bool:
    """Whether the main thread has ended, after which Python refuses the threads that calls need."""
    is_ending: bool = threading._SHUTTING_DOWN  # type: ignore[attr-defined]
    if is_ending:
        say_runs_here("its first call came after the main thread had ended; join the thread that uses it")
    return is_ending


def may_fall_back() -> bool:
    """Whether a new pool might need its standard workers later. It errs towards yes."""
    installation = current_installation()
    return installation is not None and installation._options["on"] != HERE and has_stand_in()


@contextmanager
def rare_collections() -> Iterator[None]:
    """Within the block, only `NEW_CONTAINERS` start a collection. A setting of the user's meanwhile stays.

    The engine's imports and the first packing make many objects that stay alive. They would cause full
    collections, each a tenth of a second in a script that has imported scikit-learn.
    """
    before = gc.get_threshold()[0]
    if not 0 < before < NEW_CONTAINERS:  # collections are off, or rare already
        yield
        return
    gc.set_threshold(NEW_CONTAINERS)
    try:
        yield
    finally:
        if gc.get_threshold()[0] == NEW_CONTAINERS:
            gc.set_threshold(before)
