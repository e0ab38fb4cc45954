"""The real client of blobs and whole peers, on a network in memory and a clock of their own."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from mapreduce.system.changes.contents import FileChanged, FileContent
from p2p.blocks import RingPath, attempt_of
from p2p.client.blobs.planning import Blob, plan_blobs
from p2p.files.job_inputs import NOTICE_S
from p2p.storage.segments import FILE_STAGE
from tests.p2p.files.blobs.sending import CountingClient, blob_of, copies_of, copy_out
from tests.p2p.memory_swarm import MemorySwarm
from tests.p2p.ring_puts import holders
from tests.seeds import seeds

pytestmark = pytest.mark.slow

DATA = random.Random(0).randbytes(250_000)  # three blocks


def test_a_blob_travels_once_even_if_it_needs_more_copies(
    ring: MemorySwarm, client: CountingClient, tmp_path: Path
) -> None:
    blob = blob_of(tmp_path / "data", DATA)
    progress: list[tuple[int, int]] = []
    assert client.lacking_bytes([blob]) == len(DATA)
    client.send([blob], replicas=1, on_progress=lambda *counts: progress.append(counts))
    assert progress[-1] == (len(DATA), len(DATA))
    client.sent_bytes = 0
    for replicas in (1, 3):
        client.send([blob], replicas=replicas)
        assert copies_of(ring, blob) == [replicas] * 3
    assert client.sent_bytes == 0


def test_more_blocks_than_fit_in_one_answer_are_each_counted_once(client: CountingClient) -> None:
    sizes = [1, 250_000_001, 60_000_000, 7]
    blobs = [Blob([FileContent("unread", size, str(size), b"")]) for size in sizes]
    assert client.lacking_bytes(blobs) == sum(sizes)


def test_a_lease_with_few_replicas_takes_no_copies_from_one_with_more(
    ring: MemorySwarm, client: CountingClient, tmp_path: Path
) -> None:
    blob = blob_of(tmp_path / "data", DATA)
    client.send([blob], replicas=3)
    client.send([blob], replicas=1)
    ring.run(NOTICE_S - 5)
    assert copies_of(ring, blob) == [3, 3, 3]


def test_without_a_cache_blobs_last_through_a_slow_upload_and_then_go(
    ring: MemorySwarm, client: CountingClient, tmp_path: Path
) -> None:
    for node in ring.nodes.values():
        node.engine.parts.store.spares.budget_bytes = 0
    blobs = [blob_of(tmp_path / str(number), bytes([number])) for number in range(64)]
    client.send(blobs, on_arrived=lambda _path: ring.run(1))
    assert all(min(copies_of(ring, blob)) >= 2 for blob in blobs)
    replicators = [node.engine.parts.ring_files.blocks for node in ring.nodes.values()]
    assert all(replicator.is_leased(blobs[0].path.file, ring.now) for replicator in replicators)
    assert client.sent_bytes == len(blobs)
    assert ring.run(60, lambda: not any(replicator.mine for replicator in replicators))


def test_changed_bytes_are_never_stored(ring: MemorySwarm, client: CountingClient, tmp_path: Path) -> None:
    path = tmp_path / "data"
    blob = blob_of(path, DATA)
    path.write_bytes(DATA[:-1] + b"!")
    with pytest.raises(FileChanged):
        client.send([blob])
    ring.run(1)
    assert copies_of(ring, blob)[1:] == [0, 0]  # the middle block carries the start of the last


def test_a_removed_file_that_only_lacks_copies_does_not_stop_the_upload(
    ring: MemorySwarm, client: CountingClient, tmp_path: Path
) -> None:
    path = tmp_path / "finished"
    finished = blob_of(path, DATA)
    client.send([finished], replicas=1)
    ring.run(1)
    path.unlink()
    unsent = blob_of(tmp_path / "next", b"the next input")
    client.send([finished, unsent], replicas=2)
    assert copies_of(ring, unsent) == [2]
    assert ring.run(NOTICE_S, lambda: min(copies_of(ring, finished)) >= 2)


def test_a_damaged_block_is_fetched_again_and_a_lost_one_is_reported(
    ring: MemorySwarm, client: CountingClient, tmp_path: Path
) -> None:
    blob = blob_of(tmp_path / "data", DATA)
    targets = [(next(blob.extents()), str(tmp_path / "copy"))]
    assert copy_out(ring, ring.nodes["a"], targets).is_lost
    client.send([blob])
    node = ring.nodes[min(holders(ring, 1, blob.path.file))]
    located = node.engine.parts.store.find(blob.path.file, FILE_STAGE, attempt_of(1))
    assert located is not None
    with open(located.path, "r+b") as segment:
        segment.seek(located.offset + 90_000)
        segment.write(b"rot")
    assert not copy_out(ring, node, targets).problem
    assert (tmp_path / "copy").read_bytes() == DATA
    assert not node.engine.parts.ring_files.blocks.cache.is_pinned(blob.path.file)


@pytest.mark.parametrize("seed", seeds(5))
def test_files_arrive_whole_although_a_peer_dies_during_the_upload(
    ring: MemorySwarm, client: CountingClient, tmp_path: Path, seed: int
) -> None:
    rng = random.Random(seed)
    paths = [tmp_path / f"file-{number}" for number in range(40)]
    for path in paths:
        path.write_bytes(rng.randbytes(rng.choice([0, 10, 3_000, 9_000, 100_000, 210_000])))
    plan = plan_blobs(map(str, paths), bale_bytes=40_000)
    fatal = rng.choice(plan.blobs).path
    arrived: list[RingPath] = []

    def on_arrived(path: RingPath) -> None:
        arrived.append(path)
        if path == fatal:
            ring.crash(rng.choice("abc"), wipe=True)

    client.send(plan.blobs, on_arrived=on_arrived)
    assert sorted(arrived, key=str) == sorted((blob.path for blob in plan.blobs), key=str)
    assert ring.run(NOTICE_S, lambda: all(set(copies_of(ring, blob)) <= {2} for blob in plan.blobs))
    newcomer = ring.add("d", [node.end.address for node in ring.nodes.values()])
    assert ring.run(10, ring.agreed)
    targets = [(extent, f"{path}.copy/file") for path, extent in plan.extents.items()]
    assert not copy_out(ring, newcomer, targets).problem
    assert all(Path(f"{path}.copy/file").read_bytes() == path.read_bytes() for path in paths)


def test_a_file_of_many_blocks_is_fetched_a_few_at_a_time(
    ring: MemorySwarm, client: CountingClient, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("p2p.files.blobs.extent_copies.FETCHES_AT_A_TIME", 2)
    blob = blob_of(tmp_path / "data", 4 * DATA)
    client.send([blob])
    newcomer = ring.add("d", [node.end.address for node in ring.nodes.values()])
    assert ring.run(10, ring.agreed)
    arrivals = newcomer.engine.parts.arrivals
    want, wanted = arrivals.want, []
    monkeypatch.setattr(arrivals, "want", lambda *ask: (want(*ask), wanted.append(len(arrivals._wanted))))
    assert not copy_out(ring, newcomer, [(next(blob.extents()), str(tmp_path / "copy"))]).problem
    assert (tmp_path / "copy").read_bytes() == 4 * DATA
    assert (len(wanted), max(wanted)) == (10, 2)
