"""Which results yield their space, on one peer and at their client."""

from __future__ import annotations

import io
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock

import pytest
from msgspec.structs import replace

from mapreduce.interfaces.jobs import Job
from mapreduce.interfaces.sessions.job_ownership import owning
from mapreduce.packing.specs.options import with_defaults
from mapreduce.packing.specs.spec import JobPlan, Reuse
from p2p.answers.releases import REMEMBERED_BYTES, JobReleases
from p2p.client.results import SwarmResult
from p2p.client.sending.given_inputs import may_yield, with_retention
from p2p.jobs.results.leases import Leases
from p2p.messages.results import Released
from p2p.storage.store import Store
from tests.p2p.jobs.results.test_job_lives_alone import JOB, PLAN


class Peer:
    """Holds a part of an ended job."""

    def __init__(self, directory: Path, plan: JobPlan = PLAN, *, is_unwritten: bool = False) -> None:
        self.store = Store(str(directory), low_free_bytes=0, syncs=None)
        self.store.put(JOB, 0, 0, 1, bytes(REMEMBERED_BYTES))
        self.lifetimes = MagicMock(leases=Leases(self.store))
        table = MagicMock(plan=lambda _job: plan)
        outputs = MagicMock(is_unwritten=lambda _job: is_unwritten)
        self.releases = JobReleases(MagicMock(), self.store, MagicMock(), self.lifetimes, table, outputs)

    def yields(self) -> bool:
        self.store.make_room(1 << 60)
        return not self.store.holds(JOB, 0, 1)


def test_a_result_yields_only_once_it_is_fetched_also_after_a_restart(tmp_path: Path) -> None:
    peer = Peer(tmp_path)
    assert not peer.yields()
    peer.releases.hear(Released(job=JOB, is_spare=True), 0.0)
    assert Peer(tmp_path).yields()


def test_a_result_that_is_merely_marked_as_fetched_does_not_yield(tmp_path: Path) -> None:
    peer = Peer(tmp_path)
    peer.releases.hear(Released(job=JOB, is_spare=True, stays=True), 0.0)
    assert not peer.yields()


def test_kept_steps_go_only_by_force(tmp_path: Path) -> None:
    peer = Peer(tmp_path, replace(PLAN, steps=(replace(PLAN.steps[0], keep=True),), reuse=Reuse()))
    for is_spare in (False, True):
        peer.releases.hear(Released(job=JOB, is_spare=is_spare), 0.0)
    assert not peer.yields()
    peer.lifetimes.release.assert_not_called()
    peer.releases.hear(Released(job=JOB, is_forced=True), 0.0)
    peer.lifetimes.release.assert_called_once()


def test_a_result_stays_until_its_ring_output_is_written(tmp_path: Path) -> None:
    peer = Peer(tmp_path, is_unwritten=True)
    peer.releases.hear(Released(job=JOB, is_spare=True), 0.0)
    peer.releases.hear(Released(job=JOB, is_forced=True), 0.0)
    assert not peer.yields()
    peer.lifetimes.release.assert_not_called()


def test_a_user_can_give_up_a_ring_output_that_does_not_fit(tmp_path: Path) -> None:
    peer = Peer(tmp_path, is_unwritten=True)
    peer.releases.hear(Released(job=JOB, is_forced=True, gives_up_output=True), 0.0)
    peer.lifetimes.release.assert_called_once()


@pytest.mark.parametrize(
    ("options", "variable", "expected"),
    [
        ({}, "", True),
        ({"output": "ring:out"}, "", True),
        ({}, "1", False),
        ({"ttl_s": 3600}, "", False),
        ({"job_id": JOB}, "", False),
        ({"resubmit": False}, "", False),
    ],
)
def test_a_result_may_yield_unless_its_user_wants_it_kept(
    options: dict[str, Any], variable: str, expected: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RINGREDUCE_KEEP_RESULTS", variable)
    assert may_yield(Job(lambda line: [(line, 1)]), with_defaults(options)) is expected


def retained(**options: Any) -> JobPlan:
    return with_retention(PLAN, Job(lambda line: [(line, 1)]), with_defaults(options))


def test_a_result_waits_for_its_reader_unless_it_has_a_time_to_live() -> None:
    assert retained().awaits_reader
    assert retained(job_id=JOB).awaits_reader
    assert not retained(ttl_s=60).awaits_reader


def test_only_the_jobs_of_a_session_are_inner() -> None:
    assert not retained().is_inner
    with owning():
        assert retained().is_inner


@pytest.mark.parametrize("is_allowed", [False, True])
def test_only_a_whole_delivery_makes_a_result_spare(is_allowed: bool) -> None:
    handle = MagicMock()
    view = MagicMock(job=JOB, counters={}, out_format="text", may_yield=is_allowed, uses_locks=False)
    with pytest.raises(BrokenPipeError):
        SwarmResult(handle, view).write_to(MagicMock(flush=MagicMock(side_effect=BrokenPipeError)))
    handle.client.release.assert_not_called()
    SwarmResult(handle, view).write_to(io.BytesIO())
    assert handle.client.release.call_args.kwargs.get("stays", False) is not is_allowed
