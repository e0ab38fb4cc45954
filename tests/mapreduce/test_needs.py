"""Steps with needs and classes as mappers, on this machine."""

from __future__ import annotations

import os
import resource
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from mapreduce import Job, Step, batch, task
from mapreduce.errors import JobDefinitionError, TaskFailed, UsageError
from mapreduce.system.resources import find_resources


@pytest.fixture(autouse=True)
def plain_machine(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.delenv("CUDA_VISIBLE_DEVICES", raising=False)
    monkeypatch.delenv("RINGREDUCE_HAS", raising=False)
    monkeypatch.setenv("PATH", str(tmp_path))


def devices(*declared: str) -> tuple[str, ...]:
    return find_resources(declared, slots=2, memory_bytes=1 << 30).devices


@pytest.mark.parametrize(
    ("visible", "declared", "found"),
    [("3,GPU-ab", "", ("3", "GPU-ab")), ("3,5", "gpu=1", ("3",)), ("", "", ()), ("1,-1,2", "", ("1",))],
)
def test_a_machine_offers_only_the_devices_that_it_was_given(
    monkeypatch: pytest.MonkeyPatch, visible: str, declared: str, found: tuple[str, ...]
) -> None:
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", visible)
    assert devices(declared) == found
    with pytest.raises(ValueError, match="gpu=3, but CUDA_VISIBLE_DEVICES names"):
        devices("gpu=3")


def test_gpus_are_found_with_nvidia_smi_unless_they_are_declared(tmp_path: Path) -> None:
    assert devices() == ()
    (tmp_path / "nvidia-smi").write_text("#!/bin/sh\necho 'GPU 0: A (UUID: x)'; echo 'GPU 1: B (UUID: y)'\n")
    (tmp_path / "nvidia-smi").chmod(0o755)
    assert (devices(), devices("gpu=0"), devices("gpu")) == (("0", "1"), (), ("0",))


@pytest.mark.parametrize(
    "needs", ["gpu", {"gpu": 0.5}, {"gpu": -1}, {"GPU": 1}, {"a b": 1}, {"memory": 8}, {"memory": "lots"}]
)
def test_invalid_needs_are_refused_when_the_job_is_built(needs: Any) -> None:
    with pytest.raises(JobDefinitionError, match="needs="):
        Job(str.split, needs=needs)


def test_needs_that_this_machine_cannot_meet_are_refused() -> None:
    with pytest.raises(UsageError, match="step 'main' needs gpu=1, but this machine has gpu=0"):
        Job(str.split, needs={"gpu": 1}).run(lines=["a"])


class Model:
    """Says where it was built, and how often its process has built one."""

    built = 0

    def __init__(self) -> None:
        Model.built += 1
        limit = resource.getrlimit(resource.RLIMIT_DATA)[0]
        self.place = os.environ.get("CUDA_VISIBLE_DEVICES", ""), os.getpid(), Model.built, limit
        self.label = task.params.get("label", "")

    @batch
    def __call__(self, lines: list[str]) -> Iterator[tuple[Any, int]]:
        yield (*self.place, self.label), len(lines)


def add(key: Any, counts: Iterator[int]) -> Iterator[tuple[Any, int]]:
    yield key, sum(counts)


def test_a_class_is_built_once_for_each_step_of_each_run(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Model, "built", 0)
    job = Job(Model, add)
    for number, label in enumerate("ab", 1):
        ((key, count),) = job.run(lines=["x"] * 50, split_bytes=10, inline=True, params={"label": label})
        assert (key[2], key[4], count) == (number, label, 50)


@pytest.mark.slow
def test_a_class_that_cannot_be_built_or_called_is_named() -> None:
    class Broken:
        def __init__(self) -> None:
            raise OSError("no weights")

        def __call__(self, line: str) -> None: ...

    class Greedy:
        def __call__(self) -> None: ...

    with pytest.raises(TaskFailed, match="no weights"):
        Job(Broken, on_bad_record="skip:5").run(lines=["a"], inline=True)
    with pytest.raises(JobDefinitionError, match="Greedy"):
        Job(Greedy)


@pytest.mark.slow
def test_each_device_has_one_process_with_one_model_and_the_memory_that_it_needs(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "4,7")
    job = Job(steps={"main": Step(mapper=Model, reducer=add, needs={"gpu": 1, "memory": "512M"})})
    found = dict(
        job.run(
            lines=["x"] * 100,
            split_bytes=10,
            workers=6,
            memory_bytes=256 << 20,
            env={"CUDA_VISIBLE_DEVICES": "9"},
        )
    )
    assert sorted((key[0], *key[2:4]) for key in found) == [("4", 1, 512 << 20), ("7", 1, 512 << 20)]
    assert sum(found.values()) == 100
