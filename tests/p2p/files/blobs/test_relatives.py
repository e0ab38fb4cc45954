"""A file that has changed a little sends a little, from the client and between peers."""

from __future__ import annotations

import random
from itertools import pairwise
from pathlib import Path

import pytest

from p2p.blobs import large_blob
from p2p.blocks import AFTER_BYTES, attempt_of, targets
from p2p.client.blobs.planning import Blob, plan_blobs
from p2p.files.blobs.relatives import equal_block
from p2p.storage.file_ranges import read_ranges
from p2p.storage.segments import FILE_STAGE, read_header
from p2p.storage.store import Store
from tests.p2p.files.blobs.sending import CountingClient, blob_of, copies_of, copy_out, sent_between_peers
from tests.p2p.files.test_runs import ring_of
from tests.p2p.memory_swarm import MemorySwarm
from tests.p2p.ring_puts import holders

BLOCK = 100_000
SEGMENT = 1 + BLOCK + AFTER_BYTES
DATA = random.Random(0).randbytes(7 * BLOCK + 70_000)


def edited(at: int) -> bytes:
    return DATA[:at] + b"edit" + DATA[at + 4 :]


@pytest.fixture
def first(ring: MemorySwarm, client: CountingClient, tmp_path: Path) -> Blob:
    blob = blob_of(tmp_path / "data", DATA)
    client.send([blob])
    ring.run(1)
    client.sent_bytes = 0
    for node in ring.nodes.values():
        node.engine.parts.bulk.bytes_sent = 0
    return blob


def send_and_read(ring: MemorySwarm, client: CountingClient, folder: Path, data: bytes) -> tuple[int, int]:
    """Return the bytes that the client and the peers send for a new version."""
    blob = blob_of(folder / "data", data)
    progress = [(0, 0)]
    client.send([blob], on_progress=lambda *counts: progress.append(counts))
    assert progress[-1][0] == progress[-1][1]
    ring.run(6)
    sent = client.sent_bytes, sent_between_peers(ring)
    assert set(copies_of(ring, blob)) == {2}
    assert not copy_out(ring, ring.nodes["a"], [(next(blob.extents()), str(folder / "copy"))]).problem
    assert (folder / "copy").read_bytes() == data
    return sent


@pytest.mark.usefixtures("first")
@pytest.mark.parametrize(
    ("data", "blocks"),
    [(DATA + b"one more record", 1), (edited(0), 1), (edited(3 * BLOCK + 80_000), 1), (edited(3 * BLOCK), 2)],
    ids=["grown", "header", "middle", "what the block before brings along"],
)
def test_only_the_changed_blocks_travel(
    ring: MemorySwarm, client: CountingClient, tmp_path: Path, data: bytes, blocks: int
) -> None:
    from_client, between_peers = send_and_read(ring, client, tmp_path, data)
    assert 0 < from_client <= blocks * SEGMENT
    assert between_peers <= from_client


@pytest.mark.slow
@pytest.mark.usefixtures("first")
def test_the_old_blocks_stay_on_their_holders_after_a_join(
    ring: MemorySwarm, client: CountingClient, tmp_path: Path
) -> None:
    ring.add("d", [node.end.address for node in ring.nodes.values()])
    assert ring.run(10, ring.agreed)
    assert max(send_and_read(ring, client, tmp_path, DATA + b"more")) <= SEGMENT


@pytest.mark.parametrize("damaged", [slice(0, 1), slice(1, 2), slice(0, 2)], ids=["one", "other", "both"])
def test_a_damaged_relative_is_not_used(
    ring: MemorySwarm, client: CountingClient, first: Blob, tmp_path: Path, damaged: slice
) -> None:
    for name in sorted(holders(ring, 2, first.path.file))[damaged]:
        located = ring.nodes[name].engine.parts.store.find(first.path.file, FILE_STAGE, attempt_of(2))
        assert located is not None
        with open(located.path, "r+b") as segment:
            segment.seek(located.offset + 10)
            segment.write(b"rot")
    assert max(send_and_read(ring, client, tmp_path, DATA + b"more")) <= 2 * SEGMENT


def test_a_block_is_taken_from_the_relative_that_has_its_digest(tmp_path: Path) -> None:
    store = Store(str(tmp_path), low_free_bytes=0, syncs=None)
    old, newer, wanted = (large_blob(digest, len(DATA), "5eed").file for digest in "abc")
    for file, body in ((old, b"same"), (newer, b"edit")):
        store.put(file, FILE_STAGE, 2, attempt_of(2), body)
    located = store.find(old, FILE_STAGE, attempt_of(2))
    assert located is not None
    with open(located.path, "rb") as segment:
        digest = read_header(segment).digest
    equal = equal_block(store, [old, newer], wanted, 2, digest)
    assert equal is not None
    assert b"".join(read_ranges([equal.body], BLOCK)) == b"same"
    assert equal_block(store, [newer], wanted, 2, digest) is None


def bales_of(folder: Path, first_bytes: int) -> list[Blob]:
    paths = [folder / f"{number:03}" for number in range(160)]
    for number, path in enumerate(paths):
        path.write_bytes(random.Random(number).randbytes(5_000 if number else first_bytes))
    return plan_blobs(map(str, paths), bale_bytes=20_000, in_runs=True).blobs


@pytest.fixture
def _short_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("p2p.client.blobs.planning.RUN_BYTES", 200_000)


@pytest.mark.usefixtures("_short_runs")
def test_small_files_lie_in_runs_that_are_spread_evenly(tmp_path: Path) -> None:
    homes = [targets(bale.path.file, 1, 2, ring_of(4))[0][0] for bale in bales_of(tmp_path, 5_000)]
    assert len(set(homes)) == 4
    assert sum(one != other for one, other in pairwise(homes)) == 3


@pytest.mark.slow
@pytest.mark.usefixtures("_short_runs")
def test_a_bale_that_shifts_to_another_run_is_not_sent_again(
    ring: MemorySwarm, client: CountingClient, tmp_path: Path
) -> None:
    before = bales_of(tmp_path, 30_000)
    client.send(before)
    ring.run(1)
    after = bales_of(tmp_path, 90_000)
    assert len({bale.path for bale in after} - {bale.path for bale in before}) > 3
    client.sent_bytes = 0
    between_before = sent_between_peers(ring)
    client.send(after)
    ring.run(6)
    assert client.sent_bytes == 90_000
    assert sent_between_peers(ring) - between_before <= 90_000
