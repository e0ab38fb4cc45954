"""What members say of their release, and which of them must be upgraded."""

from __future__ import annotations

import tomllib
from pathlib import Path

import pytest

from membership.bounds import NodeId
from membership.features import LEVEL, RELEASE, level_of, release_of, said_of_us
from membership.view import Member


def member(name: str, level: object) -> Member:
    meta = () if level is None else (("level", str(level)), ("release", "9.9"))
    return Member(NodeId(name), f"host:{name}", meta=meta)


@pytest.mark.parametrize("text", [None, "", "-1", "two", "1.5", "²"])
def test_a_member_that_names_no_level_has_the_lowest(text: str | None) -> None:
    assert level_of(member("a", text)) == 0


def test_our_record_has_our_release_and_level() -> None:
    me = Member(NodeId("a"), "host:1", meta=said_of_us())
    assert (release_of(me), level_of(me)) == (RELEASE, LEVEL)


def test_the_package_has_the_same_release() -> None:
    text = (Path(__file__).parents[2] / "pyproject.toml").read_text("utf-8")
    assert tomllib.loads(text)["project"]["version"] == RELEASE
