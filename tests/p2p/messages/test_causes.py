"""Causes travel as codes, and no decision reads the words."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import msgpack

from mapreduce.engines.protocol.failures import NO_ROOM, NOT_HELD, is_for_lack_of_room
from mapreduce.engines.protocol.outcome import Failure
from mapreduce.errors import Cause
from p2p.extensions.each_and_launch.client.changes import without_upgrade_row
from p2p.messages.file_upkeep import NameKept
from p2p.reasons import restart_advice


@pytest.mark.parametrize("rest", [[], ["", "", "", [], b"", ""]], ids=["no field", "an empty one"])
def test_a_stored_failure_without_a_cause_is_taken_for_any_other(rest: list[Any]) -> None:
    stored = msgpack.encode(["EnvironmentFailed", NO_ROOM, *rest])
    assert msgpack.decode(stored, type=Failure).cause is Cause.OTHER


def test_a_stated_cause_overrules_the_words() -> None:
    quoted = Failure(kind="UserCode", message="ValueError: the peer's disk is full", cause=Cause.OTHER)
    assert not is_for_lack_of_room(quoted)
    assert is_for_lack_of_room(Failure(kind="InputGone", message="reworded", cause=Cause.NO_ROOM))


def test_a_cause_of_a_later_release_is_taken_for_any_other() -> None:
    later = msgpack.encode([1, "its claim has expired: try again", "not invented yet"])
    assert msgpack.decode(later, type=NameKept).cause is Cause.OTHER


def test_the_words_that_stored_failures_and_other_releases_rely_on_stay() -> None:
    assert NOT_HELD == "the output is not here any more"
    assert restart_advice("ab") == "; if the loss is permanent, run 'ringreduce restart ab'"


@pytest.mark.parametrize(
    "before", [[], [["failed", b"attach", "exit code 1"]], [["failed", b"attach", ""], b"x"]]
)
def test_attach_drops_the_false_failure_of_stored_results_by_its_text(before: list[Any]) -> None:
    changes = [["changes", b"1"], ["changes", b"2"], b"content"]
    rows = [
        *before,
        ["failed", b"attach", "only ringreduce 0.7 or later brings the script's files home"],
        *changes,
    ]
    assert list(without_upgrade_row(iter(rows))) == [*before, *changes]
    assert list(without_upgrade_row(iter(before))) == before
