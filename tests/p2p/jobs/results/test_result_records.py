"""The final records of ended jobs on one peer's disk."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest
from msgspec.structs import replace

from mapreduce.engines.protocol.generations import LEAST_LEAP
from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.engines.protocol.record import JobRecord, born
from p2p.jobs.results import result_records
from p2p.jobs.results.result_records import ResultRecords
from p2p.messages.keys import SPEC_ATTEMPT
from p2p.storage.segments import SPEC_STAGE
from p2p.storage.store import Store

JOB, OTHER = "0" * 32, "1" * 32


def final(job: str = JOB, ballot: int = 1, born_at_s: float = 1.0) -> JobRecord:
    return replace(born(job, "ab", born_at_s), status=JobStatus.COMMITTED, ballot=ballot)


def start(directory: Path, highest: int = 0) -> tuple[Store, ResultRecords]:
    store = Store(str(directory), low_free_bytes=0, syncs=None)
    records = ResultRecords(store, lambda _job: highest)
    for job in store.jobs:
        records.load(job)
    return store, records


def test_a_record_survives_a_restart_and_counts_as_a_copy_only_with_its_spec(tmp_path: Path) -> None:
    start(tmp_path)[1].keep(final())
    store, records = start(tmp_path)
    assert (records.get(JOB), records.stored_number(JOB)) == (final(), 0)
    store.put(JOB, SPEC_STAGE, 0, SPEC_ATTEMPT, b"spec")
    assert records.stored_number(JOB) == records.number_of(final())


def test_records_beyond_the_cache_are_read_from_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(result_records, "MAX_CACHED", 1)
    _, records = start(tmp_path)
    records.keep(final())
    records.keep(final(OTHER, born_at_s=2.0))
    assert records.get(JOB) == final()
    assert [row.job for row in records.newest_rows("", 1)] == [OTHER]
    assert [row.job for row in records.newest_rows("00", 1)] == [JOB]


def test_the_later_generation_wins_in_either_order(tmp_path: Path) -> None:
    early, late = final(), final(ballot=2 * LEAST_LEAP)
    for name, order in (("a", (early, late)), ("b", (late, early))):
        _, records = start(tmp_path / name)
        for record in order:
            records.keep(record)
        assert records.get(JOB) == start(tmp_path / name)[1].get(JOB) == late


def test_a_record_is_ignored_while_a_later_generation_is_known(tmp_path: Path) -> None:
    start(tmp_path)[1].keep(final())
    _, records = start(tmp_path, highest=2 * LEAST_LEAP)
    assert (records.get(JOB), records.row(JOB), records.newest_rows("", 9)) == (None, None, [])


def test_a_damaged_record_is_not_used(tmp_path: Path) -> None:
    store, records = start(tmp_path)
    records.keep(final())
    (path,) = map(Path, store.segments())
    path.write_bytes(path.read_bytes()[:-1] + b"?")
    assert start(tmp_path)[1].get(JOB) is None


def test_a_record_that_does_not_fit_on_disk_is_served_from_memory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object, **_options: object) -> None:
        raise OSError(errno.ENOSPC, "full")

    store, records = start(tmp_path)
    monkeypatch.setattr(store, "put", fail)
    records.keep(final())
    assert records.get(JOB) == final()
