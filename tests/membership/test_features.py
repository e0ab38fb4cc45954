"""What members say of their release, and which of them must be upgraded."""

from __future__ import annotations

import tomllib
from pathlib import Path

import pytest

from membership.features import LEVEL, RELEASE, level_of, release_of, said_of_us, upgrade_advice
from membership.view import Member, NodeId, Status


def member(name: str, level: object, status: Status = Status.ALIVE) -> Member:
    meta = () if level is None else (("level", str(level)), ("release", "9.9"))
    return Member(NodeId(name), f"host:{name}", status=status, meta=meta)


@pytest.mark.parametrize(
    ("level", "status", "is_named"),
    [
        (LEVEL - 1, Status.ALIVE, True),
        (LEVEL - 1, Status.SUSPECT, True),
        (LEVEL - 1, Status.DEAD, False),
        (LEVEL, Status.ALIVE, False),
        (LEVEL + 1, Status.ALIVE, False),
    ],
)
def test_only_a_living_older_member_must_be_upgraded(level: int, status: Status, is_named: bool) -> None:
    advice = upgrade_advice([member("a", LEVEL), member("b", level, status)])
    assert advice.startswith("peer host:b runs an earlier release: run 'ringreduce up'") is is_named
    assert bool(advice) is is_named


def test_the_advice_names_a_few_of_many_peers() -> None:
    assert "host:d and 2 more run" in upgrade_advice([member(name, 1) for name in "abcdef"])


@pytest.mark.parametrize("text", [None, "", "-1", "two", "1.5", "²"])
def test_a_member_that_names_no_level_has_the_lowest(text: str | None) -> None:
    assert level_of(member("a", text)) == 0


def test_peers_of_0_13_find_in_our_record_the_level_that_they_ask_for() -> None:
    me = Member(NodeId("a"), "host:1", meta=said_of_us())
    assert (release_of(me), level_of(me)) == (RELEASE, LEVEL)
    assert int(dict(me.meta)["level"]) > 32


def test_the_package_has_the_same_release() -> None:
    text = (Path(__file__).parents[2] / "pyproject.toml").read_text("utf-8")
    assert tomllib.loads(text)["project"]["version"] == RELEASE
