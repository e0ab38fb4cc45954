"""Direct calls on real peers share one job, and still see what their script has changed."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

SCRIPT = """
import importlib, pathlib, ringreduce as rr
import helper

def look(data):
    return helper.word(), pathlib.Path(rr.task.side_file("note")).read_text(), len(data)

large = bytes(300_000)
with rr.LocalSwarm(peers=2, slots=1) as ring, rr.Executor(on=ring, side_files=["note"]) as executor:
    print(*{executor.submit(look, large).result() for _ in range(10)}, len(ring.jobs()))
    pathlib.Path("note").write_text("second")
    print(executor.submit(look, large).result())
    pathlib.Path("helper.py").write_text("def word(): return 'edited'")
    importlib.reload(helper)
    print(executor.submit(look, large).result())
"""


@pytest.mark.slow
def test_a_carrier_lasts_until_a_side_file_or_module_changes(tmp_path: Path) -> None:
    (tmp_path / "main.py").write_text(SCRIPT)
    (tmp_path / "helper.py").write_text("def word(): return 'old'")
    (tmp_path / "note").write_text("first")
    printed = subprocess.check_output([sys.executable, "main.py"], cwd=tmp_path, text=True, timeout=120)
    assert printed.splitlines() == [
        "('old', 'first', 300000) 1",
        "('old', 'second', 300000)",
        "('edited', 'second', 300000)",
    ]
