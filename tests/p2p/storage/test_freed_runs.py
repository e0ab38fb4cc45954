"""The argument of `p2p.storage.freed_runs`, on real files."""

from __future__ import annotations

import os
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest
from xxhash import xxh3_128_digest

from mapreduce.system import sparse_files
from p2p.storage import freed_runs, removals
from p2p.storage.body_checks import Finding
from p2p.storage.entries import Entry
from p2p.storage.segments import HEAD_BYTES, Covers, DamagedSegment, EntrySource, OwnFile
from p2p.storage.store import Store
from p2p.tasks import damage_checks

JOB = "ab" * 16
ATTEMPT = 7
RUN_BYTES = 100_001


@pytest.fixture(autouse=True)
def _needs_holes(tmp_path: Path) -> None:
    if sparse_files.hole_block_bytes(str(tmp_path)) != 4096:
        pytest.skip("this file system has no holes of 4 KiB")


def opened(directory: Path) -> Store:
    return Store(str(directory / "store"), syncs=None)


def covering(*partitions: int) -> Covers:
    return Covers(partitions=partitions, tasks=(0,), attempts=(ATTEMPT,))


def filled(
    directory: Path, sizes: list[int], *, is_adopted: bool = False, has_digests: bool = True
) -> tuple[Store, str]:
    """Return a store with one segment, which has a run of each size, and that segment's path."""
    runs = [bytes([1 + number % 255]) * size for number, size in enumerate(sizes)]
    file = directory / "output"
    file.write_bytes(bytes(HEAD_BYTES) + b"".join(runs))
    own = OwnFile(size_bytes=sum(sizes), digest=b"") if is_adopted else None
    sources = []
    offset = HEAD_BYTES
    for number, run in enumerate(runs):
        digest = xxh3_128_digest(run)[:8] if has_digests else b""
        entry = Entry(task=0, attempt=ATTEMPT, partition=number, offset=0, length=len(run), digest=digest)
        sources.append(EntrySource(entry=entry, path=str(file), offset=offset, own=own))
        offset += len(run)
    store = opened(directory)
    store.take(JOB, 0, sources, covering(*range(len(runs))))
    return store, store.segments()[0]


def free(store: Store, *partitions: int) -> None:
    store.runs.free(JOB, 0, frozenset(partitions), ATTEMPT)
    while store.needs_sweeping:
        store.sweep()


def held(store: Store) -> set[int]:
    return {one for _, covers in store.held(JOB) for one in covers.partitions}


@pytest.mark.parametrize("is_adopted", [False, True])
def test_freed_runs_leave_the_disk_and_the_quota(tmp_path: Path, is_adopted: bool) -> None:
    store, path = filled(tmp_path, [RUN_BYTES] * 4, is_adopted=is_adopted)
    store.runs._removals = thread = removals.Removals(str(tmp_path))
    free(store, 0, 3)
    thread.wait()
    assert store.bytes_held == opened(tmp_path).bytes_held == pytest.approx(2 * RUN_BYTES, abs=4 * 4096)
    assert os.stat(path).st_blocks * 512 == pytest.approx(store.bytes_held, abs=2 * 4096)
    free(store, 0, 1, 2, 3)
    assert (store.bytes_held, store.damaged, os.listdir(tmp_path / "store")) == (0, 0, [])


def test_a_freed_run_is_missing_and_not_empty_also_after_a_restart(tmp_path: Path) -> None:
    store, _ = filled(tmp_path, [RUN_BYTES] * 3)
    free(store, 1)
    for one in (store, opened(tmp_path)):
        assert held(one) == {0, 2}
        assert not one.holds(JOB, 0, ATTEMPT, 1)
        assert one.find(JOB, 0, ATTEMPT, 1) is None
        assert one.sources(JOB, 0, [ATTEMPT], [0, 1]) is None


def test_the_other_runs_can_be_copied_and_a_freed_one_can_come_back(tmp_path: Path) -> None:
    store, _ = filled(tmp_path, [RUN_BYTES] * 3)
    other = opened(tmp_path / "other")
    stale = store.sources(JOB, 0, [ATTEMPT], [1])
    other.take(JOB, 0, stale, covering(1))
    free(store, 1)
    with pytest.raises(DamagedSegment):
        other.take(JOB, 0, stale, covering(1))
    other.take(JOB, 0, store.sources(JOB, 0, [ATTEMPT], [0, 2]), covering(0, 2))
    store.take(JOB, 0, other.sources(JOB, 0, [ATTEMPT], [1]), covering(1))
    for one in (store, opened(tmp_path)):
        assert one.read(one.find(JOB, 0, ATTEMPT, 1)) == b"\2" * RUN_BYTES


def test_a_run_that_is_freed_while_a_failed_attempt_is_checked_is_not_damaged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store, _ = filled(tmp_path, [RUN_BYTES] * 3)
    read = damage_checks.read_payloads
    monkeypatch.setattr(damage_checks, "read_payloads", lambda *run: free(store, 1) or read(*run))
    failed = SimpleNamespace(
        setup=SimpleNamespace(job=JOB), piece=None, reads=[ATTEMPT], read_stage=0, task=1
    )
    list(damage_checks.damaged_inputs(store, failed))
    assert (store.damaged, held(store)) == (0, {0, 2})


