"""Warns of a function with state that runs in several tasks.

A counter or a set of seen rows is right in one task. In several, each worker has its own, so the answer
depends on the workers. The warning does not: a trial on one worker must already show it.

The client cannot tell how many tasks read the parts of an earlier step. So it only marks the function's
stage, and every task of that step but the first gives the warning. A user who has chosen the tasks gets none:

==========================  ==================
the rows come from          the choice
==========================  ==================
files                       `whole_files=`
items                       `per_task=`
a shuffle                   `repartition`
==========================  ==================

Nor does a function with `divisible=True`.

Shell: looks at the user's functions, and warns.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from mapreduce.interfaces.datasets.chains import Chain, RecordChain, TableChain
from mapreduce.interfaces.datasets.functions import Call
from mapreduce.interfaces.datasets.verb_functions import key_as_partition
from mapreduce.interfaces.datasets.verdicts import verdict_of
from mapreduce.own_inputs import OwnInputs
from mapreduce.packing.specs.step_inputs import own_inputs
from mapreduce.planned import PlannedStep
from mapreduce.system.warning_lines import warn

__all__ = ["with_state_warnings"]

_OF_FILES = (
    "If it needs only the earlier rows of its file, read with whole_files=True; if none, with "
    "whole_files=False"
)
_OF_OTHER_ROWS = (
    "If it needs no earlier rows, pass divisible=True, or choose its tasks with repartition(n), or per_task= "
    "of items"
)


def with_state_warnings(
    steps: Mapping[str, PlannedStep], earlier: Mapping[str, Sequence[OwnInputs]], *, is_divisible: bool
) -> dict[str, PlannedStep]:
    """Return a job's steps, in which the functions with state are marked.

    Args:
        steps: Each step must come after those that it reads.
        earlier: It maps each step that an earlier job has kept to the inputs whose splits became its parts.
        is_divisible: The session declares that no function needs earlier rows.
    """
    marked = dict(steps)
    for name, remedy in _remedies(steps, earlier).items():
        step = steps[name]
        is_declared = is_divisible and step.divisible is not False
        if not remedy or is_declared:
            continue
        if call := verdict_of(step).call_to_warn_of:
            warning = _warning(call, remedy)
            marked[name] = replace(step, mapper=_marked(step.mapper, call, warning))
            if own_inputs(step).follows_earlier_job:  # its first task is not the action's first
                warn(warning)
    return marked


def _remedies(steps: Mapping[str, PlannedStep], earlier: Mapping[str, Sequence[OwnInputs]]) -> dict[str, str]:
    """Return for each step how the user can choose its tasks; "" if they have."""
    remedies = {}
    behind: dict[str, str] = {}  # the same for a step that reads this one
    for name, step in steps.items():
        if name in earlier:
            of_inputs = list(map(_remedy, earlier[name])) or [_OF_OTHER_ROWS]
        elif isinstance(step.inputs, OwnInputs):
            of_inputs = [_remedy(step.inputs)]
        else:
            of_inputs = [behind[before] for before in step.after]
        remedies[name] = next((one for one in (_OF_OTHER_ROWS, _OF_FILES) if one in of_inputs), "")
        if name in earlier or step.map_only:
            behind[name] = remedies[name]
        else:
            behind[name] = "" if step.partitioner is key_as_partition else _OF_OTHER_ROWS
    return remedies


def _remedy(own: OwnInputs) -> str:
    if own.has_chosen_tasks:
        return ""
    return _OF_FILES if own.paths else _OF_OTHER_ROWS


def _warning(call: Call, remedy: str) -> str:
    return (
        f"{call.place} may carry state from row to row, but runs in several tasks, and each worker has its "
        f"own state. If it needs all earlier rows, as a counter does, put repartition(1) before it. {remedy}"
    )


def _marked(mapper: object, call: Call, warning: str) -> Chain | RecordChain | TableChain:
    if isinstance(mapper, RecordChain):
        chain = _marked(mapper.chain, call, warning)
        assert isinstance(chain, Chain)
        return replace(mapper, chain=chain)
    assert isinstance(mapper, Chain | TableChain)
    stages = (replace(one, state_warning=warning) if one.call is call else one for one in mapper.stages)
    return replace(mapper, stages=tuple(stages))
