"""How a coordinator ends a naming that few answer, that is in another's way, or that nobody can write."""

from __future__ import annotations

import random
from itertools import count
from typing import Any

import pytest

from membership.bounds import NodeId
from p2p.files import naming
from p2p.files.naming import PAUSE_S, ROUND_LIMIT_S, Named, Namings, Step, Told
from p2p.messages.entries import Entry
from p2p.messages.file_upkeep import KeepName, NameClaimed, NameKept, UnclaimName
from p2p.reasons import FileReason
from p2p.transport.interface import Connection

PEERS = tuple(map(NodeId, "abc"))
CLIENT = (Connection(), 1)
GRANTED, BUSY, DISK = ("", "busy", "disk")


def put(digit: str = "1") -> Entry:
    return Entry(name="x", version=0, file=digit * 40)


def begun(*peers: NodeId) -> Namings:
    namings = Namings(random.Random(1), count(1).__next__)
    namings.begin(put(), False, CLIENT, peers or PEERS, 0.0)
    return namings


def answered(namings: Namings, *reasons: str, number: int = 1, now: float = 0.1) -> list[Step]:
    """Peers answer a claim; returns what comes of the last answer."""
    steps: list[Step] = []
    for node, reason in zip(PEERS, reasons, strict=False):
        assert steps == []
        steps = namings.on_claimed(
            NameClaimed(number=number, version=0, reason=FileReason(reason)), node, now
        )
    return steps


def ends(steps: list[Step]) -> list[FileReason]:
    return [step.reason for step in steps if isinstance(step, Named)]


def messages(steps: list[Step], kind: type[Any]) -> list[NodeId]:
    return [step.to for step in steps if isinstance(step, Told) and isinstance(step.message, kind)]


def test_where_nobody_is_no_name_is_given() -> None:
    namings = Namings(random.Random(1), count(1).__next__)
    assert ends(namings.begin(put(), False, CLIENT, (), 0.0)) == [FileReason.QUORUM]


def test_a_coordinator_with_too_much_in_hand_says_so(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(naming, "MAX_NAMINGS", 1)
    namings = begun()
    assert ends(namings.begin(put("2"), False, CLIENT, PEERS, 0.0)) == [FileReason.BUSY]
    answered(namings, DISK, DISK, DISK)
    assert messages(namings.begin(put("2"), False, CLIENT, PEERS, 0.2), object) == list(PEERS)


def test_where_most_cannot_write_to_their_disks_no_name_is_given() -> None:
    steps = answered(begun(), GRANTED, DISK, DISK)
    assert messages(steps, UnclaimName) == [PEERS[0]]
    assert ends(steps) == [FileReason.DISK]


def test_one_that_is_in_the_way_or_cannot_write_does_not_keep_a_majority_from_giving_the_name() -> None:
    for reason in (BUSY, DISK):
        namings = begun()
        assert messages(answered(namings, reason, GRANTED, GRANTED), KeepName) == list(PEERS)
        assert namings.on_kept(NameKept(number=1), PEERS[0], 0.2) == []
        assert ends(namings.on_kept(NameKept(number=1), PEERS[1], 0.2)) == [FileReason.NONE]
        assert namings.next_deadline() == float("inf")


def test_a_busy_name_is_claimed_again_after_a_pause_at_those_who_are_here_then() -> None:
    namings = begun()
    steps = answered(namings, GRANTED, BUSY, BUSY)
    assert messages(steps, UnclaimName) == [PEERS[0]]
    assert ends(steps) == []
    due = namings.next_deadline()
    assert 0.1 + 0.5 * PAUSE_S <= due <= 0.1 + 1.5 * PAUSE_S
    assert namings.peer_is_gone(PEERS[0], 0.15) == []
    assert namings.tick(PEERS[1:], due - 0.01) == []
    assert messages(namings.tick(PEERS[1:], due), object) == list(PEERS[1:])
    assert namings.next_deadline() == due + ROUND_LIMIT_S


def test_an_entry_that_a_minority_has_kept_is_no_name_when_the_others_are_silent() -> None:
    namings = begun()
    answered(namings, BUSY, GRANTED, GRANTED, now=1.0)
    assert namings.next_deadline() == 1.0 + ROUND_LIMIT_S
    assert namings.on_kept(NameKept(number=1), PEERS[0], 1.1) == []
    assert namings.on_kept(NameKept(number=2), PEERS[1], 1.1) == []
    assert ends(namings.tick(PEERS, 1.0 + ROUND_LIMIT_S)) == [FileReason.QUORUM]


def test_all_namings_end_whose_time_is_over_or_that_waited_for_the_same_peer() -> None:
    for last in (False, True):
        namings = begun()
        namings.begin(put("2"), False, CLIENT, PEERS, 0.0)
        if last:
            for number in (1, 2):
                assert answered(namings, GRANTED, GRANTED, number=number) == []
            steps = namings.peer_is_gone(PEERS[2], 0.2)
            assert len(messages(steps, KeepName)) == 2 * len(PEERS)
        else:
            assert ends(namings.tick(PEERS, ROUND_LIMIT_S)) == [FileReason.QUORUM] * 2


def test_all_namings_that_were_in_each_others_way_are_tried_again() -> None:
    namings = begun()
    namings.begin(put("2"), False, CLIENT, PEERS, 0.0)
    for number in (1, 2):
        assert ends(answered(namings, BUSY, BUSY, BUSY, number=number)) == []
    assert len(messages(namings.tick(PEERS, 1.0), object)) == 2 * len(PEERS)


def test_a_file_that_only_a_minority_knows_neither_refuses_nor_admits_a_put() -> None:
    namings = begun()
    steps = answered(namings, "exists", GRANTED, GRANTED)  # the two may have this put's own entry
    assert (ends(steps), messages(steps, KeepName)) == ([], [])
    namings.tick(PEERS, 1.0)
    assert messages(answered(namings, GRANTED, GRANTED, GRANTED, number=2, now=1.1), KeepName) == list(PEERS)


def test_a_name_that_nobody_grants_is_refused_if_one_peer_has_its_file() -> None:
    assert ends(answered(begun(), "exists", BUSY, BUSY)) == [FileReason.EXISTS]


def test_one_peers_file_proves_nothing_while_the_majority_is_silent() -> None:
    namings = begun()
    answered(namings, "exists")
    assert ends(namings.tick(PEERS, ROUND_LIMIT_S)) == [FileReason.QUORUM]
