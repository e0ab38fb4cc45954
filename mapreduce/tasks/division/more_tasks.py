"""Names the option that gives a step more tasks. It depends on the interface that has made the step."""

from __future__ import annotations

from typing import Final

from mapreduce.plan import Split
from mapreduce.planned import PlannedStep
from mapreduce.tasks.calls.function_origins import DATASETS, MRJOB, STREAMING, interface_of

TIMES = 32  # as many tasks as now
REPARTITION: Final = "put repartition(n) right before the slow function"


def more_map_tasks(step: PlannedStep, split: Split) -> str:
    """Return the advice for a map task with this input."""
    interface = interface_of(step.mapper)
    if interface == DATASETS:
        return REPARTITION
    if step.after:
        return f"give the step before it more tasks: if that has a reducer, {more_reduce_tasks(step.mapper)}"
    reader = type(step.reader).__name__  # the thread that watches the attempt must not import their modules
    if reader == "Records":
        return "pass split_bytes=1"
    if split.end < 0 and not split.files:
        return "cut the input into more files, since each of these is read whole"
    size_bytes = max(1, split.size_bytes // TIMES)
    if interface == STREAMING:
        return f"pass -D mapreduce.input.fileinputformat.split.maxsize={size_bytes}"
    if interface == MRJOB:
        return f"pass --split-size {size_bytes}"
    advice = f"pass split_bytes={size_bytes} (--split-size {size_bytes})"
    return f"{advice}, with files of many row groups" if reader == "Parquet" else advice


def more_reduce_tasks(reducer: object) -> str:
    """Return the advice for a reduce task."""
    interface = interface_of(reducer)
    if interface == STREAMING:
        return "pass a larger -numReduceTasks"
    if interface == MRJOB:
        return "set a larger mapreduce.job.reduces with --jobconf"
    return "pass a larger partitions= to its method, Step or Job"
