"""Whose time a stack is, and how stacks and live figures stay within their bounds."""

from __future__ import annotations

import argparse
import os
from pathlib import Path
from types import CodeType

import msgpack
import pytest

import mapreduce
from mapreduce.reports.traces import journal
from mapreduce.reports.traces.analysis import Replay, profile_of
from mapreduce.reports.traces.journal import Journal
from mapreduce.reports.traces.live import Live, input_name, outlook, stage_share, unpack_live
from mapreduce.reports.traces.sampler import stack_of
from mapreduce.reports.traces.stack_readers import CodeLocation, line_at
from mapreduce.reports.traces.stack_times import Stack, StackTimes, hot_frame
from mapreduce.reports.traces.trace import StageTrace

OURS = os.path.dirname(mapreduce.__file__)
MAPPER, HELPER = ("/home/u/job.py", 3, "mapper"), ("/home/u/job.py", 9, "helper")
JSON = (f"{os.path.dirname(os.__file__)}/json/decoder.py", 1, "decode")
INSTALLED = ("/venv/site-packages/model/run.py", 5, "embed")
GROUPS, READER = (
    (f"{OURS}/records/shuffle/groups.py", 1, "add"),
    (f"{OURS}/records/readers/lines.py", 1, "batches"),
)
CONTEXT, RUN = (f"{OURS}/context.py", 1, "lock"), (f"{OURS}/tasks/attempts/order_running.py", 1, "run_order")


def own(line: int, *callers: int) -> Stack:
    return "user", tuple(("job.py", at, f"f{at}", True) for at in (*callers, line))


def packed(*stacks: Stack, seconds: float = 1.0) -> bytes:
    times = StackTimes()
    for stack in stacks:
        times.add(stack, seconds, 0.0)
    return times.take()


@pytest.mark.parametrize(
    ("places", "part", "hot"),
    [
        ([HELPER, MAPPER, GROUPS, RUN], "user", HELPER),
        ([JSON, INSTALLED, MAPPER, GROUPS, RUN], "user", MAPPER),
        ([CONTEXT, MAPPER, GROUPS, RUN], "user", MAPPER),
        ([HELPER, JSON, MAPPER, GROUPS, RUN], "user", HELPER),
        ([JSON, INSTALLED, GROUPS, RUN], "user", INSTALLED),
        ([INSTALLED, (f"{OURS}/records/values/keeping.py", 1, "kept_pairs"), GROUPS, RUN], "user", INSTALLED),
        ([INSTALLED, (f"{OURS}/instances.py", 1, "instance_of"), RUN], "user", INSTALLED),
        ([JSON, READER, MAPPER, GROUPS, RUN], "reading", None),
        ([INSTALLED, READER, GROUPS, RUN], "reading", None),
        ([JSON, GROUPS, RUN], "shuffle", None),
        ([CONTEXT, RUN, MAPPER], "other", None),
        ([], "other", None),
    ],
)
def test_a_library_is_charged_to_its_caller(
    places: list[CodeLocation], part: str, hot: CodeLocation | None
) -> None:
    stack = stack_of(places)
    assert stack is not None
    assert (stack[0], hot_frame(stack[1])) == (part, hot and (*hot, True))


def test_a_deep_recursion_keeps_its_first_caller_and_its_hot_line() -> None:
    assert stack_of([*[HELPER] * 100, MAPPER]) == ("user", ((*MAPPER, True), (*HELPER, True)))
    stack = stack_of([*[JSON, INSTALLED] * 30, *[HELPER, MAPPER] * 30])
    assert stack is not None
    assert len(stack[1]) < 40
    assert (stack[1][0], hot_frame(stack[1])) == ((*MAPPER, True), (*HELPER, True))


