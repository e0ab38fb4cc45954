"""Says whether the functions of a task may have state, so that its process remembers the rows it has passed.

The first row of this table that applies decides for a function. One function with state is enough.

======================================================  =============
the function                                            may have state
======================================================  =============
is in a step with `divisible=False`                     yes
has `divisible=True` itself                             no
runs beside `whole_files=True` or one partition         yes
is declared by the session or the run                   no
has code that shows state, or that cannot be read       yes
otherwise                                               no
======================================================  =============

The check of the code cannot see state that only a library holds. The first and the third row are how a user
says that there is some. They do not apply to combiners and partitioners, which may run any number of times.

Pools keep their workers' state, as standard ones do. Commands and scripts have processes of their own.

Shell: looks at the user's functions.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any, NamedTuple

from mapreduce.concurrency import dataset_stages
from mapreduce.context import task
from mapreduce.instances import is_mapper_class
from mapreduce.packing.specs.whole_tasks import OF_STATE
from mapreduce.packing.user_code.state.reach import reach
from mapreduce.packing.user_code.state.row_state import may_change_state
from mapreduce.planned import PlannedStep
from mapreduce.records.readers.binary import FunctionReader
from mapreduce.tasks.calls.function_origins import DATASETS, JOBS, interface_of, is_ours
from mapreduce.tasks.calls.row_snapshots import can_change
from mapreduce.tasks.division.task_functions import calls_of

__all__ = ["may_have_state", "may_hold_objects", "may_remember_rows"]


class _Function(NamedTuple):
    """A function of the user's. `is_declared` is its own option, and `gets_rows` is False for a combiner."""

    function: Any
    is_declared: bool = False
    gets_rows: bool = True


def may_have_state(step: PlannedStep, kind: str) -> bool:
    """Whether a task of this kind ("map", "reduce" or "sample") may leave its rows behind in memory."""
    unclear = []
    for one, functions, whole in _sides(step, kind):
        for function, is_declared, gets_rows in functions:
            if one.divisible is False and gets_rows:
                return True
            if is_declared or (one.divisible and not one.is_declared_by_run):
                continue
            if whole in OF_STATE and gets_rows:
                return True
            if not one.divisible:
                unclear.append(function)
    return _may_change_state(unclear, step)


def may_remember_rows(step: PlannedStep, calls: Mapping[int, int], *, is_first_record: bool) -> bool:
    """Whether the state of a dataset's map task may hold more than one row of a function.

    Args:
        calls: It says how often the mapper's functions were called, up to 2, by the id of their `Call`.
            One that is missing may have got each record.
        is_first_record: The task has read no more than one record.
    """
    users = [stage.call for stage in dataset_stages(step.mapper) if not stage.call.is_ours]
    # A batch has many rows, but only a container can remember them.
    is_single = {id(one): one.method != "map_batches" or not step.empty_names for one in users}
    others = [
        one for one in users if calls.get(id(one), 1 if is_first_record else 2) > 1 or not is_single[id(one)]
    ]
    if step.divisible is False or step.whole_maps in OF_STATE:
        return not is_first_record or bool(others)
    functions = [one.function for one in others if not one.divisible]
    functions += [] if is_first_record else [one.function for one in _readers(step)]
    return _may_change_state(functions, step)


def may_hold_objects(step: PlannedStep, kind: str) -> bool:
    """Whether such a task's functions may have a client or a model, whatever the user has declared."""
    sides = list(_sides(step, kind))
    functions = [one.function for _, some, _ in sides for one in some]
    if any(one.setup is not None for one, _, _ in sides) or any(map(is_mapper_class, functions)):
        return True
    try:
        values = (named.value for named in reach(functions, through_data=False).named)
        of_libraries = (one for one in values if type(one).__module__ not in ("builtins", "logging"))
        return any(one is not task and can_change(one) for one in of_libraries) or may_change_state(functions)
    except Exception:  # any object may have a class that raises anything
        return True


def _may_change_state(functions: list[Any], step: PlannedStep) -> bool:
    try:
        return bool(functions) and may_change_state(functions, once_empty=step.empty_names)
    except Exception:  # any object may have a class that raises anything
        return True


def _sides(step: PlannedStep, kind: str) -> Iterator[tuple[PlannedStep, list[_Function], str]]:
    """Yield each step that such a task runs, with its functions and the option that keeps the task whole."""
    hooks = _users(step.setup, step.teardown)
    if kind == "reduce":
        yield step, _users(step.reducer, step.sort_values) + hooks, step.whole_reduces
        if step.then is not None:
            yield step.then, _users(step.then.mapper), step.whole_reduces or step.then.whole_maps
        return
    for one in (step, *(step.sides or {}).values()):
        shuffling = _users(one.combiner, one.partitioner, one.sort_values)
        functions = _users(one.mapper) + [_Function(user.function, gets_rows=False) for user in shuffling]
        yield one, functions + hooks, one.whole_maps
        # A dataset's step is declared by its functions, which do not speak for its reader.
        is_of_functions = one.divisible and not one.is_declared_by_run and dataset_stages(one.mapper)
        yield replace(one, divisible=None) if is_of_functions else one, list(_readers(one)), one.whole_maps


def _readers(step: PlannedStep) -> Iterator[_Function]:
    """Yield the user's code that reads a step's files. A join has a reader for each side."""
    sides = getattr(step.reader, "sides", ()) if is_ours(type(step.reader)) else ()
    for reader in sides or (step.reader,):
        if isinstance(reader, FunctionReader):
            yield _Function(reader.function)
        elif reader is not None and not is_ours(type(reader)):
            yield _Function(reader)


def _users(*functions: Any) -> list[_Function]:
    """Return the user's functions in these fields of a step."""
    users = []
    for function in filter(callable, functions):
        if stages := dataset_stages(function):
            calls = (stage.call for stage in stages if not stage.call.is_ours)
            users += [_Function(one.function, bool(one.divisible), one.method != "fold") for one in calls]
        elif interface_of(function) == DATASETS or (interface_of(function) == JOBS and not is_ours(function)):
            users += map(_Function, calls_of(function).users)
    return users
