"""Refuses a job that is too large to send to a ring, and names what makes it so.

Peers enforce the same limits when they decode a spec, but can only name the field.

Shell: pickles values of the user's to measure them.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import partial
from types import FunctionType
from typing import Any

from mapreduce.errors import BadValue, JobDefinitionError
from mapreduce.packing.specs.spec import (
    MAX_CODE_BYTES,
    MAX_COLUMN_BYTES,
    MAX_PARAMS,
    MAX_SIDE_FILES,
    JobCode,
    JobSpec,
)
from mapreduce.packing.user_code.by_reference import packed_value
from mapreduce.packing.user_code.state.reach import reach
from mapreduce.planned import PlannedJob
from mapreduce.records.values.columns import pack_column

_REMEDY = "load it in the workers, from a side file of up to 64 MiB or a file that all peers can read"
_REMEDY_FOR_CALLS = "pass it as an argument, or in initargs"
_STEP_FIELDS = ("mapper", "reducer", "combiner", "partitioner", "sort_values", "setup", "teardown", "reader")


def check_job(job: PlannedJob, code: JobCode, params: Mapping[str, Any]) -> None:
    """Check all that does not depend on the inputs.

    Args:
        params: They override the job's defaults.

    Raises:
        JobDefinitionError: the parameters or the pickled job exceed a limit.
    """
    values = {**job.params, **params}
    for what, count, most in (
        ("parameters", len(values), MAX_PARAMS),
        ("side files", len(job.side_files), MAX_SIDE_FILES),
    ):
        if count > most:
            raise JobDefinitionError(
                f"the job has {count:,} {what}, and a ring takes at most {most:,}: combine them"
            )
    size_bytes = _column_bytes(list(values.values()))
    if size_bytes > MAX_COLUMN_BYTES:
        sizes = {f"parameter {name!r}": _column_bytes([value]) for name, value in values.items()}
        raise _too_large("the parameters are", size_bytes, MAX_COLUMN_BYTES, sizes)
    if len(code.job) > MAX_CODE_BYTES:
        sizes = {name: _pickled_bytes(value) for name, value in _carried(job)}
        if _runs_calls(job):
            what = "the functions and their globals are"
            raise _too_large(what, len(code.job), MAX_CODE_BYTES, sizes, _REMEDY_FOR_CALLS)
        raise _too_large("the job's functions and their data are", len(code.job), MAX_CODE_BYTES, sizes)


def check_whole(spec: JobSpec, size_bytes: int, limit_bytes: int) -> None:
    """Check the size of a packed spec.

    Raises:
        JobDefinitionError: it exceeds the limit.
    """
    if size_bytes <= limit_bytes:
        return
    sizes = {
        "functions with their globals and default parameters": len(spec.code.job),
        "source files": sum(map(len, spec.code.files.values())),
        "parameters": len(spec.params.data),
        "side files": sum(map(len, spec.side_files.values())),
    }
    sizes["the list of inputs"] = size_bytes - sum(sizes.values())
    parts = ", ".join(f"{name} {_mib(size)}" for name, size in sizes.items() if size >= 1 << 20)
    raise JobDefinitionError(
        f"the submission is {_mib(size_bytes)} ({parts}), and a ring takes at most {limit_bytes >> 20} MiB: "
        "let the workers load large data from a file that all peers can read, and combine small inputs"
    )


def _runs_calls(job: PlannedJob) -> bool:
    """Whether an executor has made the job. Its user knows neither steps nor `setup()`."""
    return any(
        type(step.mapper).__module__.startswith("mapreduce.extensions.calls.") for step in job.steps.values()
    )


def _too_large(
    what: str, size_bytes: int, limit_bytes: int, sizes: Mapping[str, int], remedy: str = _REMEDY
) -> JobDefinitionError:
    text = f"{what} {_mib(size_bytes)}, and a ring takes at most {limit_bytes >> 20} MiB"
    largest = max(sizes, key=sizes.__getitem__, default=None)
    if largest is not None and sizes[largest] >= 1 << 20:
        text += f"; the largest is {largest} with {_mib(sizes[largest])}"
    return JobDefinitionError(f"{text}: {remedy}")


def _mib(size_bytes: int) -> str:
    """Round up, so that a size above a limit never reads as the limit."""
    return f"{-(-size_bytes * 10 >> 20) / 10:,.1f} MiB"


def _column_bytes(values: list[Any]) -> int:
    try:
        return len(pack_column(values)[1])
    except BadValue:  # `spec_of` reports it
        return 0


def _pickled_bytes(value: Any) -> int:
    with suppress(Exception):  # it is no part of the pickle then
        return len(packed_value(value))
    return 0


def _carried(job: PlannedJob) -> Iterator[tuple[str, Any]]:
    """Yield the values that a job's pickle may contain, each with a name for messages."""
    for name, value in job.params.items():
        yield f"the default of parameter {name!r}", value
    has_own_steps = not _runs_calls(job)
    for step_name, step in job.steps_with_sides.items():
        for field in _STEP_FIELDS:
            given = f"the {field} of step {step_name!r}"
            for role, name, value in reach([getattr(step, field)]).named:
                if isinstance(value, FunctionType | partial):  # what these hold has names of its own
                    continue
                if role == "argument" and has_own_steps:
                    yield f"argument {name!r} of {given}", value
                elif role:
                    yield f"{role} {name!r}", value
                elif has_own_steps:
                    yield given, value
