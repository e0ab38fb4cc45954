"""When faults come: the plan, and the turnstile that makes the work wait for them."""

from __future__ import annotations

import json
import socket
from pathlib import Path

import pytest

from p2p.chaos import hook
from p2p.chaos.plan import Role, draw_plan
from p2p.chaos.turnstile import Passages, Turnstile, Work


def finish(passages: Passages, child: int, task: str, units: int = 1, peer: str = "a") -> list[int]:
    passages.begin(child, Work(Path(peer), "job", "0", task, units))
    return passages.release()


@pytest.mark.parametrize("units", [1, 2, 7, 10_000])
@pytest.mark.parametrize("count", [1, 2, 4, 9])
def test_every_fault_is_due_before_the_last_unit_and_one_kills_a_working_peer(count: int, units: int) -> None:
    for seed in range(50):
        plan = draw_plan(seed, count, units)
        moments = [fault.after for fault in plan]
        assert len(plan) == count
        assert moments == sorted(moments)
        assert 0 <= moments[0] <= moments[-1] < units
        assert any(fault.role is Role.WORKER and not fault.freezes for fault in plan)
        assert all(fault.after or units == 1 for fault in plan if fault.role is Role.HOLDER)


def test_four_faults_take_each_role_once_and_a_seed_repeats_them() -> None:
    plan = draw_plan(7, 4, 100)
    assert {fault.role for fault in plan} == set(Role) - {Role.ANY}
    assert sum(fault.freezes for fault in plan) == 1
    assert plan == draw_plan(7, 4, 100) != draw_plan(8, 4, 100)


@pytest.mark.parametrize(("maps", "reducers"), [(1, 1), (1000, 1), (1, 1000)])
def test_faults_meet_mappers_and_reducers_however_few_they_are(maps: int, reducers: int) -> None:
    for seed in range(20):
        plan = draw_plan(seed, 4, maps + reducers, before_last_stage=maps)
        assert next(fault for fault in plan if fault.role is Role.WORKER).after < maps <= plan[-1].after


def test_a_task_beyond_the_limit_is_held_and_so_is_its_backup() -> None:
    passages = Passages(limit=1)
    assert finish(passages, 1, "map-0") == [1]
    assert finish(passages, 1, "map-1") == []
    assert finish(passages, 2, "map-1", peer="b") == []
    passages.limit = 2
    assert passages.release() == [1, 2]
    assert passages.passed == 2


def test_a_task_that_runs_again_does_not_use_up_the_limit() -> None:
    passages = Passages(limit=1)
    assert finish(passages, 1, "map-0") == finish(passages, 1, "map-0") == [1]
    assert passages.passed == 1


def test_a_batch_is_held_if_any_of_its_calls_is_beyond_the_limit() -> None:
    passages = Passages(limit=5)
    assert finish(passages, 1, "", units=3) == [1]
    assert finish(passages, 1, "", units=3) == []
    assert passages.passed == 3


def test_nothing_of_a_killed_peer_passes_or_counts_as_held() -> None:
    passages = Passages()
    finish(passages, 1, "map-0")
    passages.lose(Path("a"))
    passages.limit = 9
    assert finish(passages, 2, "map-1") == []
    assert (passages.held, passages.passed) == ([], 0)


@pytest.mark.parametrize(("is_ours", "answer"), [(True, b"\n"), (False, b"")])
def test_the_turnstile_lets_a_nested_engine_pass_and_hangs_up_on_strangers(
    tmp_path: Path, is_ours: bool, answer: bytes
) -> None:
    turnstile = Turnstile(tmp_path)
    port, secret = turnstile.variables[hook.VARIABLE].split()
    lines = [
        [secret if is_ours else "guess", *words] for words in ([hook.BEGAN, "/else", "t"], [hook.DONE, 1])
    ]
    try:
        with socket.create_connection(("127.0.0.1", int(port)), timeout=20) as child:
            child.sendall("".join(json.dumps(line) + "\n" for line in lines).encode())
            assert child.recv(1) == answer
    finally:
        turnstile.close()


def test_the_calls_that_a_killed_batch_has_reported_count_towards_the_next_fault() -> None:
    passages = Passages(limit=2)
    passages.begin(1, Work(Path("a"), "job", "0", "", units=8))
    passages.lose(Path("a"))
    passages.limit = 9
    passages.begin(2, Work(Path("b"), "job", "0", "", units=3))  # the rest of ten calls
    assert passages.release() == []


def test_an_attempt_that_still_runs_is_neither_held_nor_counted() -> None:
    passages = Passages(limit=9)
    assert (finish(passages, 1, "map-0", units=0), passages.held, passages.passed) == ([], [], 0)
