"""Transfers between two stores, over a link that loses, doubles and reorders what the seed says."""

from __future__ import annotations

import os
import random
from collections.abc import Callable
from pathlib import Path
from unittest.mock import Mock

import msgpack
import pytest
from msgspec.structs import replace

from mapreduce.engines.protocol.messages import MAX_TRANSFER_ROWS
from membership.bounds import NodeId
from p2p.storage.segments import Covers
from p2p.storage.store import Store
from p2p.storage.syncing import SyncAtOnce
from p2p.transfers.bulk import (
    CHUNK_BYTES,
    GIVE_UP_AFTER_S,
    MAX_SENT_HEADER_BYTES,
    RESEND_AFTER_S,
    STEP_BYTES,
    STEP_PAUSE_S,
    SYNC_PAUSE_S,
    SendFailed,
    Sent,
)
from p2p.transfers.inbound import ABANDON_AFTER_S, Stored
from p2p.transfers.pace import WINDOW_BYTES
from p2p.transport.interface import MAX_BULK_BYTES, check_bulk
from tests.p2p.transfer_pair import JOB, A, B, Pair, is_busy, source
from tests.seeds import seeds


def test_what_is_sent_lies_there_byte_for_byte(tmp_path: Path, linked: Callable[..., Pair]) -> None:
    pair = linked()
    small, large = b"x" * 10, random.Random(1).randbytes(3_000_000)
    sources = [source(tmp_path, "s", small, 7, 0), source(tmp_path, "l", large, 7, 3)]
    pair.events += pair.ends[A].send(JOB, 2, sources, B, "tag", pair.now)
    pair.run()
    assert pair.events == [Sent(tag="tag", size_bytes=3_000_010)]
    for partition, data in ((0, small), (3, large)):
        located = pair.stores[B].find(JOB, 2, 7, partition)
        assert located is not None
        assert pair.stores[B].read(located) == data


@pytest.mark.slow
@pytest.mark.parametrize("beside", [False, True])
@pytest.mark.parametrize("seed", seeds(19))
def test_a_lossy_link_delays_transfers_and_changes_nothing(
    tmp_path: Path, linked: Callable[..., Pair], seed: int, beside: bool
) -> None:
    pair = linked(loss=0.2, seed=seed, beside=beside)
    chance = random.Random(seed)
    bodies = {n: chance.randbytes(chance.choice([0, 1, 100_000, 2_500_000])) for n in range(6)}
    for number, body in bodies.items():
        one = [source(tmp_path, f"{number}", body, number)]
        pair.events += pair.ends[A].send(JOB, 0, one, B, number, pair.now)
    pair.run()
    arrived = {event.tag for event in pair.events if isinstance(event, Sent)}
    failed = {event.tag for event in pair.events if isinstance(event, SendFailed)}
    assert arrived | failed == set(bodies)
    assert arrived, "everything failed"
    for number in arrived:
        located = pair.stores[B].find(JOB, 0, number)
        assert located is not None
        assert pair.stores[B].read(located) == bodies[number]


@pytest.mark.parametrize("beside", [False, True])
def test_what_is_not_wanted_is_refused_at_once_or_when_it_comes_to_be_so(
    tmp_path: Path, linked: Callable[..., Pair], beside: bool
) -> None:
    pair = linked(beside=beside)
    pair.unwanted = {(JOB, 1)}
    pair.ends[A].send(JOB, 0, [source(tmp_path, "l", bytes(3 * WINDOW_BYTES), 1)], B, "large", pair.now)
    pair.ends[A].send(JOB, 1, [source(tmp_path, "s", b"small", 2)], B, "small", pair.now)
    pair.begin()
    pair.step()
    assert pair.events == [SendFailed(tag="small", reason="not from a")]
    pair.unwanted = {(JOB, 0)}
    pair.run()
    assert pair.events[1:] == [SendFailed(tag="large", reason="not from a")]
    assert pair.stores[B].bytes_held == 0
    assert [path for path in (tmp_path / B).rglob("*") if path.is_file()] == []


def test_no_more_than_the_window_is_on_its_way(tmp_path: Path, linked: Callable[..., Pair]) -> None:
    pair = linked()
    pair.ends[A].send(JOB, 0, [source(tmp_path, "l", bytes(3 * WINDOW_BYTES), 1)], B, 1, pair.now)
    pair.begin()
    assert WINDOW_BYTES <= sum(len(parts[2]) for _, parts in pair.chunks) < 2 * WINDOW_BYTES


