"""Needs and side directories on other engines."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from mapreduce import Job, task
from mapreduce.errors import UsageError
from mapreduce.extensions.backends.cluster_needs import own_devices, tasks_by_memory
from mapreduce.extensions.backends.driver_messages import WorkerFacts
from tests.mapreduce.extensions.backends.conftest import Threads

pytestmark = pytest.mark.slow


def test_calls_in_one_process_never_share_a_device(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "4,7,9")
    with own_devices(1) as first, own_devices(2) as second:
        assert (first, second) == (("4",), ("7", "9"))


def test_maps_take_the_engines_resources_under_its_names_and_reduces_none(
    threads: Threads, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    def mapper(_line: str) -> Iterator[tuple[Any, int]]:
        yield (os.environ["CUDA_VISIBLE_DEVICES"], Path(task.side_file("model"), "a").read_text()), 1

    (tmp_path / "model").mkdir()
    (tmp_path / "model" / "a").write_text("weights")
    job = Job(mapper, lambda key, ones: [(key, sum(ones))], needs={"gpu": 1}, side_files=tmp_path / "model")
    with pytest.raises(UsageError, match="needs gpu=1, which cannot be passed to Threads"):
        job.run(lines=["x"], on=threads)
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "4,7")
    needy, asked, workers = Threads(), [], [{"GPU": 0.0}]
    monkeypatch.setattr(threads, "resources", lambda: workers, raising=False)
    monkeypatch.setattr(threads, "needing", lambda needs: asked.append(needs) or needy, raising=False)
    with pytest.raises(UsageError, match="no Threads worker has that"):
        job.run(lines=["x"], on=threads)
    workers.append({"GPU": 2.0})
    with needy.pool:
        assert dict(job.run(lines=["x"], on=threads)) == {("4", "weights"): 1}
    assert asked == [{"GPU": 1}]
    assert [[label.split("-")[1] for label in one.labels] for one in (needy, threads)] == [
        ["map"],
        ["reduce"],
    ]


def test_memory_that_an_engine_cannot_schedule_limits_the_tasks_at_a_time(threads: Threads) -> None:
    def limits(*free_gib: int) -> list[int]:
        facts = {
            f"w{at}": WorkerFacts(
                host=f"h{at // 2}", memory_bytes=gib << 30, store_problem="", missing_inputs=[]
            )
            for at, gib in enumerate(free_gib)
        }
        return list(tasks_by_memory(Job(lambda line: [], needs={"memory": "3G"}), threads, facts).values())

    assert limits(7, 7, 4) == [3]
    with pytest.raises(UsageError, match="needs memory=3G, but no Threads worker has that free"):
        limits(2)
