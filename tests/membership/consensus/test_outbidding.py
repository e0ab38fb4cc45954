"""What a proposer does when others are ahead of it, and what it must not do."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest

from membership.bounds import NodeId
from membership.consensus.config import LOCAL_REGISTER
from membership.consensus.effects import Abandoned
from membership.consensus.messages import Accept, Birth, Nack, Prepare
from membership.consensus.register import Ballot, Group, GroupPlace
from tests.membership.bench import KEY, Bench, Letter, acceptor, append, members, to


def test_who_stands_against_a_known_ballot_outbids_it_at_once() -> None:
    bench = Bench(3)
    bench.found(0, 1, 2)
    bench.sent.clear()
    known = Ballot(70, NodeId("n1"), 1)
    bench.perform(0, bench[0].lead(KEY, bench.now, above=known))
    prepared = [letter.message.ballot for letter in bench.sent if isinstance(letter.message, Prepare)]
    assert prepared
    assert min(prepared) > known


def always_outbid() -> tuple[Bench, set[Ballot]]:
    """Nodes of which nobody gets a promise, and the ballots at which they have asked for one."""
    bench = Bench(3, config=replace(LOCAL_REGISTER, outbids_max=3))
    bench.found(0, 1, 2)
    asked = set()

    def refused(letter: Letter) -> bool:
        prepare = letter.message
        if not isinstance(prepare, Prepare):
            return False
        asked.add(prepare.ballot)
        higher = Ballot(prepare.ballot.round + 5, NodeId("n9"), 1)
        nack = Nack(
            key=KEY,
            place=prepare.place,
            ballot=prepare.ballot,
            acceptor=acceptor(int(letter.to[1:])),
            promised=higher,
        )
        bench.letters.append(Letter(letter.to, letter.source, nack))
        return True

    bench.lost = refused
    bench.introduce(1, 0, 1, 2)
    return bench, asked


def test_a_proposer_that_is_always_outbid_gives_up_after_as_many_times_as_it_may() -> None:
    bench, asked = always_outbid()
    for number in (1, 2):  # the next time it begins to count anew
        proposal = bench.propose(1, append("a"))
        bench.advance(60.0)
        assert bench.hosts[1].told(Abandoned)[-1].proposals == (proposal,)
        assert len(asked) == 4 * number


def test_whoever_is_outbid_rests_twice_as_long_each_time_at_the_most() -> None:
    bench, _ = always_outbid()
    bench[1].proposers[KEY]._rng = Random(1)
    bench[1].proposers[KEY]._rng.random = lambda: 1.0  # type: ignore[method-assign]
    bench.propose(1, append("a"))
    rests = []
    for _ in range(3):
        bench.settle()
        rests.append(bench[1].next_deadline() - bench.now)
        bench.now = bench[1].next_deadline()
        bench.perform(1, bench[1].tick(bench.now))
    first = LOCAL_REGISTER.rest_s
    assert rests == [
        pytest.approx(min(rest, LOCAL_REGISTER.rest_max_s)) for rest in (first, 2 * first, 4 * first)
    ]


def test_a_group_with_one_born_member_is_not_left_although_help_for_the_others_is_lost() -> None:
    bench = Bench(5)
    bench.found(0, 1, 2)
    bench.lost = lambda letter: isinstance(letter.message, Birth) and letter.to != NodeId("n3")
    bench.perform(0, bench[0].seal(KEY, members(2, 3, 4), bench.now))
    bench.settle()
    for number in (0, 1):  # the group before has no majority any more
        bench.kill(number)
    bench.lost = lambda letter: letter.to in to(2, 4) and isinstance(letter.message, Accept | Birth)
    bench.propose(3, append("b"))
    bench.advance(2.0)
    assert bench[3].group(KEY) == Group(key=KEY, place=GroupPlace(0, 1), members=members(2, 3, 4))
    bench.lost = lambda _letter: False
    bench.advance(5.0)
    assert bench.log(4) == "b"