def test_the_line_table_is_read_as_python_reads_it() -> None:
    module = compile(Path(argparse.__file__).read_text(), "argparse", "exec")
    functions = [code for code in module.co_consts if isinstance(code, CodeType)]
    for code in functions[:12]:
        for start, _, line in code.co_lines():
            assert line is None or line_at(code.co_linetable, code.co_firstlineno, start) == line


@pytest.mark.slow
def test_stacks_that_do_not_fit_lose_their_callers_before_their_line_and_never_their_time() -> None:
    times, found = StackTimes(), StackTimes()
    for number in range(3_000):
        times.add(own(7 if number % 5 else 100 + number, 10_000 + number), 0.5, 0.5)
    found.add_packed(data := times.take(2_000))
    profile = profile_of({0: found})
    assert len(data) <= 2_000
    assert (profile.lines[0].line, profile.lines[0].share) == (7, 0.8)
    assert (profile.parts_s["user"], profile.parts_s["waiting"]) == (1_500, 1_500)


@pytest.mark.parametrize(
    "value",
    [7, [], [[], [[9, [], 1, 1]]], [[], [[0, [3], 1, 1]]], [[], [[0, [], -1, 1]]], [[[1]], []], {"a": 1}],
)
def test_other_bytes_are_neither_stacks_nor_figures(value: object) -> None:
    times = StackTimes()
    for data in (msgpack.packb(value), b"\xc1", b""):
        times.add_packed(data)
        assert unpack_live(data) in (None, Live())
    assert not times.times


@pytest.mark.slow
def test_all_leaders_together_keep_within_the_bound(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(journal, "MAX_PROFILE_BYTES", 20_000)
    total_bytes = 0
    for takeovers in range(4):
        written = Journal()
        written.began("leader", {}, takeovers)
        for number in range(100):
            written.at_s = 1.1**number
            written.sampled(packed(*(own(20 * number + line) for line in range(20))))
        total_bytes += len(written.data)
    assert 10_000 < total_bytes <= 20_000


def test_stacks_belong_to_their_stage_and_outlast_a_takeover() -> None:
    replay = Replay([StageTrace(index=index, step="s", kind="map") for index in range(2)])
    for ballot in (1, 2):
        written = Journal()
        written.began("leader", {}, ballot - 1)
        for stage in range(2):
            written.stage(stage, 1)
            written.sampled(packed(own(stage)))
            written.sampled(packed(own(stage)))
        written.write_stacks()
        replay.read(ballot, written.data)
    assert [replay.stacks[stage].times for stage in range(2)] == [{own(0): [4, 0]}, {own(1): [4, 0]}]


def test_figures_of_a_later_release_are_read() -> None:
    live = Live(input="a.txt", records=3, share_done=0.5, status="x")
    assert unpack_live(msgpack.packb([*live, "more"])) == live


def test_the_name_of_an_input_has_no_password_and_no_query() -> None:
    assert input_name("https://me:secret@host/a@b.txt?token=secret") == "https://host/a@b.txt"


def test_a_job_whose_second_stage_nearly_ends_is_not_nearly_done() -> None:
    assert outlook(6, 1, 0.9, stage_s=9.0) == pytest.approx((1.9 / 6, 1.0))


def test_a_stage_lasts_as_long_as_its_slowest_task() -> None:
    running = [(3, 0.2, 5.0), (4, 0.1, 9.0), (4, 0.5, 1.0)]
    assert outlook(1, 0, 0.9, 10.0, running).left_s == 20.0


def test_a_comprehension_counts_as_its_function() -> None:
    assert stack_of([(*MAPPER[:2], "mapper.<locals>.<listcomp>.<genexpr>"), MAPPER]) == stack_of([MAPPER])


def test_there_is_no_estimate_before_anything_is_done() -> None:
    assert outlook(2, 0, 0.0, 60.0) == (0.0, None)


def test_a_task_with_a_backup_attempt_counts_once() -> None:
    assert stage_share(1, 4, [(2, 0.5), (2, 0.25)]) == 1.5 / 4
