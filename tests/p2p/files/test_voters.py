"""A read sees every acknowledged put: who is a majority, and when fewer voters suffice."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from p2p.files.voters import SKEW_S, Voters, covers, has_majority
from p2p.messages.entries import VoterList


def voters_of(nodes: str, *, former: str = "", is_settled: bool = True) -> Voters:
    """Return the voters of peer a."""
    own = VoterList(epoch=len(nodes), nodes=tuple(nodes))
    voters = Voters("a", Mock(voters=own, partings=(), former=tuple(former)))
    voters.is_settled = is_settled
    return voters


@pytest.mark.parametrize(
    ("with_list", "restored", "expected"),
    [("abc", "", True), ("ab", "", False), ("abx", "", False), ("ab", "c", False), ("a", "bcd", True)],
)
def test_a_half_is_no_majority_and_a_restored_voter_helps_only_if_all_answer(
    with_list: str, restored: str, expected: bool
) -> None:
    lists = dict.fromkeys(with_list, voters_of("abcd").own) | dict.fromkeys(restored, voters_of("").own)
    assert has_majority("abcd", lists) == expected


@pytest.mark.parametrize(("answering", "founds"), [("ab", False), ("abc", True)])
def test_a_restored_peer_founds_no_list_without_most_of_its_former_voters(
    answering: str, founds: bool
) -> None:
    voters = voters_of("", former="abcd")
    assert (voters.deciding(dict.fromkeys(answering, voters.own)) is not None) == founds


def test_a_later_list_without_a_majority_stops_all_but_a_majority_that_agrees() -> None:
    voters = voters_of("abcd")
    lists = {"a": voters.own, "b": voters.own, "d": voters_of("defgh").own}
    assert voters.deciding(lists) is None
    assert voters.deciding(lists | {"c": voters.own}) == voters.own


@pytest.mark.parametrize(
    ("nodes", "left", "dead", "expected"),
    [
        ("ab", "", "b", True),
        ("ab", "", "", False),
        ("abc", "", "bc", False),
        ("abc", "bc", "", True),
        ("abc", "c", "b", True),
        ("bc", "", "b", False),
    ],
)
def test_only_a_settled_voter_with_the_latest_list_goes_on_without_a_majority(
    nodes: str, left: str, dead: str, expected: bool
) -> None:
    voters = voters_of(nodes)
    lists = {"a": voters.own}
    assert voters.goes_on_without(lists, left, dead) == expected
    assert not voters_of(nodes, is_settled=False).goes_on_without(lists, left, dead)
    assert not voters.goes_on_without(lists | {"x": voters_of("wxyz").own}, left, dead)


@pytest.mark.parametrize(
    ("was_alone", "shared_at_s", "last_s"),
    [(False, 500, 900 + SKEW_S), (True, 500, 500 - SKEW_S), (True, 900, 900)],
)
def test_a_parting_covers_only_the_entries_that_the_ring_had(
    was_alone: bool, shared_at_s: int, last_s: float
) -> None:
    parting = Mock(shared_at_s=shared_at_s, dropped_at_s=900)
    assert covers(parting, Mock(was_alone=was_alone, made_at_s=last_s))
    assert not covers(parting, Mock(was_alone=was_alone, made_at_s=last_s + 1))


def test_a_sole_voters_put_follows_its_latest_parting() -> None:
    voters = voters_of("a")
    voters.adopt(voters.own, [Mock(node="b", dropped_at_s=at_s) for at_s in (5, 9, 7)])
    assert (voters.time_of_put(1), voters.time_of_put(10)) == (9, 10)
