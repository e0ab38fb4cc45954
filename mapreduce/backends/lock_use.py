"""Finds calls of `task.lock` in a job before it runs, because other engines cannot provide it.

The search follows what the job's functions refer to, within the user's own modules.  It misses calls that
are put together at run time; those fail when they happen, with the same message.

Shell: looks at imported modules.
"""

from __future__ import annotations

import dis
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from itertools import pairwise
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Any

from mapreduce.context import TaskContext, task
from mapreduce.errors import UsageError
from mapreduce.job import Job
from mapreduce.loading.code import MAIN, is_users_module

NO_LOCKS = "task.lock is not available on Dask, Ray or Spark; leave out --on, or submit the job to a swarm"


def refuse_locks(job: Job) -> None:
    """Raise `UsageError` if the job's code uses `task.lock`."""
    waiting: list[Any] = [
        function
        for step in job.steps.values()
        for function in (step.mapper, step.combiner, step.reducer, step.setup, step.teardown)
    ]
    seen = {}  # keeps the values, so that their ids are not reused
    while waiting:
        value = waiting.pop()
        if id(value) in seen:
            continue
        seen[id(value)] = value
        if value is TaskContext.lock:
            raise UsageError(NO_LOCKS)
        if isinstance(value, FunctionType) and (place := _lock_call(value)):
            raise UsageError(f"{place}: {NO_LOCKS}")
        waiting += _references(value)


def _lock_call(function: FunctionType) -> str:
    """Return the file and line where a function uses `task.lock`, or ""."""
    names = _outer_names(function)
    for code in _code_objects(function.__code__):
        for owner, access in pairwise(dis.get_instructions(code)):
            if access.opname not in ("LOAD_ATTR", "LOAD_METHOD") or access.argval != "lock":
                continue
            # In co_names, "task" is imported or an attribute; a mere local variable is not listed there.
            default = task if owner.argval == "task" and "task" in code.co_names else None
            if names.get(owner.argval, default) is task:
                line = access.positions.lineno if access.positions else code.co_firstlineno
                return f"{code.co_filename}, line {line}"
    return ""


def _references(value: Any) -> Iterator[Any]:
    if isinstance(value, FunctionType):
        yield from _closure(value).values()  # also of a library's decorator
        if _is_users(value.__module__):
            for found in _outer_names(value).values():
                yield found
                if isinstance(found, ModuleType) and _is_users(found.__name__):
                    yield from map(vars(found).get, _used_names(value))
    elif isinstance(value, partial):
        yield from (value.func, *value.args, *value.keywords.values())
    elif isinstance(value, MethodType):
        yield from (value.__func__, value.__self__)
    elif isinstance(value, staticmethod | classmethod):
        yield value.__func__
    elif not isinstance(value, type):
        yield type(value)
        if callable(value):
            yield from filter(callable, getattr(value, "__dict__", {}).values())
    elif _is_users(value.__module__):
        yield from (*vars(value).values(), *value.__bases__)


def _is_users(module: str) -> bool:
    return module == MAIN or (isinstance(module, str) and is_users_module(module))


def _outer_names(function: FunctionType) -> dict[str, Any]:
    known = function.__globals__
    return {name: known[name] for name in _used_names(function) if name in known} | _closure(function)


def _closure(function: FunctionType) -> dict[str, Any]:
    found = {}
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with suppress(ValueError):  # not assigned yet
            found[name] = cell.cell_contents
    return found


def _used_names(function: FunctionType) -> list[str]:
    return [name for code in _code_objects(function.__code__) for name in code.co_names]


def _code_objects(code: CodeType) -> Iterator[CodeType]:
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _code_objects(constant)
