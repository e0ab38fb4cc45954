"""Call the mapper, combiner and reducer of a job, and choose how pairs pass between them.

These are functions and not methods of `MRJob`, because a job may give its own methods any name that mrjob
leaves free.

Shell: calls the job's methods.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterable, Iterator
from itertools import chain, starmap
from typing import Any

from mapreduce.extensions.mrjobs.protocol import RawValueProtocol
from mapreduce.extensions.mrjobs.wire import Pair, Wire, wire_between

Stage = tuple[int, str]  # a step's number, and "mapper" or "reducer"


def call(job: Any, step_num: int, function: str, arguments: Iterable[tuple[Any, Any]]) -> Iterator[Pair]:
    """Lazily call a stage's `_init`, its function for each pair of arguments, and its `_final`.

    Args:
        step_num: Steps are numbered from 0.
        function: It is "mapper", "mapper_raw", "combiner" or "reducer".
        arguments: It holds the arguments of each call.

    Raises:
        ValueError: the job has no such step, or the step has no such function.
    """
    steps = job.steps()
    if not 0 <= step_num < len(steps):
        raise ValueError(f"the job has no step {step_num}; it has {len(steps)}, numbered from 0")
    step = steps[step_num]
    stage = function.removesuffix("_raw")
    if step[function] is None:
        raise ValueError(f"step {step_num} has no {function}")
    pairs = chain.from_iterable(starmap(_allow_none(step[function]), arguments))
    begin = step[f"{stage}_init"] or tuple
    end = step[f"{stage}_final"] or tuple
    return chain.from_iterable(part() or () for part in (begin, lambda: pairs, end))


def _allow_none(function: Callable[..., Any]) -> Callable[..., Iterable[Pair]]:
    if inspect.isgeneratorfunction(function):
        return function
    return lambda *arguments: function(*arguments) or ()


def stages_of(job: Any) -> dict[Stage, bool]:
    """Return the mappers and reducers of all steps in order, and whether each is a command."""
    return {
        (number, stage): description["type"] == "command"
        for number, step in enumerate(job.steps())
        for stage, description in step.description(number).items()
        if stage in ("mapper", "reducer")
    }


def wire_after(job: Any, step_num: int, stage: str) -> Wire | None:
    """Return the encoding of a stage's output; None if that is the job's output."""
    stages = list(stages_of(job))
    index = stages.index((step_num, stage))
    return _wire(job, stages[index], stages[index + 1]) if index + 1 < len(stages) else None


def wire_before(job: Any, step_num: int, stage: str) -> Wire:
    """Return the encoding of a stage's input."""
    stages = list(stages_of(job))
    index = stages.index((step_num, stage))
    return _wire(job, stages[index - 1], stages[index])


def _wire(job: Any, sender: Stage, receiver: Stage) -> Wire:
    is_command = stages_of(job)
    raw = RawValueProtocol()
    write = raw.write if is_command[sender] else job.pick_protocols(*sender)[1]
    read = raw.read if is_command[receiver] else job.pick_protocols(*receiver)[0]
    return wire_between(write, read, bool(job.sort_values()))
