"""A peer's change drops only what its author had seen, or what a lost attempt has written."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from p2p.extensions.shares.client.ledger import Ledger, Verdict, Version
from p2p.messages.shares import ABSENT, FOLDER


def version(base: str, state: str, *, task: int = 0, attempt: int = 1, uses_base: bool = False) -> Version:
    author = Mock(writer=Mock(batch=None, job="job", stage=0, task=task, attempt=attempt))
    return Version(base=base, state=state, site=0, authors=frozenset([author]), uses_base=uses_base)


def ledger_of(*history: Version) -> Ledger:
    ledger = Ledger()
    for one in history:
        ledger.record("path", one)
    return ledger


FIRST = version("old", "first")
RETRY = version("old", "retry", attempt=2)
CASES = {
    "a retry": ([FIRST], RETRY, "first", Verdict.SUPERSEDE),
    "a late first attempt": ([RETRY], FIRST, "retry", Verdict.OUTDATED),
    "another task has built on it": (
        [FIRST, version("first", "more", task=1)],
        RETRY,
        "more",
        Verdict.CONFLICT,
    ),
    "the script has edited it": ([FIRST], RETRY, "edited", Verdict.CONFLICT),
    "the script came between": ([FIRST, version("edited", "more")], RETRY, "more", Verdict.CONFLICT),
    "a folder is in the way": ([version("old", FOLDER)], RETRY, FOLDER, Verdict.CONFLICT),
    "a deleted file is written anew": ([], FIRST, ABSENT, Verdict.REPLACE),
    "a deleted file is edited": ([], version("old", "new", uses_base=True), ABSENT, Verdict.CONFLICT),
    "a deleted file is touched": ([], version("old", "old"), ABSENT, Verdict.CONFLICT),
    "another task has deleted it": ([version("old", ABSENT, task=1)], FIRST, ABSENT, Verdict.CONFLICT),
}


@pytest.mark.parametrize("case", CASES)
def test_the_first_matching_row_decides(case: str) -> None:
    history, change, local, verdict = CASES[case]
    assert ledger_of(*history).judge("path", change, local) is verdict


def test_an_equal_edit_is_lost_unless_it_is_a_retry() -> None:
    edit = version("1", "2", attempt=2, uses_base=True)
    assert ledger_of().is_edited_twice("path", edit)
    assert ledger_of(version("1", "2", task=1, uses_base=True)).is_edited_twice("path", edit)
    assert not ledger_of(version("1", "2", uses_base=True)).is_edited_twice("path", edit)


def test_a_lost_tasks_deletion_is_in_doubt_until_the_action_ends() -> None:
    deletion = version("old", ABSENT)
    ledger = ledger_of(deletion)
    assert list(ledger.names_in_doubt(None)) == []
    ledger.attempts.lost_writers.update(author.writer for author in deletion.authors)
    assert list(ledger.names_in_doubt(None)) == ["path"]
    ledger.end_action()
    assert list(ledger.names_in_doubt(None)) == []