@pytest.mark.parametrize("sizes", [[CHUNK_BYTES, CHUNK_BYTES + 65_537], [CHUNK_BYTES, 1]])
def test_a_short_remainder_joins_the_last_chunk_unless_that_has_the_header(
    tmp_path: Path, linked: Callable[..., Pair], sizes: list[int]
) -> None:
    pair = linked()
    pair.ends[A].send(JOB, 0, [source(tmp_path, "l", bytes(sum(sizes)), 1)], B, 1, pair.now)
    pair.begin()
    assert [len(parts[2]) for _, parts in pair.chunks] == sizes


def test_a_small_transfer_does_not_wait_for_a_large_one(tmp_path: Path, linked: Callable[..., Pair]) -> None:
    pair = linked()
    pair.capacity = 2
    pair.ends[A].send(JOB, 0, [source(tmp_path, "l", bytes(20_000_000), 1)], B, "large", pair.now)
    pair.ends[A].send(JOB, 0, [source(tmp_path, "s", b"small", 2)], B, "small", pair.now)
    pair.run()
    assert [event.tag for event in pair.events] == ["small", "large"]


@pytest.mark.parametrize(("cancelled", "order"), [(0, [4, 1, 2, 3]), (1, [4, 2, 3]), (2, [4, 1, 3])])
def test_the_outputs_of_a_stage_go_oldest_first_and_other_stages_take_turns_with_them(
    tmp_path: Path, linked: Callable[..., Pair], cancelled: int, order: list[int]
) -> None:
    pair = linked()
    pair.capacity = 0
    for tag, stage, chunks in ((1, 0, 6), (2, 0, 4), (3, 0, 2), (4, 1, 1)):
        sources = [source(tmp_path, f"{tag}", bytes(chunks * CHUNK_BYTES), tag)]
        pair.ends[A].send(JOB, stage, sources, B, tag, pair.now, is_in_line=True)
        pair.step()
        pair.step()
    pair.ends[A].cancel(cancelled)
    pair.capacity = 3
    pair.run()
    assert [event.tag for event in pair.events if isinstance(event, Sent)] == order


def test_a_receiver_that_was_restarted_gets_the_body_anew(
    tmp_path: Path, linked: Callable[..., Pair]
) -> None:
    pair = linked()
    data = random.Random(2).randbytes(12_000_000)
    pair.ends[A].send(JOB, 0, [source(tmp_path, "l", data, 1)], B, 1, pair.now)
    pair.begin()
    for _ in range(2):
        to, parts = pair.chunks.popleft()
        for back, message in pair.ends[to].inbound.take([memoryview(part) for part in parts], pair.now):
            pair.events += pair.ends[back].receive(message, to, pair.now)
    pair.restart(B)
    pair.run()
    located = pair.stores[B].find(JOB, 0, 1)
    assert located is not None
    assert pair.stores[B].read(located) == data


@pytest.mark.slow
@pytest.mark.parametrize("to", [A, B])
def test_a_large_output_is_read_a_step_a_turn_and_a_small_one_beside_it(
    tmp_path: Path, linked: Callable[..., Pair], to: NodeId
) -> None:
    pair = linked()
    end = pair.ends[A]
    sources = [source(tmp_path, "l", bytes(5 * STEP_BYTES), 1)]
    assert end.send(JOB, 0, sources, to, "large", pair.now) == []
    turns = 0
    pair.events += end.send(JOB, 0, [source(tmp_path, "s", b"small", 2)], to, "small", pair.now)
    while end._preparing:
        assert end.next_deadline(pair.now) <= pair.now + STEP_PAUSE_S
        pair.now += STEP_PAUSE_S
        pair.events += end.tick(pair.now)
        turns += 1
    assert turns >= (8 if to == A else 4)
    pair.run()
    assert [event.tag for event in pair.events if isinstance(event, Sent)] == ["small", "large"]


def test_what_is_given_up_while_it_is_read_leaves_nothing(
    tmp_path: Path, linked: Callable[..., Pair]
) -> None:
    pair = linked()
    large = [source(tmp_path, "l", bytes(5 * STEP_BYTES), 1)]
    pair.ends[A].send(JOB, 0, large, A, "mine", pair.now)
    pair.ends[A].send(JOB, 0, large, B, "yours", pair.now)
    for _ in range(12):
        pair.now += STEP_PAUSE_S
        pair.ends[A]._prepare(pair.now)
    pair.ends[A].cancel("mine")
    pair.ends[A].send(JOB, 0, large, B, "later", pair.now)
    gone = pair.ends[A].peer_is_gone(B)
    assert {event.tag for event in gone} == {"yours", "later"}
    assert not is_busy(pair.ends[A])
    assert not list((tmp_path / "a").glob("*/*"))


