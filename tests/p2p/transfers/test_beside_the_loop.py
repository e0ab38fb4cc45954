"""Transfers stay right whenever their threads get to run."""

from __future__ import annotations

import errno
import random
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from mapreduce.engines.protocol.failures import NO_ROOM
from p2p.answers.part_reads import PartReads
from p2p.files.scrubbing import Scrubber
from p2p.messages.jobs import PartChunk, ReadPart
from p2p.storage.entries import WHOLE
from p2p.storage.io_threads import IoThreads, Step
from p2p.storage.segments import DamagedSegment, whole_output
from p2p.storage.store import Store
from p2p.storage.syncing import SYNCING
from p2p.transfers.bulk import SendFailed, Sent
from p2p.transfers.repair_budget import RepairBudget
from p2p.transport.interface import Connection
from tests.p2p.transfer_pair import JOB, A, B, Pair, is_busy, source

DATA = random.Random(1).randbytes(20_000) + bytes(30_000)


class LateThreads(IoThreads):
    """Runs steps only when told to, in any order that real threads could."""

    def __init__(self, seed: int) -> None:
        self._random = random.Random(seed)
        self.waiting: dict[Step[Any], Step[Any] | None] = {}

    def run(self, work: Callable[[], Any], size_bytes: int, **options: Any) -> Step[Any]:
        step = Step(work)
        self.waiting[step] = options.get("after")
        return step

    def perform(self, most: int = 1_000) -> None:
        for _ in range(min(most, len(self.waiting))):
            step = self._random.choice(
                [one for one, last in self.waiting.items() if last not in self.waiting]
            )
            del self.waiting[step]
            step.perform()


class LatePair(Pair):
    def __init__(self, directory: Path, loss: float = 0.0, seed: int = 0, *, beside: bool = False) -> None:
        super().__init__(directory, loss, seed, beside=beside)
        self.directory = directory
        self.threads = self.stores[A].threads = self.stores[B].threads = LateThreads(seed)

    def send(self, attempt: int = 1, to: Any = B) -> None:
        halves = [source(self.directory, f"{attempt}.{half}", DATA, attempt, half) for half in (0, 1)]
        self.events += self.ends[A].send(JOB, 0, halves, to, attempt, self.now)

    def deliver(self) -> None:
        """Bring all chunks to the receiver, which has written none yet."""
        self.send()
        self.threads.perform()
        self.step()
        self.step()
        assert self.threads.waiting

    def run(self, most: int = 5_000) -> None:
        for _ in range(most):
            self.threads.perform(self.random.randrange(8))
            self.step()
            if not is_busy(self.ends[A]) and not self.threads.waiting:
                break
        assert (is_busy(self.ends[A]), self.ends[A]._out_bytes) == (False, 0)

    def close(self) -> None:
        super().close()
        self.threads.perform()

    def files(self) -> list[Path]:
        return [path for path in (self.directory / B).rglob("*") if path.is_file()]


@pytest.fixture(autouse=True)
def small_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("bulk.CHUNK_BYTES", "bulk.LEAST_OFFERED_BYTES", "inbound.COPY_BYTES"):
        monkeypatch.setattr(f"p2p.transfers.{name}", 9_000)


@pytest.fixture
def pair(tmp_path: Path) -> Iterator[LatePair]:
    with closing(LatePair(tmp_path)) as made:
        yield made


@pytest.mark.parametrize("seed", range(9))
def test_late_steps_and_lost_messages_change_no_byte(tmp_path: Path, seed: int) -> None:
    with closing(LatePair(tmp_path, 0.1, seed, beside=seed % 3 == 0)) as pair:
        pair.ends[A].is_far = lambda _node: seed % 3 == 1
        receivers = {1: B, 2: B, 3: A}
        for attempt, to in receivers.items():
            pair.send(attempt, to)
        pair.run()
        assert [type(event) for event in pair.events] == [Sent] * 3
        for attempt, to in receivers.items():
            located = pair.stores[to].find(JOB, 0, attempt, 1)
            assert located is not None
            assert pair.stores[to].read(located) == DATA


def test_bytes_that_are_not_written_yet_are_no_copy(pair: LatePair) -> None:
    pair.deliver()
    pair.step()
    assert (pair.events, pair.stores[B].find(JOB, 0, 1, 0)) == ([], None)


def test_a_cancelled_transfer_sends_nothing_that_was_being_read(pair: LatePair) -> None:
    pair.send()
    pair.ends[A].cancel(1)
    pair.run()
    assert (pair.events, pair.passed_bytes) == ([], 0)


