"""A session is one entry, named after its program."""

from __future__ import annotations

import sys
from types import SimpleNamespace

import pytest
import ringreduce as rr

from mapreduce.interfaces.sessions.displaying import JobNames
from mapreduce.reports.traces.joining import with_sessions
from mapreduce.reports.traces.trace import JobSummary


def job(number: int, start_s: float, end_s: float, state: str = "COMMITTED") -> JobSummary:
    return JobSummary(
        job_id=f"{number:032x}",
        name=f"train [0123abcd] #{number}, line 3",
        state=state,
        engine="swarm",
        started_at_s=start_s,
        ended_at_s=end_s,
        wall_s=end_s - start_s,
    )


def test_an_entry_lasts_until_its_slowest_job_ends_and_says_that_jobs_are_missing() -> None:
    (entry,) = with_sessions([job(1, 10, 90, "FAILED"), job(7, 20, 30)])
    assert (entry.name, entry.state, entry.wall_s) == ("train (2 of 7 jobs)", "FAILED", 80)


@pytest.mark.parametrize("path", ["src/train.py", "/src/train/__main__.py"])
def test_a_session_has_the_name_of_its_script_or_package(path: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "argv", [path])
    monkeypatch.setitem(sys.modules, "__main__", SimpleNamespace(__file__=path))
    assert JobNames(None).title == "train"


def test_an_executor_on_peers_joins_the_entry_of_its_session_unless_it_has_a_name() -> None:
    session = rr.session(SimpleNamespace(run_job=print))
    assert session.sibling().watch.names is session.watch.names
    assert session.sibling(name="other").watch.names.title == "other"
