"""`ringreduce rm ID` removes one ended job or script, and nothing else."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.errors import UsageError
from mapreduce.plan import LAUNCH_STEP
from membership.view import Status
from p2p.cli.jobs import removing
from p2p.client.local_peers import LocalPeers
from p2p.client.sending.launched import mark_of
from p2p.extensions.each_and_launch.cli import launch
from p2p.jobs.recovery.pair_rules import death_mark
from p2p.messages.keys import GIVEN_UP_META
from tests.p2p.conftest import Run
from tests.p2p.jobs.submitting.test_submissions import VIEW

REPORT = "open('report.txt', 'w').write(f'PATIENT-{42:04}')"
ENDED, RUNNING, ITS_JOB, OTHERS_JOB, PLAIN_JOB = (digit * 32 for digit in "12345")


class ListedJobs:
    """Stands for the client of a ring that has two scripts, a job of each, and a job of neither."""

    def __init__(self) -> None:
        self.views: dict[str, SimpleNamespace] = {}
        self._add(ENDED, "python a.py", LAUNCH_STEP)
        self._add(RUNNING, "python b.py", LAUNCH_STEP, JobStatus.RUNNING)
        self._add(ITS_JOB, "count" + mark_of(ENDED))
        self._add(OTHERS_JOB, "count" + mark_of(RUNNING))
        self._add(PLAIN_JOB, "count")

    def jobs(self, prefix: str = "", *, with_expired: bool = False) -> SimpleNamespace:
        found = (view for job, view in self.views.items() if job.startswith(prefix))
        return SimpleNamespace(jobs=[view for view in found if with_expired or not view.is_expired])

    def view(self, job: str) -> SimpleNamespace:
        assert not self.views[job].is_expired
        return self.views[job]

    def release(self, job: str, **_how: bool) -> None:
        del self.views[job]

    def ask_members(self) -> SimpleNamespace:
        return SimpleNamespace(members=())

    def _add(self, job: str, name: str, step: str = "words", state: JobStatus = JobStatus.COMMITTED) -> None:
        stages = [SimpleNamespace(name=f"map {step}")]
        self.views[job] = SimpleNamespace(
            job=job, name=name, state=state, task_folder=None, stages=stages, is_expired=False
        )


@pytest.fixture
def client() -> Any:
    return ListedJobs()


def test_a_script_takes_along_only_its_own_jobs(client: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    cleaned: list[str] = []
    monkeypatch.setattr(launch, "remove_leftovers", lambda _client, job: cleaned.append(job))
    monkeypatch.setattr(removing, "POLL_S", 0)
    removing.remove_job(client, ENDED)
    assert (cleaned, list(client.views)) == ([ENDED], [RUNNING, OTHERS_JOB, PLAIN_JOB])


@pytest.mark.parametrize("user", [RUNNING, OTHERS_JOB])
def test_a_reused_job_is_refused_unless_its_user_goes_too_or_has_failed(client: Any, user: str) -> None:
    for job, view in client.views.items():
        view.may_reuse = True
        view.reused_jobs = (PLAIN_JOB,) if job == user else ()
    with pytest.raises(UsageError, match=f"reused by {user[:12]}.*--force"):
        removing.refuse_if_reused(client, {PLAIN_JOB})
    removing.refuse_if_reused(client, {PLAIN_JOB, user})
    client.views[user].state = JobStatus.FAILED
    removing.refuse_if_reused(client, {PLAIN_JOB})


def test_a_name_stands_for_a_script_from_eight_digits_on(client: Any) -> None:
    assert [removing.ended_job(client, ENDED[:digits]) for digits in (7, 8, 32)] == ["", ENDED, ENDED]


def test_any_job_is_taken_unless_it_runs(client: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(removing, "POLL_S", 0)
    removing.remove_job(client, removing.ended_job(client, PLAIN_JOB))
    assert list(client.views) == [ENDED, RUNNING, ITS_JOB, OTHERS_JOB]
    with pytest.raises(UsageError, match="still running"):
        removing.ended_job(client, RUNNING)


@pytest.mark.parametrize("status", list(Status))
def test_a_peer_that_may_have_missed_a_removal_is_named(
    status: Status, monkeypatch: pytest.MonkeyPatch
) -> None:
    warnings: list[str] = []
    monkeypatch.setattr(removing, "warn", warnings.append)
    first, second, *_ = VIEW
    client = Mock()
    second = replace(second, status=status, address="m2:7400")
    first = replace(first, meta=((GIVEN_UP_META, death_mark(second)),))  # as in any ring of two
    client.ask_members().members = (first, second)
    removing.warn_of_absent(client, "scores")
    assert ("m2:7400" in "".join(warnings)) is (status is not Status.ALIVE)


@pytest.mark.slow
def test_rm_drops_the_result_of_an_ended_script_unless_a_file_has_that_name(
    ringreduce: Run, keys_directory: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    with LocalPeers(options=["--keys", str(keys_directory), "--slots", "1"], quiet=True) as peers:
        peers.start(1)
        where = {"RINGREDUCE_PEER": peers.peers[0].address}

        def detach(code: str) -> str:
            begun = ringreduce("python", "--detach", "--quiet", "--share", ".", "-c", code, **where)
            return begun.stdout.strip()

        job = detach(REPORT)
        assert ringreduce("attach", "-q", job, **where).returncode == 0
        for names in ([job[:7]], [f"ring:{job}"], [job, "unknown"]):
            assert "no file" in ringreduce("rm", *names, **where).stderr
        assert ringreduce("put", "report.txt", job, **where).returncode == 0
        assert ringreduce("rm", job, **where).returncode == 0
        assert job[:12] in ringreduce("jobs", **where).stdout
        assert ringreduce("rm", job[:8], **where).returncode == 0
        assert "no job" in ringreduce("attach", job[:12], **where).stderr

        job = detach("import signal; signal.pause()")
        refused = ringreduce("rm", job, **where)
        assert (refused.returncode, "still running" in refused.stderr) == (2, True)
        assert ringreduce("cancel", job, **where).returncode == 0
        assert ringreduce("rm", job, **where).returncode == 0
        assert ringreduce("ls", ".launches/", "--format", "json", **where).stdout.strip() == "[]"
    assert Path("report.txt").read_text() == "PATIENT-0042"


def test_an_expired_failure_leaves_the_list(client: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(removing, "POLL_S", 0.0)
    client.views[PLAIN_JOB].is_expired = True
    removing.remove_job(client, removing.ended_job(client, PLAIN_JOB[:8]))
    assert PLAIN_JOB not in client.views
