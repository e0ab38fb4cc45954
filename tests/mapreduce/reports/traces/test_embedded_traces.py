"""What embedded runs record, and their history."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from mapreduce import Job, Step, TotalOrder, task
from mapreduce.errors import JobError
from mapreduce.examples.wordcount import job as wordcount
from mapreduce.examples.wordcount import mapper, reducer
from mapreduce.job import identity
from mapreduce.reports.traces import local_history
from mapreduce.reports.traces.trace import JobTrace
from p2p.cli import cli


@pytest.fixture(autouse=True)
def state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.delenv("RINGREDUCE_HISTORY")
    return tmp_path / "state"


def test_attempts_count_their_records_and_bytes() -> None:
    result = wordcount.run(lines=["a b a", "c"], inline=True)
    mapped, reduced = result.trace().attempts
    assert (mapped.records_in, mapped.records_out, mapped.bytes_in) == (2, 4, 8)
    assert (reduced.records_in, reduced.records_out) == (3, 3)
    assert mapped.bytes_out == reduced.bytes_in == result.report()["shuffle_bytes"]
    assert local_history.find(result.report()["job_id"][:6]) == result.trace()


@pytest.mark.slow
@pytest.mark.parametrize("hot", ["hot", 7, ("a", 1.5), None])
@pytest.mark.parametrize(
    "functions",
    [
        {"reducer": reducer},
        {"reducer": reducer, "combiner": reducer},
        {"reducer": identity},
        {"reducer": identity, "partitioner": TotalOrder()},
    ],
)
def test_a_skewed_key_is_found_however_late_it_comes(functions: dict[str, Any], hot: Any) -> None:
    def pairs(_: str) -> Any:
        yield from ((f"k{number}", 1) for number in range(24_000))
        yield from [(hot, 1)] * 24_000

    trace = Job(mapper=pairs, **functions).run(lines=["x"], partitions=4, inline=True).trace()
    skew = trace.stages[-2].skew
    assert skew is not None
    assert skew.key is not None
    assert (skew.key.key, round(skew.key.share, 1)) == (repr(hot), 0.5)


def test_a_keys_partition_is_that_of_the_jobs_partitioner_whose_counters_stay_exact() -> None:
    def partitioner(_key: str, _count: int) -> int:
        task.counters["calls"] += 1
        return 2

    job = Job(mapper=mapper, reducer=reducer, partitioner=partitioner)
    result = job.run(lines=["a a"], partitions=3, inline=True)
    assert result.trace().stages[0].heavy_keys[0].partition == 2
    assert result.counters == {"calls": 1}


@pytest.mark.parametrize(("repeats", "is_skewed"), [(1, True), (200, False)])
def test_one_key_in_a_step_that_is_tiny_beside_the_others_is_no_skew(repeats: int, is_skewed: bool) -> None:
    steps = {
        "each": Step(mapper=lambda _: ((n % 200, n) for n in range(200 * repeats)), reducer=reducer),
        "total": Step(mapper=lambda _, count: [("all", count)], reducer=reducer, after=("each",)),
    }
    trace = Job(steps=steps).run(lines=["x"], inline=True).trace()
    assert (trace.stages[2].skew is not None) == is_skewed


def test_stages_form_the_graph_of_the_steps() -> None:
    steps = {
        "left": Step(mapper=mapper, reducer=reducer),
        "right": Step(mapper=mapper),
        "both": Step(reducer=reducer, after=("left", "right")),
    }
    trace = Job(steps=steps).run(lines=["a"], inline=True).trace()
    assert [stage.after for stage in trace.stages] == [(), (0,), (), (1, 2), (3,)]
    assert trace.is_complete


@pytest.mark.slow
def test_a_crash_and_the_memory_of_the_retry_are_recorded() -> None:
    def crashes_once(line: str) -> Any:
        if task.attempt == 1:
            os._exit(3)
        held = b"x" * (40 << 20)
        yield line, len(held)
        del held

    first, second = Job(mapper=crashes_once).run(lines=["a"], workers=1).trace().attempts
    assert (first.state, second.state) == ("failed", "committed")
    assert "exited with code 3" in str(first.failure)
    assert second.peak_memory_bytes > 40 << 20


@pytest.mark.slow
def test_a_small_task_does_not_inherit_the_peak_of_the_task_before() -> None:
    job = Job(mapper=lambda line: [(line, len(b"x" * (int(line) << 20)))])
    large, small = job.run(lines=["80", "00"], split_bytes=3, workers=1).trace().attempts
    assert large.peak_memory_bytes > 80 << 20 > small.peak_memory_bytes


@pytest.mark.slow
def test_a_failed_run_is_recorded_without_the_values_of_parameters(state: Path) -> None:
    def leaks(_: str) -> Any:
        task.counters[task.params["password"]] += 1
        yield task.params["password"], 1

    def fails(key: str, _: Any) -> Any:
        raise ValueError(f"cannot log in with {key}")

    traces: list[JobTrace] = []
    with pytest.raises(JobError):
        Job(mapper=leaks, reducer=fails).run(
            lines=["a"], params={"password": "hunter22"}, inline=True, on_trace=traces.append
        )
    (summary,) = local_history.summaries()
    assert (summary.state, summary.job_id) == ("FAILED", traces[0].summary.job_id)
    assert "cannot log in with ***" in str(summary.failure)
    (file,) = state.rglob("*.trace1")
    assert b"hunter22" not in file.read_bytes()


@pytest.mark.slow
@pytest.mark.parametrize(
    "value",
    [
        {"login": ["me", "hunter22"]},
        b"\xffhunter22",
        Path("/hunter22"),
        "a\n  hunter22",
        "a first line of some length\nhunter22\n" + "x" * 900,
    ],
    ids=["nested", "bytes", "path", "lines", "cut short"],
)
def test_a_parameter_is_masked_whatever_its_shape(state: Path, value: Any) -> None:
    def fails(_: str) -> Any:
        raise ValueError(f"refused: {task.params['secret']}")

    with pytest.raises(JobError):
        Job(mapper=fails).run(lines=["a"], params={"secret": value}, inline=True)
    (file,) = state.rglob("*.trace1")
    assert b"refused: " in file.read_bytes()
    assert b"hunter22" not in file.read_bytes()


def test_a_parameter_is_masked_in_the_name_of_an_input(state: Path, tmp_path: Path) -> None:
    source = tmp_path / "hunter22.txt"
    source.write_text("a\n")
    wordcount.run([str(source)], params={"secret": "hunter22"}, inline=True)
    (file,) = state.rglob("*.trace1")
    assert b"hunter22" not in file.read_bytes()


def test_masks_neither_lose_counts_nor_make_a_skew_of_even_keys() -> None:
    def counts(line: str) -> Any:
        task.counters[line] += 1
        yield line, 1

    words = ["north", "south"]
    result = Job(mapper=counts, reducer=reducer).run(lines=words * 200, params={"words": words}, inline=True)
    stored = local_history.find(result.report()["job_id"])
    assert stored is not None
    assert (stored.counters, stored.stages[0].skew) == ({"***": 400}, None)


def test_the_history_can_be_switched_off(state: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    wordcount.run(lines=["a"], inline=True, history=False)
    monkeypatch.setenv("RINGREDUCE_HISTORY", "0")
    assert wordcount.run(lines=["a"], inline=True).trace().attempts
    assert not state.exists()


def test_a_bound_of_no_jobs_writes_nothing(state: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RINGREDUCE_HISTORY_JOBS", "0")
    wordcount.run(lines=["a"], inline=True)
    assert not state.exists()


def test_a_history_that_cannot_be_written_only_warns(state: Path) -> None:
    state.write_text("no directory")
    messages: list[str] = []
    assert dict(wordcount.run(lines=["a"], inline=True, on_message=messages.append)) == {"a": 1}
    assert [text.partition(" in ")[0] for text in messages] == ["warning: cannot record this run"]


def test_commands_find_an_embedded_run_without_any_peer() -> None:
    def output(*arguments: str) -> str:
        return CliRunner().invoke(cli, arguments).stdout

    wordcount.run(lines=["\x1bhot " * 200 + "cold"], inline=True)
    (row,) = json.loads(output("history", "--local", "--format", "json"))
    assert r"its key '\x1bhot' has 100%" in output("status", row["id"])
    assert len(json.loads(output("tasks", "--slowest", row["id"], "--format", "json"))) == 2
    assert len(json.loads(output("tasks", row["id"], "--slowest", "1", "--format", "json"))) == 1
    assert json.loads(output("tasks", row["id"], "--failed", "--format", "json")) == []


def test_a_job_that_fails_before_its_reduce_stage_has_no_skew(tmp_path: Path) -> None:
    def pairs(line: str) -> Any:
        yield from [("one key", int(line))] * 200

    (tmp_path / "numbers").write_text("1\n" * 1_000 + "x\n")
    traces: list[JobTrace] = []
    with pytest.raises(JobError):
        Job(pairs, reducer).run(
            [tmp_path / "numbers"], split_bytes=1_024, inline=True, on_trace=traces.append
        )
    assert (traces[0].stages[0].heavy_keys[0].key, traces[0].stages[0].skew) == ("'one key'", None)
