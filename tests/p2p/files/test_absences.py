"""Which absent peers are awaited, and for how long."""

from __future__ import annotations

import pytest

from membership.bounds import NodeId
from membership.view import Member, Status, View
from p2p.files.absences import REJOIN_S, REPAIR_AFTER_META, Absences, Returning

WAIT_S = 100


class Observer:
    """Peer a, which starts at 0 and remembers b, c, d and t. Only t does not ask to be awaited."""

    def __init__(self, present: str = "abcdt") -> None:
        self.absences = Absences(member("a", is_up=True), list(map(NodeId, "abcdt")), {}, 0.0)
        self.seen: set[str] = set()
        self.awaits(0.0, present)

    def awaits(self, now: float, present: str, silent: str = "", unreported: str = "") -> str:
        up = present + silent + unreported
        self.seen.update(up)
        members = [member(name, is_up=name in up) for name in self.seen]
        view = View.of(members, silent=frozenset(map(NodeId, silent)))
        self.absences.update(view, list(map(NodeId, present)), now)
        return "".join(sorted(self.absences.awaited))


def member(name: str, *, is_up: bool) -> Member:
    meta = () if name == "t" else ((REPAIR_AFTER_META, str(WAIT_S)),)
    return Member(NodeId(name), f"{name}:1", status=Status.ALIVE if is_up else Status.DEAD, meta=meta)


def test_a_peer_is_awaited_for_its_time_from_when_it_falls_silent() -> None:
    observer = Observer()
    assert observer.awaits(10, "abct", silent="d") == "d"
    assert observer.awaits(15, "abct") == "d"
    assert observer.absences.next_deadline() == 10 + WAIT_S
    assert observer.awaits(10 + WAIT_S, "abct") == ""


def test_a_peer_that_does_not_ask_for_it_is_not_awaited() -> None:
    assert Observer().awaits(10, "abcd") == ""


def test_the_wait_lasts_until_the_report_and_the_next_absence_gets_its_own() -> None:
    observer = Observer()
    observer.awaits(10, "abct")
    assert observer.awaits(20, "abct", unreported="d") == "d"
    assert observer.awaits(21, "abcdt") == ""
    assert observer.awaits(22, "abdt") == "c"


def test_a_second_absence_ends_the_wait_once_it_is_certain() -> None:
    for present, second in (("abt", "c"), ("abc", "t")):
        observer = Observer()
        observer.awaits(10, "abct")
        assert "d" in observer.awaits(20, present, silent=second)
        assert observer.awaits(25, present) == ""


def test_a_peer_that_was_lost_long_ago_makes_no_second_absence() -> None:
    observer = Observer()
    observer.awaits(10, "abct")
    assert observer.awaits(10 * WAIT_S, "abt") == "c"


def test_a_new_peer_ends_the_wait() -> None:
    observer = Observer()
    observer.awaits(10, "abct")
    assert observer.awaits(20, "abctn") == ""


def test_after_a_cut_the_first_peer_to_return_is_not_sent_the_copies_of_the_others() -> None:
    observer = Observer()
    assert observer.awaits(10, "a") == ""
    assert observer.awaits(25, "ab") == "cd"
    assert observer.awaits(25 + REJOIN_S, "ab") == ""


def test_after_a_power_cut_all_peers_get_time_to_boot() -> None:
    observer = Observer("a")
    assert observer.awaits(30, "ab") == "cdt"
    assert observer.awaits(60, "abt") == "cd"
    assert observer.awaits(WAIT_S, "abt") == ""


def test_a_peer_that_keeps_crashing_before_its_report_earns_no_new_wait() -> None:
    observer = Observer()
    observer.awaits(10, "abct")
    observer.awaits(200, "abct", unreported="d")
    assert observer.awaits(200 + REJOIN_S, "abct") == ""


def test_a_peer_is_not_awaited_once_another_has_its_address() -> None:
    absences = Observer().absences
    others = [*(member(name, is_up=True) for name in "abct"), Member(NodeId("n"), "d:1")]
    present = [one.id for one in others]
    absences.update(View.of([*others, member("d", is_up=True)]), [*present, NodeId("d")], 10.0)
    absences.update(View.of([*others, member("d", is_up=False)]), present, 11.0)
    assert not absences.awaited


def test_a_long_wait_outlasts_the_peers_record() -> None:
    absences = Observer().absences
    others = [member(name, is_up=True) for name in "abct"]
    present = [one.id for one in others]
    dead = Member(NodeId("d"), "d:1", status=Status.DEAD, meta=((REPAIR_AFTER_META, "200000"),))
    absences.update(View.of([*others, dead]), present, 10.0)
    absences.update(View.of(others), present, 100_000.0)
    assert absences.awaited == {"d": 200_010.0}


