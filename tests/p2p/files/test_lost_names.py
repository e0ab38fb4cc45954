"""The claims of `p2p.files.lost_names`, with a real client and whole peers in memory."""

from __future__ import annotations

import pytest

from p2p.client.shortfall import ring_warnings
from p2p.errors import NoPeerReached
from p2p.files import block_replicator, lost_names
from p2p.files.absences import REPAIR_AFTER_META
from p2p.files.name_files import NameFiles
from tests.p2p.files import test_packs
from tests.p2p.files.test_packs import FILES, join, put, read_all, segments
from tests.p2p.storage.test_suspects import rot

client = test_packs.client


@pytest.fixture(autouse=True)
def _lasting_peers_and_short_waits(ring, monkeypatch):
    ring.meta = {**ring.meta, REPAIR_AFTER_META: "300"}
    monkeypatch.setattr(lost_names, "SETTLED_S", 2.0)
    monkeypatch.setattr(lost_names, "PATIENCE_S", 1.0)
    monkeypatch.setattr(block_replicator, "UNNAMED_S", 2.0)


def restart(ring, client, names, damaged=""):
    ring.run(1.5)
    for name in list(ring.nodes):
        ring.crash(name)
    for name in damaged:
        rot(next(ring.directory.glob(f"{name}/names/group-*")), b"d/3")
    ask_at(client, ring.start(*names)[0])


def ask_at(client, node):
    client._addresses[:] = [node.end.address]


def set_aside(ring):
    return list(ring.directory.glob("*/names/*.suspect"))


def test_a_scrub_writes_damaged_and_missing_names_again(ring, client):
    put(client)
    put(client, {"single": b"1"})
    ring.run(0.5)
    directory = ring.directory / "a" / "names"
    single, group = sorted(directory.glob("*.name"))
    single.unlink()
    rot(group, b"d/3")
    scrubber = test_packs.files_of(ring.nodes["a"])._scrubber
    for damaged in (2, 0):
        scrubber.begin(ring.now)
        assert ring.run(5, lambda: not scrubber.waiting)
        assert scrubber.damaged == damaged
    assert {entry.name for entry in NameFiles(str(directory)).load()} == {*FILES, "single"}


@pytest.mark.parametrize("returns", [True, False])
def test_a_damaged_file_stays_until_each_witness_has_answered_or_is_given_up(ring, client, returns):
    put(client)
    restart(ring, client, "ab", damaged="a")
    assert [row.name for row in client.files()] == list(FILES)
    ring.run(5)
    assert set_aside(ring)
    if returns:
        join(ring, "c")
    else:
        client.forget_absent()
    assert ring.run(10, lambda: not set_aside(ring))
    assert {entry.name for entry in NameFiles(str(ring.directory / "a" / "names")).load()} == set(FILES)


def test_a_majority_that_has_lost_names_lists_nothing_until_a_sound_witness_returns(ring, client):
    put(client)
    restart(ring, client, "ab", damaged="ab")
    with pytest.raises(NoPeerReached, match="may lack files"):
        client.files("d/")
    join(ring, "c")
    assert ring.run(10, lambda: not set_aside(ring))
    assert read_all(client) == FILES


@pytest.mark.slow
def test_a_later_peer_vouches_for_nothing_and_only_the_user_accepts_the_loss(ring, client):
    put(client)
    restart(ring, client, "abcd", damaged="abc")
    assert ring.run(15, lambda: "d" in test_packs.files_of(ring.nodes["a"]).confirming.voters.own.nodes)
    restart(ring, client, "dabc")
    ring.run(5)
    with pytest.raises(NoPeerReached, match="may lack files"):
        client.files("d/")
    assert "may lack files" in ring_warnings(client.ask_members())[0]
    assert (len(set_aside(ring)), len(segments(ring))) == (3, 2)
    for path in set_aside(ring):
        path.unlink()
    assert ring.run(15, lambda: not segments(ring))
    assert client.files("d/") == []
