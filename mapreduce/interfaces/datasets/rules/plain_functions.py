"""Which functions of the user's can do without many tasks of their own. Unknown means no.

Behind a shuffle a function gets `SPREAD_TASKS`, since it may be slow. In fewer tasks, a slow one spreads only
if `mapreduce.tasks.division` finds no state and no side effect. So only *plain* functions lose their tasks:
they use nothing but their arguments, small constants, and the parts of Python that only compute.

Division waits for a first call, and leaves combiners alone. Where that could matter, a function must also be
*short*: it has no loop. Nor have the user's functions that it calls, and those call no further ones.

A wrong verdict changes no row. It costs time, or lets `small_sides` repeat a call that has a side effect.

Shell: looks at the user's functions.
"""

from __future__ import annotations

import dis
import re
from collections.abc import Sequence
from datetime import date, datetime, timedelta
from decimal import Decimal
from functools import partial
from operator import itemgetter
from types import BuiltinFunctionType, CodeType, FunctionType, MethodDescriptorType, ModuleType, NoneType
from typing import Any

from mapreduce.interfaces.datasets.chains import Chain
from mapreduce.interfaces.datasets.rules.facts import Facts
from mapreduce.interfaces.datasets.verb_functions import Reducing, by_key
from mapreduce.job import Step
from mapreduce.packing.user_code.state.reach import Reach, reach
from mapreduce.tasks.ranges.safe_libraries import DYNAMIC_NAMES, FILE_NAMES, IMPURE_NAMES, REFUSED_NAMES

__all__ = ["divides_behind", "has_plain_functions"]

# A task must digest a larger constant before it divides, and may run out of time.
MAX_ITEMS = 1_000
MAX_FLAT_ITEMS = 200_000  # of a table that holds only numbers, which is digested far faster
MAX_DEPTH = 2
_MODULES = frozenset({"builtins", "datetime", "decimal", "itertools", "json", "math", "operator", "re"})
_CONSTANTS = frozenset(
    {NoneType, bool, int, float, str, bytes, date, datetime, timedelta, Decimal, re.Pattern}
)
_NUMBERS = frozenset({NoneType, bool, int, float})
# These call a function many times, without a loop in the user's code.
_REPEATING = frozenset({"filter", "iter", "map", "max", "min", "sort", "sorted", "sub", "subn"})
_NAMES_WITH_EFFECTS = DYNAMIC_NAMES | FILE_NAMES | IMPURE_NAMES | REFUSED_NAMES
_OPTIONS = ("needs", "max_attempts", "task_timeout_s", "backups", "on_bad_record", "divisible")


def divides_behind(shuffle: Step, facts: Facts) -> bool:
    """Whether a task with a whole partition of this step may be divided, and has no time limit."""
    engine = facts.session.engine
    if not (engine.is_local or engine.outlives_client):  # other clusters divide no tasks
        return False
    if facts.option("divisible") is False or facts.option("task_timeout_s") or facts.option("split_bytes"):
        return False
    return facts.partitions_of(shuffle) != 1 and _has_no_options(shuffle)


def has_plain_functions(step: Step, *, may_loop: bool) -> bool:
    """Whether a step's map tasks pass single rows to plain functions only. Without `may_loop`, short ones."""
    chain = step.mapper
    if not (isinstance(chain, Chain) and chain.takes_single_rows and _has_no_options(step)):
        return False
    calls = [stage.call for stage in chain.stages if stage.call.function is not by_key]
    if any(call.method == "join" or call.divisible for call in calls):  # those expect to be slow
        return False
    if not may_loop and any(call.method == "flat_map" for call in calls):
        return False
    if step.combiner is not None:
        owner = getattr(step.combiner, "__self__", None)
        if not (isinstance(owner, Reducing) and _are_plain([owner.function], may_loop=False)):
            return False
    users = [call.function for call in calls if not call.is_ours]
    return not callable(step.sort_values) and _are_plain(users, may_loop=may_loop)


def _has_no_options(step: Step) -> bool:
    default = Step()
    return all(getattr(step, name) == getattr(default, name) for name in _OPTIONS)


def _are_plain(functions: Sequence[object], *, may_loop: bool) -> bool:
    found = reach(functions, through_data=False)
    if found.doubts or found.classes or not _NAMES_WITH_EFFECTS.isdisjoint(found.names):
        return False
    if not (all(map(_only_computes, found.libraries)) and all(_is_plain(one.value) for one in found.named)):
        return False
    if may_loop:
        return True
    if any(_has_loop(function.__code__) for function in found.functions):
        return False
    if not (others := _called(found)):
        return True
    may_repeat = "itertools" in found.libraries or not _REPEATING.isdisjoint(found.names)
    return not (may_repeat or _called(reach(others, through_data=False)))


def _called(found: Reach) -> list[object]:
    return [one.value for one in found.named if one.role and type(one.value) in (FunctionType, partial)]


def _only_computes(module: str | None) -> bool:
    return (module or "").removeprefix("_") in _MODULES


def _is_plain(value: Any) -> bool:
    kind = type(value)
    if kind in (FunctionType, ModuleType):  # `reach` has followed it, or noted its library
        return True
    if kind is partial:
        return _is_plain(value.func)
    if kind is MethodDescriptorType:
        return _is_plain(value.__objclass__)
    if kind in (BuiltinFunctionType, type):
        return _only_computes(value.__module__) and value.__name__ not in _NAMES_WITH_EFFECTS
    return kind is itemgetter or _is_constant(value, MAX_DEPTH) or _is_flat_table(value)


def _is_flat_table(value: Any) -> bool:
    """Whether it is a table of numbers by position, number or name, such as a loop's weights."""
    if type(value) not in (tuple, list, dict) or len(value) > MAX_FLAT_ITEMS:
        return False
    if type(value) is not dict:
        return _NUMBERS.issuperset(map(type, value))
    return {int, str}.issuperset(map(type, value)) and _NUMBERS.issuperset(map(type, value.values()))


def _is_constant(value: Any, depth: int) -> bool:
    if type(value) not in (tuple, list, set, frozenset, dict):
        return type(value) in _CONSTANTS
    if not depth or len(value) > MAX_ITEMS:
        return False
    items = [*value, *value.values()] if type(value) is dict else value
    return all(_is_constant(item, depth - 1) for item in items)


def _has_loop(code: CodeType) -> bool:
    inner = (constant for constant in code.co_consts if type(constant) is CodeType)
    return any("BACKWARD" in one.opname for one in dis.get_instructions(code)) or any(map(_has_loop, inner))
