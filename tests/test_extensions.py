"""Jobs and datasets stand alone: they reach extensions only through seams, and run without them."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.test_architecture import MODULES, PACKAGES, ROOT, imports

EXTENSIONS = ("mapreduce.extensions", "p2p.extensions")
# The only modules of the core that may import an extension, and for what.
SEAMS = {
    "mapreduce": "the public names",
    "mapreduce.engines.engine": "the engines' interface",
    "p2p.client.ring_engine": "the ring's side of that interface",
    "p2p.peer.extensions": "the parts of a peer",
    "p2p.cli.extensions": "the commands",
}

SCRIPT = """
import time
from collections import Counter
from importlib.util import find_spec
from operator import add
from pathlib import Path

import ringreduce as rr

assert not find_spec("mapreduce.extensions") and not find_spec("p2p.extensions")
here = Path.cwd()
lines = [f"word-{number % 7} word-{number % 11}" for number in range(400)]
Path("words.txt").write_text("\\n".join(lines))
expected = Counter(" ".join(lines).split())


def words(line):
    if line == lines[-1]:
        (here / "running").touch()
        while not (here / "killed").exists():
            time.sleep(0.01)
    return [(word, 1) for word in line.split()]


job = rr.Job(mapper=words, reducer=lambda word, ones: [(word, sum(ones))])
with rr.LocalSwarm(peers=3, slots=1) as ring:
    with ring.submit(job, ["words.txt"], split_bytes=1_000) as handle:
        while not Path("running").exists():
            assert not handle.status().state.is_final, handle.status()
            time.sleep(0.01)
        ring.kill(handle.status().leader)
        Path("killed").touch()
        assert dict(handle.result()) == expected
    with rr.session(on=ring):
        assert dict(rr.read("words.txt").flat_map(words).reduce_by_key(add).collect()) == expected
assert dict(job.run(["words.txt"])) == expected
print("same answers")
"""


def is_extension(module: str) -> bool:
    return f"{module}.".startswith(tuple(f"{folder}." for folder in EXTENSIONS))


def test_only_the_seams_import_an_extension() -> None:
    core = [name for name in MODULES if not is_extension(name)]
    assert {name for name in core for found in imports(name) if is_extension(found.module)} == set(SEAMS)


def test_a_seam_imports_an_extension_only_when_it_is_called() -> None:
    at_once = [found for name in SEAMS for found in imports(name) if found.at_import and not found.for_types]
    assert [found.module for found in at_once if is_extension(found.module)] == []


@pytest.mark.slow
def test_a_copy_without_extensions_runs_a_job_and_a_dataset_although_the_leader_dies(tmp_path: Path) -> None:
    copy, project = tmp_path / "site-packages", tmp_path / "project"
    for package in PACKAGES:
        shutil.copytree(ROOT / package, copy / package)
    shutil.move(copy / "p2p/public/ringreduce", copy)
    for folder in EXTENSIONS:
        shutil.rmtree(copy.joinpath(*folder.split(".")))
    project.mkdir()
    (project / "count.py").write_text(SCRIPT)
    ended = subprocess.run(
        [sys.executable, "count.py"],
        cwd=project,
        env={**os.environ, "PYTHONPATH": str(copy)},
        capture_output=True,
        text=True,
        timeout=180,
        check=False,
    )
    assert (ended.returncode, ended.stdout) == (0, "same answers\n"), ended.stderr
