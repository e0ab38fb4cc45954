"""Records, history and logs of real peers, through a takeover and beyond a result's time to live."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from mapreduce import Job, task
from mapreduce.examples.wordcount import job as wordcount
from mapreduce.examples.wordcount import reducer
from p2p import LocalSwarm
from p2p.client.job_client import JobClient
from p2p.client.traces import TraceClient
from p2p.messages.roles import Role

pytestmark = pytest.mark.slow

LIMIT_S = 90.0


@pytest.fixture(scope="module")
def swarm() -> Iterator[LocalSwarm]:
    with LocalSwarm(4, slots=1) as peers:
        yield peers


def command(swarm: LocalSwarm, *arguments: str) -> list[str]:
    where = ["--peer", ",".join(swarm.peers), "--keys", str(swarm.keys_directory), "--timeout", "30"]
    return [sys.executable, "-m", "p2p", *arguments, *where, "--format", "json"]


def answer(swarm: LocalSwarm, *arguments: str) -> Any:
    return json.loads(subprocess.check_output(command(swarm, *arguments), timeout=LIMIT_S))


def until(holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + LIMIT_S
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def gated(gate: Path) -> Job:
    """Its reducers wait for a file."""
    path = str(gate)

    def mapper(line: str) -> Any:
        yield from [("hot", 1)] * 50 + [(line, 1)]

    def waits(key: str, values: Any) -> Any:
        print("waiting")
        while not os.path.exists(path):
            time.sleep(0.02)
        print("done")
        yield key, sum(values)

    return Job(mapper=mapper, combiner=reducer, reducer=waits)


def test_each_line_of_very_short_tasks_names_the_attempt_that_printed_it(swarm: LocalSwarm) -> None:
    def mapper(line: str) -> Any:
        if line == "x":
            print(task.task_id, task.attempt)
        if task.task_id == "map-00002" and task.attempt == 1:
            raise ValueError("once")
        return ()

    handle = swarm.submit(Job(mapper=mapper), lines=["x", "y"] * 100, split_bytes=2)
    handle.wait(LIMIT_S)
    keys = handle.client.keys.restricted_to(Role.OBSERVE)
    with JobClient(keys, swarm.peers, timeout_s=LIMIT_S) as jobs, TraceClient(jobs) as observer:
        lines = observer.log_lines(handle.id)
        assert observer.trace(handle.id).is_complete
    assert len({line.task for line in lines}) == 100
    assert [line.text for line in lines] == [f"{line.task} {line.attempt}" for line in lines]
    assert {row["task"] for row in answer(swarm, "logs", handle.id, "--task", "map-2")} == {"map-00002"}
    assert {row["attempt"] for row in answer(swarm, "logs", handle.id, "--attempt", "2")} == {2}
    failed = [row for row in answer(swarm, "tasks", handle.id, "--failed") if row["state"] == "failed"]
    assert [(row["task"], row["failure"][:16]) for row in failed] == [("map-00002", "ValueError: once")]


@pytest.mark.parametrize("wrong", [("--step", "mian"), ("--task", "map-1"), ("--task", "sample-0")])
def test_a_filter_of_logs_that_names_nothing_is_refused(swarm: LocalSwarm, wrong: tuple[str, str]) -> None:
    job = swarm.submit(wordcount, lines=["a"]).wait(LIMIT_S).job
    result = subprocess.run(command(swarm, "logs", job, *wrong), capture_output=True, text=True, check=False)
    assert result.returncode == 2
    assert "no such" in result.stderr


def test_logs_and_status_are_followed_until_the_job_ends(swarm: LocalSwarm, tmp_path: Path) -> None:
    handle = swarm.submit(gated(tmp_path / "gate"), lines=["hot"])
    with (
        subprocess.Popen(command(swarm, "logs", "-f", handle.id), stdout=subprocess.PIPE) as logs,
        subprocess.Popen(command(swarm, "status", "--watch", handle.id), stdout=subprocess.PIPE) as status,
    ):
        assert logs.stdout is not None
        assert status.stdout is not None
        try:
            assert json.loads(logs.stdout.readline())["text"] == "waiting"
            assert json.loads(status.stdout.readline())["state"] == "RUNNING"
        finally:
            (tmp_path / "gate").touch()
        assert "done" in [json.loads(line)["text"] for line in logs.stdout]
        assert json.loads(status.stdout.readlines()[-1])["state"] == "COMMITTED"
    assert (logs.returncode, status.returncode) == (0, 0)


def test_a_job_stays_in_the_history_after_its_result_has_expired(swarm: LocalSwarm) -> None:
    job = swarm.submit(wordcount, lines=["a"], ttl_s=1).id
    until(lambda: job in [one.job_id for one in swarm.history()])
    until(lambda: job not in [row.job for row in swarm.jobs()])
    assert job in [row["id"] for row in answer(swarm, "history")]
    assert answer(swarm, "tasks", job[:8])[-1]["task"] == "reduce-00000"
    until(lambda: not answer(swarm, "tasks", job[:8])[-1]["holders"])
    assert len(answer(swarm, "tasks", job[:8])[-1]["copied_to"]) == 2
    assert answer(swarm, "status", job[:8])["state"] == "COMMITTED"


def test_records_and_the_skewed_key_survive_the_death_of_the_leader(
    swarm: LocalSwarm, tmp_path: Path
) -> None:
    handle = swarm.submit(gated(tmp_path / "gate"), lines=list("abcdefgh"), split_bytes=2, partitions=4)
    until(lambda: any(one.kind == "reduce" for one in handle.trace().attempts))
    killed = swarm.kill(handle.status().leader)
    (tmp_path / "gate").touch()
    view = handle.wait(LIMIT_S)
    trace = handle.trace()
    winners = [one for one in trace.attempts if one.state == "committed"]
    assert [one.records_out for one in winners if one.kind == "map"] == [51] * 8
    assert len(winners) == 12
    assert {killed.id, view.leader} <= {one.peer for one in trace.leaders}
    status = answer(swarm, "status", handle.id)
    assert status["stages"][0]["skew"]["key"]["key"] == "'hot'"
    assert killed.id in [one["peer"] for one in status["former_leaders"]]
    parts = [one for one in winners if one.kind == "reduce" and one.records_out]
    assert [one.task for one in parts if len(one.holders) < 2 or killed.id in one.holders] == []
