"""By whose clock things expire: one peer's ring time, and what it remembers of it."""

from __future__ import annotations

import time
from collections.abc import Mapping
from pathlib import Path
from types import SimpleNamespace

import pytest

from membership.bounds import NodeId
from p2p.core.ring_clock import (
    ALONE_S,
    ANYHOW_S,
    COMPARE_EVERY_S,
    MAJORITY_AFTER_S,
    TOLERANCE_S,
    UNSURE_S,
    RingClock,
)
from p2p.messages.ring import ClockIs
from p2p.process import clock_file
from p2p.process.clock_file import ClockFile, clock_of

DAY_S = 24 * 3600.0
TIME_S = 1e9  # what a right clock shows at 0


def after(
    clock: RingClock,
    seconds: float,
    others: Mapping[str, float],
    *,
    sure: bool = False,
    has_data: bool = True,
) -> RingClock:
    """Let others say how far their clocks are ahead, and a while pass."""
    names = [NodeId(name) for name in others]
    for name, error_s in zip(names, others.values(), strict=True):
        clock.receive(ClockIs(time_s=TIME_S + error_s, is_sure=sure), name, 0.0)
    for now in (0.0, seconds):
        clock.look(names, now, is_joining=False, has_data=has_data)
    return clock


def error_s(clock: RingClock) -> float:
    return clock.at(0.0) - TIME_S


@pytest.mark.parametrize("others", [{"b": 0.0, "c": 1.0}, {"b": 0.0, "c": 0.0, "d": 0.0, "e": -9 * DAY_S}])
@pytest.mark.parametrize("own_s", [3 * DAY_S, -3 * DAY_S])
def test_the_clocks_of_the_majority_count(own_s: float, others: dict[str, float]) -> None:
    clock = after(RingClock(TIME_S + own_s, 0.0, others_known=len(others)), 4.0, others)
    assert clock.is_sure
    assert abs(error_s(clock)) <= 1.0


@pytest.mark.parametrize("errors_s", [(2 * DAY_S, 0.0), (0.0, 2 * DAY_S)])
def test_of_two_clocks_the_earlier_one_counts(errors_s: tuple[float, float]) -> None:
    clock = RingClock(TIME_S + errors_s[0], 0.0, others_known=1)
    assert error_s(after(clock, 4.0, {"b": errors_s[1]})) == 0.0


def test_one_peer_of_several_deletes_nothing_before_others_are_back() -> None:
    clock = after(RingClock(TIME_S + DAY_S, 0.0, others_known=2), 2 * MAJORITY_AFTER_S, {})
    assert not clock.is_sure
    assert clock.expires(100.0) == 0.0
    assert clock.moment(TIME_S) == 2 * MAJORITY_AFTER_S + UNSURE_S
    after(clock, 2 * MAJORITY_AFTER_S, {"b": 0.0})
    assert clock.is_sure
    assert error_s(clock) == 0.0


def test_a_peer_whose_others_never_come_back_goes_by_its_own_clock_in_the_end() -> None:
    assert after(RingClock(TIME_S, 0.0, others_known=2), ANYHOW_S, {}).is_sure


def test_a_single_peer_needs_nobody() -> None:
    assert after(RingClock(TIME_S, 0.0), 4.0, {}).is_sure


def test_a_peer_that_has_nothing_to_lose_takes_the_time_of_those_who_come() -> None:
    clock = after(RingClock(TIME_S - DAY_S, 0.0), 60.0, {}, has_data=False)
    assert not clock.is_sure
    assert error_s(after(clock, 60.0, {"b": 0.0, "c": 0.0}, has_data=False)) == 0.0


def test_a_clock_that_fell_behind_follows_the_sure_ones() -> None:
    clock = RingClock(TIME_S - 8 * 3600.0, 0.0, is_sure=True)
    assert error_s(after(clock, 4.0, {"b": 0.0, "c": 0.0})) == -8 * 3600.0  # unsure ones count for nothing
    assert error_s(after(clock, 4.0, {"b": 0.0, "c": 0.0}, sure=True)) == 0.0


@pytest.mark.parametrize("is_sure", [False, True])
@pytest.mark.parametrize("sent_at", [[10.0], [10.0, 10.0], [0.0, 10.0, 20.0]])
def test_messages_that_have_waited_do_not_set_the_time_back(sent_at: list[float], is_sure: bool) -> None:
    clock, other = RingClock(TIME_S, 0.0, others_known=1, is_sure=is_sure), NodeId("b")
    for number, at in enumerate(sent_at):
        now = 30.0 + number / 100
        clock.receive(ClockIs(time_s=TIME_S + at, is_sure=True), other, now)
        clock.look([other], now, is_joining=False, has_data=True)
        assert error_s(clock) == 0.0


def test_a_sure_clock_that_stays_behind_is_followed() -> None:
    clock, other = RingClock(TIME_S, 0.0, is_sure=True), NodeId("b")
    for now in (10.0, 11.0):
        clock.receive(ClockIs(time_s=TIME_S + now - 60.0, is_sure=True), other, now)
        clock.look([other], now, is_joining=False, has_data=True)
    assert error_s(clock) == -60.0