def test_a_silent_receiver_is_given_up(tmp_path: Path, linked: Callable[..., Pair]) -> None:
    pair = linked(loss=1.0)
    pair.ends[A].send(JOB, 0, [source(tmp_path, "s", b"data", 1)], B, 1, pair.now)
    pair.run()
    assert pair.events == [SendFailed(tag=1, reason="no answer")]
    assert pair.now > GIVE_UP_AFTER_S


def test_a_lost_segment_without_a_body_is_sent_again(linked: Callable[..., Pair]) -> None:
    pair = linked()
    covers = Covers(partitions=(0,), tasks=(5,), attempts=(50,))
    pair.ends[A].send(JOB, 1, [], B, "tag", pair.now, covers=covers)
    pair.begin()
    pair.chunks.clear()
    pair.run()
    assert pair.events == [Sent(tag="tag", size_bytes=0)]
    assert pair.now < 2 * RESEND_AFTER_S
    assert pair.stores[B].holds(JOB, 1, 50, 0)


@pytest.mark.parametrize("arrived", [1, 2, 3])
def test_what_has_arrived_is_not_read_again(
    tmp_path: Path, linked: Callable[..., Pair], arrived: int
) -> None:
    pair = linked()
    first, second = (random.Random(seed).randbytes(3 * CHUNK_BYTES // 2) for seed in (1, 2))
    sources = [source(tmp_path, "f", first, 7, 0), source(tmp_path, "s", second, 7, 1)]
    pair.ends[A].send(JOB, 1, sources, B, "tag", pair.now)
    pair.begin()
    for to, parts in [pair.chunks.popleft() for _ in range(arrived)]:
        for back, message in pair.ends[to].inbound.take([memoryview(part) for part in parts], pair.now):
            pair.events += pair.ends[back].receive(message, to, pair.now)
    pair.chunks.clear()
    if arrived >= 2:
        Path(sources[0].path).unlink()
    pair.run()
    assert pair.events == [Sent(tag="tag", size_bytes=6 * CHUNK_BYTES // 2)]
    for partition, data in ((0, first), (1, second)):
        located = pair.stores[B].find(JOB, 1, 7, partition)
        assert located is not None
        assert pair.stores[B].read(located) == data


def test_a_source_that_shrank_fails_the_transfer(tmp_path: Path, linked: Callable[..., Pair]) -> None:
    pair = linked()
    one = source(tmp_path, "s", bytes(20_000_000), 1)
    pair.events += pair.ends[A].send(JOB, 0, [one], B, 1, pair.now)
    Path(one.path).write_bytes(b"")
    pair.run()
    (event,) = pair.events
    assert isinstance(event, SendFailed)
    assert pair.stores[B].find(JOB, 0, 1) is None


def test_what_a_sender_gave_up_does_not_lie_about_for_ever(
    tmp_path: Path, linked: Callable[..., Pair]
) -> None:
    pair = linked()
    pair.ends[A].send(JOB, 0, [source(tmp_path, "l", bytes(20_000_000), 1)], B, 1, pair.now)
    pair.begin()
    _, parts = pair.chunks.popleft()
    pair.ends[B].inbound.take([memoryview(part) for part in parts], pair.now)
    pair.ends[A].cancel(1)
    pair.chunks.clear()
    assert list((tmp_path / "b" / JOB).glob("*.tmp"))
    pair.now += ABANDON_AFTER_S
    pair.step()
    pair.step()
    assert not list((tmp_path / "b" / JOB).glob("*.tmp"))


def test_a_body_that_changed_on_its_way_is_refused(tmp_path: Path, linked: Callable[..., Pair]) -> None:
    pair = linked()
    pair.ends[A].send(JOB, 0, [source(tmp_path, "s", b"data", 1)], B, 1, pair.now)
    to, (head, header, _) = pair.chunks.popleft()
    pair.chunks.append((to, (head, header, b"dada")))
    pair.run()
    (event,) = pair.events
    assert isinstance(event, SendFailed)
    assert pair.stores[B].segments() == []


def test_malformed_chunks_are_dropped(tmp_path: Path, linked: Callable[..., Pair]) -> None:
    end = linked().ends[B]
    for parts in ([], [b""], [b"", b"", b""], [b"\x94\xa1a\x01\x01\xff", b"", b""], [b"\x90", b"", b""]):
        assert end.inbound.take([memoryview(part) for part in parts], 0.0) == []


def test_a_store_that_is_opened_again_holds_what_it_held(tmp_path: Path) -> None:
    store = Store(str(tmp_path / "store"))
    store.take(JOB, 1, [source(tmp_path, "s", b"data", 5, 2)])
    (tmp_path / "store" / JOB / "1.half.seg.tmp").write_bytes(b"half")
    again = Store(str(tmp_path / "store"))
    located = again.find(JOB, 1, 5, 2)
    assert located is not None
    assert again.read(located) == b"data"
    assert list(again.held(JOB)) == [(1, Covers(partitions=(), tasks=(5,), attempts=(5,)))]
    assert not list((tmp_path / "store" / JOB).glob("*.tmp"))


def test_a_damaged_segment_is_found_and_removed(tmp_path: Path) -> None:
    store = Store(str(tmp_path / "store"))
    store.take(JOB, 1, [source(tmp_path, "s", b"data", 5)])
    (path,) = store.segments()
    damaged = bytearray(Path(path).read_bytes())
    damaged[-1] ^= 1
    Path(path).write_bytes(damaged)
    assert not store.verify(path)
    assert store.find(JOB, 1, 5) is None
    assert store.segments() == []


def test_dropping_a_job_keeps_the_stages_that_are_to_stay(tmp_path: Path) -> None:
    store = Store(str(tmp_path / "store"))
    for stage in (0, 1, 2):
        store.take(JOB, stage, [source(tmp_path, "s", b"data", stage)])
    store.drop_job(JOB, keep_stages=[2])
    assert [stage for stage, *_ in store.held(JOB)] == [2]
    store.drop_job(JOB)
    assert store.jobs == ()
    assert list((tmp_path / "store").iterdir()) == []


def test_what_has_no_pairs_is_held_and_what_never_came_is_not(tmp_path: Path) -> None:
    store = Store(str(tmp_path))
    store.take(JOB, 1, [], Covers(partitions=(2, 3), tasks=(5,), attempts=(50,)))
    assert store.holds(JOB, 1, 50, 3)
    assert store.find(JOB, 1, 50, 3) is None
    assert not store.holds(JOB, 1, 50, 4)
    assert not store.holds(JOB, 1, 51, 3)


def test_a_damaged_segment_gives_way_to_another_copy_of_the_same_output(tmp_path: Path) -> None:
    store = Store(str(tmp_path))
    for _ in range(2):
        store.put(JOB, 1, 5, 50, b"the same bytes")
    first = store.find(JOB, 1, 50)
    assert first is not None
    store.remove_segment(first.path)
    second = store.find(JOB, 1, 50)
    assert second is not None
    assert store.holds(JOB, 1, 50)
    assert store.read(second) == b"the same bytes"


def test_a_header_that_fits_no_message_fails_the_transfer_and_not_the_peer(
    tmp_path: Path, linked: Callable[..., Pair]
) -> None:
    pair = linked()
    many = tuple(range(1 << 16, MAX_BULK_BYTES // 5))
    covers = Covers(partitions=many, tasks=(1,), attempts=(1,))
    one = source(tmp_path, "s", b"a few bytes", 1, 1 << 16)
    pair.events += pair.ends[A].send(JOB, 0, [one], B, 1, pair.now, covers=covers)
    pair.run()
    (event,) = pair.events
    assert isinstance(event, SendFailed)
    assert "fits no message" in event.reason


def test_no_header_that_is_sent_makes_a_message_too_large() -> None:
    head = msgpack.packb(["n" * 64, 2**64 - 1, 2**64 - 1, 2**64 - 1])
    check_bulk((head, bytes(MAX_SENT_HEADER_BYTES), bytes(CHUNK_BYTES)))
    row = (2**32 - 1, 2**32 - 1, 2**16 - 1, 2**40, 2**32 - 1, 2**32 - 1, 2**32 - 1, 1)
    assert len(msgpack.packb([row] * MAX_TRANSFER_ROWS)) < MAX_SENT_HEADER_BYTES


def test_an_answer_to_a_former_life_is_not_taken_for_one_to_the_transfer_of_that_number(
    tmp_path: Path, linked: Callable[..., Pair]
) -> None:
    pair = linked()
    pair.restart(A)
    pair.ends[A].send(JOB, 0, [source(tmp_path, "one", b"x" * 1_000, 1)], B, "one", pair.now)
    late = Stored(session=pair.sessions[A] - 1, transfer=1, reason="")
    assert pair.ends[A].receive(late, B, pair.now) == []
    assert is_busy(pair.ends[A])
    assert pair.ends[A].receive(Stored(session=pair.sessions[A], transfer=1, reason=""), B, pair.now) != []


def test_a_transfer_ends_when_its_job_does(tmp_path: Path, linked: Callable[..., Pair]) -> None:
    pair = linked()
    pair.ends[A].send(JOB, 0, [source(tmp_path, "one", b"x" * (5 << 20), 1)], B, "one", pair.now)
    pair.begin()
    to, parts = pair.chunks.popleft()
    pair.ends[to].inbound.take([memoryview(part) for part in parts], pair.now)
    pair.unwanted.add((JOB, 0))
    pair.run()
    assert [type(event) for event in pair.events] == [SendFailed]
    assert not pair.stores[B].holds(JOB, 0, 1)


def test_who_cannot_send_a_damaged_segment_says_that_it_is_damaged(
    tmp_path: Path, linked: Callable[..., Pair]
) -> None:
    pair = linked()
    pair.stores[A].put(JOB, 0, 0, 1, b"x" * 1_000)
    (segment,) = pair.stores[A].segments()
    stored = pair.stores[A].sources(JOB, 0, (1,), ())
    assert stored
    with open(segment, "r+b") as file:
        file.seek(-1, os.SEEK_END)
        file.write(b"y")
    pair.ends[A].send(JOB, 0, stored, B, "one", pair.now)
    pair.run()
    (failed,) = pair.events
    assert isinstance(failed, SendFailed)
    assert "is damaged" in failed.reason


@pytest.mark.slow
def test_transfers_of_many_tiny_runs_are_copied_one_a_turn(tmp_path, linked):
    pair = linked(beside=True)
    for attempt in (1, 2):
        run = source(tmp_path, f"{attempt}", bytes(400), attempt)
        runs = [
            replace(run, entry=replace(run.entry, partition=number), offset=400 * number)
            for number in range(3_000)
        ]
        Path(run.path).write_bytes(bytes(400 * len(runs)))
        pair.ends[A].send(JOB, 0, runs, B, attempt, pair.now)
    while pair.ends[A]._preparing:
        pair.now += STEP_PAUSE_S
        pair.ends[A].tick(pair.now)
    pair.step()
    assert pair.events == []  # by their bytes alone, both would fit into this turn
    pair.run()
    assert [event.tag for event in pair.events if isinstance(event, Sent)] == [1, 2]


def test_a_peer_sleeps_while_a_copy_waits_for_the_disk_and_looks_again_when_it_is_woken(
    tmp_path: Path, linked: Callable[..., Pair]
) -> None:
    pair, waiting = linked(), []
    pair.stores[A] = Store(str(tmp_path / A), syncs=Mock(begin=waiting.append))
    pair.restart(A)
    end = pair.ends[A]
    assert end.send(JOB, 0, [source(tmp_path, "s", b"small", 1)], A, A, pair.now) == []
    assert end.next_deadline(pair.now) == pair.now + SYNC_PAUSE_S
    SyncAtOnce().begin(*waiting)
    end.copy(pair.now)  # as in each turn
    assert end.may_go_on
    assert end.pump(pair.now) == [Sent(tag=A, size_bytes=0)]


def test_a_copy_that_waits_for_the_disk_holds_up_no_other(
    tmp_path: Path, linked: Callable[..., Pair]
) -> None:
    pair, waiting = linked(), []
    pair.stores[A] = Store(str(tmp_path / A), syncs=Mock(begin=waiting.append))
    pair.restart(A)
    sources = [source(tmp_path, "s", b"small", 1)]
    for to in (A, B):
        assert pair.ends[A].send(JOB, 0, sources, to, to, pair.now) == []
    assert [to for to, _ in pair.chunks] == [B]
    SyncAtOnce().begin(*waiting)
    assert pair.ends[A].pump(pair.now) == [Sent(tag=A, size_bytes=0)]


def test_a_cancelled_transfer_frees_the_receivers_disk_at_once(
    tmp_path: Path, linked: Callable[..., Pair]
) -> None:
    pair = linked()
    pair.ends[A].send(JOB, 0, [source(tmp_path, "l", bytes(2 * WINDOW_BYTES), 1)], B, 1, pair.now)
    pair.begin()
    pair.capacity = len(pair.chunks)  # the notice has to wait for the link
    pair.ends[A].cancel(1)
    for _ in range(3):
        pair.step()
    assert (pair.events, list((tmp_path / B / JOB).iterdir())) == ([], [])
