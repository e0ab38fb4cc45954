"""Pools and datasets read read-only paths on real peers, by a mount where the host allows one."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

PREAMBLE = """
import os, shutil, subprocess, time, uuid, ringreduce as rr
from pathlib import Path

def read(path):
    return subprocess.run(["cat", path], capture_output=True, text=True).stdout

def read_slowly(path):
    with open(path, "rb") as file:
        file.read(1)
        time.sleep(0.1)
        file.seek(5 << 20)
        return file.read(1)

def everything(top):
    return {str(path): path.is_file() and path.read_text() for path in Path(top).rglob("*")}

def copy(source, target):
    shutil.copy(source, target)
    return uuid.uuid4()

def write_quietly(path):
    try:
        Path(path).write_text("x")
    except OSError:
        pass

ring = rr.LocalSwarm(peers=2, slots=1)
"""


def run(tmp_path: Path, body: str) -> subprocess.CompletedProcess[str]:
    project = tmp_path / "project"
    for path in ("project/data/sub/a", "project/data/b", "sets/c", "labels"):
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).write_text(path[-1])
    (project / "main.py").write_text(f"{PREAMBLE}\nwith ring:{body}")
    command = [sys.executable, "main.py"]
    done = subprocess.run(command, cwd=project, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stderr
    return done


def test_calls_see_the_files_as_at_their_submit(tmp_path: Path) -> None:
    body = """
    with rr.Executor(on=ring, readonly=["data", "../sets", "../labels"]) as executor:
        assert list(executor.map(read, ["../sets/c", os.path.abspath("../labels")])) == ["c", "s"]
        for change in ("true", "echo > data/b", "echo > data/sub/new", "mv data/sub data/moved",
                       "rm -r data; mkdir data; echo 1 > data/b", "echo 2 > ../labels"):
            subprocess.run(change, shell=True, check=True)
            assert list(executor.map(everything, ["data"] * 4)) == [everything("data")] * 4, change
            assert list(executor.map(read, ["../labels"] * 2)) == [read("../labels")] * 2, change
    """
    run(tmp_path, body)


@pytest.mark.parametrize(
    ("options", "target"),
    [('share=".", readonly="data"', "copy"), ('share="data/sub", readonly="data"', "data/sub/copy")],
)
def test_outputs_come_home_but_a_write_to_an_input_fails_even_if_it_is_swallowed(
    tmp_path: Path, options: str, target: str
) -> None:
    body = f"""
    try:
        with rr.Executor(on=ring, {options}) as executor:
            executor.submit(copy, "data/b", {target!r}).result()
            executor.submit(write_quietly, "data/b")
    except rr.ShareFailed as error:
        print(error)
    """
    assert "--share data" in run(tmp_path, body).stdout
    assert (tmp_path / "project" / target).read_text() == "b"
    assert (tmp_path / "project/data/b").read_text() == "b"


def test_a_kept_call_runs_again_only_if_its_input_has_changed(tmp_path: Path) -> None:
    body = """
    def marks():
        with rr.Executor(on=ring, readonly="data", share="out", keep="copies") as executor:
            return list(executor.map(copy, ["data/sub/a", "data/b"], ["out/a", "out/b"]))
    os.mkdir("out")
    first = marks()
    Path("data/b").write_text("B")
    print([old == new for old, new in zip(first, marks())], read("out/b"))
    """
    assert run(tmp_path, body).stdout == "[True, False] B\n"


def test_the_tasks_of_a_dataset_read_them(tmp_path: Path) -> None:
    body = """
    with rr.session(on=ring, readonly="../sets"):
        for text in ("1", "2"):
            Path("../sets/c").write_text(text)
            print(rr.items(["../sets/c"] * 2).map(read).collect())
    """
    assert run(tmp_path, body).stdout == "['1', '1']\n['2', '2']\n"


LINK_OUT = 'os.symlink(os.path.abspath("../labels"), "data/bad")'
GROWING = """
    import threading
    Path("data/bad").write_bytes(bytes(8 << 20))
    def grow():
        with open("data/bad", "ab", buffering=0) as file:
            while file.write(b"x"):
                time.sleep(0.02)
    threading.Thread(target=grow, daemon=True).start()"""
BROKEN_DISK = """
    from p2p.extensions.shares.client.readonly.source import Source
    Path("data/bad").write_text("x")
    sound = Source.read
    Source.read = lambda self, wanted, begin: [
        OSError(5, "Input/output error") if one.path.endswith(b"bad") else found
        for one, found in zip(wanted, sound(self, wanted, begin))
    ]"""
WAYS = {
    "pool": 'with rr.Executor(on=ring, readonly="data") as one: one.submit(read_slowly, "data/bad").result()',
    "dataset": 'with rr.session(on=ring, readonly="data"): rr.items(["data/bad"]).map(read_slowly).collect()',
}


@pytest.mark.skipif(not os.access("/dev/fuse", os.R_OK | os.W_OK), reason="without a mount, peers get copies")
@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize(
    ("mishap", "told"),
    [
        pytest.param(LINK_OUT, "data/bad leads out of the read-only paths", id="link"),
        pytest.param(GROWING, "cannot read data/bad: it keeps changing", id="growing"),
        pytest.param(BROKEN_DISK, "cannot read data/bad for the peers: Input/output error", id="disk"),
    ],
)
def test_a_read_that_keeps_failing_ends_the_work_and_its_retry(
    tmp_path: Path, way: str, mishap: str, told: str
) -> None:
    body = f"""
    {mishap}
    for _ in range(2):
        try:
            {WAYS[way]}
        except rr.ShareFailed as error:
            print(repr(str(error)))
    """
    errors = run(tmp_path, body).stdout.splitlines()
    assert [error.count(told) for error in errors] == [1, 1], errors
