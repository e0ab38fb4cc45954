"""The same probes are noticed wherever user code runs."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from p2p.client.local_peers import LocalPeers
from tests.p2p.conftest import Run

# What the code does, and what a message must name.
PROBES = {
    "os.environ.get('COLOUR')": "--env COLOUR",
    "subprocess.getoutput('echo $QUALITY')": "--env QUALITY",
    "shutil.which('squeeze')": "squeeze",
    "subprocess.getoutput('crunch')": "crunch",
    "[name for name in os.environ]": "looks through all",
    "optional('_'.join(['only', 'here']))": "only_here",
    "os.path.exists('labels')": "labels",
    "os.path.exists(b'weights')": "weights",
}
PROGRAM = f"""
import glob, multiprocessing, os, shutil, subprocess
import ringreduce as rr

def optional(name):
    try:
        __import__(name)
    except ImportError:
        pass

def probe(_=None):
    {"; ".join(PROBES)}
    return glob.glob("*.csv")

if __name__ == "__main__":
"""
PLACES = {
    "task": ([], "print(rr.items([0]).map(probe).collect()[0])"),
    "call": ([], "with rr.Pool(1) as pool: print(pool.apply(probe))"),
    "detached script": (["--detach"], "print(probe())"),
    "its call": (["--detach"], "with multiprocessing.Pool(1) as pool: print(pool.apply(probe))"),
}


@pytest.fixture(scope="module")
def peer(keys_directory: Path) -> Iterator[str]:
    with LocalPeers(options=["--keys", str(keys_directory), "--slots", "1"], quiet=True) as peers:
        peers.start(1)
        yield peers.peers[0].address


@pytest.mark.slow
@pytest.mark.parametrize("place", PLACES)
def test_each_miss_is_named_and_a_glob_that_misses_nothing_is_not(
    ringreduce: Run, peer: str, place: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    options, main = PLACES[place]
    for name in ("bin/squeeze", "bin/crunch", "project/labels", "project/weights", "project/a.csv"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch(0o755)
    (tmp_path / "project/only_here.py").touch()
    monkeypatch.chdir(tmp_path / "project")
    Path("script.py").write_text(f"{PROGRAM}    {main}\n")
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=":")
    variables = {"RINGREDUCE_PEER": peer, "XDG_STATE_HOME": str(tmp_path / "state")}
    variables |= {"RINGREDUCE_SHARE": "*.csv", "COLOUR": "red", "QUALITY": "high"}

    done = ringreduce("python", "--quiet", *options, "script.py", **variables)
    if options:
        done = ringreduce("attach", "-q", done.stdout.strip(), **variables)

    # The laptop's job or pool stops at the miss, so the result does not reach the script.
    printed = "" if place in ("task", "call") else "['a.csv']\n"
    assert (done.returncode, done.stdout) == (1, printed), done.stderr
    assert [named for named in PROBES.values() if named not in done.stderr] == [], done.stderr
    assert "'.'" not in done.stderr
    assert "listed" not in done.stderr


TOOL = """
import os

def has_style(_):
    return os.path.exists(".style")
"""
TOOLS_USER = """
import multiprocessing, ringreduce, tool

if __name__ == "__main__":
    with {}.Pool(2) as pool:
        print(pool.map(tool.has_style, [0]))
"""


@pytest.mark.slow
@pytest.mark.parametrize(("module", "code"), [("multiprocessing", 0), ("ringreduce", 1)])
def test_an_installed_packages_miss_brings_a_standard_pool_home_and_fails_one_of_ours(
    ringreduce: Run, peer: str, module: str, code: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    files = {
        "site-packages/tool.py": TOOL,
        "site-packages/tool-1.dist-info/METADATA": "Metadata-Version: 2.1\nName: tool\nVersion: 1\n",
        "site-packages/tool-1.dist-info/WHEEL": "Root-Is-Purelib: true\nTag: py3-none-any\n",
        "site-packages/tool-1.dist-info/RECORD": "tool.py,,\ntool-1.dist-info/METADATA,,\n",
        "project/script.py": TOOLS_USER.format(module),
        "project/.style": "narrow",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    monkeypatch.chdir(tmp_path / "project")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path / "site-packages"), prepend=":")

    done = ringreduce("python", "--share", ".", "script.py", RINGREDUCE_PEER=peer)

    assert (done.returncode, done.stdout == "[True]\n") == (code, not code), done.stderr
    assert "calls need '.style'" in done.stderr
