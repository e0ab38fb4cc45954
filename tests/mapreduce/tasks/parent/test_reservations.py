"""Which child holds which resources; no process is started."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from mapreduce.system.resources import Resources
from mapreduce.tasks.parent.child_process import Child
from mapreduce.tasks.parent.reservations import Reservations

GPU = {"gpu": 1}


class Pool:
    def __init__(self) -> None:
        self.children: list[Any] = []
        self.dismiss = self.children.remove

    def start(self, child: Any) -> Any:
        self.children.append(child)
        return child


@pytest.fixture
def pool(monkeypatch: pytest.MonkeyPatch) -> Any:
    def start(_limit_bytes: int, variables: dict[str, str]) -> Any:
        device = variables.get("CUDA_VISIBLE_DEVICES")
        return SimpleNamespace(device=device, orders=["task"], takes_more=True, killed_for="", busy_since=0.0)

    monkeypatch.setattr(Child, "start", start)
    made: Any = Pool()
    made.child_for = Reservations(made, Resources({"cpu": 4, "gpu": 2}, ("4", "7")), 0).child_for
    return made


def test_a_device_passes_to_another_job_only_after_its_holder_has_ended(pool: Any) -> None:
    first, second = pool.child_for("a", "main", GPU), pool.child_for("a", "main", GPU)
    assert (first.device, second.device, pool.child_for("b", "main", GPU)) == ("4", "7", None)
    second.orders.clear()
    assert pool.child_for("a", "main", GPU) is second
    third = pool.child_for("b", "main", GPU)
    assert (third.device, pool.children) == ("7", [first, third])


def test_a_killed_child_keeps_its_device_until_it_is_reaped(pool: Any) -> None:
    child = pool.child_for("a", "main", {"gpu": 2})
    child.orders.clear()
    child.killed_for = "its attempt is not wanted any more"
    assert pool.child_for("b", "main", GPU) is None


def test_a_task_with_an_extra_slot_needs_no_free_core(pool: Any) -> None:
    pool.child_for("a", "main", {"cpu": 4})
    assert pool.child_for("b", "main", {"cpu": 1}) is None
    assert pool.child_for("b", "main", {"cpu": 1}, is_extra=True) is not None


def test_no_idle_child_ends_in_vain(pool: Any) -> None:
    children = [pool.child_for("a", "main", GPU) for _ in range(2)]
    children[0].orders.clear()
    assert (pool.child_for("b", "main", {"gpu": 2}), pool.children) == (None, children)


def test_an_idle_child_that_stays_keeps_its_device(pool: Any) -> None:
    first = pool.child_for("a", "main", GPU)
    first.orders.clear()
    second = pool.child_for("b", "main", GPU)
    assert (pool.children, second.device) == ([first, second], "7")