def test_silent_peers_are_not_waited_for() -> None:
    clock, silent = RingClock(TIME_S, 0.0), [NodeId("b")]
    asked = [len(clock.look(silent, now, is_joining=False, has_data=True)) for now in map(float, range(9))]
    assert clock.is_sure
    assert sum(asked) < 9


@pytest.mark.parametrize("has_booted", [False, True])
def test_a_peer_remembers_the_time_across_its_restart(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_booted: bool
) -> None:
    boot, wall_s = "1", TIME_S - DAY_S  # a clock that is a day behind the ring's
    monkeypatch.setattr(clock_file, "boot_id", lambda: boot)
    monkeypatch.setattr(time, "time", lambda: wall_s)
    monkeypatch.setattr(time, "monotonic", lambda: 0.0)
    lines: list[str] = []
    ClockFile(tmp_path, RingClock(TIME_S, 0.0, is_sure=True), lines.append).tick(0.0)
    if has_booted:
        boot = "2"
    else:
        wall_s += 5 * DAY_S  # it was set meanwhile
    clock = clock_of(tmp_path, others_known=0)
    assert error_s(clock) == 0.0
    assert clock.is_sure is not has_booted
    assert lines == []


@pytest.mark.parametrize("text", ["", "{}", "[" * 10_000, '{"format": 2}', '{"format": 1, "boot": 7}'])
def test_a_note_that_is_not_understood_is_none(tmp_path: Path, text: str) -> None:
    (tmp_path / "clock.json").write_text(text)
    assert not clock_of(tmp_path, others_known=0).is_sure


@pytest.mark.parametrize("is_sure", [False, True])
def test_a_jump_of_the_wall_clock_just_before_a_power_cut_does_not_move_ring_time(
    tmp_path, monkeypatch, is_sure
):
    def at(now, wall_s, boot):
        monkeypatch.setattr(clock_file, "time", SimpleNamespace(monotonic=lambda: now, time=lambda: wall_s))
        monkeypatch.setattr(clock_file, "boot_id", lambda: boot)
        return now

    at(10.0, 5_000.0, "first")
    file = clock_file.ClockFile(tmp_path, RingClock(5_000.0, 10.0, is_sure=is_sure), pytest.fail)
    file.tick(10.0)
    file.tick(at(11.0, 9_001.0, "first"))
    now = at(2.0, 9_020.0, "second")
    clock = clock_file.clock_of(tmp_path, others_known=2)
    assert (clock.at(now), clock.is_sure) == (5_020.0, False)


@pytest.mark.parametrize(("others", "wait_s"), [("b", ANYHOW_S), ("bc", MAJORITY_AFTER_S), ("bcd", ALONE_S)])
def test_a_majority_of_clocks_waits_for_the_rest_and_a_half_is_none(others: str, wait_s: float) -> None:
    clock = RingClock(TIME_S, 0.0, others_known=3)
    assert not after(clock, wait_s - 1, dict.fromkeys(others, 0.0)).is_sure
    assert after(clock, wait_s, dict.fromkeys(others, 0.0)).is_sure


@pytest.mark.parametrize(("others", "is_joining"), [([], True), ([NodeId("b")], False)])
def test_a_clock_stays_unsure_while_a_seed_or_a_peer_may_answer(
    others: list[NodeId], is_joining: bool
) -> None:
    clock = RingClock(TIME_S, 0.0)
    clock.look(others, ALONE_S, is_joining=is_joining, has_data=True)
    assert not clock.is_sure


def test_one_sure_clock_outweighs_all_unsure_ones() -> None:
    clock = after(RingClock(TIME_S - DAY_S, 0.0, others_known=4), 0.0, {"b": -DAY_S})
    clock.receive(ClockIs(time_s=TIME_S, is_sure=True), NodeId("c"), 0.0)
    told = clock.look([NodeId("b"), NodeId("c")], 0.0, is_joining=False, has_data=False)
    assert told == [(name, ClockIs(time_s=TIME_S, is_sure=True)) for name in "bc"]


def test_an_unsure_peer_passes_on_its_own_clock_so_that_none_counts_twice() -> None:
    clock = after(RingClock(TIME_S + DAY_S, 0.0, others_known=4), 0.0, {"b": 0.0})
    replies = clock.receive(ClockIs(time_s=TIME_S, is_sure=False, asks=True), NodeId("c"), 0.0)
    assert replies == [("c", ClockIs(time_s=TIME_S + DAY_S, is_sure=False))]


@pytest.mark.parametrize("others", [{"b": DAY_S}, {"b": 1 - TOLERANCE_S}])
def test_a_sure_clock_ignores_one_that_is_ahead_and_a_small_difference(others: dict[str, float]) -> None:
    assert error_s(after(RingClock(TIME_S, 0.0, is_sure=True), 1.0, others, sure=True)) == 0.0


def test_a_sure_clock_is_compared_with_each_other_in_turn() -> None:
    clock = after(RingClock(TIME_S, 0.0, is_sure=True), 0.0, {"b": 0.0, "c": 0.0}, sure=True)
    looks = [
        clock.look("bc", turn * COMPARE_EVERY_S, is_joining=False, has_data=True) for turn in (1, 1.5, 2)
    ]
    assert [[name for name, message in sent if message.asks] for sent in looks] == [["b"], [], ["c"]]
