"""Causes travel as codes. Records of 0.5 have only words, and keep their meaning in both directions."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import Struct, defstruct, msgpack
from msgspec.structs import fields

from mapreduce.engines.protocol.failures import NO_ROOM, NOT_HELD, blame_disk, is_for_lack_of_room
from mapreduce.engines.protocol.outcome import Failure
from mapreduce.errors import Cause
from p2p.extensions.each_and_launch.client.changes import without_upgrade_row
from p2p.messages.file_upkeep import NameKept
from p2p.reasons import restart_advice

WITH_CAUSES: list[tuple[Any, Cause]] = [
    (blame_disk(Failure(kind="UserCode", message="OSError: No space left on device")), Cause.NO_ROOM),
    (
        Failure(
            kind="EnvironmentFailed",
            message="a.txt: block 0 of 1 is on no running peer: its upload was interrupted",
            stated_cause=Cause.BLOCK_LOST,
        ),
        Cause.BLOCK_LOST,
    ),
    (Failure(kind="UserCode", message="KeyError: 'a'", stated_cause=Cause.OTHER), Cause.OTHER),
]


def as_in_0_5(kind: type[Struct]) -> type[Struct]:
    known = [(one.name, one.type) for one in fields(kind) if one.name != "stated_cause"]
    return defstruct(kind.__name__, known, array_like=True)


@pytest.mark.parametrize(("record", "cause"), WITH_CAUSES)
def test_a_record_that_a_peer_of_0_5_has_rewritten_keeps_its_cause(record: Any, cause: Cause) -> None:
    there = msgpack.decode(msgpack.encode(record), type=as_in_0_5(type(record)))
    back = msgpack.decode(msgpack.encode(there), type=type(record))
    assert back.stated_cause is Cause.UNSTATED
    assert back.cause is record.cause is cause


def test_a_stated_cause_overrules_the_words() -> None:
    quoted = Failure(kind="UserCode", message="ValueError: the peer's disk is full", stated_cause=Cause.OTHER)
    assert not is_for_lack_of_room(quoted)
    assert is_for_lack_of_room(Failure(kind="InputGone", message="reworded", stated_cause=Cause.NO_ROOM))


def test_a_cause_of_a_later_release_is_taken_for_any_other() -> None:
    later = msgpack.encode([1, "its claim has expired: try again", "not invented yet"])
    assert msgpack.decode(later, type=NameKept).cause is Cause.OTHER


def test_the_words_that_stored_failures_and_other_releases_rely_on_stay() -> None:
    assert NO_ROOM == "the peer's disk is full"
    assert NOT_HELD == "the output is not here any more"
    assert restart_advice("ab") == "; if the loss is permanent, run 'ringreduce restart ab'"


@pytest.mark.parametrize(
    "before", [[], [["failed", b"attach", "exit code 1"]], [["failed", b"attach", ""], b"x"]]
)
def test_attach_knows_the_row_for_older_clients_by_its_place(before: list[Any]) -> None:
    changes = [["changes", b"1"], ["changes", b"2"], b"content"]
    rows = [*before, ["failed", b"attach", "reworded"], *changes]
    assert list(without_upgrade_row(iter(rows))) == [*before, *changes]
    assert list(without_upgrade_row(iter(before))) == before
