"""Finds calls of `task.lock` in a job before it runs, because other engines cannot provide it.

The search follows what the job's functions reach, but not into data: a function in a table may never be
called.  It also misses calls that are put together at run time.  Both fail when they happen, with the same
message.

Shell: looks at imported modules.
"""

from __future__ import annotations

import dis
from itertools import pairwise
from types import FunctionType

from mapreduce.context import TaskContext, task
from mapreduce.errors import UsageError
from mapreduce.packing.user_code.state.bytecode import nested, uses_of
from mapreduce.packing.user_code.state.definitions import closed_values
from mapreduce.packing.user_code.state.reach import reach
from mapreduce.planned import PlannedJob

NO_LOCKS = "task.lock is not available on Dask, Ray or Spark; leave out --on, or submit the job to a ring"


def refuse_locks(job: PlannedJob) -> None:
    """Raise `UsageError` if the job's code uses `task.lock`."""
    roles = ("mapper", "combiner", "reducer", "setup", "teardown")
    steps = job.steps_with_sides.values()
    found = reach([getattr(step, role) for step in steps for role in roles], through_data=False)
    if TaskContext.lock in found.library_functions:
        raise UsageError(NO_LOCKS)
    for function in found.functions:
        if "lock" in uses_of(function.__code__).names and (place := _lock_call(function)):
            raise UsageError(f"{place}: {NO_LOCKS}")


def _lock_call(function: FunctionType) -> str:
    """Return the file and line where a function uses `task.lock`, or ""."""
    names = function.__globals__ | closed_values(function)
    for code in nested(function.__code__):
        for owner, access in pairwise(dis.get_instructions(code)):
            if access.opname not in ("LOAD_ATTR", "LOAD_METHOD") or access.argval != "lock":
                continue
            # In co_names, "task" is imported or an attribute; a mere local variable is not listed there.
            default = task if owner.argval == "task" and "task" in code.co_names else None
            is_outer = owner.argval in (*code.co_names, *code.co_freevars)
            if (names.get(owner.argval, default) if is_outer else default) is task:
                line = access.positions.lineno if access.positions else code.co_firstlineno
                return f"{code.co_filename}, line {line}"
    return ""
