"""How `up` changes a ring's release, on hosts in memory."""

from __future__ import annotations

from argparse import Namespace
from typing import Any

import pytest

from membership.features import LEVEL
from p2p.errors import NoPeerReached
from p2p.extensions.hosts import upgrading
from p2p.jobs.knowledge import MAX_ROWS
from tests.p2p.extensions.hosts.world import World

JOB = Namespace(name="python train.py", job="2" * 32, born_at_s=0, state=Namespace(is_final=False))
ALL_NEW = dict.fromkeys(("m1", "m2", "m3"), "second")
ALL_OLD = dict.fromkeys(ALL_NEW, "first")


@pytest.fixture
def old(world: World) -> World:
    """Three hosts that run an earlier release than this computer."""
    world.run("up", *ALL_OLD)
    world.digest, world.levels = "second", {"first": LEVEL - 1}
    return world


def ended(number: int) -> Namespace:
    return Namespace(
        name="done", job=f"{number:032x}"[::-1], born_at_s=number, state=Namespace(is_final=True)
    )


def digests(world: World) -> dict[str, str]:
    return {name: started["digest"] for name, started in world.running.items()}


def verbs(world: World) -> list[str]:
    return [step.split()[0] for step in world.steps]


def test_all_hosts_install_then_all_stop_then_all_start(old: World) -> None:
    old.jobs = [ended(1)]
    assert old.run("up").exit_code == 0
    assert verbs(old) == ["install"] * 3 + ["stop"] * 3 + ["start"] * 3
    assert digests(old) == ALL_NEW


def test_unfinished_work_is_named_and_nothing_changes(old: World) -> None:
    old.jobs = [JOB]
    refused = old.run("up", "m4")
    assert (refused.exit_code, old.steps) == (2, [])
    assert "python train.py (22222222" in refused.stderr
    assert "Wait for it, or end it with 'ringreduce cancel JOB'" in refused.stderr


def test_a_script_is_seen_behind_more_later_jobs_than_one_answer_lists(old: World) -> None:
    old.jobs = [*map(ended, range(MAX_ROWS, 0, -1)), JOB]
    assert (old.run("up").exit_code, old.steps) == (2, [])
    assert "python train.py (22222222" in old.run("down", "--delete-data").stderr


@pytest.mark.parametrize("was_down", [False, True])
def test_a_refusal_still_starts_stopped_hosts_with_the_release_that_they_have(
    old: World, was_down: bool
) -> None:
    old.jobs = [JOB]
    if was_down:
        old.run("down")
    old.running.clear()
    assert old.run("up", "--slots=3").exit_code == 2
    assert (verbs(old), digests(old)) == (["start"] * 3, ALL_OLD)
    old.jobs = []
    assert old.run("up", "m1").exit_code == 0  # the others are known to run
    assert digests(old) == ALL_NEW
    assert "--slots=3" not in old.running["m1"]["arguments"]


def test_a_job_that_arrives_during_the_installation_is_seen(
    old: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    answer = old.answer

    def submitting(name: str, method: str, **given: Any) -> Any:
        old.jobs = [JOB] if method == "install" else old.jobs
        return answer(name, method, **given)

    monkeypatch.setattr(old, "answer", submitting)
    assert (old.run("up").exit_code, verbs(old)) == (2, ["install"] * 3)


@pytest.mark.parametrize("done", range(9))
def test_a_repeat_finishes_an_interrupted_upgrade(
    old: World, monkeypatch: pytest.MonkeyPatch, done: int
) -> None:
    answer = old.answer

    def interrupted(name: str, method: str, **given: Any) -> Any:
        if len(old.steps) >= done and method in ("install", "stop", "start"):
            raise KeyboardInterrupt
        return answer(name, method, **given)

    with monkeypatch.context() as patch:
        patch.setattr(old, "answer", interrupted)
        old.run("up")
    assert len(set(digests(old).values())) <= 1
    assert (old.run("up").exit_code, digests(old)) == (0, ALL_NEW)


@pytest.mark.parametrize("starts_at_boot", [False, True])
def test_a_host_that_was_off_follows_beside_the_jobs_of_the_others(old: World, starts_at_boot: bool) -> None:
    started = old.running.pop("m3")
    old.failing = {("m3", "open")}
    assert (old.run("up").exit_code, digests(old)) == (1, {"m1": "second", "m2": "second"})
    old.failing, old.jobs = set(), [JOB]
    if starts_at_boot:
        old.running["m3"] = started
    assert (old.run("up").exit_code, digests(old)) == (0, ALL_NEW)
    assert {step.split()[1] for step in old.steps} == {"m3"}


def test_most_hosts_are_asked_for_their_jobs_although_one_is_upgraded(old: World) -> None:
    old.running["m1"] = old.last_start["m1"] = old.running["m1"] | {"digest": "second"}
    old.jobs = [JOB]
    assert (old.run("up").exit_code, old.steps) == (2, [])


@pytest.mark.parametrize("step", ["open", "install", "prove"])
def test_no_peer_stops_if_a_running_one_would_stay_behind(old: World, step: str) -> None:
    old.failing = {("m2", step)}
    assert "the peer of m2 would stay behind" in old.run("up").stderr
    assert ("stop" in verbs(old), digests(old)) == (False, ALL_OLD)


@pytest.mark.parametrize("was_stopped", [False, True])
def test_all_peers_start_as_before_if_none_starts_with_the_new_release(
    old: World, monkeypatch: pytest.MonkeyPatch, was_stopped: bool
) -> None:
    answer = old.answer

    def refusing(name: str, method: str, **given: Any) -> Any:
        old.failing = {(name, "start")} if given.get("digest") == "second" else set()
        return answer(name, method, **given)

    monkeypatch.setattr(old, "answer", refusing)
    if was_stopped:
        old.running.clear()
    assert (old.run("up").exit_code, digests(old)) == (3, ALL_OLD)


def test_a_ring_that_does_not_answer_is_upgraded_only_after_down(
    old: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    def silent(*_: object) -> None:
        raise NoPeerReached("no peer reached")

    monkeypatch.setattr(upgrading, "JobClient", silent)
    assert (old.run("up").exit_code, old.steps) == (2, [])
    old.run("down")
    assert (old.run("up").exit_code, digests(old)) == (0, ALL_NEW)
