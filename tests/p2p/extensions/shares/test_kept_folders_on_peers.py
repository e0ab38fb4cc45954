"""A real peer keeps a project's folder for the next script, unless a process still has it."""

import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from p2p.client.local_swarm import LocalSwarm
from p2p.extensions.shares.peer.kept.folder_reuse import can_see_users

pytestmark = [pytest.mark.slow, pytest.mark.skipif(not can_see_users(), reason="only Linux keeps folders")]

SCRIPT = """
import os, sys, ringreduce as rr
from pathlib import Path

def look():
    changed_ns = os.stat("in/same").st_ctime_ns  # a new copy may get the old inode
    return {path.name: path.read_text() for path in Path("in").glob("[!s]*")}, changed_ns

with rr.Pool(on="ring", share=["in"]) as pool:
    print(*pool.apply(look), sep="\\n", flush=True)
    sys.stdin.read()
"""

Start = Callable[[], subprocess.Popen[str]]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    project = tmp_path / "project"
    (project / "in").mkdir(parents=True)
    (project / "main.py").write_text(SCRIPT)
    (project / "in/same").write_bytes(bytes(100_000))
    (project / "in/a").write_text("one")
    with LocalSwarm(1, slots=1, data=tmp_path / "peers") as ring:
        words = [sys.executable, "main.py"]
        variables = os.environ | {"RINGREDUCE_KEYS": str(ring.keys_directory)}
        variables["RINGREDUCE_PEER"] = ring.local.peers[0].address
        yield lambda: subprocess.Popen(
            words, cwd=project, env=variables, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )


def seen_by(script: subprocess.Popen[str]) -> tuple[str, int]:
    assert script.stdout is not None
    return script.stdout.readline().strip(), int(script.stdout.readline())


def held_copy(tmp_path: Path) -> Path:
    return next(tmp_path.glob("peers/*/jobs/share-*/files/in"))


def test_the_next_script_finds_the_same_copy_of_an_unchanged_file(start: Start, tmp_path: Path) -> None:
    with start() as first:
        _, changed_ns = seen_by(first)
    (tmp_path / "project/in/a").rename(tmp_path / "project/in/b")
    with start() as second, start() as third:
        seen = [seen_by(second), seen_by(third)]
        third.communicate()
    assert [files for files, _ in seen] == ["{'b': 'one'}"] * 2
    assert [found for _, found in seen].count(changed_ns) == 1


def test_a_process_of_the_last_run_cannot_write_into_the_next(start: Start, tmp_path: Path) -> None:
    with start() as first:
        seen_by(first)
        words = ["sh", "-c", "read line; echo late > stray"]
        stray = subprocess.Popen(
            words, cwd=held_copy(tmp_path), stdin=subprocess.PIPE, stderr=subprocess.DEVNULL
        )
    with stray, start() as second:
        assert seen_by(second)[0] == "{'a': 'one'}"
        stray.communicate()
        written = [parent for parent, folders, files in os.walk(tmp_path) if "stray" in folders + files]
        assert (stray.returncode != 0, written) == (True, [])
