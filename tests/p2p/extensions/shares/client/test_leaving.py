"""Which changes can be taken back when a pool leaves the ring."""

from __future__ import annotations

import pytest

from p2p.extensions.shares.client.ledger import Ledger, Version
from p2p.extensions.shares.client.ring_share import LostCalls
from p2p.messages.shares import ABSENT, FOLDER, Author, Writer

WHOLE, LOST, HALF = 1, 2, 3  # batches: one has ended, one has no outcome, and one has that of its first call
LOST_CALLS = LostCalls({LOST: 0, HALF: 1})


def author(batch: int, call: int | None = None) -> Author:
    return Author(Writer("job", 0, batch, 1, batch), call)


def doubts(*changes: tuple[list[Author], bool], state: str = "") -> list[str]:
    """Each change has its possible authors, and says whether it uses the file that it has found."""
    ledger = Ledger()
    base = ABSENT
    for number, (authors, uses_base) in enumerate(changes):
        new = state or f"state {number}"
        ledger.record(
            "a", Version(base=base, state=new, site=1, authors=frozenset(authors), uses_base=uses_base)
        )
        base = new
    return sorted(set(LOST_CALLS.doubtful_paths(ledger)))


@pytest.mark.parametrize(
    ("authors", "is_taken_back", "is_doubtful"),
    [
        pytest.param([author(WHOLE, 0)], False, False, id="a finished call"),
        pytest.param([author(HALF, 0)], False, False, id="a finished call before a lost one"),
        pytest.param([author(HALF, 1)], True, False, id="a lost call"),
        pytest.param([author(LOST)], True, False, id="a subprocess of lost calls only"),
        pytest.param([author(LOST), author(WHOLE)], False, True, id="a subprocess of either"),
        pytest.param([author(HALF)], False, True, id="a subprocess of either, within a batch"),
        pytest.param([], False, False, id="a worker at its exit"),
    ],
)
def test_a_change_goes_only_if_all_its_possible_authors_are_lost(
    authors: list[Author], is_taken_back: bool, is_doubtful: bool
) -> None:
    version = Version(base=ABSENT, state="new", site=1, authors=frozenset(authors))
    assert LOST_CALLS.have_made(version) == is_taken_back
    assert doubts((authors, False)) == (["a"] if is_doubtful else [])


@pytest.mark.parametrize("uses_base", [False, True])
def test_a_lost_change_is_doubtful_if_a_finished_call_has_built_on_it(uses_base: bool) -> None:
    assert bool(doubts(([author(LOST, 0)], False), ([author(WHOLE, 0)], uses_base))) == uses_base


def test_a_lost_change_on_top_of_a_finished_one_is_no_doubt() -> None:
    assert not doubts(([author(WHOLE, 0)], False), ([author(LOST, 0)], True))


def test_a_lost_change_is_doubtful_also_after_it_has_left_the_history() -> None:
    later = [([author(WHOLE, call)], True) for call in range(40)]
    assert doubts(([author(LOST, 0)], False), *later)


def test_a_file_that_a_worker_holds_open_is_not_taken_for_that_of_the_batch_that_brings_it() -> None:
    ledger = Ledger()
    version = Version(base=ABSENT, state="lines", site=1, authors=frozenset([author(LOST)]))
    ledger.record("journal", version)
    lost = LostCalls({LOST: 0}, needs_claims=True)
    assert (lost.have_made(version), list(lost.doubtful_paths(ledger))) == (False, ["journal"])


def test_a_folder_that_both_may_have_made_stays() -> None:
    assert not doubts(([author(LOST), author(WHOLE)], False), state=FOLDER)
