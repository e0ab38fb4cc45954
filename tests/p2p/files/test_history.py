"""An entry's history tells a successor from a rival."""

from __future__ import annotations

from msgspec.structs import replace

from p2p.blocks import PUT_MARK, Layout
from p2p.bounds import MAX_NAME_CHARS
from p2p.files import history
from p2p.files.catalogue import Catalogue, why_no_name
from p2p.messages.entries import MAX_EARLIER, Entry
from p2p.messages.file_upkeep import NameClaimed
from tests.p2p.ring_puts import entry_of


def following(known: Entry | None, number: int, *, was_alone: bool = False) -> Entry:
    entry = replace(entry_of("x", b"%d" % number, f"{number:040x}", 1), version=number)
    earlier, is_whole = history.after(known, entry.file)
    grant = NameClaimed(number=1, version=0, earlier=earlier, has_whole_history=is_whole)
    return history.with_history(entry, [grant, grant], was_alone=was_alone)


def test_only_entries_that_did_not_know_each_other_are_in_conflict() -> None:
    first = following(None, 1)
    second, rival = following(first, 2), following(first, 3)
    assert not history.are_in_conflict(following(second, 4), first)
    assert history.are_in_conflict(rival, second)
    assert not history.are_in_conflict(replace(rival, digests=second.digests), second)


def test_a_history_that_is_cut_short_keeps_only_a_loser_that_one_voter_accepted() -> None:
    first = latest = following(None, 1)
    for number in range(3, MAX_EARLIER + 4):
        assert latest is first or history.has_replaced(latest, first.file)
        latest = following(latest, number)
    assert not history.are_in_conflict(latest, first)
    assert history.are_in_conflict(latest, following(first, 2, was_alone=True))


def test_the_loser_of_the_longest_name_gets_a_valid_one() -> None:
    loser = replace(following(None, 1), name="a/" * (MAX_NAME_CHARS // 2 - 2) + "b.gz")
    assert why_no_name(history.renamed(loser).name) == ""
    assert history.renamed(loser).name.endswith("/b.gz")


def test_a_file_stays_named_whichever_of_its_two_names_is_learned_first() -> None:
    loser = following(None, 1)
    catalogue = Catalogue([history.renamed(loser), loser, following(None, 2)])
    assert catalogue.of_file(loser.file) == history.renamed(loser)


def test_losers_with_one_layout_keep_different_names() -> None:
    files = [Layout(seed="0000", run_blocks=8).file_id(PUT_MARK, digit * 40) for digit in "12"]
    assert len({history.renamed(entry_of("x", b"", file, 1)).name for file in files}) == 2
