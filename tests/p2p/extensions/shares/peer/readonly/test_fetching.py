"""Which bytes of read-only files leave the client, and what the cache keeps."""

from __future__ import annotations

import os
from pathlib import Path
from random import Random

import pytest

from p2p.extensions.shares.peer.readonly import blocks
from p2p.extensions.shares.peer.readonly.cache import IDLE_LIMIT_S, PAGE_BYTES, SHARDS, DiskCache
from tests.p2p.extensions.shares.peer.readonly.played_server import Network, Unanswered


def files(count: int, size_bytes: int) -> dict[bytes, bytes]:
    dice = Random(1)
    return {b"data/%05d" % number: dice.randbytes(size_bytes) for number in range(count)}


def test_the_client_sends_each_block_once_whichever_peers_read_it_and_in_whichever_run(
    network: Network,
) -> None:
    network.files = files(12, 150_000)
    for run in range(2):
        servers = network.start("a", "b", "c")
        for number, (path, content) in enumerate(network.files.items()):
            assert servers[(number + run) % 3].content(path) == content
            assert servers[0].content(path) == content
    assert network.sent_bytes == 12 * 150_000


def test_a_silent_home_costs_one_wait(network: Network) -> None:
    network.files = files(12, 100)
    network.cut = {"b"}
    reader, _ = network.start("a", "b")
    waits = 0
    for path, content in network.files.items():
        try:
            assert reader.content(path) == content
        except Unanswered:
            waits += 1
            network.now += blocks.PATIENCE_S
            network.settle()
            assert reader.replies.pop(reader.last_unique) == (content, 0)
    assert waits == 1


@pytest.mark.slow
def test_pieces_of_a_large_file_cost_little_more_than_their_bytes(network: Network) -> None:
    [content] = files(1, 3_500_000).values()
    network.files = {b"data/table": content}
    [server] = network.start("a")
    node = server.open(b"data/table")
    for start in 300_001, 2_000_001:
        assert server.read(node, start, start + 1_000_000) == content[start : start + 1_000_000]
    assert 2_100_000 < network.sent_bytes < 2_700_000


@pytest.mark.parametrize("is_shuffled", [False, True])
def test_small_files_take_few_round_trips_in_any_order(network: Network, is_shuffled: bool) -> None:
    network.files = files(600, 2_000)
    [server] = network.start("a")
    paths = Random(2).sample(sorted(network.files), 600) if is_shuffled else sorted(network.files)
    assert all(server.content(path) == network.files[path] for path in paths)
    assert network.questions < 150


def test_a_sample_of_small_files_fetches_only_a_few_times_its_bytes(network: Network) -> None:
    network.files = files(600, 2_000)
    [server] = network.start("a")
    for path in sorted(network.files)[::30]:
        server.content(path)
    assert network.sent_bytes <= 5 * 20 * 2_000


@pytest.mark.slow
def test_more_than_cache_and_memory_hold_is_read_right(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(blocks, "MEMORY_BYTES", 100_000)
    network.files = files(400, 3_000)
    [server] = network.start("a", cache_bytes=SHARDS * PAGE_BYTES)
    for _ in range(2):
        assert all(server.content(path) == content for path, content in network.files.items())
    assert 0 < len(list(server.cache.glob("*/*"))) <= SHARDS
    assert network.sent_bytes > 1.3 * 1_200_000


@pytest.mark.parametrize("damage", ["flipped", "cut short", "swapped"])
def test_a_damaged_block_is_fetched_again(network: Network, damage: str) -> None:
    network.files = files(2, 1_000)
    [server] = network.start("a")
    for path in network.files:
        server.content(path)
    one, other = server.cache.glob("*/*")
    stored = one.read_bytes()
    damaged = {"flipped": stored[:-1] + bytes([stored[-1] ^ 1]), "cut short": stored[:500]}
    one.write_bytes(damaged.get(damage) or other.read_bytes())
    [server] = network.start("a")
    assert all(server.content(path) == content for path, content in network.files.items())
    assert network.sent_bytes == 3_000


def test_a_cache_that_cannot_be_written_is_no_obstacle(network: Network) -> None:
    network.files = files(1, 1_000)
    [server] = network.start("a")
    server.cache.write_text("no folder")
    assert server.content(b"data/00000") == network.files[b"data/00000"]


def test_a_sweep_removes_what_was_not_used_for_a_day(tmp_path: Path) -> None:
    cache = DiskCache(str(tmp_path), 1 << 30)
    cache.put(b"used", b"1")
    cache.put(b"unused", b"2")
    for file in tmp_path.glob("*/*"):
        os.utime(file, (0, file.stat().st_mtime - 2 * IDLE_LIMIT_S))
    assert cache.get(b"used") == b"1"
    cache.sweep()
    assert [cache.has(b"used"), cache.has(b"unused")] == [True, False]
