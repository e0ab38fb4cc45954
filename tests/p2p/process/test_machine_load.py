"""A peer reports how busy its machine is."""

from __future__ import annotations

from pathlib import Path

from p2p.process.machine_load import MachineLoad


def test_the_busy_share_is_that_since_the_reading_before(tmp_path: Path) -> None:
    (tmp_path / "proc").mkdir()
    (tmp_path / "proc/meminfo").write_text("MemTotal: 8 kB\nMemAvailable: 2 kB\n")
    (tmp_path / "proc/stat").write_text("cpu 900 0 0 100 0 0 0 0 0 0\n")
    load = MachineLoad(str(tmp_path))
    (tmp_path / "proc/stat").write_text("cpu 920 0 5 170 5 0 0 0 20 0\n")
    assert load.counters() == {"cpu_permille": 250, "memory_bytes": 8_192, "memory_free_bytes": 2_048}


def test_a_machine_without_proc_has_no_figures(tmp_path: Path) -> None:
    assert MachineLoad(str(tmp_path)).counters() == {}
