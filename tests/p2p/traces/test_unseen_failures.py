"""A failure stays listed until a client has seen it; the table of `p2p.traces.replicator`."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock, Mock

import click
import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from mapreduce.engines.protocol.outcome import Failure, JobStatus
from mapreduce.engines.protocol.record import JobRecord
from mapreduce.plan import SCRIPT_EXIT_COUNTER
from mapreduce.reports.traces.archive import Archive
from p2p.answers.queries import Gathering, JobList
from p2p.cli.jobs import manage
from p2p.cli.options import Where
from p2p.client.job_client import JobUnknown
from p2p.client.jobs import JobHandle
from p2p.jobs.views import row_of, view_of
from p2p.messages import inquiries as iq
from p2p.messages.jobs import AskJobs
from p2p.messages.results import Released
from p2p.traces.replicator import TraceReplicator
from tests.mapreduce.fake_swarm import plan

JOB = "a" * 32
DAY_S = 86_400.0
ENDS: dict[str, dict[str, Any]] = {
    "FAILED": {"status": JobStatus.FAILED, "failure": Failure(kind="TaskFailed", message="no")},
    "SCRIPT_FAILED": {"status": JobStatus.COMMITTED, "counters": {SCRIPT_EXIT_COUNTER: 1}},
    "COMMITTED": {"status": JobStatus.COMMITTED},
    "CANCELLED": {"status": JobStatus.CANCELLED, "failure": Failure(kind="Cancelled", message="by you")},
}


def record(end: str, job: str = JOB, at_s: float = 10.0) -> JobRecord:
    return JobRecord(job=job, spec_digest="", born_at_s=at_s - 1, ended_at_s=at_s, **ENDS[end])


class Peer:
    """Its history has room for two jobs."""

    def __init__(self, folder: Path, **of_plan: bool) -> None:
        context = Mock(clock=Mock(at=lambda now: now))
        table = Mock(plan=lambda _job: replace(plan(), **(of_plan or {"lists_failure": True})))
        table.secrets = lambda _job: ["sk-madeup"]
        registers = Mock(job_group=lambda _job: None)
        archive = Archive(str(folder), max_jobs=2)
        self.traces = TraceReplicator(context, table, registers, Mock(), Mock(), Mock(), Mock(), archive)

    def ends(self, end: str, job: str = JOB, at_s: float = 10.0) -> None:
        self.traces._finish(job, record(end, job, at_s))

    def listed(self, now: float = 20.0) -> list[str]:
        self.traces.history.prune(now)
        return [row.shown_state for row in self.traces.history.unseen_failures("")]


@pytest.mark.parametrize("end", ENDS)
def test_only_a_failure_stays_listed_also_after_a_restart(tmp_path: Path, end: str) -> None:
    peer = Peer(tmp_path)
    peer.ends(end)
    assert peer.listed() == Peer(tmp_path).listed() == ([end] if "FAILED" in end else [])


def test_the_history_hides_a_jobs_secrets_in_the_names_of_its_counters(tmp_path: Path) -> None:
    Peer(tmp_path).traces._finish(JOB, replace(record("COMMITTED"), counters={"bad key sk-madeup": 1}))
    (trace,) = tmp_path.iterdir()
    assert b"bad key ***" in trace.read_bytes()


def test_a_job_with_a_time_to_live_is_not_listed_beyond_it(tmp_path: Path) -> None:
    peer = Peer(tmp_path, lists_failure=False)
    peer.ends("FAILED")
    assert peer.listed() == []


def test_the_job_of_an_earlier_client_is_listed_if_its_result_would_have_waited(tmp_path: Path) -> None:
    peer = Peer(tmp_path, awaits_reader=True)
    peer.ends("FAILED")
    assert peer.listed() == ["FAILED"]


@pytest.mark.parametrize("is_early", [False, True])
def test_a_release_ends_the_listing_for_good_and_leaves_the_trace(tmp_path: Path, *, is_early: bool) -> None:
    peer = Peer(tmp_path)
    steps = [lambda: peer.ends("FAILED"), lambda: peer.traces.on_released(Released(job=JOB), 11.0)]
    for step in reversed(steps) if is_early else steps:
        step()
    assert peer.listed() == Peer(tmp_path).listed() == []
    assert len(os.listdir(tmp_path)) == 1


def test_the_release_of_last_nights_job_does_not_hide_a_failure_with_its_id(tmp_path: Path) -> None:
    peer = Peer(tmp_path)
    peer.traces.on_released(Released(job=JOB), 11.0)
    peer.ends("FAILED", at_s=DAY_S)
    assert peer.listed(DAY_S) == ["FAILED"]


def test_only_its_age_takes_a_failure_out_of_the_history(tmp_path: Path) -> None:
    peer = Peer(tmp_path)
    peer.ends("FAILED")
    for number in range(5):
        peer.ends("COMMITTED", f"{number:032x}", 20.0 + number)
    assert (peer.listed(29 * DAY_S), len(peer.traces.history.files)) == (["FAILED"], 3)
    assert (peer.listed(31 * DAY_S), os.listdir(tmp_path)) == ([], [])


@pytest.mark.parametrize("with_expired", [False, True])
def test_only_those_who_ask_get_expired_jobs_and_a_live_one_wins(
    tmp_path: Path, *, with_expired: bool
) -> None:
    peer = Peer(tmp_path)
    peer.ends("FAILED")
    peer.ends("FAILED", "b" * 32)
    running = row_of(JobRecord(job=JOB, spec_digest="", born_at_s=1.0), None, (), is_fresh=False)
    context, gatherings = Mock(clock=Mock(at=lambda now: now)), Mock()
    jobs = JobList(context, Mock(rows=lambda _: [running]), gatherings, peer.traces.history.unseen_failures)
    jobs.ask(AskJobs(number=1, with_expired=with_expired), Mock(), 20.0)
    _, question, done, _ = gatherings.ask.call_args.args
    jobs.tell_peer(question, Mock())
    done(Gathering(iq.JobsFound, set(), 0.0, done, bool, {Mock(): context.send.call_args.args[1]}), 20.0)
    states = [row.shown_state for row in context.answer.call_args.args[1].jobs]
    assert states == (["FAILED", "RUNNING"] if with_expired else ["RUNNING"])


@pytest.mark.parametrize("end", ENDS)
def test_a_client_says_once_that_it_has_seen_a_failure(end: str) -> None:
    client = Mock()
    handle = JobHandle(client, JOB)
    for _ in range(2):
        handle._take(view_of(record(end), plan(), members=(), epoch=0))
    assert client.release.call_count == ("FAILED" in end)


@pytest.mark.parametrize("command", [manage.attach, manage.result, manage.cancel])
@pytest.mark.parametrize("name", [JOB, JOB[:12]])
def test_a_listed_failure_that_has_expired_is_not_called_unknown(
    command: click.Command, name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    peer = Peer(tmp_path)
    peer.ends("FAILED")
    unknown = Mock(side_effect=JobUnknown("no job is known"))
    client = MagicMock(view=unknown, follow=unknown, find=Mock(return_value=JOB) if name == JOB else unknown)
    client.__enter__.return_value = client
    client.jobs.return_value.jobs = peer.traces.history.unseen_failures(name)
    monkeypatch.setattr(Where, "client", lambda _: client)
    monkeypatch.setattr(manage, "follow_job", unknown)
    assert "has failed, and its data has expired" in CliRunner().invoke(command, [name]).stderr
