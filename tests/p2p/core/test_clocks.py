"""Peers whose wall clocks are wrong, jump or go back, on whole peers in memory: nothing is lost by that."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from p2p.messages import files as f
from p2p.messages import jobs as q
from p2p.messages.entries import Entry
from tests.p2p.jobs.results.test_result_replicator import JOB, PLACES, SETTLED_S, Ended
from tests.p2p.memory_swarm import Asker, MemorySwarm

HOUR_S, DAY_S = 3600.0, 24 * 3600.0
TTL_S = 20.0  # so short that a test sees the end of it
LEFT_S = 80.0


@pytest.fixture
def ended(tmp_path: Path) -> Iterator[Ended]:
    """A job that has ended a while ago, whose result lives for an hour."""
    swarm = Ended(tmp_path, ttl_s=HOUR_S, left_s=LEFT_S)
    swarm.run(10.0)
    assert swarm.is_whole()
    yield swarm
    swarm.close()


def start_again(swarm: MemorySwarm, name: str, error_s: float) -> None:
    """Start a peer that is down, with a wall clock that is so far ahead."""
    swarm.clock_errors_s[name] = error_s
    others = [node.peer.swim.me.address for node in swarm.nodes.values()]
    swarm.add(name, join=others[:1])


@pytest.mark.slow
@pytest.mark.parametrize("error_s", [2 * HOUR_S, -3 * DAY_S])
def test_a_result_outlives_a_keeper_that_restarts_with_a_wrong_clock(ended: Ended, error_s: float) -> None:
    ended.crash("c")
    start_again(ended, "c", error_s)
    ended.run(SETTLED_S)
    assert ended.is_whole()
    ended.crash("e", wipe=True)  # the only other peer that held one of the parts
    assert ended.run(60, ended.is_whole)


@pytest.mark.slow
def test_a_result_outlives_a_power_cut_after_which_one_clock_is_wrong(ended: Ended) -> None:
    names, wrong = list(ended.nodes), "a"
    for name in names:
        ended.crash(name)
    for name in sorted(names, key=lambda name: name != wrong):  # it comes first, and alone
        start_again(ended, name, 3 * DAY_S if name == wrong else 0.0)
        ended.run(3.0)
    ended.run(10.0)
    assert ended.is_whole()
    ended.run(LEFT_S)
    assert [JOB in node.engine.parts.store.jobs for node in ended.nodes.values()] == [False] * len(names)


@pytest.mark.slow
def test_a_look_for_copies_goes_on_without_a_peer_that_does_not_answer(
    ended: Ended, monkeypatch: pytest.MonkeyPatch
) -> None:
    silent = ended.nodes["d"].engine
    monkeypatch.setattr(silent.parts.results, "hear", lambda *_: None)
    ended.crash("e", wipe=True)
    ended.run(60)
    held = [ended.holders(part) for part in range(len(PLACES))]
    assert len(held[PLACES.index(("c", "e"))]) == 2, held


def put(swarm: MemorySwarm, through: str, name: str, ttl_s: float) -> None:
    """Name an empty file, as a client whose own clock is at 0."""
    entry = Entry(name=name, version=1, file=name * 40, made_at_s=5.0, expires_at_s=5.0 + ttl_s)
    answer = Asker(swarm).ask(swarm.nodes[through], f.NameFile(number=1, entry=entry, replaces=False))
    assert answer.reason == ""


def known(swarm: MemorySwarm, name: str) -> set[str]:
    """Who serves a name."""
    return {peer for peer, node in swarm.nodes.items() if node.engine.parts.ring_files.catalogue.get(name)}


@pytest.mark.parametrize(("wrong", "error_s"), [("a", -2 * HOUR_S), ("a", 3 * DAY_S), ("b", 2 * HOUR_S)])
def test_a_file_lives_as_long_as_wanted_whatever_the_clock_of_the_peer_that_names_it(
    tmp_path: Path, wrong: str, error_s: float
) -> None:
    swarm = MemorySwarm(tmp_path)
    swarm.clock_errors_s[wrong] = error_s
    swarm.start("a", "b", "c")
    for through in "abc":
        put(swarm, through, through, TTL_S)
    swarm.run(TTL_S - 10.0)
    assert [known(swarm, name) for name in "abc"] == [{"a", "b", "c"}] * 3
    swarm.run(20.0)
    assert [known(swarm, name) for name in "abc"] == [set()] * 3
    swarm.close()


@pytest.mark.slow
def test_a_file_outlives_all_peers_restarts_with_clocks_that_jumped(tmp_path: Path) -> None:
    swarm = MemorySwarm(tmp_path)
    swarm.start("a", "b", "c")
    put(swarm, "a", "a", 2 * TTL_S)
    swarm.run(4.0)
    for name in "abc":
        swarm.crash(name)
    for name, error_s in (("a", 3 * DAY_S), ("b", -DAY_S), ("c", 0.0)):
        start_again(swarm, name, error_s)
    swarm.run(TTL_S)
    assert known(swarm, "a") == {"a", "b", "c"}
    swarm.run(TTL_S + 10.0)
    assert known(swarm, "a") == set()
    swarm.close()


@pytest.mark.slow
def test_ages_of_jobs_do_not_depend_on_the_clock_of_the_peer_that_is_asked(ended: Ended) -> None:
    ended.crash("d")
    start_again(ended, "d", 2 * HOUR_S)
    ended.run(SETTLED_S)
    ages = [Asker(ended).ask(node, q.AskJobs(number=1)).jobs[0].age_s for node in ended.nodes.values()]
    assert ages == pytest.approx([ages[0]] * len(ages), abs=1.0)
