"""The argument of `p2p.storage.body_checks`: copies keep their first digests, so damage cannot spread."""

from __future__ import annotations

import os
import random
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgpack
import pytest
from msgspec.structs import replace
from xxhash import xxh3_128_digest

from membership.bounds import NodeId
from p2p.storage.body_checks import BodyCheck
from p2p.storage.entries import WHOLE
from p2p.storage.segments import (
    FILE_STAGE,
    HEAD_BYTES,
    Covers,
    DamagedSegment,
    EntrySource,
    OwnFile,
    pack_header,
    parse_header,
)
from p2p.storage.store import Store
from p2p.transfers.bulk import SendFailed, Sent
from p2p.transfers.short_circuit import LEAST_OFFERED_BYTES
from tests.p2p.transfer_pair import JOB, A, B, Pair, source

RUNS = [bytes([number]) * LEAST_OFFERED_BYTES for number in range(3)]
Linked = Callable[..., Pair]
Harm = Callable[[EntrySource], None]


def produced(directory: Path, data: bytes, attempt: int, partition: int) -> EntrySource:
    one = source(directory, f"{attempt}.{partition}", data, attempt, partition)
    digest = xxh3_128_digest(data)[: 16 if partition == WHOLE else 8]
    return replace(one, entry=replace(one.entry, digest=digest))


def covering(*partitions: int) -> Covers:
    return Covers(partitions=partitions, tasks=(7,), attempts=(7,))


def stored(store: Store, directory: Path) -> list[EntrySource]:
    store.take(JOB, 0, [produced(directory, run, 7, at) for at, run in enumerate(RUNS)], covering(0, 1, 2))
    return store.sources(JOB, 0, (7,), (0, 1, 2)) or []


def outcome(pair: Pair, sources: list[EntrySource], to: NodeId = B) -> Any:
    pair.events = pair.ends[A].send(JOB, 0, sources, to, "tag", pair.now)
    pair.run()
    (event,) = pair.events
    return event


def header_of(store: Store, sources: list[EntrySource]) -> bytes:
    with pytest.raises(StopIteration) as end:
        next(store.offering(JOB, 0, sources))
    return bytes(end.value.value[0])


def flip(one: EntrySource) -> None:
    with open(one.path, "r+b") as file:
        file.seek(one.offset + 5)
        file.write(b"?")


def tear(one: EntrySource) -> None:
    os.truncate(one.path, one.offset + 5)


def lose(one: EntrySource) -> None:
    os.unlink(one.path)


def test_a_header_is_built_without_reading_a_body(tmp_path: Path) -> None:
    store = Store(str(tmp_path / "store"))
    runs = stored(store, tmp_path)
    lose(runs[0])
    entries = parse_header(header_of(store, runs[::2])).entries
    assert [entry.digest for entry in entries] == [run.entry.digest for run in runs[::2]]


def test_a_part_that_came_with_others_leaves_in_the_form_of_every_release(tmp_path: Path) -> None:
    store = Store(str(tmp_path / "store"))
    store.take(JOB, 0, [produced(tmp_path, b"one", 1, WHOLE), produced(tmp_path, b"two", 2, WHOLE)])
    fields = msgpack.unpackb(header_of(store, store.sources(JOB, 0, (2,), ()) or []))
    assert fields[:5] == [JOB, 0, 3, xxh3_128_digest(b"two"), [[2, 2, WHOLE, 0, 3, 0, 0, 0]]]


@pytest.mark.guarantee
@pytest.mark.parametrize("harm", [flip, tear, lose])
@pytest.mark.parametrize(("to", "beside"), [(A, False), (B, False), (B, True)])
def test_a_damaged_segment_makes_no_copy_and_counts_no_longer(
    tmp_path: Path, linked: Linked, harm: Harm, to: NodeId, beside: bool
) -> None:
    pair = linked(beside=beside)
    run = stored(pair.stores[A], tmp_path)[1]
    harm(run)
    assert outcome(pair, [run], to).damaged_attempt == 0
    assert pair.stores[A].segments() == pair.stores[B].segments() == []
    assert pair.stores[A].rotted == [(JOB, 0, 7, 7)]


@pytest.mark.parametrize("harm", [flip, tear])
@pytest.mark.parametrize("partition", [0, WHOLE])
@pytest.mark.parametrize("to", [A, B])
def test_of_several_attempts_the_one_with_the_damaged_file_fails(
    tmp_path: Path, linked: Linked, harm: Harm, partition: int, to: NodeId
) -> None:
    pair = linked()
    outputs = [produced(tmp_path, b"some output", attempt, partition) for attempt in (1, 2, 3)]
    harm(outputs[1])
    assert outcome(pair, outputs, to).damaged_attempt == 2
    assert pair.stores[to].segments() == []


