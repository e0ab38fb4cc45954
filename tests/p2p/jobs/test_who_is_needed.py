"""Whether a running job still needs a peer that is about to leave, and who hears that it does not."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from mapreduce.engines.ring.replicas.placement import DRAINING
from membership.bounds import NodeId
from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.register import Group, GroupPlace
from membership.view import Member, Status, View
from p2p.jobs.groups import DOUBT_S, NEWS_S, is_needed, next_members, tell_leavers
from p2p.messages.keys import DISK_META, JOB_KEY, LOCK_KEY

JOB = "0" * 32


def acceptor(name: str) -> AcceptorId:
    return AcceptorId(NodeId(name), "00" * 8)


class House:
    """Peer a leaves; it keeps one vote, with b and c."""

    def __init__(self, here: str = "abcde", leaving: str = "a", dead: str = "", status=Status.DEAD) -> None:
        self.view = View.of(
            Member(
                NodeId(name),
                f"{name}:1",
                status=status if name in dead else Status.ALIVE,
                meta=(*(((DRAINING, ""),) if name in leaving else ()), (DISK_META, "00" * 8)),
            )
            for name in here + dead
        )
        self.swim = SimpleNamespace(why=lambda _: (SimpleNamespace(at_s=0.0),))
        self.me = acceptor("a")
        self.absent_voters = tuple
        self.record = SimpleNamespace(terminal=False, members=tuple(map(acceptor, "abc")))
        self.key = JOB_KEY + JOB
        self.over: set[str] = set()
        self.gone: set[str] = set()
        self.plans: dict[str, Any] = {}
        self.known = Group(
            key=self.key, place=GroupPlace(0, 1), members=tuple(map(acceptor, "bcd")), settled=True
        )
        self.told: list[str] = []

    @property
    def acceptor(self) -> dict[str, Any]:
        return {self.key: SimpleNamespace(record=self.record, place=GroupPlace(0, 0))}

    def group(self, _key: str) -> Group:
        return self.known

    def member_ids(self) -> set[NodeId]:
        return {member.id for member in self.view.ring_members}

    def send(self, to: NodeId, message: Group) -> None:
        assert message is self.known
        self.told.append(to)

    def needs_me(self, drained_s: float = NEWS_S) -> bool:
        mine: Any = self
        lives: Any = SimpleNamespace(is_over=self.over.__contains__)
        table: Any = SimpleNamespace(is_gone=self.gone.__contains__, plan=self.plans.get)
        return is_needed(mine, table, mine, lives, drained_s, now=drained_s)


def test_who_keeps_a_running_job_is_needed_until_it_is_replaced() -> None:
    house = House()
    assert house.needs_me()
    house.record.members = tuple(map(acceptor, "bcd"))
    assert not house.needs_me()


@pytest.mark.parametrize("prefix", [JOB_KEY, LOCK_KEY])
def test_nobody_is_needed_for_a_job_that_is_over(prefix: str) -> None:
    for known in ("over", "gone"):
        house = House()
        house.key = prefix + JOB
        assert house.needs_me()
        getattr(house, known).add(JOB)
        assert not house.needs_me()
    house = House()
    house.record.terminal = True
    assert not house.needs_me()


def test_who_cannot_be_replaced_waits_only_until_others_that_leave_are_known() -> None:
    house = House(here="abc")
    assert house.needs_me(NEWS_S - 0.1)
    assert not house.needs_me(NEWS_S)
    assert House(here="abc", leaving="ab").needs_me()  # c goes on alone


@pytest.mark.parametrize(
    ("status", "at_first", "later"),
    [(Status.SUSPECT, True, True), (Status.DEAD, True, False), (Status.LEFT, False, False)],
)
def test_a_peer_waits_for_its_groups_majority_while_that_may_only_be_slow(status, at_first, later) -> None:
    house = House(here="ade", dead="bc", status=status)
    assert (house.needs_me(DOUBT_S - 0.1), house.needs_me(DOUBT_S)) == (at_first, later)
    assert House(here="abde", dead="c", status=status).needs_me(DOUBT_S)


def test_a_job_without_copies_has_one_keeper_and_the_next_one_too() -> None:
    house = House()
    group = Group(key=JOB_KEY + JOB, place=GroupPlace(0, 0), members=(acceptor("a"),))
    chosen = next_members(JOB, group, 1, house.view)
    assert chosen is not None
    assert len(chosen) == 1


def test_a_group_that_is_smaller_than_it_should_be_is_not_right() -> None:
    house = House(here="abcde", leaving="")
    assert not house.needs_me()
    house.plans[JOB] = SimpleNamespace(replicas=3)
    assert house.needs_me()


def test_peers_that_leave_hear_that_a_register_goes_on_without_them() -> None:
    def told(house: House, **about: Any) -> list[str]:
        house.known = replace(house.known, **about)
        mine: Any = house
        tell_leavers(mine, mine, house.key)
        return house.told

    assert told(House(leaving="ab")) == ["a"]
    assert told(House(leaving="ab"), settled=False) == []
    assert told(House(), place=GroupPlace(1, 0)) == ["a", "e"]  # perhaps one keeps the generation before


@pytest.mark.parametrize("status", [Status.SUSPECT, Status.DEAD])
@pytest.mark.parametrize(("here", "leaving", "dead"), [("a", "a", "bc"), ("ab", "a", "c"), ("ab", "ab", "c")])
def test_without_spare_peers_too_nobody_leaves_while_a_member_is_in_doubt(
    status, here, leaving, dead
) -> None:
    assert House(here, leaving, dead, status).needs_me()
