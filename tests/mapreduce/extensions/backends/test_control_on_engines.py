"""What the engine decides: devices, new nodes, cancellation; and how long a connection lasts."""

from __future__ import annotations

import socket
import sys
import threading
import time
from concurrent.futures import Future
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import ringreduce

from mapreduce import Job
from mapreduce.errors import ClusterUnavailable, UsageError
from mapreduce.extensions.backends import cluster_needs, preparation
from mapreduce.extensions.backends.backend import probe, resolve
from mapreduce.extensions.backends.connections import Connections, connected_for_session
from tests.mapreduce.extensions.backends.conftest import ENGINE, Threads


def test_a_ray_task_takes_the_devices_that_ray_has_assigned(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "4,6")
    ray = SimpleNamespace(is_initialized=lambda: True, get_gpu_ids=lambda: [6])
    monkeypatch.setitem(sys.modules, "ray", ray)
    with cluster_needs.own_devices(1) as devices:
        assert devices == ("6",)


@pytest.mark.slow
@pytest.mark.parametrize("grows_at_s", [3, 10_000])
def test_a_cluster_that_may_grow_is_asked_for_what_it_lacks(
    grows_at_s: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    pauses, asked, told, demand = [], [], [], Future()
    monkeypatch.setattr(
        cluster_needs, "time", SimpleNamespace(monotonic=lambda: sum(pauses), sleep=pauses.append)
    )
    backend = SimpleNamespace(
        name="Ray",
        may_grow=True,
        resources=lambda: [{"GPU": float(sum(pauses) >= grows_at_s)}],
        needing=lambda wanted: asked.append(wanted) or SimpleNamespace(submit=lambda *_: demand),
    )
    cluster_needs.await_needs(Job(lambda line: [], needs={"gpu": 1}), backend, told.append)
    assert (asked, demand.cancelled()) == ([{"GPU": 1}], True)
    assert sum(pauses) == min(grows_at_s, cluster_needs.SCALE_UP_LIMIT_S)
    assert "--num-gpus" in told[0]


@pytest.mark.parametrize(
    ("needed", "offered"), [("tpu", "TPU"), ("tpu", "tpu"), ("Neuron_Cores", "neuron_cores")]
)
def test_an_accelerator_is_asked_for_under_rays_name_too(
    needed: str, offered: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    pauses, asked, told = [], [], []
    monkeypatch.setattr(
        cluster_needs, "time", SimpleNamespace(monotonic=lambda: sum(pauses), sleep=pauses.append)
    )
    backend = SimpleNamespace(
        name="Ray",
        may_grow=True,
        resources=lambda: [has for has in asked if offered in has],
        needing=lambda wanted: asked.append(wanted) or SimpleNamespace(submit=lambda *_: Future()),
    )
    cluster_needs.await_needs(Job(lambda line: [], needs={needed: 1}), backend, told.append)
    assert (len(pauses), len(told)) == (1, 1)


def test_a_node_is_kept_busy_while_another_one_starts(monkeypatch: pytest.MonkeyPatch) -> None:
    pauses, used_at_s = [], {}
    monkeypatch.setattr(
        cluster_needs, "time", SimpleNamespace(monotonic=lambda: sum(pauses), sleep=pauses.append)
    )

    def submit(name: str) -> Future[int]:
        used_at_s[name], future = sum(pauses), Future()
        if name == "fast":
            future.set_result(0)
        return future

    def resources() -> list[dict[str, float]]:
        return [{"fast": sum(pauses) < used_at_s.get("fast", -60) + 60}, {"slow": sum(pauses) >= 200}]

    def needing(wanted: dict[str, int]) -> SimpleNamespace:
        return SimpleNamespace(submit=lambda *_: submit(*wanted))

    steps = {n: SimpleNamespace(needs={name: 1}) for n, name in enumerate(["fast", "slow", "slow"])}
    backend, told = SimpleNamespace(name="Ray", may_grow=True, resources=resources, needing=needing), []
    cluster_needs.await_needs(SimpleNamespace(steps=steps), backend, told.append)
    assert (sum(pauses), len(told)) == (200, 2)


def test_a_cluster_that_fails_during_the_wait_is_unavailable() -> None:
    backend = SimpleNamespace(name="Ray", may_grow=True, resources=lambda: 1 / 0, needing=print)
    with pytest.raises(ClusterUnavailable):
        cluster_needs.await_needs(Job(lambda line: [], needs={"gpu": 1}), backend, print)


def test_the_first_node_of_a_cluster_that_may_grow_can_take_minutes(monkeypatch: pytest.MonkeyPatch) -> None:
    pauses = []
    clock = SimpleNamespace(monotonic=lambda: 100 * len(pauses), sleep=pauses.append)
    monkeypatch.setattr(preparation, "time", clock)
    backend = SimpleNamespace(name="Ray", may_grow=True, submit=lambda *_: Future())
    backend.cores = lambda: {"node": 1} if clock.monotonic() >= 300 else {}
    assert preparation.await_workers(backend, print) == {"node": 1}


@pytest.mark.slow
def test_a_session_disconnects_at_its_end_only(threads: Threads) -> None:
    closed: list[bool] = []
    owned = [lambda: closed.append(True)]
    threads.hand_over = lambda: owned.pop() if owned else None
    with ringreduce.session(on=threads):
        for _ in range(2):
            assert ringreduce.items([1]).map(abs).collect() == [1]
        assert not closed
    assert closed == [True]


def test_a_program_that_connects_between_jobs_gets_a_connection_of_its_own() -> None:
    events: list[str] = []
    engine, connections = SimpleNamespace(init=events.append), Connections()
    backend = SimpleNamespace(
        name="Ray", hand_over=lambda: lambda: events.append("closed"), connectors=[(engine, "init")]
    )
    with connections.lent():
        connected_for_session(lambda: backend)
        engine.init("during a job")
    engine.init("its own")
    connections.close()
    assert events == ["during a job", "closed", "its own"]
    assert engine.init == events.append


def test_a_connection_to_a_failed_cluster_is_not_kept() -> None:
    closed: list[bool] = []
    backend = SimpleNamespace(name="Ray", hand_over=lambda: lambda: closed.append(True))
    with pytest.raises(ClusterUnavailable), Connections().lent():  # noqa: PT012
        connected_for_session(lambda: backend)
        raise ClusterUnavailable("it is gone")
    assert closed == [True]


def test_a_spark_address_may_name_standby_masters(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mapreduce.extensions.backends.backend.find_spec", bool)
    assert resolve("spark://a:1,b,[::1]:2") == ("spark", "spark://a:1,b:7077,[::1]:2")
    for address in ("spark://a:1,", "spark://a:1,b:x", "spark://a,spark://b", "ray://a:1,b:2"):
        with pytest.raises(UsageError, match="expected"):
            resolve(address)


def test_one_master_that_listens_is_enough() -> None:
    with socket.socket() as closed, socket.create_server(("127.0.0.1", 0)) as listening:
        closed.bind(("127.0.0.1", 0))
        down, up = (f"127.0.0.1:{one.getsockname()[1]}" for one in (closed, listening))
        probe(f"spark://{down},{up}")
        probe(f"spark://{up},{down}")
        with pytest.raises(ConnectionRefusedError):
            probe(f"spark://{down},{down}")


@pytest.mark.skipif(ENGINE != "spark", reason="needs Spark: python -m tools.checks.engines spark")
@pytest.mark.parametrize("means", ["all", "group", "tag"])
def test_what_cancels_the_callers_spark_jobs_ends_the_job(on: Any, means: str, tmp_path: Path) -> None:
    context, calls = getattr(on, "sparkContext", on), tmp_path / "calls"

    def mapper(_line: str) -> list[Any]:
        with calls.open("a") as file:
            file.write("x")
        time.sleep(60)
        return []

    def cancel() -> None:
        while not calls.exists():
            time.sleep(0.1)
        if means == "all":
            context.cancelAllJobs()
        else:
            (context.cancelJobGroup if means == "group" else context.cancelJobsWithTag)("mine")

    context.setJobGroup("mine", "mine")
    context.addJobTag("mine")
    threading.Thread(target=cancel, daemon=True).start()
    with pytest.raises(ClusterUnavailable, match="cancelled"):
        Job(mapper).run(lines=["a"], on=on)
    assert (calls.read_text(), context.getLocalProperty("spark.jobGroup.id")) == ("x", "mine")
