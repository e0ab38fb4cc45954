"""A column of the table judges a trial alike, whenever its events happen."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from tools.chaos.table import columns
from tools.chaos.table.trial import Wrong
from tools.chaos.table.ways import WAYS


def recover_from_full_disk(monkeypatch, *, next_item_on):
    """The last item begins as soon as the disk is free, before the trial has seen the ring whole.

    An earlier item of the victim still waits to be accepted.
    """
    trial = Mock(way=WAYS["kept"], attempts=[SimpleNamespace(host="victim")])
    trial.ring.free_disk = lambda _: trial.attempts.append(SimpleNamespace(host=next_item_on))

    waiting = [SimpleNamespace(host="victim")]

    def accept_waiting():
        trial.attempts += waiting
        waiting.clear()

    def until(event, has_happened):
        if event == "the mark is gone":
            accept_waiting()
        if event == "the peer gets work again" and not has_happened():
            raise Wrong(event)

    trial.until = until
    trial.accept_waiting = accept_waiting
    monkeypatch.setattr(columns, "_Midway", lambda _: Mock(victim="victim"))
    return columns.COLUMNS["full"].run(trial)


def test_a_peer_that_takes_an_item_as_soon_as_its_disk_is_free_has_recovered(monkeypatch):
    assert "recovered" in recover_from_full_disk(monkeypatch, next_item_on="victim")


def test_an_item_from_before_the_full_disk_shows_no_recovery(monkeypatch):
    with pytest.raises(Wrong, match="gets work again"):
        recover_from_full_disk(monkeypatch, next_item_on="another")