def test_a_scrub_takes_no_hole_for_damage_even_if_it_began_before(tmp_path: Path) -> None:
    store, path = filled(tmp_path, [1 << 20] * 3)
    scrub = store.checks.verifying(path)
    assert next(scrub) is Finding.INTACT_SO_FAR
    free(store, 2)
    assert Finding.DAMAGED not in scrub
    with open(path, "r+b") as file:
        file.seek(10_000)
        file.write(b"?")
    assert not store.verify(path)


@pytest.mark.parametrize("seed", range(12))
def test_a_crash_between_any_two_holes_leaves_all_needed_runs_and_only_intact_ones(
    seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    random = Random(seed)
    sizes = [random.choice([1, 700, 4096, 9000, 50_000]) for _ in range(40)]
    store, path = filled(tmp_path, sizes, is_adopted=bool(seed % 2))
    order = random.sample(range(40), 40)

    def punch_some(path: str, spans: list[tuple[int, int]]) -> None:
        sparse_files.punch_holes(path, [span for span in spans if random.random() < 0.7])

    monkeypatch.setattr(removals, "punch_holes", punch_some)
    for count in (10, 20, 35):
        free(store, *order[:count])
        store = opened(tmp_path)
        assert held(store) >= set(order[count:])
        assert store.verify(path)
    assert len(held(store)) < 40


def test_runs_smaller_than_a_block_are_freed_together_in_few_rounds(tmp_path: Path) -> None:
    store, _ = filled(tmp_path, [2_000] * 256)
    sizes = set()
    for count in range(256):
        free(store, *range(count))
        sizes.add(store.bytes_held)
    assert len(sizes) <= 9
    assert min(sizes) < max(sizes) / 5


def test_a_hole_inside_a_run_frees_nothing(tmp_path: Path) -> None:
    _, path = filled(tmp_path, [RUN_BYTES] * 2)
    sparse_files.punch_holes(path, [(8192, 16384)])
    assert held(opened(tmp_path)) == {0, 1}


def test_segments_of_later_attempts_stay(tmp_path: Path) -> None:
    store, _ = filled(tmp_path, [RUN_BYTES] * 2)
    store.runs.free(JOB, 0, frozenset({0, 1}), ATTEMPT - 1)
    assert held(store) == {0, 1}


def test_without_holes_a_segment_counts_in_full_until_all_its_runs_are_spent(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sparse_files, "_punch", lambda *_: None)
    store, path = filled(tmp_path, [RUN_BYTES] * 2)
    free(store, 0)
    assert (held(store), store.bytes_held) == ({0, 1}, os.path.getsize(path))
    free(store, 0, 1)
    assert not os.path.exists(path)


def test_a_segment_with_one_digest_for_all_runs_gets_no_holes_and_any_is_damage(tmp_path: Path) -> None:
    store, path = filled(tmp_path, [RUN_BYTES] * 2, has_digests=False)
    free(store, 0)
    assert held(store) == {0, 1}
    assert store.verify(path)
    sparse_files.punch_holes(path, [(4096, 30 * 4096)])
    store = opened(tmp_path)
    assert held(store) != {1}
    assert not store.verify(path)


def test_a_segment_with_an_earlier_and_a_later_attempt_is_freed(tmp_path: Path) -> None:
    source, _ = filled(tmp_path, [RUN_BYTES])
    store = opened(tmp_path / "other")
    both = Covers(partitions=(0,), tasks=(0, 1), attempts=(ATTEMPT, ATTEMPT + 1))
    store.take(JOB, 0, source.sources(JOB, 0, [ATTEMPT], [0]), both)
    free(store, 0)
    assert not store.segments()


def test_each_hole_is_punched_once_and_a_run_within_one_block_gets_none(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store, _ = filled(tmp_path, [RUN_BYTES, 10, 10, 10, 2 * RUN_BYTES, 10])
    counts = []
    monkeypatch.setattr(removals, "punch_holes", lambda _, spans: counts.append(len(spans)))
    free(store, 0, 2)
    free(store, 0, 2, 4)
    store.sweep()  # with nothing left to do
    assert counts == [1, 1]


def test_the_next_round_completes_a_hole_that_a_crash_has_left_too_small(tmp_path: Path) -> None:
    store, path = filled(tmp_path, [RUN_BYTES] * 5)
    runs = [store.find(JOB, 0, ATTEMPT, partition) for partition in (0, 1)]
    inside = [(run.offset + -run.offset % 4096, (run.offset + RUN_BYTES) // 4096 * 4096) for run in runs]
    sparse_files.punch_holes(path, inside)  # the block that both share is left
    store = opened(tmp_path)
    free(store, 0, 1, 3)
    assert store.bytes_held == opened(tmp_path).bytes_held


def test_a_request_does_one_bounded_step_at_once_and_its_repeat_none(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(freed_runs, "STEP_WORK", freed_runs.SEGMENT_WORK + freed_runs.FILE_WORK)
    source, _ = filled(tmp_path, [10] * 3)
    store = opened(tmp_path / "other")
    for partition in range(3):
        store.take(JOB, 0, source.sources(JOB, 0, [ATTEMPT], [partition]), covering(partition))
    for _ in range(2):
        store.runs.free(JOB, 0, frozenset(range(3)), ATTEMPT)
        assert len(held(store)) == 2
