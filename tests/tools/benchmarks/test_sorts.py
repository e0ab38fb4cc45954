"""The benchmarks of sorts: their machines' quotas, their input, and the check of their output."""

from __future__ import annotations

from pathlib import Path

import pytest

from tools.benchmarks import large_sort, speedup
from tools.benchmarks.cost import quotas
from tools.benchmarks.cost.data import make_inputs
from tools.chaos.injectors.hosts import Host


def test_machines_that_would_compete_for_the_cores_are_refused() -> None:
    speedup.parse([], host_cores=2)
    with pytest.raises(SystemExit):
        speedup.parse(["--peers", "7"], host_cores=2)


def test_two_sizes_give_the_fixed_cost_and_the_slope() -> None:
    line = speedup.Line.through({16_000_000: 40.0, 2_000_000: 12.0})
    one_machine = speedup.Line(fixed_s=4.0, s_per_mb=6.0)
    assert (*line, line.beside(one_machine, 604.0)) == pytest.approx((8.0, 2.0, 208.0))


@pytest.mark.parametrize(
    ("marker", "name", "limited", "free"),
    [
        ("cpu/cpu.cfs_quota_us", "cpu.cfs_quota_us", "5000", "-1"),
        ("cgroup.subtree_control", "cpu.max", "5000 20000", "max 20000"),
    ],
)
def test_a_quota_holds_only_while_it_is_enforced(
    *, marker: str, name: str, limited: str, free: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(quotas, "CGROUPS", tmp_path)
    assert quotas.why_no_quotas(tmp_path)
    (tmp_path / "cpu").mkdir()
    (tmp_path / marker).write_text("cpu")
    made = quotas.Quotas(0.25)
    made.add(Host(number=0, disk=tmp_path, address="", prefix=()))
    (group,) = tmp_path.rglob("ringreduce-*")
    (group / name).touch()
    with made.enforced():
        assert (group / name).read_text() == limited
    assert (group / name).read_text() == free


@pytest.mark.slow
def test_a_sort_is_wrong_if_it_loses_a_line_or_swaps_its_parts(tmp_path: Path) -> None:
    file, _ = make_inputs(tmp_path, 10_000, None)
    lines = sorted(file.read_bytes().splitlines(keepends=True))
    assert {tuple(map(len, line.split())) for line in lines} == {(10, 88)}

    def is_right(*parts: list[bytes]) -> bool:
        for number, part in enumerate(parts):
            (tmp_path / f"part-{number}").write_bytes(b"".join(part))
        return large_sort.is_right(file, list(tmp_path.glob("part-*")))

    assert is_right(lines[:9], lines[9:])
    assert not is_right(lines[:8], lines[9:])
    assert not is_right(lines[9:], lines[:9])
