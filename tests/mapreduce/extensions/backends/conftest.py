"""The cluster that these tests run on: threads by default, a real one under `tools.checks.engines`."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from mapreduce.extensions.backends import cluster_executor
from tools.checks.engines.clusters import CLUSTERS, ENGINE_VARIABLE, WORKERS, RunningCluster, local_s3

ENGINE = os.environ.get(ENGINE_VARIABLE)


class Threads:
    """A backend whose workers are threads; tests replace `execute` to misbehave as engines do."""

    name = "Threads"

    def __init__(self) -> None:
        self.pool = ThreadPoolExecutor(WORKERS)
        self.workers = {f"w{number}": 1 for number in range(WORKERS)}
        self.execute: Callable[[Callable[[], Any]], Any] = lambda call: call()
        self.labels: list[str] = []

    def cores(self) -> dict[str, int]:
        return self.workers

    def submit(self, label: str, function: Callable[..., Any], *arguments: Any) -> Future[Any]:
        self.labels.append(label)
        return self.pool.submit(self.execute, lambda: function(*arguments))

    def broadcast(self, function: Callable[..., Any], *arguments: Any) -> dict[str, Any]:
        return {worker: function(*arguments) for worker in self.workers}

    def close(self) -> None:
        pass


@pytest.fixture
def threads(monkeypatch: pytest.MonkeyPatch) -> Iterator[Threads]:
    backend = Threads()
    monkeypatch.setattr(cluster_executor, "resolve", lambda on: ("threads", on))
    monkeypatch.setattr(cluster_executor, "connect", lambda engine, target: target)
    with backend.pool:
        yield backend


@pytest.fixture(scope="session")
def s3() -> Iterator[Any]:
    """The S3 server that the real cluster's workers know."""
    if not ENGINE:
        pytest.skip("needs a real cluster: python -m tools.checks.engines dask")
    with local_s3() as store:
        yield store


@pytest.fixture(scope="session")
def cluster(s3: Any) -> Iterator[RunningCluster]:
    with CLUSTERS[ENGINE]() as running:
        yield running


@pytest.fixture
def dask_client(cluster: RunningCluster) -> Any:
    if ENGINE != "dask":
        pytest.skip("concerns Dask only")
    return cluster.on


@pytest.fixture
def on(request: pytest.FixtureRequest) -> Any:
    return request.getfixturevalue("cluster").on if ENGINE else request.getfixturevalue("threads")


@pytest.fixture(autouse=True)
def empty_script_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep jobs that are defined in tests from taking all of `tests/` along as their modules."""
    monkeypatch.syspath_prepend(tmp_path)
