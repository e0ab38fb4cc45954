"""The staged parts of an output share their questions, since every peer takes part in each naming."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from p2p.client.receiving.ring_storage import RingStorage
from p2p.files.catalogue import STAGING

FOLDER = f"{STAGING}ab"


def test_only_a_part_that_the_peer_has_missed_is_looked_up_by_itself() -> None:
    client = Mock(look_up=lambda _names: [Mock(entry="first"), Mock(entry=None)], file=str)
    storage = RingStorage(client, f"ring:{FOLDER}", is_staging=True)
    assert storage.entries("ab") == ["first", f"{FOLDER}/b"]


def test_staged_parts_are_removed_together() -> None:
    client = Mock()
    RingStorage(client, f"ring:{FOLDER}", is_staging=True).remove("ab")
    client.remove_all_stored.assert_called_once_with([f"{FOLDER}/a", f"{FOLDER}/b"])


@pytest.mark.parametrize(("folder", "may_batch"), [("out", True), (FOLDER, False)])
def test_visible_files_and_a_few_staged_ones_are_removed_by_name(folder: str, may_batch: bool) -> None:
    client = Mock(may_batch=lambda _count: may_batch)
    RingStorage(client, f"ring:{folder}", is_staging=folder == FOLDER).remove("a")
    client.remove.assert_called_once_with(f"{folder}/a")
