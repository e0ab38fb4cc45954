"""The benchmark of whole runs knows its ideal, and gives a time only for a right answer."""

from __future__ import annotations

import json

import pytest

from tools.benchmarks.whole_runs.__main__ import ideal_s, main
from tools.benchmarks.whole_runs.project import Project
from tools.chaos.injectors.hosts import why_not

SMALL = ["--modules", "2", "--files", "2", "--data", "1MB", "--work", "1", "--rounds", "1"]


def small_project(**changes):
    return Project(modules=2, other_files=2, data_bytes=100, work_s=480, **changes)


def test_the_calls_sleep_as_long_as_the_work_says(tmp_path):
    small_project().write(tmp_path)
    items = json.loads((tmp_path / "items.json").read_text())
    assert sum(seconds for _, seconds, _ in items) == pytest.approx(480)


def test_a_slow_peer_counts_by_its_speed_in_the_ideal_time():
    assert ideal_s(small_project(), peers=0) == 120
    assert ideal_s(small_project(), peers=4) == 30
    assert ideal_s(small_project(slowdown=3), peers=4) == pytest.approx(36)


@pytest.mark.slow
@pytest.mark.thorough
def test_a_run_that_misses_the_edit_gets_no_time(capsys, monkeypatch):
    if reason := why_not():
        pytest.skip(reason)
    monkeypatch.setattr(Project, "edit", lambda project, _: setattr(project, "edits", 1))
    assert main(["--sides", "ringreduce", "--links", "wifi", "--peers", "1", *SMALL]) == 1
    printed = capsys.readouterr()
    assert "| unchanged |" in printed.out
    assert "| edited |" not in printed.out
    assert "expected total" in printed.err
