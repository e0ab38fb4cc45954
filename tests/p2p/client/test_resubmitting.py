"""When a client gives a job up. The stories `disaster` and `rival` of the simulator run the whole path."""

from __future__ import annotations

from pathlib import Path
from typing import Any
from unittest.mock import MagicMock

import pytest

from mapreduce import Job, identity
from mapreduce.errors import KeptLost, TaskFailed
from mapreduce.packing.specs.options import with_defaults
from membership.features import said_of_us
from membership.view import Status
from p2p.client.contact import Contact
from p2p.client.job_client import JobUnknown
from p2p.client.resubmitting.resubmission import Resubmission
from p2p.client.resubmitting.rules import LossWatch, obstacle_of_job, obstacle_of_ring
from p2p.messages.keys import ALONE_META
from p2p.reasons import Condition
from p2p.transport import saved_ring
from p2p.transport.key_source import KeySource


def members(names: str, status: Status = Status.ALIVE) -> list[Any]:
    return [MagicMock(id=name, status=status, meta=said_of_us()) for name in names]


def view(condition: Condition, age_s: float = 1.0, keepers: str = "abc") -> Any:
    return MagicMock(condition=condition, age_s=age_s, members=tuple(keepers), uses_locks=False)


@pytest.mark.parametrize(("age_s", "ring", "grace_s"), [(1, "a", 10), (900, "a", 90), (900, "ad", 10)])
def test_a_long_job_waits_longer_unless_its_peers_are_replaced(age_s: int, ring: str, grace_s: int) -> None:
    watch = LossWatch()
    watch.see(view(Condition.NONE), members("abc"), -1.0)
    watch.see(view(Condition.QUORUM_LOST, age_s), members(ring), 0.0)
    assert not watch.has_lost_quorum(grace_s - 1)
    assert watch.has_lost_quorum(grace_s)


def test_one_of_two_peers_gets_the_time_to_continue_alone() -> None:
    watch = LossWatch()
    for now in (0.0, 30.0):
        watch.see(view(Condition.QUORUM_LOST, keepers="ab"), members("b", Status.SUSPECT), now)
    assert not watch.has_lost_quorum(31.0)


@pytest.mark.parametrize("options", [{"resubmit": False}, {"job_id": "a" * 32}, {"output": "ring:out"}])
def test_options_that_ask_for_one_run_are_obstacles(options: dict[str, object]) -> None:
    assert obstacle_of_job(Job(identity), with_defaults(options), [])


def test_a_single_attempt_and_inputs_on_peers_are_obstacles() -> None:
    assert not obstacle_of_job(Job(identity), with_defaults({}), [])
    assert "max_attempts=1" in obstacle_of_job(Job(identity, max_attempts=1), with_defaults({}), [])
    assert "peers:/logs" in obstacle_of_job(Job(identity), with_defaults({}), ["peers:/logs"])


def test_peers_that_wait_are_obstacles() -> None:
    assert not obstacle_of_ring(members("abc"))
    assert "--when-alone wait" in obstacle_of_ring([MagicMock(meta=((ALONE_META, "wait"),))])


@pytest.mark.guarantee
@pytest.mark.parametrize(("kind", "runs"), [(TaskFailed, 1), (KeptLost, 4), (JobUnknown, 11)])
def test_only_losses_are_repeated_and_not_for_ever(kind: type[Exception], runs: int) -> None:
    def fail(client: Any) -> None:
        client.submitted += "a"
        raise kind("no")

    client = MagicMock(contact=Contact(), submitted="")
    with pytest.raises(kind):
        Resubmission(with_defaults({}), print).run(client, fail)
    assert len(client.submitted) == runs


