"""The least time of a job on many cores follows from its measured tasks, threads and links."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from tools.benchmarks.many_cores import __main__ as command
from tools.benchmarks.many_cores import tables
from tools.benchmarks.many_cores.least import Case, Run, Thread, Usage, bound_of, stage_s, usable_cores
from tools.benchmarks.processes import CommandFailed

IDLE = Usage(cpu_s=0, threads=(Thread("loop", 0),), sent_bytes=0, received_bytes=0)
RING = Case("sort", 1, peers=3, slots=16)
RUN = Run(
    case=RING,
    build="",
    lines=10**6,
    wall_s=99,
    stages=((1.0,) * 48,),
    extra_attempts=0,
    written_bytes=1,
    machines=(IDLE,) * 4,
    answer=(0, 0),
)


def with_peer(usage: Usage) -> Run:
    return replace(RUN, machines=(IDLE, IDLE, usage, IDLE))


def test_each_task_takes_the_slot_that_is_free_first() -> None:
    assert stage_s([3, 1, 1, 1], 2) == 3
    assert stage_s([1, 1, 1, 3], 2) == 4
    assert stage_s([], 2) == 0


def test_a_stage_of_one_task_more_than_the_slots_takes_two_waves() -> None:
    assert bound_of(RUN, 16).least_s(1e9) == 1
    assert bound_of(replace(RUN, stages=((1.0,) * 49,)), 16).least_s(1e9) == 2


def test_stages_follow_one_another_and_a_narrow_one_leaves_cores_idle() -> None:
    run = replace(RUN, case=Case("join", 1, peers=0, slots=4), stages=((1, 1, 1, 1), (4,)))
    assert bound_of(run, 4).stages_s == 5
    assert usable_cores(run) == 8 / 5


@pytest.mark.parametrize(("cores", "stages_s"), [(64, 2), (16, 2), (8, 4), (1, 32), (0.5, 64)])
def test_a_task_needs_both_a_slot_and_a_core(cores: float, stages_s: float) -> None:
    assert bound_of(replace(RUN, stages=((1.0,) * 96,)), cores).stages_s == stages_s


def test_the_busiest_thread_counts_without_its_timers_and_has_one_core() -> None:
    run = with_peer(replace(IDLE, threads=(Thread("loop", 9, timers_s=7), Thread("ZeroMQ", 3))))
    bound = bound_of(run, 16)
    assert (bound.thread, bound.least_s(1e9), bound.thread_with_timers_s) == ("ZeroMQ", 3, 9)
    assert bound_of(run, 0.5).thread_s == 6
    assert bound_of(with_peer(replace(IDLE, threads=(Thread("loop", 9, timers_s=7),))), 16).least_s(1e9) == 2


def test_the_busiest_machine_has_only_its_own_cores() -> None:
    assert bound_of(with_peer(replace(IDLE, cpu_s=80)), 16).least_s(1e9) == 5


@pytest.mark.parametrize(("sent_mb", "received_mb"), [(500, 300), (300, 500)])
def test_a_link_counts_in_its_busier_direction(sent_mb: int, received_mb: int) -> None:
    usage = replace(IDLE, sent_bytes=sent_mb * 10**6, received_bytes=received_mb * 10**6)
    bound = bound_of(with_peer(usage), 16)
    assert (bound.least_s(1e9), bound.least_s(10e9)) == (4, 1)


def test_the_gain_is_a_ratio_of_medians_for_each_speed_and_is_called_calculated() -> None:
    table = tables.gain(["sort"], 10**9)
    one, three, unshaped = table.cases
    alone = [replace(RUN, case=one, stages=((task_s,) * 48,)) for task_s in (1, 9, 2)]
    ring = replace(with_peer(replace(IDLE, sent_bytes=10**9)), case=three)
    raw = replace(with_peer(replace(IDLE, sent_bytes=25 * 10**8)), case=unshaped)
    before, _, last = table.show({one: alone, three: [ring], unshaped: [raw]}).partition(
        "Calculated least times"
    )
    assert last.endswith("| sort | 6.0 | 80.0 | 0.07 | 8.0 | 0.75 | 2.0 | 3.00 |")
    # At 1 Gbit/s, 48 further CPU seconds take both sides to 9 s.
    assert before.endswith("| sort | 1.0 | 1776.0 | 48.0 | 0.0 |\n\n")


def test_the_check_calculates_each_time_from_a_run_with_other_cores() -> None:
    table = tables.check(["sort"], 10**8)
    runs = {case: [replace(RUN, case=case, stages=((2 if case.quota else 9,),))] for case in table.cases}
    assert [line.split(" | ")[2] for line in table.show(runs).splitlines()[-3:]] == ["2.0", "20.0", "20.0"]


def test_only_answers_on_the_same_input_are_compared() -> None:
    larger = replace(RUN, case=RING._replace(scale=2), answer=(1, 0))
    assert tables.differences([RUN, larger]) == []
    assert len(tables.differences([RUN, replace(larger, case=RING._replace(peers=0))])) == 1


def test_a_later_command_runs_only_what_is_missing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    asked: list[int] = []

    class Sources:
        def prepare(self) -> dict[str, str]:
            return {"label": RUN.build}

    def measure(case: Case, *_: object) -> Run:
        asked.append(case.peers)
        if len(asked) == 1:
            raise CommandFailed("the client has ended")
        return replace(RUN, case=case)

    monkeypatch.setattr(command, "measure", measure)
    monkeypatch.setattr(command, "Checkout", Sources)
    monkeypatch.setattr(command, "why_not", str)
    options = ["--tables=gain", "--jobs=sort", "--size=1MB", f"--cache={tmp_path}", f"--json={tmp_path}/runs"]
    assert [command.main(options) for _ in range(3)] == [1, 0, 0]
    assert asked == [0, 3, 3, 0]
