"""How much disk a job needs, and how `explain` and the embedded engine say so."""

from __future__ import annotations

import os
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
import ringreduce as rr

from mapreduce.engines.disk_estimate import JobSize, StepSize, assumed_step
from p2p.storage.disk import Disk
from p2p.storage.room import RESERVES_OF_FULL

GB = 10**9
SORT = JobSize(
    steps=[assumed_step(50 * GB, 256, (), map_only=False, is_kept=False)],
    input_bytes=50 * GB,
    replicas=2,
    slots=32,
)


def test_the_example_of_the_manual_holds() -> None:
    assert round(SORT.enough_bytes(4) / GB) == 73
    assert round(replace(SORT, input_bytes=0).enough_bytes(4) / GB) == 42


@pytest.mark.parametrize(
    ("rooms", "fits"),
    [((60, 60, 60, 60), True), ((80, 80, 80, 5), True), ((120, 120, 5, 5), True), ((900, 50, 50, 50), False)],
)
def test_a_job_fits_if_some_peers_each_have_their_share(rooms: tuple[int, ...], fits: bool) -> None:
    assert SORT.fits(room * GB for room in rooms) is fits


def test_more_peers_do_not_help_a_single_partition() -> None:
    size = JobSize(steps=[StepSize(shuffle_bytes=3, parts_bytes=2)], replicas=2, slots=8)
    assert size.peak_bytes(2) == size.peak_bytes(8) == 5


@pytest.mark.parametrize(("is_kept", "peak_bytes"), [(False, 110), (True, 111)])
def test_parts_count_until_they_are_read_unless_they_are_kept(is_kept: bool, peak_bytes: int) -> None:
    later = [StepSize(parts_bytes=10, after=[0]), StepSize(parts_bytes=100, after=[1])]
    assert JobSize(steps=[StepSize(parts_bytes=1, is_kept=is_kept), *later]).peak_bytes() == peak_bytes


@pytest.mark.parametrize("parts_bytes", [10**6, GB, 2 * GB, 100 * GB])
def test_the_figure_leaves_a_quota_its_reserve(parts_bytes: int) -> None:
    quota = JobSize(steps=[StepSize(parts_bytes=parts_bytes)]).enough_bytes(1)
    assert Disk("", 0, quota).quota_room_bytes(0, RESERVES_OF_FULL) >= 1.25 * parts_bytes


@pytest.fixture
def lines(tmp_path: Path) -> str:
    (tmp_path / "in").write_text("".join(f"{number:0127}\n" for number in range(800)))  # 100 KiB
    return str(tmp_path / "in")


def test_explain_adds_the_disk_only_on_request(lines: str) -> None:
    rows = rr.read(lines).map(str.upper)
    added = set(rows.explain(disk=True).splitlines()) - set(rows.explain().splitlines())
    assert added == {"  disk: about 125.0 KiB beside the input, if each step writes as much as it reads"}
    assert "disk: unknown" in rr.items([1]).map(abs).explain(disk=True)


@pytest.mark.parametrize(("free_bytes", "warnings"), [(50_000, 1), (500_000, 0)])
def test_an_embedded_job_is_warned_after_its_first_tasks_and_continues(
    lines: str, monkeypatch: pytest.MonkeyPatch, free_bytes: int, warnings: int
) -> None:
    monkeypatch.setattr(
        os, "statvfs", lambda _: SimpleNamespace(f_blocks=GB, f_bavail=free_bytes, f_frsize=1)
    )
    told: list[str] = []
    job = rr.Job(lambda line: [(line, 1)], lambda line, ones: [(line, sum(ones))])
    assert len(list(job.run([lines], inline=True, split_bytes=5_120, on_message=told.append))) == 800
    assert ["With 3 of 20 map tasks done" in line for line in told] == [True] * warnings