@pytest.mark.parametrize("up_s", [REJOIN_S, WAIT_S - 1, WAIT_S, 10 * WAIT_S])
def test_a_peer_that_never_reports_earns_no_new_wait_however_long_it_was_up(up_s: float) -> None:
    observer = Observer()
    observer.awaits(10, "abct")
    assert observer.awaits(200, "abct", unreported="d") == "d"
    assert observer.awaits(200 + up_s, "abct", unreported="d") == ""
    assert observer.awaits(200 + up_s, "abct") == ""


def test_a_return_without_a_report_neither_shortens_nor_extends_the_wait() -> None:
    observer = Observer()
    observer.awaits(10, "abct")
    observer.awaits(20, "abct", unreported="d")
    assert observer.absences.awaited == {"d": 10 + WAIT_S}


def test_a_new_peer_ends_the_wait_for_a_silent_peer_but_not_for_a_report() -> None:
    observer = Observer()
    assert observer.awaits(10, "abt", silent="c", unreported="d") == "cd"
    assert observer.awaits(20, "abtn", silent="c", unreported="d") == "d"


def test_a_peer_is_new_only_once() -> None:
    observer = Observer("abcdtn")
    observer.awaits(10, "abcdt")
    observer.awaits(500, "abct")
    assert observer.awaits(510, "abctn") == "d"


def test_a_second_absence_does_not_end_the_wait_of_jobs() -> None:
    observer = Observer()
    observer.awaits(10, "abct")
    observer.awaits(20, "abt")
    assert observer.absences.awaited_by_jobs == {"d": 10 + WAIT_S, "c": 20 + WAIT_S}


def test_after_a_long_outage_each_return_renews_the_wait_of_jobs() -> None:
    observer = Observer()
    observer.awaits(10, "a")
    observer.awaits(5_000, "a")
    assert not observer.absences.awaited_by_jobs
    observer.awaits(6_000, "ab")
    observer.awaits(6_090, "abc")
    assert observer.absences.awaited_by_jobs == {"d": 6_090 + WAIT_S}


def test_a_later_reboot_does_not_renew_the_wait_for_a_lost_peer() -> None:
    observer = Observer()
    observer.awaits(10, "abct")
    observer.awaits(10 + WAIT_S, "abt")
    observer.awaits(20 + WAIT_S, "abct")
    assert not observer.absences.awaited_by_jobs


def test_a_new_peer_ends_the_wait_of_jobs_but_a_holder_may_return_until_it_is_forgotten() -> None:
    observer = Observer()
    observer.awaits(10, "ab")
    observer.awaits(20, "abn")
    observer.awaits(30, "abcn")
    assert not observer.absences.awaited_by_jobs
    assert set(observer.absences.returning.ends) == {"d"}
    observer.absences.give_up(View.of([]))
    assert not observer.absences.returning.ends


def test_a_job_does_not_wait_for_a_peer_that_went_before_it_began() -> None:
    observer = Observer()
    observer.awaits(10, "abct")
    observer.awaits(30, "abt")
    assert set(observer.absences.returning.gone_after(20, 0)) == {"c"}


def test_after_a_restart_older_jobs_still_wait_for_a_peer_that_the_voters_have_dropped() -> None:
    returning = Returning([], {NodeId("d"): 7_000.0}, 0.0)
    returning.update([], lambda _node: WAIT_S, 0.0)
    assert returning.gone_after(0.0, 6_000.0) == {"d": WAIT_S}
    assert not returning.gone_after(0.0, 8_000.0)


@pytest.mark.parametrize("mover", ["c", "n"], ids=["remembered", "joined later"])
def test_a_known_peer_that_reboots_with_an_absent_ones_address_does_not_replace_it(mover: str) -> None:
    observer = Observer("abdn")
    observer.awaits(10, "ab")
    back = [member("a", is_up=True), member("b", is_up=True), Member(NodeId(mover), "d:1")]
    observer.absences.update(View.of([*back, member("d", is_up=False)]), [one.id for one in back], 20.0)
    assert "d" in observer.absences.awaited_by_jobs


def test_three_absent_peers_may_hide_a_job_until_they_are_replaced() -> None:
    observer = Observer()
    for now, present, may_hide in [(10, "ab", False), (11, "a", True), (1e5, "a", True), (2e5, "an", False)]:
        observer.awaits(now, present)
        assert observer.absences.returning.may_hide_jobs == may_hide