def test_a_source_that_is_deleted_before_its_read_fails_only_its_transfer(pair: LatePair) -> None:
    pair.send(1)
    pair.send(2)
    (pair.directory / "1.1").unlink()
    pair.run()
    assert {event.tag: type(event) for event in pair.events} == {1: SendFailed, 2: Sent}


def test_a_job_that_ends_before_its_writes_leaves_nothing(pair: LatePair) -> None:
    pair.deliver()
    pair.unwanted.add((JOB, 0))
    pair.step()
    pair.run()
    assert ([type(event) for event in pair.events], pair.files()) == ([SendFailed], [])


def test_a_shutdown_before_the_writes_leaves_nothing(pair: LatePair) -> None:
    pair.deliver()
    pair.close()
    assert pair.files() == []


def test_one_failed_write_fails_a_transfer_whose_bytes_were_all_acknowledged(
    pair: LatePair, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail_once(*_: object) -> None:
        monkeypatch.undo()
        raise OSError(errno.ENOSPC, "full")

    pair.deliver()
    monkeypatch.setattr("p2p.storage.disk.write_body", fail_once)
    pair.threads.perform()
    pair.run()
    assert (pair.events, pair.files()) == ([SendFailed(tag=1, reason=NO_ROOM)], [])


def test_the_digest_is_checked_after_the_last_write(pair: LatePair) -> None:
    writer = pair.stores[B].receive(whole_output(JOB, 0, 0, 1, {WHOLE: DATA})[0])
    writer.write_beside(lambda: DATA[::-1], len(DATA))
    assert not writer.finish()
    pair.threads.perform()
    with pytest.raises(DamagedSegment):
        writer.is_stored()
    assert pair.files() == []


@pytest.mark.parametrize(("fate", "damaged"), [("kept", 0), ("dropped", 0), ("torn", 1)])
def test_a_client_gets_its_chunks_in_order_or_hears_that_the_part_is_gone(
    tmp_path: Path, fate: str, damaged: int
) -> None:
    store = Store(str(tmp_path), syncs=None)
    store.put(JOB, 0, 0, 1, DATA)
    threads = store.threads = LateThreads(1)
    chunks: list[PartChunk] = []
    reads = PartReads(store, lambda _connection, chunk: chunks.append(chunk))
    for offset in range(0, len(DATA), 10_000):
        read = ReadPart(number=1, job=JOB, stage=0, attempt=1, offset=offset, most_bytes=10_000)
        reads.read(read, Connection(), 0.0)
    if fate == "dropped":
        store.drop_job(JOB)
    elif fate == "torn":
        next(tmp_path.rglob("*.seg")).write_bytes(b"")
    threads.perform()
    reads.advance()
    assert [chunk.is_here for chunk in chunks] == [fate == "kept"] * 5
    assert b"".join(chunk.data for chunk in chunks) == (DATA if fate == "kept" else b"")
    assert sum(map(store.holds_path, store.suspects.doubted)) == damaged


def store_with_damage(directory: Path, threads: LateThreads) -> Store:
    store = Store(str(directory), syncs=None)
    store.put(JOB, 0, 0, 1, DATA)
    store.threads = threads
    segment = next(directory.rglob("*.seg"))
    segment.write_bytes(segment.read_bytes()[:-1] + b"!")
    return store


@pytest.mark.parametrize("is_dropped", [False, True])
def test_a_scrub_waits_for_its_thread_and_pays_once(tmp_path: Path, is_dropped: bool) -> None:
    threads = LateThreads(1)
    store = store_with_damage(tmp_path, threads)
    budget = RepairBudget()
    scrubber = Scrubber(store, budget, print, 0.0)
    scrubber.begin(0.0)
    for _ in range(300):
        scrubber.due_at = 0.0
        scrubber.tick(0.0)
    assert (scrubber.checked, len(threads.waiting), budget.has_room(0.0)) == (0, 1, True)
    if is_dropped:
        store.drop_job(JOB)
    threads.perform()
    scrubber.tick(scrubber.due_at)
    assert (scrubber.checked, scrubber.damaged, store.segments()) == (1, int(not is_dropped), [])


def test_a_search_for_damage_waits_for_its_thread_and_a_cancelled_one_removes_nothing(tmp_path: Path) -> None:
    threads = LateThreads(1)
    store = store_with_damage(tmp_path, threads)
    sources = store.sources(JOB, 0, [1], ())
    assert sources
    cancelled, search = store.checks.checking(sources), store.checks.checking(sources)
    assert next(cancelled) == next(search) == SYNCING
    cancelled.close()
    threads.perform()
    assert store.damaged == 0
    with pytest.raises(DamagedSegment):
        next(search)
    assert store.segments() == []
