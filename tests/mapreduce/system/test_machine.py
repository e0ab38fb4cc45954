"""Cores and memory follow the limits of every control group above a process, on made-up machines."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from mapreduce.system import machine
from mapreduce.system.machine import (
    MIN_MEMORY_BYTES,
    Room,
    available_memory_bytes,
    room_for_tasks,
    usable_cores,
)

GIB = 1 << 30
V2_MOUNT = "30 23 0:26 {top} /sys/fs/cgroup rw,nosuid shared:9 - cgroup2 cgroup2 rw,nsdelegate"
V1_MOUNT = "{number} 32 0:30 {top} /sys/fs/cgroup/{name} rw - cgroup cgroup rw,{name}"


class Tree:
    """A machine with 64 GiB free, and the files that its kernel would show to a process."""

    def __init__(self, root: Path) -> None:
        self.root = str(root)
        self._at = root
        self.write("proc/meminfo", f"MemTotal: {99 * GIB >> 10} kB\nMemAvailable: {64 * GIB >> 10} kB\n")

    def write(self, path: str, text: str) -> None:
        (self._at / path).parent.mkdir(parents=True, exist_ok=True)
        (self._at / path).write_text(text)

    def lies_in(self, groups: str, *mounts: str) -> None:
        self.write("proc/self/cgroup", groups)
        self.write("proc/self/mountinfo", "22 1 8:1 / / rw - ext4 /dev/sda1 rw\n" + "\n".join(mounts) + "\n")

    def memory(self, group: str, limit: int | str, used: int, unused_files: int = 0) -> None:
        at = f"sys/fs/cgroup{group}"
        self.write(f"{at}/memory.max", f"{limit}\n")
        self.write(f"{at}/memory.current", f"{used}\n")
        self.write(f"{at}/memory.stat", f"anon {used - unused_files}\ninactive_file {unused_files}\n")


@pytest.fixture
def tree(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Tree:
    monkeypatch.setattr(os, "sched_getaffinity", lambda _pid: set(range(16)), raising=False)
    return Tree(tmp_path)


def test_without_groups_the_affinity_and_the_free_memory_count(tree: Tree) -> None:
    assert (usable_cores(tree.root), available_memory_bytes(tree.root)) == (16, 64 * GIB)


def test_without_proc_half_the_physical_memory_is_assumed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("os.sysconf", {"SC_PHYS_PAGES": 2 << 20, "SC_PAGE_SIZE": 16 << 10}.get)
    assert available_memory_bytes(str(tmp_path)) == 16 * GIB


def test_a_system_that_tells_nothing_is_taken_for_a_small_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("os.sysconf", lambda _: -1)
    assert available_memory_bytes(str(tmp_path)) == 2 * GIB


def test_the_tightest_of_all_levels_counts(tree: Tree) -> None:
    tree.lies_in("0::/batch.slice/job.service\n", V2_MOUNT.format(top="/"))
    tree.write("sys/fs/cgroup/batch.slice/cpu.max", "400000 100000\n")
    tree.write("sys/fs/cgroup/batch.slice/job.service/cpu.max", "max 100000\n")
    tree.memory("/batch.slice", 8 * GIB, 6 * GIB)
    tree.memory("/batch.slice/job.service", 4 * GIB, 1 * GIB)
    assert (usable_cores(tree.root), available_memory_bytes(tree.root)) == (4, 2 * GIB)


def test_files_that_nobody_uses_count_as_free(tree: Tree) -> None:
    tree.lies_in("0::/a\n", V2_MOUNT.format(top="/"))
    tree.memory("/a", 4 * GIB, 4 * GIB, unused_files=3 * GIB)
    assert available_memory_bytes(tree.root) == 3 * GIB


def test_a_group_without_a_limit_leaves_what_the_machine_has(tree: Tree) -> None:
    tree.lies_in("0::/a\n", V2_MOUNT.format(top="/"))
    tree.memory("/a", "max", 50 * GIB)
    assert available_memory_bytes(tree.root) == 64 * GIB


@pytest.mark.parametrize(
    ("own", "top"),
    [
        ("/", "/"),  # with a namespace of its own
        ("/docker/0123", "/docker/0123"),  # without one: the mount hides what is above
        ("/../../other", "/"),  # named from outside of its namespace
    ],
)
def test_a_container_finds_its_limits_at_the_root_that_it_sees(tree: Tree, own: str, top: str) -> None:
    tree.lies_in(f"0::{own}\n", V2_MOUNT.format(top=top))
    tree.write("sys/fs/cgroup/cpu.max", "150000 100000\n")
    tree.memory("", GIB, GIB >> 2)
    assert (usable_cores(tree.root), available_memory_bytes(tree.root)) == (2, 3 * GIB >> 2)


def test_version_1_has_a_tree_for_each_controller(tree: Tree) -> None:
    mounts = [V1_MOUNT.format(number=33 + i, top="/", name=name) for i, name in enumerate(("cpu", "memory"))]
    tree.lies_in("5:cpuacct,cpu:/c\n4:memory:/m/n\n0::/\n", *mounts)
    tree.write("sys/fs/cgroup/cpu/c/cpu.cfs_quota_us", "300000\n")
    tree.write("sys/fs/cgroup/cpu/c/cpu.cfs_period_us", "100000\n")
    tree.write("sys/fs/cgroup/cpu/cpu.cfs_quota_us", "-1\n")
    tree.write("sys/fs/cgroup/cpu/cpu.cfs_period_us", "100000\n")
    for group, limit in (("m/n", 9223372036854771712), ("m", 2 * GIB)):
        tree.write(f"sys/fs/cgroup/memory/{group}/memory.limit_in_bytes", f"{limit}\n")
        tree.write(f"sys/fs/cgroup/memory/{group}/memory.usage_in_bytes", f"{GIB}\n")
        tree.write(f"sys/fs/cgroup/memory/{group}/memory.stat", f"total_inactive_file {GIB >> 1}\n")
    assert (usable_cores(tree.root), available_memory_bytes(tree.root)) == (3, 3 * GIB >> 1)


def test_a_quota_below_one_core_is_one_core(tree: Tree) -> None:
    tree.lies_in("0::/a\n", V2_MOUNT.format(top="/"))
    tree.write("sys/fs/cgroup/a/cpu.max", "20000 100000\n")
    assert usable_cores(tree.root) == 1


def test_peers_of_one_machine_share_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machine, "usable_cores", lambda: 8)
    monkeypatch.setattr(machine, "available_memory_bytes", lambda: 10 * GIB)
    assert room_for_tasks() == Room(8, GIB)
    assert room_for_tasks(sharers=4) == Room(2, GIB)
    assert room_for_tasks(sharers=40) == Room(1, MIN_MEMORY_BYTES)
    assert room_for_tasks(4) == Room(4, 2 * GIB)


def test_no_more_tasks_run_than_have_enough_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machine, "usable_cores", lambda: 8)
    monkeypatch.setattr(machine, "available_memory_bytes", lambda: GIB)
    assert room_for_tasks().tasks == 3
