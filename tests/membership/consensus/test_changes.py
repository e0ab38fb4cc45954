"""The changes that a proposer was given, by themselves."""

from __future__ import annotations

from dataclasses import replace

from membership.consensus.config import LOCAL_REGISTER
from membership.consensus.proposer import Changes
from membership.consensus.register import Record, derive
from tests.membership.bench import append, members

RECORD = Record(generation=0, epoch=0, members=members(0, 1, 2))


def apply(changes: Changes) -> tuple[bytes, list[int]]:
    """The payload after a round's changes, and the numbers of those that were too large."""
    record, dropped = changes.apply(RECORD, lambda record, change: derive(record, change, lambda _: False))
    return record.payload, [one.number for one in dropped]


def test_a_change_that_is_too_large_does_not_keep_those_behind_it_waiting() -> None:
    changes = Changes(replace(LOCAL_REGISTER, payload_bytes_max=3))
    for token in ("a", "large", "b"):
        changes.add(append(token))
    assert apply(changes) == (b"a b", [2])
    assert [(number, record.payload) for number, record in changes.finish()] == [(1, b"a"), (3, b"a b")]


def test_of_abandoned_changes_nothing_is_left() -> None:
    changes = Changes(replace(LOCAL_REGISTER, batch_max=1))
    for token in "ab":
        changes.add(append(token))
    apply(changes)
    assert changes.abandon() == ((1,), (2,))
    assert changes.abandon() == ((), ())
