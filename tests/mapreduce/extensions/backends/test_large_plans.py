"""The driver on a cluster of stand-ins, at sizes that no test can really run."""

from __future__ import annotations

import pytest

from mapreduce import Job, identity
from mapreduce.extensions.backends import cluster_executor
from tools.checks.engines.large_plan import simulate


@pytest.mark.slow
@pytest.mark.parametrize(
    ("cores", "settings", "warnings"),
    [(600, {}, 1), (600, {"combiner": identity}, 1), (512, {}, 0), (600, {"partitions": 256}, 0)],
)
def test_one_line_names_the_setting_if_default_partitions_leave_most_cores_idle(
    monkeypatch: pytest.MonkeyPatch, cores: int, settings: dict[str, object], warnings: int
) -> None:
    monkeypatch.setattr(cluster_executor, "MAX_HELD_RUNS", 0)
    lines: list[str] = []
    job = Job(str.split, identity, **settings)
    counts = simulate(job, 20 << 30, cores, split_bytes=1 << 30, on_message=lines.append)
    assert counts["reduced bytes"] == 20 << 30
    assert [f"pass partitions={cores} " in line for line in lines] == [True] * warnings
