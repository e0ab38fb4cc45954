"""A peer prunes a long history in batches."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import Mock

import pytest

from mapreduce.reports.traces.archive import Archive
from p2p.messages.traces import AskHistory
from p2p.traces.copies import TraceCopy
from p2p.traces.replicator import MAX_UNPRUNED_BYTES, REST_PER_TRACE_S, PeerHistory
from tests.mapreduce.reports.traces.test_archive import parts_of

MAX_JOBS = 20
REST_S = MAX_JOBS * REST_PER_TRACE_S


def trace(number: int, size_bytes: int = 10) -> TraceCopy:
    job = f"{number:032x}"
    parts = parts_of(job, number, bytes(size_bytes))
    return TraceCopy(job, {key: bytearray(part) for key, part in parts.items()})


@pytest.fixture
def full(tmp_path: Path) -> PeerHistory:
    context = Mock(clock=Mock(at=lambda now: now))
    history = PeerHistory(context, Archive(str(tmp_path), max_jobs=MAX_JOBS))
    for number in range(MAX_JOBS):
        history.save(trace(number))
    history.prune(0.0)
    return history


def test_a_small_trace_evicts_another_only_after_a_rest(full: PeerHistory) -> None:
    full.save(trace(MAX_JOBS))
    full.prune(REST_S / 2)
    assert len(full.files) == MAX_JOBS + 1
    full.prune(REST_S)
    assert len(full.files) == MAX_JOBS


def test_a_large_trace_ends_the_rest(full: PeerHistory) -> None:
    full.save(trace(MAX_JOBS, MAX_UNPRUNED_BYTES))
    full.prune(0.0)
    assert len(full.files) == MAX_JOBS


def test_a_listing_keeps_the_bounds_during_a_rest(full: PeerHistory) -> None:
    full.save(trace(MAX_JOBS))
    assert len(full.answer(AskHistory(number=1), 0.0).jobs) == MAX_JOBS
