"""A pool on real peers is counted while it runs, and leaves its calls and lines in the history."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

SCRIPT = """
import time, ringreduce as rr

def work(seconds):
    time.sleep(seconds)

def until(find):
    while not (found := find()):
        time.sleep(0.1)
    return found

with rr.LocalSwarm(peers=2, slots=1) as ring:
    with rr.Pool(on=ring) as pool:
        pool.map(work, [0] * 1000, chunksize=100)
        pool.apply_async(work, [-1]).wait()
        pool.apply_async(work, [3600])
        [row] = until(lambda: [row for row in ring.jobs() if (row.done, row.total) == (1001, 1002)])
        trace = ring.job(row.job).trace
        until(lambda: ("running", "main.py:5 work") in [(one.state, one.status) for one in trace().attempts])
    [ended] = until(ring.history)
    print(ended.map_tasks, ended.failed_attempts, trace().profile.lines[0].line, trace().is_complete)
    print(sum(peer.calls for peer in trace().stages[0].peers))
    print(row.name.partition(", ")[2])
"""


@pytest.mark.slow
def test_views_count_the_items_of_a_pool_and_name_the_running_line(tmp_path: Path) -> None:
    (tmp_path / "main.py").write_text(SCRIPT)
    printed = subprocess.check_output([sys.executable, "main.py"], cwd=tmp_path, text=True, timeout=120)
    assert printed.splitlines() == ["1001 1 5 True", "1001", "a pool's calls"]
