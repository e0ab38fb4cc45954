"""A part becomes a file of the ring on the peers that hold it."""

from __future__ import annotations

import io
import random
from itertools import pairwise
from pathlib import Path

import pytest
from msgspec.structs import replace
from ringreduce import Job, LocalSwarm
from xxhash import xxh3_128_digest

from p2p.answers.part_descriptions import block_digests
from p2p.blocks import AFTER_BYTES, BLOCK_BYTES, PART_MARK
from p2p.client.files import FileClient
from p2p.client.storing.part_origins import BlockDigests, Nearby
from p2p.messages.entries import Entry
from p2p.messages.jobs import FindPart, PartFound, PartRow
from p2p.storage.file_ranges import FileRange
from p2p.storage.linked_names import is_anchor, is_linked
from p2p.storage.segments import FILE_STAGE, DamagedSegment
from tests.p2p.files.blobs.sending import CountingClient, sent_between_peers
from tests.p2p.memory_swarm import MemorySwarm
from tests.p2p.ring_puts import holders

JOB = "c" * 16
BLOCK = 100_000
DATA = random.Random(0).randbytes(8 * BLOCK + 5)


def stored_part(ring: MemorySwarm, attempt: int, data: bytes, names: str) -> PartRow:
    for name in names:
        ring.nodes[name].engine.parts.store.put(JOB, 1, 0, attempt, data)
    addresses = tuple(ring.nodes[name].end.address for name in names)
    return PartRow(part=0, stage=1, attempt=attempt, digest=b"", size_bytes=len(data), holders=addresses)


def put_at_b(ring: MemorySwarm, client: CountingClient, *parts: PartRow) -> Entry:
    nearby = Nearby(ring.nodes["b"].end.address, JOB, parts)
    entry, copies = client.put(io.BytesIO(DATA), "part", nearby=nearby)
    assert copies == 2
    ring.run(15)  # in which a misplaced file would move
    assert client.read("part") == DATA
    return entry


def piece_at_b(ring: MemorySwarm) -> FileRange:
    found = ring.nodes["b"].engine.parts.store.find(JOB, 1, 1)
    return FileRange(found.path, found.offset, len(DATA))


class Unread(io.BytesIO):
    def read(self, _size: int | None = -1, /) -> bytes:
        raise AssertionError("the part is read")


def take_over(ring: MemorySwarm, client: CountingClient, part: PartRow) -> Entry:
    parts = [replace(part, digest=xxh3_128_digest(DATA))]
    address = ring.nodes["b"].end.address
    pairs = block_digests(
        piece_at_b(ring), parts[0].digest, Nearby(address, JOB, parts).block_bytes(len(DATA))
    )
    digests = [BlockDigests(pair[:16], pair[16:]) for pair in pairs]
    entry, copies = client.put(Unread(DATA), "part", nearby=Nearby(address, JOB, parts, digests=digests))
    assert copies == 2
    return entry


def links_of(ring: MemorySwarm) -> list[int]:
    return [sum(map(is_linked, node.engine.parts.store.segments())) for node in ring.nodes.values()]


def rows_of(ring: MemorySwarm, entry: Entry) -> list[str]:
    return ["".join(sorted(holders(ring, block, entry.file))) for block in range(entry.blocks)]


@pytest.mark.slow
def test_no_byte_travels_and_the_blocks_stay(ring: MemorySwarm, client: CountingClient) -> None:
    entry = put_at_b(ring, client, stored_part(ring, 1, DATA, "bc"))
    assert (client.sent_bytes, sent_between_peers(ring)) == (0, 0)
    assert rows_of(ring, entry) == ["bc"] * 9
    ring.crash("c", wipe=True)
    assert ring.run(60, lambda: rows_of(ring, entry) == ["ab"] * 9)


@pytest.mark.parametrize("blocks", [1, 9])
def test_holders_take_a_part_over_and_repair_it_after_its_job_is_gone(
    ring: MemorySwarm, client: CountingClient, monkeypatch: pytest.MonkeyPatch, blocks: int
) -> None:
    if blocks > 1:
        monkeypatch.setattr("p2p.client.storing.part_origins.BLOCK_BYTES", BLOCK)
    entry = take_over(ring, client, stored_part(ring, 1, DATA, "bc"))
    assert (links_of(ring), sent_between_peers(ring)) == ([0, blocks, blocks], 0)
    ring.nodes["b"].engine.parts.store.drop_job(JOB)
    ring.crash("c", wipe=True)
    assert ring.run(60, lambda: rows_of(ring, entry) == ["ab"] * blocks)
    assert client.read("part") == DATA


