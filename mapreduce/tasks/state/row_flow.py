"""Reads from a function's bytecode which variables it assigns from its row.

A worker cannot see whether `Template(text)` was made from a constant or from the row, but the code shows it.
This only decides about a change that a worker has observed. It follows local variables in the order of the
code, and does not enter other functions. `models[language] = load(language)` assigns no variable.
"""

from __future__ import annotations

import builtins
import inspect
from collections.abc import Sequence
from enum import IntEnum
from functools import lru_cache, partial
from types import CodeType, FunctionType, MethodType
from typing import Any

from mapreduce.instances import Constructor
from mapreduce.packing.user_code.state.bytecode import single_steps

BY_ROW = "[the row]"  # it follows the name of a dict that gets the whole row as a key
_PARSERS = frozenset({*vars(builtins), "csv", "json", "re"})
_LOADS = ("LOAD_FAST", "LOAD_DEREF", "LOAD_CLOSURE", "LOAD_GLOBAL")
_ENDS_OF_STATEMENTS = ("POP_", "JUMP_IF_", "RETURN_", "RAISE_", "DELETE_", "STORE_")


class Flow(IntEnum):
    """What a value owes to the row."""

    NONE = 0
    COMPUTED = 1  # other code has had a part in it, as in `fetch(row)`
    PARSED = 2  # it comes from the row alone, as `row.split()[0]` does


def flows_of(function: Any) -> dict[str, Flow]:
    """Return what a mapper or reducer assigns from its arguments, by the names that a `Change` has."""
    given, keywords = 0, set[str]()
    while isinstance(function, partial):
        if not isinstance(function, Constructor):
            given, keywords = given + len(function.args), keywords | function.keywords.keys()
        function = function.func
    if isinstance(function, MethodType):
        function, given = function.__func__, given + 1
    elif not isinstance(function, FunctionType):
        kind = function if isinstance(function, type) else type(function)
        function, given = kind.__call__, given + 1
    function = inspect.unwrap(function)
    if not isinstance(function, FunctionType):
        return {}
    code = function.__code__
    required = code.co_varnames[given : code.co_argcount - len(function.__defaults__ or ())]
    return _flows(code, frozenset(required) - keywords)


@lru_cache(256)
def _flows(code: CodeType, rows: frozenset[str]) -> dict[str, Flow]:
    of_locals = dict.fromkeys(rows, Flow.PARSED)
    assigned: dict[str, Flow] = {}
    loaded: list[str] = []  # the variables that this statement has loaded so far
    path = ""  # the last of them, with the attributes and constant keys behind it
    earlier_path = previous = ""
    for step in single_steps(code):
        operation, target = step.opname, ""
        if previous.startswith(_ENDS_OF_STATEMENTS) and not _is_further_target(previous, operation):
            loaded = []
        if operation.startswith(_LOADS):
            loaded.append(step.argval)
            earlier_path, path = path, step.argval
        elif operation == "LOAD_ATTR":
            path += f".{step.argval}"
        elif operation == "LOAD_CONST":
            path += f"[{step.argval!r}]"
        elif operation == "STORE_ATTR":
            target, flow = f"{path}.{step.argval}", _flow_of(loaded[:-1], of_locals)
        elif operation == "STORE_SUBSCR" and previous == "LOAD_CONST":
            target, flow = path, _flow_of(loaded[:-1], of_locals)
        elif operation == "STORE_SUBSCR" and previous.startswith(_LOADS) and path in rows:
            target, flow = earlier_path + BY_ROW, Flow.COMPUTED
        elif operation == "STORE_GLOBAL" or (operation == "STORE_DEREF" and step.argval in code.co_freevars):
            target, flow = step.argval, _flow_of(loaded, of_locals)
        elif operation.startswith(("STORE_FAST", "STORE_DEREF")):
            names = step.argval if isinstance(step.argval, tuple) else (step.argval,)
            of_locals |= dict.fromkeys(names, _flow_of(loaded, of_locals))
        if target:
            assigned[target] = max(flow, assigned.get(target, Flow.NONE))
        previous = operation
    return assigned


def _is_further_target(previous: str, operation: str) -> bool:
    """Whether the instructions assign two names in one statement, as in `key, value = row`."""
    return previous.startswith("STORE_") and operation.startswith("STORE_")


def _flow_of(loaded: Sequence[str], of_locals: dict[str, Flow]) -> Flow:
    flows = [of_locals.get(name, Flow.NONE) for name in loaded if name in of_locals or name not in _PARSERS]
    if not any(flows):
        return Flow.NONE
    return Flow.PARSED if min(flows) is Flow.PARSED else Flow.COMPUTED
