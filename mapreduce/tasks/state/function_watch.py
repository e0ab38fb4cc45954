"""Follows the plain data of one function through the tasks that one process runs.

Shell: reads and restores the user's objects, and reads the clock.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Sequence
from dataclasses import replace
from functools import cached_property
from math import inf
from time import monotonic
from typing import Any

from mapreduce.errors import JobDefinitionError
from mapreduce.instances import Constructor
from mapreduce.packing.user_code.state.bytecode import CHANGING_METHODS
from mapreduce.tasks.drawing.running_seeds import load_draws
from mapreduce.tasks.state.data_snapshot import DataSnapshot
from mapreduce.tasks.state.holders import Change, Holder, Variables
from mapreduce.tasks.state.judging import (
    ChangeKind,
    Judge,
    fills_container,
    is_named_as_login,
    loads_object,
    may_be_late_load,
)
from mapreduce.tasks.state.seen_calls import Calls, sampled_leaves
from mapreduce.tasks.state.watched_functions import Rule, Watched

# The calls run so many times as long as the looks at them.
TIME_RATIO = 100
# Up to this size, or if the code may fill one, large containers are compared whole at the end of every task.
ALWAYS_COMPARED = 20_000
# With these, code may put rows into a library's object.
_FILLING = CHANGING_METHODS | {"execute", "executemany", "feed", "fit", "partial_fit", "put", "write"}

Logins = dict[tuple[str, Any], Any]
"""It maps the origin of a holder and one of its keys to the latest value."""


class FunctionWatch:
    """Begins with a snapshot.

    Attributes:
        state: It is the first change that is state, since the last `reset`.
        snapshot: It has the loads and logins so far, and none of the state.
        logins: The calls have made these.
    """

    def __init__(self, watched: Watched) -> None:
        self.watched = watched
        self.state: Change | None = None
        self.logins: Logins = {}
        self._roots = [("self", watched.function)]
        self._judge = Judge(watched.function)
        self._undone: dict[Hashable, Change] = {}  # by place: `reset` undoes these, the last one first
        self._doubtful: list[Change] = []
        self._first_doubts: dict[str, str] = {}  # by name: what it has got when it was first doubtful
        self._proven: set[str] = set()  # these names have state, although a load has seemed to fill them
        self._loads: list[Change] = []
        self._drawing_load: Change | None = None  # the next calls tell whether its random numbers are state
        self._loaded: set[Hashable] = set()  # the ids of the containers that loads have filled or brought
        self._has_changed_load = self._has_compared_all = False
        self._compare_all_at = inf
        self.snapshot = self._new_snapshot(())

    def begin_anew(self, instance: Any) -> None:
        """A class has been built, and this is the function's instance unless it is None."""
        if instance is not None:
            self._roots.append(("self", instance))
        self.snapshot = self._new_snapshot(())

    @property
    def has_instance(self) -> bool:
        """Whether the function is a class, and has been built."""
        return len(self._roots) > 1

    @property
    def may_change(self) -> bool:
        """Whether the function has any data, or may get some by being built or by an import."""
        function = self.watched.function
        is_built = function is None or isinstance(function, type | Constructor)
        return is_built or self.snapshot.may_change or bool(self.snapshot.missing_modules)

    @property
    def has_no_data(self) -> bool:
        """Whether no look could ever find a change, as for `str.split` or a function of its row alone."""
        return not (self.snapshot.holders or self.snapshot.library_objects or self.may_change)

    def inherit(self, logins: Logins) -> None:
        """Take the logins of a process that has been replaced."""
        holders = {one.origin: one for one in self.snapshot.holders if isinstance(one, Variables)}
        for (origin, key), value in logins.items():
            if origin in holders:
                holders[origin].write(key, value)
        self.logins |= logins
        self.snapshot = self._new_snapshot(self.snapshot.holders)

    def look(self, calls: Calls, *, is_end: bool = False, is_setup: bool = False) -> None:
        """Judge what has changed since the last look.

        Args:
            is_end: A task or a file has ended.
            is_setup: The hook has made the changes, and does so again for each task.
        """
        changes = self._changes(is_whole=self._may_compare_all(is_end))
        if not (changes or self._doubtful or self._drawing_load or is_end):
            self._judge.count(changes, calls)
            return
        # The search for effects goes through all data, such as a model, so only a login is worth it.
        if not calls.has_connected and any(is_named_as_login(one, calls) for one in changes):
            calls = replace(calls, are_offline=self._is_without_effects)
        kinds = self._judge.kinds(changes, calls)
        kinds = [self._with_earlier_tasks(one, kind, calls) for one, kind in zip(changes, kinds, strict=True)]
        by_place = {change.place: change for change in changes}
        if calls.count:
            for doubtful in self._doubtful:
                if _counts_on(doubtful, by_place.get(doubtful.place), calls):
                    self._note_state(doubtful)
                else:
                    self._settle(doubtful, is_load=doubtful.place not in by_place)
            self._doubtful = []
        self._follow(changes, kinds, is_setup=is_setup)
        if not is_setup:
            self._judge_draws(changes, calls, is_end=is_end)
        if is_end:
            for growth in self._judge.growing_with_rows():
                self._note_state(growth, spares_loads=True)
            for doubtful in self._doubtful:
                self._settle(doubtful, is_load=False)
            self._doubtful = []

    def look_after_failure(self, calls: Calls, *, is_outage: bool) -> None:
        """A call has failed, so a load may be half done. Only an outage lets a library's object stay."""
        changes = self._changes(is_whole=True)
        kinds = self._judge.kinds(changes, replace(calls, has_failed=True))
        for at, change in enumerate(changes):
            is_one_object = loads_object(change) and not (change.is_growth and len(change.new) > 1)
            if kinds[at] is ChangeKind.LOAD and not (is_outage and is_one_object):
                kinds[at] = ChangeKind.STATE
        self._follow(changes, kinds, is_setup=False)
        for doubtful in self._doubtful:
            self._settle(doubtful, is_load=False)

    def undo_half_load(self, calls: Calls, *, is_first_call: bool) -> None:
        """A declared function has failed. If that call may have begun a load, undo all but its logins."""
        changes = self._changes(is_whole=False)
        filled = filter(fills_container, changes)
        if not any(is_first_call or may_be_late_load(change, calls) for change in filled):
            return
        for change, kind in zip(
            changes, Judge().kinds(changes, replace(calls, has_failed=True)), strict=True
        ):
            if kind is not ChangeKind.LOGIN and change.undo is not None:
                change.undo()

    def shows_state(self, calls: Calls) -> bool:
        """Whether it may have state now. Other calls may be running, so nothing is noted."""
        kinds = Judge(self.watched.function).kinds(self._changes(is_whole=True), calls)
        return self.state is not None or ChangeKind.STATE in kinds or ChangeKind.DOUBTFUL in kinds

    @property
    def has_changed(self) -> bool:
        """Whether a glance finds any change, of whatever kind."""
        return bool(self._changes(is_whole=False))

    @property
    def can_reset(self) -> bool:
        """Whether all state can be undone."""
        return all(change.undo is not None for change in self._undone.values())

    def reset(self) -> None:
        """Undo the state. A load that it has changed is undone too, with all others, which may rely on it.

        Raises:
            JobDefinitionError: that is impossible.
        """
        if not self._undone:
            return
        changes = [*(self._loads if self._has_changed_load else ()), *self._undone.values()]
        for change in reversed(changes):
            if change.undo is None:
                raise JobDefinitionError(
                    f"{self.watched.label} changes `{change.name}`, which cannot be reset for the next task "
                    "or file; make it anew for each, as in setup, or if no row needs earlier ones, pass "
                    "divisible=True"
                )
            change.undo()
        if self._has_changed_load:
            self._loads, self._loaded, self._has_changed_load = [], set(), False
        self._has_compared_all &= not any(change.holder.size for change in changes)  # it will change again
        self.state, self._undone, self._judge = None, {}, Judge(self.watched.function)
        self.snapshot = self._new_snapshot(
            one for one in self.snapshot.holders if not _is_among(one, changes)
        )

    @property
    def may_hold_rows(self) -> bool:
        """Whether the process may remember rows: as seen, as its user says, or where nothing can look."""
        if self.watched.rule is Rule.DECLARED:
            return self.watched.is_said_to_have_state
        if self.state is not None or self.watched.is_said_to_have_state or not self.snapshot.is_complete:
            return True
        filling = _FILLING & self.snapshot.names
        return any(hasattr(type(one), name) for one in self.snapshot.library_objects for name in filling)

    @cached_property
    def _is_without_effects(self) -> bool:
        from mapreduce.packing.user_code.state.known_effects import Effects
        from mapreduce.packing.user_code.state.side_effects import effects_of

        return effects_of(root for _, root in self._roots) is Effects.NONE

    @cached_property
    def _gathered_names(self) -> list[str]:
        from mapreduce.packing.user_code.state.row_state import gathered_names

        try:
            return [name for _, root in self._roots for name in gathered_names(root)]
        except Exception:  # any object may have a class that raises anything
            return [""]

    def _may_fill_large(self) -> bool:
        """Whether the code may change a large container for some row, maybe through a local variable."""
        if not self._gathered_names:
            return False
        large = [holder.name for holder in self.snapshot.holders if holder.size]
        names = {name for holder in self.snapshot.holders for name, _ in holder.parts()}
        return any(
            name not in names or any(one.startswith(name) for one in large) for name in self._gathered_names
        )

    def _changes(self, *, is_whole: bool) -> list[Change]:
        began_at = monotonic()
        changes = self.snapshot.changes(is_whole=is_whole)
        if is_whole:
            self._compare_all_at = began_at + TIME_RATIO * (monotonic() - began_at)
        return [change for change in changes if change.place not in self._undone]

    def _may_compare_all(self, is_end: bool) -> bool:
        if is_end and (
            not self._has_compared_all or self.snapshot.size <= ALWAYS_COMPARED or self._may_fill_large()
        ):
            self._has_compared_all = True
            return True
        return monotonic() >= self._compare_all_at

    def _with_earlier_tasks(self, change: Change, kind: ChangeKind, calls: Calls) -> ChangeKind:
        """A doubt undoes the loads too. So that they can stay later, remember what it has proved to be."""
        if kind is ChangeKind.DOUBTFUL and not calls.have_read(change.new):
            content = repr(sampled_leaves(change.new))
            if self._first_doubts.setdefault(change.name, content) != content:
                self._proven.add(change.name)
        return ChangeKind.STATE if kind is ChangeKind.DOUBTFUL and change.name in self._proven else kind

    def _follow(self, changes: Sequence[Change], kinds: Sequence[ChangeKind], *, is_setup: bool) -> None:
        stays = False
        for change, kind in zip(changes, kinds, strict=True):
            if kind is ChangeKind.STATE or change.place in self._undone:
                self._note_state(change, spares_loads=is_setup)
                continue
            stays = True
            if kind is ChangeKind.DOUBTFUL:
                self._doubtful.append(change)
            elif kind is ChangeKind.LOAD:
                self._note_load(change)
            elif kind is ChangeKind.LOGIN:
                self._note_login(change)
        if not stays:
            return
        earlier = self.snapshot.holders
        self.snapshot = self._new_snapshot(one for one in earlier if not _is_among(one, changes))
        if ChangeKind.LOAD in kinds:
            self._loaded |= {id(one.owner) for one in self.snapshot.holders} - {
                id(one.owner) for one in earlier
            }

    def _judge_draws(self, changes: Sequence[Change], calls: Calls, *, is_end: bool) -> None:
        """A load may have drawn what differs between workers, such as a random projection."""
        draws = load_draws()
        if draws is None:
            return
        load = next(filter(loads_object, changes), None)
        if load is not None and self._drawing_load is None:
            self._drawing_load = load if draws.note_load(has_read_file=bool(calls.files)) else None
        has_later_calls = load is None and calls.count > 0
        if self._drawing_load is not None and (has_later_calls or is_end):
            if draws.is_state():
                self._settle(self._drawing_load, is_load=False)
            self._drawing_load = None

    def _settle(self, doubtful: Change, *, is_load: bool) -> None:
        if is_load:
            self._note_load(doubtful)
        else:
            self._note_state(doubtful)
            self._has_changed_load = True  # a part of it may belong to one after all

    def _note_state(self, change: Change, *, spares_loads: bool = False) -> None:
        self.state = self.state or change
        self._undone.setdefault(change.place, change)
        is_of_load = change.place in self._loaded or id(change.holder.owner) in self._loaded
        self._has_changed_load |= is_of_load and not spares_loads

    def _note_load(self, change: Change) -> None:
        self._loads.append(change)
        self._loaded.add(id(change.holder.owner) if change.is_in_place else change.place)

    def _note_login(self, change: Change) -> None:
        if isinstance(change.holder, Variables):
            entries = change.new if change.is_growth else {change.key: change.new}
            self.logins |= {(change.holder.origin, key): value for key, value in entries.items()}

    def _new_snapshot(self, holders: Iterable[Holder]) -> DataSnapshot:
        large = [holder for holder in holders if holder.size]
        return DataSnapshot(self._roots, large, has_large=self.watched.rule is not Rule.DECLARED)


def _counts_on(first: Change, later: Change | None, calls: Calls) -> bool:
    """Whether each call has added the same to a number, so that the first call's load has no part in it."""
    if later is None or any(type(one) is not int for one in (first.old, first.new, later.new)):
        return False
    return bool(later.new - first.new == calls.count * (first.new - first.old))


def _is_among(holder: Holder, changes: Sequence[Change]) -> bool:
    return any(change.holder.owner is holder.owner for change in changes)
