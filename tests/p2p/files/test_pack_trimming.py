"""When one peer trims a pack. `test_packs` has whole rings."""

from __future__ import annotations

from collections.abc import Iterator
from types import SimpleNamespace as Fake
from typing import Any
from unittest.mock import Mock

import pytest

from p2p.files import pack_trimming
from p2p.files.pack_trimming import PackTrimming
from p2p.packs import new_pack, packed_id
from p2p.storage.entries import WHOLE
from p2p.storage.syncing import SYNCING

PACK = new_pack("1" * 40)
HELD = 0b111  # the pack itself, and files 1 and 2
WAIT_S = 10.0


@pytest.fixture
def store(monkeypatch: pytest.MonkeyPatch) -> Mock:
    sources = [Fake(entry=Fake(partition=number)) for number in (WHOLE, 1, 2)]
    monkeypatch.setattr(pack_trimming, "sources_of", lambda *_: sources)
    return Mock(paths=lambda *_: ["old"], taking=lambda *_, **__: iter([100, 100, SYNCING]))


@pytest.fixture(params=[0b110, 0b100], ids=["removed", "never named"])
def trimming(request: pytest.FixtureRequest, store: Mock) -> PackTrimming:
    """File 1 has had no name since time 0."""
    catalogue: Any = Fake(named_in=lambda _: request.param)
    made = PackTrimming(store, catalogue, lambda _: False, WAIT_S, WAIT_S)
    made.note_names(PACK)
    catalogue.named_in = lambda _: 0b100
    made.review(PACK, HELD, 0.0)
    return made


def test_a_claim_lets_the_wait_of_its_file_begin_again(trimming: PackTrimming) -> None:
    trimming.put_goes_on(packed_id(PACK, 1))
    for now in (WAIT_S, 2 * WAIT_S - 1):
        trimming.review(PACK, HELD, now)
        assert not trimming
    trimming.review(PACK, HELD, 2 * WAIT_S)
    assert trimming


def test_only_a_claim_for_an_omitted_file_cancels_a_trim(trimming: PackTrimming) -> None:
    trimming.review(PACK, HELD, WAIT_S)
    trimming.put_goes_on(packed_id(PACK, 2))
    assert trimming
    trimming.put_goes_on(packed_id(PACK, 1))
    assert not trimming


def test_the_old_segment_goes_after_the_sync_and_not_as_damaged(trimming: PackTrimming, store: Mock) -> None:
    trimming.review(PACK, HELD, WAIT_S)
    trimming.advance()
    store.take_synced.assert_called_once()
    store.remove_segment.assert_not_called()
    trimming.advance()
    store.remove_segment.assert_called_once_with("old", is_damaged=False)
    assert not trimming


def test_a_file_that_has_had_a_name_in_between_waits_anew(trimming: PackTrimming) -> None:
    for now, named in ((1.0, 0b110), (2.0, 0b100), (WAIT_S, 0b100)):
        trimming._catalogue.named_in = Mock(return_value=named)
        trimming.review(PACK, HELD, now)
    assert not trimming


def test_a_new_copy_of_a_pack_waits_anew(trimming: PackTrimming) -> None:
    trimming.forget(PACK)
    trimming.review(PACK, HELD, WAIT_S)
    assert not trimming


def test_two_segments_are_joined_without_a_wait(trimming: PackTrimming, store: Mock) -> None:
    store.paths = lambda *_: ["old", "new"]
    trimming.review(PACK, HELD, 1.0)
    assert trimming


def test_closing_ends_the_copy_and_keeps_the_old_segment(trimming: PackTrimming, store: Mock) -> None:
    copying: Iterator[int] = (SYNCING for _ in range(9))
    store.taking = Mock(return_value=copying)
    trimming.review(PACK, HELD, WAIT_S)
    trimming.advance()
    trimming.close()
    assert not list(copying)
    store.remove_segment.assert_not_called()
