"""The answers to a round, and which group a proposer goes back to when its members know of no record."""

from __future__ import annotations

from membership.bounds import NodeId
from membership.consensus.messages import Accept, Birth, Promise, Unborn
from membership.consensus.proposer import Succession
from membership.consensus.register import NO_BALLOT, Ballot, Group, GroupPlace, Record
from membership.consensus.tally import Tally
from tests.membership.bench import KEY, acceptor, members

PLACE = GroupPlace(0, 1)
BALLOTS = tuple(Ballot(number, NodeId("n0"), 1) for number in range(1, 4))


def group(epoch: int, *numbers: int) -> Group:
    return Group(key=KEY, place=GroupPlace(0, epoch), members=members(*numbers))


def tally() -> Tally:
    return Tally(members(0, 1, 2), 0.0, interval_s=1.0, interval_max_s=4.0)


def promise(number: int, accepted: Ballot, payload: bytes = b"") -> Promise:
    record = Record(generation=0, epoch=1, members=members(0, 1, 2), payload=payload)
    return Promise(
        key=KEY,
        place=PLACE,
        ballot=BALLOTS[2],
        acceptor=acceptor(number),
        accepted=accepted,
        record=record,
    )


def unborn(number: int, earlier: Group | None = None) -> Unborn:
    return Unborn(key=KEY, place=PLACE, acceptor=acceptor(number), earlier=earlier)


def test_the_unborn_are_helped_once_with_what_was_accepted_highest() -> None:
    round_ = tally()
    round_.is_unborn(unborn(2))
    assert round_.help_the_unborn() == []  # nobody has told of a record yet
    for number, ballot in ((0, BALLOTS[1]), (1, BALLOTS[0])):
        round_.votes[acceptor(number)] = promise(number, ballot, f"{number}".encode())
    (letter,) = round_.help_the_unborn()
    assert isinstance(letter.message, Accept)
    assert (letter.to, letter.message.ballot, letter.message.record.payload) == ("n2", BALLOTS[1], b"0")
    assert round_.help_the_unborn() == []


def test_without_an_accepted_record_the_unborn_are_given_the_one_of_the_birth() -> None:
    round_ = tally()
    round_.is_unborn(unborn(2))
    round_.votes[acceptor(0)] = promise(0, NO_BALLOT)
    (letter,) = round_.help_the_unborn()
    assert isinstance(letter.message, Birth)


def test_that_nobody_has_answered_does_not_say_that_all_are_unborn() -> None:
    round_ = tally()
    assert not round_.all_unborn
    round_.is_unborn(unborn(2))
    assert round_.all_unborn


def test_only_who_was_helped_is_born_by_our_doing_and_only_once() -> None:
    round_ = tally()
    round_.is_unborn(unborn(2))
    round_.votes[acceptor(0)] = promise(0, NO_BALLOT)
    assert not round_.is_born(acceptor(1))
    round_.help_the_unborn()
    assert round_.is_born(acceptor(2))
    assert not round_.is_born(acceptor(2))


def test_of_the_earlier_groups_that_are_heard_of_the_latest_is_remembered() -> None:
    round_ = tally()
    for earlier in (group(2, 0), None, group(3, 1), group(1, 2)):
        round_.is_unborn(unborn(1, earlier))
    assert round_.earlier == group(3, 1)


def test_the_way_back_leads_to_the_latest_group_before_whoever_knew_of_it() -> None:
    groups = Succession(group(3, 3, 4, 5), group(1, 0, 1, 2))
    assert groups.before(None) == group(1, 0, 1, 2)
    assert groups.before(group(2, 1, 2, 3)) == group(2, 1, 2, 3)
    assert groups.before(group(0, 0, 1, 2)) == group(1, 0, 1, 2)
    assert groups.before(group(3, 3, 4, 5)) == group(1, 0, 1, 2)  # the present one is no way back


def test_requests_are_sent_again_less_and_less_often() -> None:
    round_ = tally()
    moments = []
    for _ in range(4):
        moments.append(round_.resend_at)
        round_.postpone(round_.resend_at)
    assert moments == [1.0, 3.0, 7.0, 11.0]
