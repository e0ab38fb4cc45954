"""What a catalogue keeps for a while: entries, removals and claims, and what a corrected clock changes."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from p2p.files import catalogue as c
from p2p.files.catalogue import CLAIM_S, REMOVAL_KEPT_S, Catalogue
from p2p.messages.entries import Entry
from p2p.reasons import FileReason

FILES = tuple(digit * 40 for digit in "123")


def entry(name: str = "x", version: int = 1, file: str = "a" * 40, **more: object) -> Entry:
    return Entry(name=name, version=version, file=file, **more)  # type: ignore[arg-type]


def names(catalogue: Catalogue) -> list[str]:
    return [one.name for one in catalogue.entries()]


def test_a_list_of_names_is_always_the_present_one() -> None:
    catalogue = Catalogue([entry("b")])
    assert names(catalogue) == ["b"]
    catalogue.learn(entry("a", expires_at_s=50.0))
    assert names(catalogue) == ["a", "b"]
    catalogue.expire(50.0 + REMOVAL_KEPT_S)
    assert names(catalogue) == ["b"]
    assert [row.name for row in catalogue.rows("", 10)] == ["b"]


def test_a_clock_that_was_ahead_has_ended_nothing_when_it_is_corrected() -> None:
    removal = entry("y", file=FILES[0], is_removal=True, expires_at_s=90.0)
    catalogue = Catalogue([entry(expires_at_s=50.0), removal])
    catalogue.expire(60.0)
    assert names(catalogue) == []
    catalogue.expire(40.0)
    assert names(catalogue) == ["x"]
    assert catalogue.of_file("a" * 40) == catalogue.get("x")
    assert catalogue.of_file(FILES[0]) is None
    catalogue.expire(55.0)
    assert names(catalogue) == []


def test_a_removal_is_forgotten_when_its_own_time_is_over_and_what_never_ends_is_not() -> None:
    removal = entry("x", is_removal=True, expires_at_s=50.0)
    catalogue = Catalogue([removal, entry("y")])
    assert catalogue.expire(49.0) == []
    assert catalogue.expire(50.0) == [removal]
    assert catalogue.known("x") is None
    assert catalogue.state == Catalogue([entry("y")]).state


def test_who_gets_a_name_after_another_whose_time_ran_out_gets_a_higher_version() -> None:
    catalogue = Catalogue()
    assert catalogue.claim("x", "1", 0.0, replaces=False) == ("", 0)
    assert catalogue.claim("x", "2", 1.0, replaces=False) == ("busy", 1)
    assert catalogue.claim("x", "2", CLAIM_S, replaces=False) == ("", 1)  # the first may still write its own
    assert catalogue.claim("x", "3", 2 * CLAIM_S, replaces=False) == ("", 2)


def test_a_claim_holds_when_its_time_has_run_out_until_somebody_else_has_the_name() -> None:
    catalogue = Catalogue()
    catalogue.restore_claim("x", "1", 4, 0.0)
    assert catalogue.claim("x", "2", CLAIM_S - 1, replaces=False) == ("busy", 5)
    assert not catalogue.is_claimed_by("x", "2")
    assert not catalogue.is_claimed_by("y", "1")
    assert catalogue.is_claimed_by("x", "1")
    catalogue.claim("x", "2", CLAIM_S, replaces=False)
    assert not catalogue.is_claimed_by("x", "1")


def claims(catalogue: Catalogue, now: float) -> Iterator[tuple[str, str, int]]:
    return iter(sorted(catalogue.claims(now)))


def test_claims_that_have_run_out_are_dropped_when_a_later_entry_is_known() -> None:
    catalogue = Catalogue([entry("same", 1)])
    for name in ("behind", "same", "unknown"):
        catalogue.restore_claim(name, "1", 1, 0.0)
    catalogue.learn(entry("behind", 2))
    assert list(claims(catalogue, CLAIM_S - 1)) == [("behind", "1", 1), ("same", "1", 1), ("unknown", "1", 1)]
    assert {put for _, put, _ in claims(catalogue, CLAIM_S)} == {""}
    catalogue.drop_claims(CLAIM_S - 1)
    assert catalogue.is_claimed_by("behind", "1")
    catalogue.drop_claims(CLAIM_S)
    held = [name for name in ("behind", "same", "unknown") if catalogue.is_claimed_by(name, "1")]
    assert held == ["same", "unknown"]


def test_when_there_are_too_many_claims_one_that_has_run_out_makes_room(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(c, "MAX_CLAIMS", 2)
    catalogue = Catalogue()
    catalogue.claim("a", "1", 1.0, replaces=False)
    catalogue.claim("b", "1", 0.0, replaces=False)
    assert catalogue.claim("c", "1", CLAIM_S - 1, replaces=False) == ("full", 0)
    assert catalogue.claim("a", "1", 1.0, replaces=False) == ("", 0)  # it has its place
    assert catalogue.claim("c", "1", CLAIM_S, replaces=False) == ("", 0)
    assert [name for name in "abc" if catalogue.is_claimed_by(name, "1")] == ["a", "c"]


def test_a_put_that_releases_its_claim_and_retries_still_outranks_an_interrupted_put() -> None:
    catalogue = Catalogue()
    _, interrupted = catalogue.claim("x", "ff", 0.0, replaces=False)
    catalogue.claim("x", "11", CLAIM_S + 1, replaces=False)
    catalogue.unclaim("x", "11")
    assert not catalogue.is_claimed_by("x", "11")
    assert catalogue.claim("x", "11", CLAIM_S + 2, replaces=False) == (FileReason.NONE, interrupted + 1)