def test_only_a_client_of_a_saved_ring_follows_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def bring_up(address: str) -> None:
        host = saved_ring.SavedHost(name="host", address=address, is_up=True)
        saved_ring.store(saved_ring.SavedRing(hosts=[host]), tmp_path)

    monkeypatch.setattr(saved_ring, "in_use", set())
    monkeypatch.setattr(saved_ring, "_origins", {})
    bring_up("127.0.0.1:1")
    saved_ring.use(KeySource(directory=tmp_path, cluster=None, token=None))
    bring_up("127.0.0.1:2")
    assert saved_ring.rebuilt(["127.0.0.1:1"]) == ["127.0.0.1:2"]
    assert saved_ring.rebuilt(["127.0.0.1:3"]) == []


@pytest.mark.parametrize(("running", "lost", "runs"), [((), ["a"], 2), ((), [], 1), (("task",), ["a"], 1)])
def test_a_lost_upload_ends_a_job_only_when_it_is_idle(
    monkeypatch: pytest.MonkeyPatch, running: tuple[str, ...], lost: list[str], runs: int
) -> None:
    clock = MagicMock()
    monkeypatch.setattr(f"{Resubmission.__module__}.time", clock)
    monkeypatch.setattr(f"{Resubmission.__module__}._lacks_files", lambda _client, _names: bool(lost))
    news = view(Condition.NONE)
    news.running = running
    news.state.is_final = False

    def follow(client: Any) -> None:
        client.submitted += "a"
        if client.submitted == "a":
            for now in (0.0, 6.0):
                clock.monotonic.return_value = now
                client.on_view(client, news)

    client = MagicMock(contact=Contact(), submitted="")
    resubmission = Resubmission(with_defaults({}), print)
    resubmission.draft.uploads = ["a"]
    resubmission.run(client, follow)
    assert len(client.submitted) == runs


def test_a_quorum_that_returns_restarts_the_grace_period() -> None:
    watch = LossWatch()
    lost = Condition.QUORUM_LOST
    for now, condition in ((0, lost), (5, Condition.NONE), (20, lost), (25, lost)):
        watch.see(view(condition), members("abc"), now)
    assert (watch.has_lost_quorum(29), watch.has_lost_quorum(30)) == (False, True)


def test_a_lock_and_a_peer_are_remembered_when_later_news_lack_them() -> None:
    watch = LossWatch()
    locking = view(Condition.NONE)
    locking.uses_locks = True
    watch.see(locking, members("abc"), 0.0)
    watch.see(view(Condition.QUORUM_LOST), members("a"), 1.0)
    assert (watch.uses_locks, set(watch.members)) == (True, set("abc"))


@pytest.mark.parametrize(
    ("condition", "stages", "is_idle"),
    [
        (Condition.NONE, (), True),
        (Condition.NONE, ("map",), False),
        (Condition.QUORUM_LOST, (), False),
        (Condition.STALLED, ("map",), True),
    ],
)
def test_a_job_that_advances_or_lacks_its_quorum_is_not_idle(
    condition: Condition, stages: tuple[str, ...], is_idle: bool
) -> None:
    watch = LossWatch()
    watch.see(MagicMock(condition=condition, running=(), stages=()), [], 0.0)
    watch.see(MagicMock(condition=condition, running=(), stages=stages), [], 60.0)
    assert watch.is_idle(60.0) == is_idle


def test_one_step_with_a_single_attempt_or_one_waiting_peer_is_an_obstacle() -> None:
    steps = {"first": MagicMock(max_attempts=None), "second": MagicMock(max_attempts=1)}
    assert obstacle_of_job(MagicMock(steps=steps, max_attempts=4), with_defaults({}), [])
    assert obstacle_of_ring([*members("ab"), MagicMock(meta=((ALONE_META, "wait"),))])


def test_news_of_a_dead_peer_do_not_shorten_the_grace_period() -> None:
    watch = LossWatch()
    watch.see(view(Condition.NONE), members("abc"), -1.0)
    watch.see(view(Condition.QUORUM_LOST, 900), members("d", Status.DEAD), 0.0)
    assert not watch.has_lost_quorum(89)
