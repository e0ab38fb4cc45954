"""The report of a job of several steps says which of them its time depends on."""

from __future__ import annotations

import json
from pathlib import Path

from mapreduce import Job
from mapreduce.report.critical_path import critical_path
from mapreduce.report.job_report import write_report


def step(name: str, after: list[str], seconds: float) -> dict[str, object]:
    return {"name": name, "after": after, "seconds": seconds}


def test_the_critical_path_is_the_slowest_chain_and_not_the_longest() -> None:
    steps = [
        step("a", [], 1.0),
        step("b", [], 5.0),
        step("c", ["a"], 1.0),
        step("d", ["c"], 1.0),
        step("join", ["d", "b"], 0.5),
    ]
    assert critical_path(steps) == ["b", "join"]
    assert critical_path(steps[:1]) == ["a"]


def test_a_written_report_has_it_for_a_job_of_several_steps(tmp_path: Path) -> None:
    one = Job(name="words", mapper=lambda line: [(line, 1)], reducer=lambda word, ones: [(word, sum(ones))])
    two = one.then(Job(mapper=lambda word, count: [(count, word)]))
    for job, path in ((one, None), (two, list(two.steps))):
        report = job.run(lines=["a", "b"], inline=True).report()
        assert [found["name"] for found in report["steps"]] == list(job.steps)
        assert 0 < sum(found["seconds"] for found in report["steps"]) <= report["wall_s"] + 0.001
        write_report(str(tmp_path / "report.json"), report)
        assert json.loads((tmp_path / "report.json").read_text()).get("critical_path") == path
