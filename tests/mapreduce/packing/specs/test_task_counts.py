"""A job with too many tasks for a ring gets a warning at submission, or its later steps are made to fit."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from mapreduce import Job, Step, identity
from mapreduce.engines.protocol.change_kinds import Commit, CommitTasks, OpenStage
from mapreduce.engines.protocol.changes import changed
from mapreduce.engines.protocol.messages import AttemptResult
from mapreduce.engines.protocol.outcome import StageKind
from mapreduce.engines.protocol.record import StageUses
from mapreduce.engines.protocol.report_limits import reportable_cuts
from mapreduce.engines.protocol.stages import StageGraph
from mapreduce.plan import MAX_TASKS
from membership.bounds import NodeId
from tests.mapreduce.engines.protocol.test_record import led
from tests.mapreduce.packing.specs.test_split_growth import GIB, files, finished, keyed, plan_of


def shuffle(partitions: int, *after: str) -> Step:
    return Step(mapper=identity if after else keyed, reducer=identity, partitions=partitions, after=after)


def passing(*after: str) -> Step:
    return Step(mapper=identity, after=after)


@pytest.mark.parametrize(
    ("steps", "words"),
    [
        ({"a": shuffle(9_000), "b": shuffle(9_000), "c": passing("a", "b")}, "'c' would have 18,000 map"),
        ({"a": shuffle(9_000), "b": passing("a"), "c": shuffle(9_000, "b")}, "'c' has 9,000 map tasks and"),
    ],
)
def test_a_step_that_fits_only_with_empty_parts_gets_a_warning(steps: Any, words: str, capfd: Any) -> None:
    plan_of(Job(steps=steps), files(1, GIB))
    assert words in capfd.readouterr().err


@pytest.mark.parametrize(
    "later",
    [
        {"c": passing("a", "b")},  # the empty parts of "a" take no task
        {"c": shuffle(9_000, "b"), "d": shuffle(9_000, "c")},  # larger pieces would not help "d"
    ],
)
def test_a_job_that_fits_with_empty_parts_keeps_its_tasks(later: Any) -> None:
    plan = plan_of(Job(steps={"a": shuffle(MAX_TASKS - 8), "b": passing("a"), **later}), files(1, GIB))
    [full] = (stage := finished(1, GIB, plan.split_bytes)).winners
    stage = replace(stage, tasks=MAX_TASKS - 8, winners=(full, *[replace(full, cuts=())] * (MAX_TASKS - 9)))
    graph = StageGraph(plan)
    assert graph.task_count(replace(led(), stages=(stage, stage)), graph[2]) == 32


@pytest.mark.parametrize(
    ("later", "tasks"),
    [
        ({"b": shuffle(100, "a")}, 8_320),
        ({"b": shuffle(16_000, "a")}, 2_080),
        ({"b": passing("a"), "c": shuffle(16_000, "b")}, 2_080),
        ({"b": passing("a"), "c": passing("b"), "d": passing("b", "c")}, 2_080),
    ],
)
def test_pieces_are_joined_only_if_this_step_or_a_later_one_needs_it(later: Any, tasks: int) -> None:
    plan = plan_of(Job(steps={"a": shuffle(260), **later}), files(1, GIB))
    record = replace(led(), stages=(finished(260, GIB, plan.split_bytes),) * 2)
    graph = StageGraph(plan)
    pieces: Any = graph.inputs_of(record, graph[2])
    assert len(pieces) == tasks
    assert sum(piece.end - piece.start for piece in pieces) == 260 * GIB


@pytest.mark.parametrize("count", [MAX_TASKS, MAX_TASKS + 1, 100_001])
def test_a_part_with_too_many_cuts_keeps_both_ends(count: int) -> None:
    cuts = reportable_cuts(range(count))
    assert (cuts[0], cuts[-1]) == (0, count - 1)
    assert len(set(cuts)) == len(cuts) <= MAX_TASKS
    assert (len(cuts) == count) is (count == MAX_TASKS)


def test_the_most_tasks_leave_room_for_what_a_kept_step_has_used() -> None:
    opening = OpenStage(stage=0, kind=StageKind.MAP, tasks=MAX_TASKS, partitions=1)
    commit = Commit(task=0, attempt=1, worker=NodeId("a"), result=AttemptResult(uses=(b"used",)))
    empty = replace(led(), stage=-1, stages=())
    record = changed(empty, [opening, CommitTasks(stage=0, commits=(commit,))])
    assert record.stages[0].uses.by_task[0] == (0,)


def test_a_stage_takes_no_more_lists_of_uses_than_can_be_read_back() -> None:
    full = StageUses(lists=tuple((0, b"%d" % number) for number in range(MAX_TASKS)), by_task=(None, None))
    assert full.added({0: (0, [b"new"]), 1: (0, [b"7"])}, GIB).by_task == (None, (7,))
