"""A put that was cut off may have written its entry elsewhere, so the next put must get a higher version."""

from types import SimpleNamespace

import pytest

from p2p.files import name_writing
from p2p.files.catalogue import CLAIM_S, Catalogue
from p2p.files.history import CONFLICTS
from p2p.files.name_files import NameFiles
from p2p.files.name_writing import NameWriting
from p2p.messages.entries import Entry
from p2p.messages.file_upkeep import ClaimName, KeepName

CUT_OFF, NEXT = "f" * 40, "1" * 40


class Peer:
    def __init__(self, directory, **options):
        self.said = []
        context = SimpleNamespace(
            send=lambda _to, message: self.said.append(message),
            warn=self.said.append,
            clock=SimpleNamespace(expires=float),
            swim=SimpleNamespace(me=SimpleNamespace(status=SimpleNamespace(in_ring=True))),
        )
        self.names = NameFiles(str(directory))
        self.writing = NameWriting(context, Catalogue(self.names.load()), self.names, list, 0.0, **options)

    def claim(self, name, put, now=0.0, **more):
        return self._answer(ClaimName(number=1, name=name, put=put, replaces=True, **more), now)

    def keep(self, name, put, now=0.0):
        return self._answer(KeepName(number=1, entry=Entry(name=name, version=1, file=put)), now)

    def _answer(self, message, now):
        self.writing.take(message, "coordinator")
        self.writing.write(now)
        return self.said.pop()


@pytest.fixture
def peer(tmp_path):
    made = Peer(tmp_path)
    assert made.claim("x", CUT_OFF).version == 0
    return made


def version_after_a_restart(directory):
    answer = Peer(directory).claim("x", NEXT, CLAIM_S)
    assert not answer.reason
    return answer.version


def test_a_claim_stays_until_its_entry_is_on_disk(peer, tmp_path):
    peer.names.save_all = lambda _entries: {"x": OSError(5, "Input/output error")}
    assert peer.keep("x", CUT_OFF).reason
    assert version_after_a_restart(tmp_path) == 1
    assert not peer.claim("x", NEXT).reason


def test_a_file_that_loses_a_conflict_keeps_its_name_until_its_new_one_is_on_disk(peer, tmp_path):
    peer.keep("x", CUT_OFF)
    save_all, full = peer.names.save_all, OSError(28, "No space left on device")
    peer.names.save_all = lambda entries: (
        {entries[0].name: full} if entries[0].name.startswith(CONFLICTS) else save_all(entries)
    )
    winner = Entry(name="x", version=2, file=NEXT, is_removal=True, has_whole_history=True)
    peer.writing.take(KeepName(number=-1, entry=winner), "other side")
    peer.writing.write(0.0)
    assert [entry.file for entry in NameFiles(str(tmp_path)).load()] == [CUT_OFF]


@pytest.mark.parametrize("large_bytes", [0, name_writing.LARGE_BYTES])
def test_an_expired_claims_version_outlives_other_puts(peer, tmp_path, monkeypatch, large_bytes):
    monkeypatch.setattr(name_writing, "LARGE_BYTES", large_bytes)
    peer.claim("y", NEXT, CLAIM_S)
    assert not peer.keep("y", NEXT, CLAIM_S).reason
    assert version_after_a_restart(tmp_path) == 1


def test_a_second_coordinator_that_gives_up_does_not_release_the_first_ones_version(peer, tmp_path):
    peer.claim("x", CUT_OFF)
    peer.writing.unclaim("x", CUT_OFF, 0.0)
    assert version_after_a_restart(tmp_path) == 1


def test_a_version_that_the_coordinator_learnt_elsewhere_is_remembered(peer, tmp_path):
    assert peer.claim("x", CUT_OFF, least_version=8).version == 8
    assert version_after_a_restart(tmp_path) == 9


def test_a_finished_put_does_not_block_its_name_after_a_restart(peer, tmp_path):
    peer.claim("y", CUT_OFF)
    peer.keep("y", CUT_OFF)
    assert not Peer(tmp_path).claim("y", NEXT).reason


def test_claims_that_have_ended_block_no_name_after_a_restart(peer, tmp_path):
    peer.claim("y", CUT_OFF, CLAIM_S)
    peer.writing.unclaim("y", CUT_OFF, CLAIM_S)
    restarted = Peer(tmp_path)
    assert not any(restarted.claim(name, NEXT).reason for name in "xy")


def test_a_puts_earlier_entry_does_not_end_its_later_claim(peer, tmp_path):
    peer.claim("y", CUT_OFF, least_version=1)
    peer.keep("y", CUT_OFF)
    assert peer.claim("y", NEXT, CLAIM_S).version == 2
