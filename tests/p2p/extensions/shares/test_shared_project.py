"""A script finds its project in the working folder of a real peer, and its kept tasks follow their files."""

import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

SCRIPT = """
import os, uuid, ringreduce as rr
from pathlib import Path
import helper

BASE = os.path.dirname(__file__)
OUT = Path(BASE, "out")

def upper(source):
    assert Path.cwd() == Path(BASE) == helper.ROOT == Path(__file__).parent == source.parents[1]
    (OUT / source.name).write_text(source.read_text().upper())
    return OUT / source.name, uuid.uuid4()

def run(**options):
    with rr.Executor(on=ring, share=["in", "out"], **options) as executor:
        return dict(executor.map(upper, sorted(Path(BASE, "in").iterdir())))

with rr.LocalSwarm(peers=2, slots=1) as ring:
    assert list(run()) == sorted(OUT.iterdir())
    first = run(keep="upper")
    Path("in/a").write_text("changed")
    Path("out/b").unlink()
    second = run(keep="upper")
print([path.read_text() for path in second if second[path] != first[path]])
"""


@pytest.mark.slow
def test_only_the_calls_whose_files_have_changed_run_again(tmp_path: Path) -> None:
    (tmp_path / "main.py").write_text(SCRIPT)
    (tmp_path / "helper.py").write_text("from pathlib import Path\nROOT = Path(__file__).resolve().parent")
    for folder in ("in", "out"):
        (tmp_path / folder).mkdir()
    for name in "abc":
        (tmp_path / "in" / name).write_text(name)
    command = [sys.executable, "main.py"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=120, check=False)
    assert done.stdout == "['CHANGED', 'B']\n", done.stderr
    assert "warning" not in done.stderr


@pytest.mark.slow
def test_explain_foresees_reuse_with_shared_paths(tmp_path: Path) -> None:
    script = """
import ringreduce as rr

with rr.LocalSwarm(peers=1, slots=1) as ring:
    for action in (rr.Dataset.count, rr.Dataset.explain):
        with rr.session(on=ring, share=["out"]):
            print(action(rr.items([-1, 2]).map(abs).keep("sizes")))
"""
    (tmp_path / "main.py").write_text(script)
    command = [sys.executable, "main.py"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=120, check=False)
    assert "reuses all" in done.stdout, done.stdout + done.stderr


OUTSIDE = """
import os, sys, uuid, ringreduce as rr
from pathlib import Path

def read(name):
    Path("copy").write_text(Path(name).read_text())
    return Path(name).read_text(), uuid.uuid4()

def run():
    with rr.Executor(keep="read") as executor:
        return executor.submit(read, "text").result()

with rr.LocalSwarm(peers=2, slots=1) as ring, rr.session(on=ring, share="../data"):
    os.chdir("../data/a")
    first = run()
    assert run() == first
    Path("text").write_text("changed")
    changed = run()
    os.chdir("../b")
    print(first[0], changed[0], run()[0], rr.items(["copy"]).map(read).collect()[0][0])
"""

STANDARD_POOL = """
import contextlib, os
from multiprocessing import Pool
from pathlib import Path

def read(name):
    with contextlib.closing(Path(os.getcwd(), name).open()) as file:
        return file.read()

os.chdir("../data/a")
with Pool(2) as pool:
    with contextlib.chdir("../b"):
        print(*pool.map(read, ["text"]))
with contextlib.chdir("../b"), Pool(2) as pool:
    print(*pool.map(read, ["text", "../a/text"]))
"""


def run_beside_data(folder: Path, script: str) -> str:
    for name in "ab":
        (folder / "data" / name).mkdir(parents=True)
        (folder / "data" / name / "text").write_text(name)
    (folder / "project").mkdir()
    (folder / "project/main.py").write_text(script)
    words = [sys.executable, "main.py"]
    done = subprocess.run(
        words, cwd=folder / "project", capture_output=True, text=True, timeout=120, check=False
    )
    assert (done.returncode, "warning" in done.stderr) == (0, False), done.stderr
    return done.stdout


@pytest.mark.slow
def test_kept_calls_follow_files_outside_the_project_and_the_scripts_directory(tmp_path: Path) -> None:
    assert run_beside_data(tmp_path, OUTSIDE) == "a changed b b\n"


@pytest.mark.slow
def test_a_standard_pool_stays_in_the_directory_in_which_it_was_made(tmp_path: Path) -> None:
    script = "import ringreduce as rr\nwith rr.LocalSwarm(peers=2, slots=1) as ring:\n"
    script += "    rr.install(on=ring, share='../data')\n" + textwrap.indent(STANDARD_POOL, "    ")
    assert run_beside_data(tmp_path, script) == "a\nb a\n"
