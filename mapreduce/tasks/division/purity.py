"""Checks that an undeclared function has no state and no side effect, as forked reducers do.

Why a divided function gives the results of a whole one
-------------------------------------------------------
1. Its code shows no state (`may_carry_state`), and all that it can reach has a digest (`ranges.state`).
2. A task divides only if that digest is as before the step's first row in this process, and if its calls
   have had no side effect.
3. A fragment is speculative. It is stopped before it has a side effect or reads a counter, and counts only
   if it leaves the digest unchanged. Otherwise the task itself runs that fragment's rows and all later ones,
   in order. The fragment's process ends, so its state reaches no other attempt.
4. Processes may differ from the start, as when a module draws a random salt. So a fragment also counts only
   if it has the task's state. If the attempt that then takes over has another state too, it begins at row 0.

Quick tasks cannot pay for the digest of a large state. That one is first taken when the function proves
slow, so only points 1 and 4, and a comparison of the global random generators, cover the rows before.

Shell: examines this process, and listens to its audit events.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import cache
from threading import get_ident
from typing import Any, NoReturn

from mapreduce.context import task
from mapreduce.instances import instance_of
from mapreduce.records.values import class_lookup
from mapreduce.tasks.ranges import guards
from mapreduce.tasks.ranges.state import State, Unverifiable, random_states, shared_digest

FIRST_DIGEST_S = 0.002
LATER_DIGEST_S = 0.5
SHARED_DIGEST_S = 2.0

HAS_STATE = "their function may keep state from row to row"
DIFFERS = (
    "their function uses a value that differs between processes, such as a random salt (make it a constant "
    "if results depend on it)"
)
HAS_EFFECT = "their function writes files, takes locks or has other side effects"
READS_COUNTER = "their function reads or sets counters"

_watching: list[Purity] = []


class Impure(BaseException):
    """Stops a fragment. User code may catch it, so only `Purity.problem` counts."""


class _Baseline:
    """The digest of a step's functions in this process. `instance_of` keeps it as long as their instances.

    Attributes:
        states: It has a digest for each tuple of functions, by their ids; None if that was too costly so far.
        random_states: The global random generators were so when the step began here.
    """

    def __init__(self) -> None:
        self.states: dict[tuple[int, ...], State | None] = {}
        self.random_states = random_states()

    def __call__(self) -> None:
        pass


class Purity:
    """Watches the calls of these functions in one attempt.

    Args:
        is_inside: It tells whether they are running now, rather than a reader or writer.
        is_speculative: A side effect raises `Impure` instead of taking place.

    Attributes:
        problem: It says what they have shown so far, or is "".
        shows_state: Their code shows state. It is None before `examine`.
    """

    def __init__(self, users: Sequence[Any], is_inside: Callable[[], bool], *, is_speculative: bool) -> None:
        self.problem = ""
        self.shows_state: bool | None = None
        self._users = users  # They are the user's functions and classes.
        self._is_inside = is_inside
        self._is_speculative = is_speculative
        self._thread = get_ident()  # Only this thread's side effects count.
        # These digests outlast the attempt; see `_Baseline`.
        self._states: dict[tuple[int, ...], State | None] = instance_of(_Baseline).states
        self._key = tuple(map(id, users))  # It finds their digest in `_states`.
        self._wrote_bytecode = not sys.dont_write_bytecode  # `end` restores this setting of Python.

    @property
    def has_digest(self) -> bool:
        """Whether a change of state would be noticed."""
        return self._states.get(self._key) is not None

    def begin(self) -> None:
        """The first row is about to be passed."""
        if self._key not in self._states:
            self._states[self._key] = None
            with suppress(Unverifiable):  # `examine` tries again
                self._digest(FIRST_DIGEST_S)
        self._watch()

    def examine(self) -> None:
        """Do the checks that only a slow function repays."""
        from mapreduce.packing.user_code.state.row_state import may_carry_state

        if self.shows_state is not None:
            return
        self.shows_state = not self._is_speculative and may_carry_state(self._users)
        if self.shows_state or (not self._is_speculative and _has_drawn()):
            self.problem = HAS_STATE
        elif not self.has_digest:
            try:
                self._digest(LATER_DIGEST_S)
            except Unverifiable as error:
                self.problem = _unchecked(error)
        self._watch()

    def shared_digest(self) -> bytes:
        """Return a digest that other processes can compare with theirs; else nothing, and set `problem`."""
        try:
            return shared_digest(list(map(instance_of, self._users)), SHARED_DIGEST_S)
        except Unverifiable as error:
            self.problem = self.problem or _unchecked(error)
            return b""

    def compare(self, digest: bytes) -> None:
        """Set `problem` unless this is the `shared_digest` here too."""
        if not self.problem and self.shared_digest() != digest:
            self.problem = DIFFERS

    def verify(self) -> str:
        """Compare the digest, and return `problem`."""
        state = self._states.get(self._key)
        if not self.problem and not (state and state.is_unchanged()):
            self.problem = HAS_STATE
        return self.problem

    def end(self) -> None:
        """Stop watching."""
        if self in _watching:
            _watching.remove(self)
            sys.dont_write_bytecode = not self._wrote_bytecode

    @contextmanager
    def hiding_counters(self) -> Iterator[None]:
        """Within the block counters can only be added to, since a fragment does not know their values."""
        with guards.add_only_counters(lambda: self._refuse(READS_COUNTER)):
            yield

    def _digest(self, limit_s: float) -> None:
        classes = (class_lookup.find(*name) for name in sorted(class_lookup.looked_up))  # of the rows
        self._states[self._key] = State([*map(instance_of, self._users), *classes], limit_s)

    def _watch(self) -> None:
        state = self._states.get(self._key)
        if state is None or self in _watching or not (state.may_write_files or self._is_speculative):
            return
        _listen()
        _watching.append(self)
        sys.dont_write_bytecode = True  # an import is no side effect
        if (lock := task._lock) is not None:

            def watched_lock(name: str) -> AbstractContextManager[int]:
                self._note_effect()
                return lock(name)

            task._lock = watched_lock

    def _note_effect(self) -> None:
        if not self._is_inside() or get_ident() != self._thread:
            return
        if self._is_speculative:
            self._refuse(HAS_EFFECT)
        self.problem = HAS_EFFECT

    def _refuse(self, problem: str) -> NoReturn:
        self.problem = problem
        raise Impure


def _unchecked(error: Unverifiable) -> str:
    return f"their function, or a library that it calls, uses {error}, so its state cannot be checked"


def _has_drawn() -> bool:
    """Whether a global random generator has been used or seeded since the step began in this process."""
    return not instance_of(_Baseline).random_states.items() <= random_states().items()


@cache
def _listen() -> None:
    sys.addaudithook(_audit)


def _audit(event: str, arguments: tuple[Any, ...]) -> None:
    if _watching and guards.is_effect(event, arguments):
        _watching[-1]._note_effect()
