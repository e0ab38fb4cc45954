"""The claims of `p2p.files.suspect_review`, with a real client and whole peers in memory."""

from __future__ import annotations

import os
from unittest import mock

import pytest

from p2p.packs import pack_of
from p2p.storage.segments import FILE_STAGE
from tests.p2p.files import test_packs
from tests.p2p.files.test_packs import FILES, files_of, holders, put, read_all
from tests.p2p.storage.test_suspects import failing_reads, rot

client = test_packs.client
ONE = {"d/3": FILES["d/3"]}


def copies_of(ring, file):
    stores = [node.engine.parts.store for node in holders(ring, file)]
    return [(store, store.paths(pack_of(file), FILE_STAGE)[0]) for store in stores]


def test_two_packs_that_are_damaged_in_different_files_make_a_whole_one(ring, client):
    copies = copies_of(ring, put(client)["d/3"])
    for (store, path), name in zip(copies, ("d/1", "d/9"), strict=True):
        rot(path, FILES[name])
        assert not store.verify(path)
    assert read_all(client) == FILES
    assert ring.run(20, lambda: not any(os.path.exists(path) for _, path in copies))
    assert {row.copies for row in client.files()} == {2}


@pytest.mark.parametrize("files", [FILES, ONE], ids=["packed", "plain"])
def test_a_damaged_last_copy_stays_until_its_file_is_removed(ring, client, files):
    ((store, path),) = copies_of(ring, put(client, files, replicas=1)["d/3"])
    rot(path, FILES["d/3"])
    store.verify(path)
    ring.run(4)
    assert os.path.exists(path)
    assert [row.name for row in client.files() if not row.copies] == ["d/3"]
    client.remove("d/3")
    assert ring.run(10, lambda: not os.path.exists(path))


def test_an_unreadable_copy_stays_whatever_others_report_and_returns_once_it_is_missed(ring, client):
    file = put(client, ONE, replicas=1)["d/3"]
    holdings = files_of(holders(ring, file)[0]).blocks.holdings
    holdings.with_copies = lambda _file, copies, _among: copies == 1
    ((store, path),) = copies_of(ring, file)
    with failing_reads():
        store.verify(path)
        ring.run(4)
    del holdings.with_copies
    assert ring.run(10, lambda: store.holds_path(path))


@pytest.mark.parametrize("files", [FILES, ONE], ids=["packed", "plain"])
@pytest.mark.parametrize("occasion", ["scrub", "disk returns"])
def test_a_replaced_copy_is_read_only_once_on_each_occasion(ring, client, files, occasion):
    file = put(client, files, replicas=1)["d/3"]
    service = files_of(holders(ring, file)[0])
    service.blocks.holdings.with_copies = lambda _file, copies, _among: copies == 1
    ((store, path),) = copies_of(ring, file)
    with failing_reads() as reads, mock.patch("p2p.storage.segment_checks.intact_files", return_value={}):
        store.remove_segment(path)
        ring.run(5)
        assert reads.call_count == 1
        if occasion == "scrub":
            service._scrubber.begin(ring.now)
        else:
            service._marks._disk_watch.broken = "Input/output error"
        ring.run(8)
        assert reads.call_count == 2


@pytest.mark.parametrize("way", ["block", "packed", "stream"])
def test_a_client_reports_damage_and_the_ring_repairs_it(ring, client, way, monkeypatch):
    warnings = []
    monkeypatch.setattr("p2p.client.paced.warn", warnings.append)
    file = put(client, FILES if way == "packed" else ONE)["d/3"]
    entry = client.file("d/3")
    nodes = holders(ring, file)
    monkeypatch.setattr(client, "_addresses", [nodes[0].end.address])
    monkeypatch.setattr(client, "_is_beside", lambda _address: False)
    _, path = copies_of(ring, file)[0]
    rot(path, FILES["d/3"])
    if way == "packed":
        assert client.read_packed([entry]) == {}
    elif way == "stream":
        client._stream_blocks(entry, 0, pytest.fail)
    else:
        assert client.block(entry, 0) == FILES["d/3"]
    assert "damaged data" in warnings[0]
    assert ring.run(20, lambda: not os.path.exists(path))
    assert test_packs.copies_on_disk(ring, "d/3") == 2


def test_a_wrong_report_takes_no_copy_away(ring, client):
    store, path = copies_of(ring, put(client)["d/3"])[0]
    store.suspects.doubted.add(path)
    assert ring.run(3, lambda: not store.suspects.doubted)
    assert (store.holds_path(path), store.damaged) == (True, 0)
