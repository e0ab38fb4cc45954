"""mypy accepts a user's correct file, and finds each mistake in a wrong one."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

CORRECT = """
from collections.abc import Iterable, Iterator
from pathlib import Path

from ringreduce import (
    Csv, Job, JobHandle, LocalSwarm, PeerError, Progress, Result, RingreduceError, RunOptions, Swarm,
    steps, task,
)

def mapper(line: str) -> Iterator[tuple[str, int]]:
    task.counters["lines"] += 1
    yield line, 1

def first(word: str, counts: Iterator[int]) -> Iterator[tuple[str, int]]:
    yield word, next(counts)

def total(word: str, counts: Iterable[int]) -> list[tuple[str, int]]:
    return [(word, sum(counts))]

def show(progress: Progress) -> None:
    print(progress.fraction)

job = Job(mapper, first, combiner=total, side_files=[Path("stop.txt")])
options: RunOptions = {"workers": 2, "limit": None}
result: Result = job.run(Path("in"), output=Path("out"), on_progress=show, max_runtime_s=5)
result = steps.count(by="city", reader=Csv()).run(["a", "b"], **options)
try:
    with LocalSwarm(peers=2) as swarm:
        result = job.run(lines=["a"], on=swarm, replicas=2)
        handle: JobHandle = swarm.submit(job, "a", "b", limit=5, compress="gzip", params={"k": 1})
        handle.result().save("out", compress="gzip")
        result = Swarm("127.0.0.1:7700").job(handle.id).result()
        swarm.kill(swarm.add()[0].id)
except (PeerError, RingreduceError):
    pass
"""

WRONG = """
from ringreduce import Job, Swarm
from ringreduce import Jobb  # wrong

def reducer(word: str, counts: list[int]) -> list[tuple[str, int]]:
    return [(word, len(counts))]

job = Job(lambda line: [(line, 1)], reducer)  # wrong
job.run("in", wokers=2)  # wrong
job.run("in", workers="two")  # wrong
job.run("in", out_format=7)  # wrong
job.run("in", on_progress=3)  # wrong
job.run("in", output=3)  # wrong
job.run("in").countres  # wrong
Swarm("a:1").submit(job, "in", limt=5)  # wrong
Swarm("a:1").submit(job, "in", ttl_s="1h")  # wrong
Swarm("a:1").submit(job, "in", workers=2)  # wrong
"""


@pytest.mark.slow
def test_mypy_reports_exactly_the_wrong_lines(tmp_path: Path) -> None:
    (tmp_path / "correct.py").write_text(CORRECT)
    (tmp_path / "wrong.py").write_text(WRONG)
    # Libraries of tables take most of the time, and no line here uses them.
    (tmp_path / "mypy.ini").write_text(
        "[mypy]\nstrict = True\n[mypy-numpy.*,pandas.*,polars.*,pyarrow.*,rich.*,zmq.*]\n"
        "follow_imports = skip\nfollow_imports_for_stubs = True\n"
    )
    command = [sys.executable, "-m", "mypy", "correct.py", "wrong.py"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    found = set(re.findall(r"^(.+?):(\d+): error", done.stdout, flags=re.MULTILINE))
    marked = {("wrong.py", str(n)) for n, line in enumerate(WRONG.split("\n"), 1) if line.endswith("# wrong")}
    assert found == marked, done.stdout + done.stderr
