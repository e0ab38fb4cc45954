"""Which looks at a launched script's files become snapshots."""

from __future__ import annotations

import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from p2p.extensions.each_and_launch.client import saver


def test_no_snapshot_is_made_of_a_script_that_a_signal_has_killed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(saver, "_own_peer", lambda: SimpleNamespace(close=lambda: None))
    for name in ("root", "staging"):
        (tmp_path / name).mkdir()
    folders = {"root": str(tmp_path / "root"), "staging": str(tmp_path / "staging")}
    files = saver.Saver(job="a" * 32, life=1, share=["out"], replicas=1, ttl_s=60.0, **folders)
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as script:
        files._script = script
        assert files._snapshot().files == ()
        script.kill()  # this closes its files, so half a checkpoint looks whole
    with pytest.raises(ProcessLookupError):
        files._snapshot()
    files.finish()