def test_another_output_with_the_same_attempt_is_not_linked(
    ring: MemorySwarm, client: CountingClient
) -> None:
    part = stored_part(ring, 1, DATA, "bc")
    ring.nodes["c"].engine.parts.store.drop_job(JOB)
    stored_part(ring, 1, bytes(len(DATA)), "c")
    take_over(ring, client, part)
    assert links_of(ring) == [0, 1, 0]
    ring.crash("b", wipe=True)
    assert client.read("part") == DATA


def test_a_part_that_a_power_cut_has_torn_does_not_count_as_a_copy(
    ring: MemorySwarm, client: CountingClient
) -> None:
    part = stored_part(ring, 1, DATA, "bc")
    torn = Path(ring.nodes["c"].engine.parts.store.find(JOB, 1, 1).path)
    ring.crash("c")
    torn.write_bytes(torn.read_bytes().replace(DATA[4_096:8_192], bytes(4_096)))
    address = ring.add("c", join=part.holders[:1]).end.address
    assert ring.run(30, ring.agreed)
    ring.run(2)  # in which it reports its blocks
    entry = take_over(ring, client, replace(part, holders=(part.holders[0], address)))
    store = ring.nodes["c"].engine.parts.store
    assert store.read(store.find(entry.file, FILE_STAGE, 1)) == DATA


def test_damaged_bytes_get_no_fresh_digests(tmp_path: Path) -> None:
    (tmp_path / "part").write_bytes(DATA[:-1] + b"?")
    with pytest.raises(DamagedSegment):
        list(block_digests(FileRange(str(tmp_path / "part"), 0, len(DATA)), xxh3_128_digest(DATA), BLOCK))


@pytest.mark.slow
def test_of_a_part_in_pieces_only_the_block_at_the_border_travels(
    ring: MemorySwarm, client: CountingClient
) -> None:
    cuts = pairwise([0, 4 * BLOCK + 80_000, len(DATA)])
    pieces = [stored_part(ring, 1 + at, DATA[at:end], "ac" if at else "ab") for at, end in cuts]
    rows = rows_of(ring, put_at_b(ring, client, *pieces))
    assert (rows[:4], rows[5:]) == (["ab"] * 4, ["ac"] * 4)
    assert client.sent_bytes == sent_between_peers(ring) == 1 + BLOCK + AFTER_BYTES


@pytest.mark.slow
def test_a_converted_part_keeps_its_first_copy_where_it_was_made(
    ring: MemorySwarm, client: CountingClient
) -> None:
    assert all("b" in row and len(row) == 2 for row in rows_of(ring, put_at_b(ring, client)))
    assert sent_between_peers(ring) == client.sent_bytes


@pytest.mark.slow
@pytest.mark.parametrize("name", "bc")
@pytest.mark.parametrize("other", [bytes(len(DATA)), DATA[:10]], ids=["other bytes", "too short"])
def test_a_holder_whose_part_is_wrong_gets_the_bytes(
    ring: MemorySwarm, client: CountingClient, name: str, other: bytes
) -> None:
    part = stored_part(ring, 1, DATA, "bc")
    ring.nodes[name].engine.parts.store.drop_job(JOB)
    stored_part(ring, 1, other, name)
    entry = put_at_b(ring, client, part)
    assert all(name in row and len(row) == 2 for row in rows_of(ring, entry))
    ring.crash("bc".replace(name, ""), wipe=True)
    assert client.read("part") == DATA


@pytest.mark.slow
def test_a_jobs_output_lies_where_its_parts_do(tmp_path: Path) -> None:
    (tmp_path / "in").write_text("".join(f"{number}\n" for number in range(2_000)))
    job = Job(lambda line: [(line, 1)], lambda key, ones: [(key, sum(ones))])
    with LocalSwarm(peers=3, slots=1, quiet=True) as swarm, FileClient(swarm._keys, swarm.peers) as files:
        handle = swarm.submit(job, str(tmp_path / "in"), output="ring:out", partitions=6)
        handle.wait()
        lines = []
        for row in files.parts(handle.id):
            entry = files.file(f"out/part-{row.part:05d}")
            assert entry.file.startswith(PART_MARK)
            assert set(files._holders(entry.file, 0, everybody=False)) <= set(row.holders)
            ask = FindPart(number=0, job=entry.file, stage=FILE_STAGE, attempt=1)
            holding = files._holders(entry.file, 0, everybody=False)
            assert all(is_anchor(files._ask_one(one, ask, PartFound).path) for one in holding)
            lines += files.read(entry.name).splitlines()
        assert sorted(lines) == sorted(b"%d\t1" % number for number in range(2_000))


def test_a_part_of_a_huge_output_gets_long_blocks_so_that_one_entry_lists_them_all(
    ring: MemorySwarm, client: CountingClient
) -> None:
    nearby = Nearby(ring.nodes["b"].end.address, JOB, output_bytes=1 << 40)
    entry, _ = client.put(io.BytesIO(b"x"), "part", nearby=nearby)
    assert entry.block_bytes >= BLOCK_BYTES
