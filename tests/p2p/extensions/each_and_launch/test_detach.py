"""`ringreduce python --detach`: the script runs on a peer, and leaves what it would have left here."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from p2p.client.local_peers import LocalPeers
from p2p.transport import saved_ring
from tests.p2p.conftest import Run

PROGRAM = """
import os, sys
from multiprocessing import get_context
from pathlib import Path
from tools_of_mine import doubled

def work(path):
    Path(f"{path}.out").write_text(doubled(Path(path).read_text()))

if __name__ == "__main__":
    print(sys.argv[1:], os.environ["COLOUR"], os.readlink("in/link"), os.listdir("empty"))
    print([(one.st_mode, one.st_mtime_ns, one.st_nlink) for one in map(os.stat, ["in/a", "empty"])])
    with get_context("fork").Pool(2) as pool:  # other workers cannot import a package's __main__
        pool.map(work, ["in/a", *map(str, Path(sys.argv[1]).iterdir())])
    os.rename("in/twin", "moved")
    with open("log", "a") as log:
        log.write("once\\n")
    sys.exit(7)
"""
# The first life is lost at its end. It is counted in a file of the peer's host.
LOST_ONCE = """
import os, signal
mark = os.environ["MARK"]
is_first = "lost" not in os.listdir(os.path.dirname(mark))  # a look for the mark itself would be a miss
def lose_the_first_life():
    if is_first:
        os.mkdir(mark)
        os.kill(os.getpid(), signal.SIGKILL)
def await_save():
    from mapreduce.plan import LAUNCH_VARIABLE
    from p2p.extensions.each_and_launch.client import fetching, saver
    with saver._own_peer() as client:
        fetching.latest_snapshot(client, os.environ[LAUNCH_VARIABLE].split()[0], is_running=True)
"""


@pytest.fixture(scope="module")
def peer(keys_directory: Path) -> Iterator[str]:
    with LocalPeers(options=["--keys", str(keys_directory), "--slots", "1"], quiet=True) as peers:
        peers.start(1)
        yield peers.peers[0].address


@pytest.fixture
def detached(ringreduce: Run, peer: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    """Detach a command from an empty project, and return what `attach` gives."""
    (tmp_path / "top/project").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "top/project")
    (tmp_path / "marks").mkdir()
    common = {"RINGREDUCE_PEER": peer, "XDG_STATE_HOME": str(tmp_path / "state")}
    common["MARK"] = str(tmp_path / "marks/lost")

    def run(*words: str, **variables: str) -> subprocess.CompletedProcess[str]:
        begun = ringreduce("python", "--detach", "--quiet", *words, **common, **variables)
        assert begun.returncode == 0, begun.stderr
        return ringreduce("attach", "-q", begun.stdout.strip(), **common)

    return run


def write(files: dict[str, str]) -> None:
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)


def files_below(top: Path) -> dict[str, str]:
    files = (path for path in top.rglob("*") if path.is_file() and "__pycache__" not in path.parts)
    return {str(path.relative_to(top)): path.read_text() for path in files}


@pytest.mark.slow
def test_a_module_with_a_pool_and_outside_data_gives_what_python_gives(detached: Run, tmp_path: Path) -> None:
    write({"src/tools_of_mine.py": "def doubled(text): return 2 * text", "src/app/__main__.py": PROGRAM})
    write({"src/app/__init__.py": "", "in/a": "a", "../data/b": "b", "log": "old\n"})
    os.mkdir("empty")
    os.symlink("a", "in/link")
    os.chmod("in/a", 0o640)
    twin = shutil.copytree(tmp_path / "top", tmp_path / "twin", symlinks=True)
    for project in (Path(), twin / "project"):
        os.link(project / "in/a", project / "in/twin")
    variables = {"PYTHONPATH": "src", "COLOUR": "red"}
    words = ["-m", "app", "../data"]
    expected = subprocess.run(
        [sys.executable, *words],
        cwd=twin / "project",
        env=os.environ | variables,
        capture_output=True,
        text=True,
        check=False,
    )

    done = detached("--share", ".", "--share", "../data", "--env", "COLOUR", *words, **variables)

    assert (done.returncode, done.stdout) == (7, expected.stdout)
    assert all("2 copies are required" in line for line in done.stderr.splitlines())
    assert files_below(tmp_path / "top") == files_below(twin)


@pytest.mark.slow
def test_a_restart_begins_with_the_files_of_the_start(detached: Run) -> None:
    write({"log": "old\n", "a": "a"})
    code = "open('log', 'a').write('new\\n'); os.rename('a', 'b'); lose_the_first_life(); print(is_first)"
    done = detached("--share", ".", "--env", "MARK", "-c", LOST_ONCE + code)
    assert (done.returncode, done.stdout) == (0, "False\n")
    assert files_below(Path()) == {"log": "old\nnew\n", "b": "a"}


@pytest.mark.slow
@pytest.mark.parametrize("folder", ["saved", "../saved"])
def test_a_restart_finds_only_its_checkpoints(detached: Run, folder: str) -> None:
    write({f"{folder}/count": "", "other": ""})
    code = f"""