def test_damage_on_the_way_costs_no_source(tmp_path: Path, linked: Linked) -> None:
    pair = linked()
    sources = [stored(pair.stores[A], tmp_path)[0], produced(tmp_path, b"output", 8, 0)]
    pair.ends[A].send(JOB, 0, sources, B, "tag", pair.now)
    pair.begin()
    to, (head, header, data) = pair.chunks[0]
    pair.chunks[0] = to, (head, header, b"?" + data[1:])
    pair.run()
    assert [event.damaged_attempt for event in pair.events] == [0]
    assert isinstance(outcome(pair, sources), Sent)


def test_damage_beside_a_run_does_not_stop_its_copy_and_a_scrub_finds_it(
    tmp_path: Path, linked: Linked
) -> None:
    pair = linked()
    runs = stored(pair.stores[A], tmp_path)
    flip(runs[0])
    assert isinstance(outcome(pair, [runs[1]]), Sent)
    restarted = Store(str(tmp_path / B))
    assert [restarted.read(one) for one in restarted.find_all(JOB, 0, 7, 1)] == [RUNS[1]]
    assert not pair.stores[A].verify(runs[0].path)


@pytest.mark.parametrize("to", [A, B])
def test_a_damaged_run_of_an_earlier_release_gets_no_digest(
    tmp_path: Path, linked: Linked, to: NodeId
) -> None:
    pair = linked()
    store = pair.stores[A]
    store.take(JOB, 0, [source(tmp_path, f"{at}", b"an old run", 7, at) for at in (0, 1)], covering(0, 1))
    (run,) = store.sources(JOB, 0, (7,), (1,)) or []
    flip(run)
    assert isinstance(outcome(pair, [run], to), SendFailed)
    assert store.segments() == pair.stores[B].segments() == []


def test_an_adopted_file_is_judged_by_the_runs_that_it_lists(tmp_path: Path) -> None:
    many = [*RUNS] * 4  # a file is adopted only if nearly all of it is needed
    path, body = tmp_path / "map.run", b"".join(many)
    path.write_bytes(bytes(HEAD_BYTES) + body)
    own = OwnFile(size_bytes=len(body), digest=xxh3_128_digest(body))
    runs = [
        replace(produced(tmp_path, run, 7, at), path=str(path), offset=HEAD_BYTES + at * len(run), own=own)
        for at, run in enumerate(many)
    ]
    store = Store(str(tmp_path / "store"))
    store.take(JOB, 0, [runs[0], *runs[2:]], covering(0, *range(2, len(runs))))
    (segment,) = store.segments()
    flip(runs[1])
    assert store.verify(segment)
    flip(runs[2])
    assert not store.verify(segment)


@pytest.mark.parametrize("saved_bytes", [0, 1 << 30])
def test_a_slow_link_compresses_only_what_the_producer_has_not(
    tmp_path: Path, linked: Linked, saved_bytes: int
) -> None:
    pair = linked()
    pair.ends[A].is_far = lambda _: True
    run = produced(tmp_path, RUNS[0], 7, 0)
    outcome(pair, [replace(run, entry=replace(run.entry, saved_bytes=saved_bytes))])
    assert (pair.passed_bytes == len(RUNS[0])) == bool(saved_bytes)
    assert [one.entry.saved_bytes for one in pair.stores[B].find_all(JOB, 0, 7, 0)] == [saved_bytes]


@pytest.mark.parametrize("piece_bytes", [1, 3, 5, 20])
def test_every_changed_or_missing_byte_is_found_however_the_body_is_cut(piece_bytes: int) -> None:
    body = random.Random(0).randbytes(20)
    spans = [(6, 20), (0, 5), (5, 5), (5, 6), (20, 20)]
    rows = [
        (7, 7, at, start, end - start, 0, 0, 0, 0, xxh3_128_digest(body[start:end])[:8])
        for at, (start, end) in enumerate(spans)
    ]
    header = parse_header(pack_header(JOB, 0, len(body), b"", rows, covering()))

    def is_intact(data: bytes) -> bool:
        check = BodyCheck(header)
        for at in range(0, len(data), piece_bytes):
            check.update(data[at : at + piece_bytes])
        return check.is_intact

    assert is_intact(body)
    for at, byte in enumerate(body):
        assert not is_intact(body[:at])
        assert not is_intact(body[:at] + bytes([byte ^ 1]) + body[at + 1 :])


@pytest.mark.parametrize(
    ("stage", "more"),
    [(0, ()), (0, (0,)), (0, (0, b"")), (0, (0, 5)), (0, (0, "text")), (FILE_STAGE, (0, bytes(16)))],
)
def test_a_header_that_would_verify_nothing_is_refused(stage: int, more: tuple[Any, ...]) -> None:
    with pytest.raises(DamagedSegment):
        parse_header(pack_header(JOB, stage, 1, b"", [(7, 7, 0, 0, 1, 0, 0, 0, *more)], covering()))
