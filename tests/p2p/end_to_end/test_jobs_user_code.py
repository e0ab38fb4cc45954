"""User code on real peers: pools in tasks, pickles, fresh globals, and input from memory."""

from __future__ import annotations

import pickle
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from mapreduce import Job, batch
from mapreduce.packing.user_code import finding
from mapreduce.packing.user_code.code import replace_job
from p2p.client.swarm import Swarm

pytestmark = pytest.mark.slow

LIMIT_S = 60.0

# Each task takes a lock, as its answer comes on the way of further orders.
FRESH = """
from mapreduce import Job, task
BEFORE
seen = []

def mapper(line):
    with task.lock("of all tasks"):
        seen.append(line)
    yield line, len(seen)

job = Job(mapper=mapper, fresh=True)
"""
THREAD = "import threading; threading.Thread(target=threading.Event().wait, daemon=True).start()"

POINTS = """
class Point:
    def __init__(self, x):
        self.x = x

def mapper(point):
    yield point.x, type(point) is Point
"""

POOL = """
import multiprocessing, pickle
from mapreduce import Job, batch

class Square:
    def __init__(self, side):
        self.area = side * side

@batch
def mapper(sides):
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        yield "areas", pickle.dumps(pool.map(Square, map(int, sides)))

job = Job(mapper=mapper)
job.main()
"""


@pytest.fixture(scope="module")
def swarm(shared_ring: Swarm) -> Swarm:
    return shared_ring


@pytest.fixture(autouse=True)
def _nothing_stays_loaded() -> Iterator[None]:
    yield
    replace_job()


def pairs_of(swarm: Swarm, file: Path, **options: Any) -> list[tuple[Any, Any]]:
    job, code, _ = finding.load(str(file), {})
    return list(swarm.submit(job, code=code, **options).result(timeout_s=LIMIT_S))


def test_a_spawned_pool_finds_the_jobs_classes_on_a_peer(swarm: Swarm, tmp_path: Path) -> None:
    (tmp_path / "squares.py").write_text(POOL)
    ((key, areas),) = pairs_of(swarm, tmp_path / "squares.py", lines="1\n2\n3\n")
    assert (key, [square.area for square in pickle.loads(areas)]) == ("areas", [1, 4, 9])


@pytest.mark.parametrize("before", ["", THREAD], ids=["copied", "begun anew"])
def test_each_task_of_a_fresh_job_finds_new_globals_on_peers(
    swarm: Swarm, tmp_path: Path, before: str
) -> None:
    (tmp_path / "fresh.py").write_text(FRESH.replace("BEFORE", before))
    lines = [f"{number}" for number in range(9)]
    pairs = pairs_of(swarm, tmp_path / "fresh.py", lines=lines, split_bytes=2)
    assert pairs == [(line, 1) for line in lines]


def test_records_from_memory_reach_mappers_on_peers(swarm: Swarm, tmp_path: Path) -> None:
    (tmp_path / "points.py").write_text(POINTS)
    job, _, _ = finding.load(str(tmp_path / "points.py"), {})
    point = sys.modules["points"].Point
    handle = swarm.submit(job, records=[point(1), point(2)])
    assert repr(handle) == f"<JobHandle {handle.id[:12]}>"
    result = handle.result(timeout_s=LIMIT_S)
    assert list(result) == [(1, True), (2, True)]
    assert repr(handle) == f"<JobHandle {handle.id[:12]} of points: COMMITTED>"
    assert repr(result) == f"<SwarmResult of points, job {handle.id[:12]}: 2 pairs>"


def test_a_swarm_refuses_what_the_embedded_engine_refuses(swarm: Swarm) -> None:
    with pytest.raises(TypeError, match="either inputs, or lines=, or records="):
        swarm.submit(Job(batch(lambda lines: [])), "in.txt", lines=["a"])