for name in ("{folder}/count", "other"):
    with open(name, "a") as file:
        file.write("+")
await_save()
lose_the_first_life()
"""
    options = ["--share", ".", "--share", folder, "--checkpoint", folder, "--env", "MARK"]
    assert detached(*options, "-c", LOST_ONCE + code).returncode == 0
    assert (Path(folder, "count").read_text(), Path("other").read_text()) == ("++", "+")


@pytest.mark.slow
def test_a_restart_reuses_finished_actions(detached: Run) -> None:
    code = """
import random, ringreduce as rr
[drawn] = rr.items([0]).map(lambda _: random.SystemRandom().random()).collect()
os.makedirs(f"{mark}-drawn/{drawn}", exist_ok=True)
lose_the_first_life()
print(len(os.listdir(f"{mark}-drawn")))
"""
    write({"script.py": LOST_ONCE + code})
    done = detached("--share", ".", "--env", "MARK", "script.py")
    assert (done.returncode, done.stdout) == (0, "1\n")


@pytest.mark.slow
def test_what_the_script_or_a_call_misses_fails_the_run_but_its_files_come_home(detached: Run) -> None:
    script = """
import os
from multiprocessing import Pool

def has(name):
    return os.path.exists(name)

if __name__ == "__main__":
    with Pool(1) as pool:
        found = [has("settings"), pool.apply(has, ["labels"]), os.environ.get("COLOUR")]
    open("found", "w").write(str(found))
"""
    write({"script.py": script, "settings": "", "labels": ""})
    done = detached("--share", "found", "script.py", COLOUR="red")
    assert done.returncode == 1
    assert "add --share settings --share labels" in done.stderr
    assert "add --env COLOUR" in done.stderr
    assert done.stderr.endswith("--share settings --share labels --env COLOUR script.py\n")
    assert Path("found").read_text() == "[False, False, None]"


@pytest.mark.slow
def test_the_setting_exclude_does_not_hold_back_the_plan(detached: Run) -> None:
    write({"a.csv": "a", "b.txt": "b", "keys.secret": ""})
    code = "import glob; print(glob.glob('*.csv'))"
    done = detached("--share", "*.csv", "-c", code, RINGREDUCE_EXCLUDE="tmp,*.json,*.secret")
    assert (done.returncode, done.stdout) == (0, "['a.csv']\n")


@pytest.mark.slow
def test_what_a_lost_life_has_missed_still_counts_after_its_checkpoint(detached: Run) -> None:
    write({"pretrained": ""})
    code = """
if is_first:
    with open("model", "w") as model:
        model.write(str(os.path.exists("pretrained")))
    await_save()
lose_the_first_life()
"""
    done = detached("--share", "model", "--checkpoint", "model", "--env", "MARK", "-c", LOST_ONCE + code)
    assert (done.returncode, sorted(os.listdir())) == (1, ["model", "pretrained"])
    assert "add --share pretrained" in done.stderr


@pytest.fixture
def keys_of_up(peer: str, keys_directory: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    """A folder of keys as `up` leaves it, and an empty project to work in."""
    keys = shutil.copytree(keys_directory, tmp_path / "keys")
    host = saved_ring.SavedHost(name="host", address=peer, is_up=True)
    saved_ring.store(saved_ring.SavedRing(hosts=[host]), keys)
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    return str(keys)


@pytest.mark.slow
def test_without_a_peer_the_script_runs_on_the_ring_of_up(ringreduce: Run, keys_of_up: str) -> None:
    begun = ringreduce("python", "--detach", "--keys", keys_of_up, "-c", "print(7)")
    assert begun.returncode == 0, begun.stderr
    assert ringreduce("attach", "-q", "--keys", keys_of_up, begun.stdout.strip()).stdout == "7\n"


@pytest.mark.slow
def test_the_script_is_sent_through_the_host_of_via(
    ringreduce: Run, peer: str, keys_of_up: str, tmp_path: Path
) -> None:
    ssh = tmp_path / "ssh"
    ssh.write_text("#!/bin/sh\necho 'op@gate: Permission denied (publickey).' >&2; exit 255\n")
    ssh.chmod(0o755)
    begun = ringreduce("python", "--detach", "--peer", peer, "--via", "gate", "-c", "", PATH=str(tmp_path))
    assert begun.returncode != 0
    assert "Permission denied (publickey)" in begun.stderr
