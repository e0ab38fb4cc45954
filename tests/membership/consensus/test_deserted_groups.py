"""Members of a group that hear at once that their leader is gone."""

from __future__ import annotations

from membership.bounds import NodeId
from membership.consensus.messages import AskHearing, Prepare
from tests.membership.bench import KEY, Bench, lead


def test_who_hears_that_the_leader_is_gone_begins_to_replace_it_in_that_moment() -> None:
    bench = Bench(3, is_led=lambda _key: True)
    bench.found(0, 1, 2)
    lead(bench, 0)
    bench.kill(0)
    bench.advance(0.3)
    bench.sent.clear()
    gone = {NodeId("n0")}
    for number in (1, 2):
        bench.perform(number, bench[number].observe(gone, 0, bench.now, gone))
    assert bench.sent  # nobody waits for the next tick
    bench.advance(2.0)
    assert any(isinstance(letter.message, Prepare) for letter in bench.sent)
    assert any(bench[number].proposers[KEY].leads for number in (1, 2) if KEY in bench[number].proposers)


def test_a_member_in_doubt_asks_every_other_one_and_not_itself() -> None:
    bench = Bench(3, is_led=lambda _key: True)
    bench.found(0, 1, 2)
    lead(bench, 0)
    bench.kill(0)
    bench.sent.clear()
    bench.advance(0.3)
    gone = {NodeId("n0")}
    bench.perform(1, bench[1].observe(gone, 0, bench.now, gone))
    asked = [letter.to for letter in bench.sent if isinstance(letter.message, AskHearing)]
    assert sorted(asked) == ["n0", "n2"]
