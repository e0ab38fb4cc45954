"""Names and claims count as stored only after their syncs."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest

from p2p.files.claim_file import ClaimFile
from p2p.files.name_files import NameFiles
from tests.p2p.power import Power
from tests.p2p.ring_puts import entry_of


def test_a_failed_sync_of_the_directory_fails_every_entry_of_the_batch(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(_directory: str) -> None:
        raise OSError(errno.EIO, "Input/output error")

    monkeypatch.setattr("p2p.files.name_files.sync_directory", fail)
    failed = NameFiles(str(tmp_path)).save_all([entry_of(name, b"", "1" * 40, 1) for name in "xyz"])
    assert sorted(failed) == ["x", "y", "z"]


def test_rewritten_claims_survive_a_power_cut(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    power, path = Power(monkeypatch), str(tmp_path / "claims")
    ClaimFile(path).rewrite([("x", "a" * 40, 3)])
    power.cut(tmp_path)
    assert ClaimFile(path).load() == [("x", "a" * 40, 3)]
