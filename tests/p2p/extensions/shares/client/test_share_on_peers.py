"""The whole way of shared files, between a script and real peers."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest
import ringreduce as rr

SCRIPT = """
from pathlib import Path
import ringreduce as rr

def extend(number):
    text = Path("seed").read_text() + Path(f"out/{number - 1}").read_text()
    Path(f"out/{number}").write_text(text)

def overwrite(original):
    Path("seed").write_text("peer")
    Path(bytes.fromhex(original).decode()).write_text("laptop")  # these peers run on the same machine

Path("out").mkdir()
Path("out/0").touch()
with rr.LocalSwarm(peers=2, slots=1) as ring, rr.session(ring, share=["seed", "out"]):
    with rr.Pool() as pool:
        for number in (1, 2):
            Path("seed").write_text(str(number))
            pool.apply(extend, [number])
    Path("seed").write_text("3")
    rr.items([3]).map(extend).collect()
    print(Path("out/3").read_text())

    executor = rr.Executor()
    executor.submit(overwrite, bytes(Path("seed").resolve()).hex())
    executor.shutdown()
"""


@pytest.mark.slow
def test_files_travel_both_ways_and_an_unread_conflict_fails_the_script(tmp_path):
    (tmp_path / "script.py").write_text(SCRIPT)
    command = [sys.executable, "script.py"]
    ended = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=120, check=False)
    assert ended.stdout == "321\n", ended.stderr
    assert ended.returncode == 1
    assert "error: cannot store seed from peer" in ended.stderr
    assert [path.read_text() for path in sorted(tmp_path.glob("seed*"))] == ["laptop", "peer"]


WHOLE_CHANGES = """
import os, time, uuid
from pathlib import Path
import ringreduce as rr

def wait_until(is_done):
    while not is_done():
        time.sleep(0.01)

def book(project):
    project = Path(bytes.fromhex(project).decode())  # this peer runs on the same machine
    with open("work/log", "a") as log:
        log.write("booked")
    os.rename("work/job", f"work/done-{uuid.uuid4()}")
    if not (project / "died").exists():
        wait_until(lambda: not (project / "work/job").exists())
        (project / "died").touch()
        os._exit(1)

def finish_beside():
    wait_until(lambda: not os.path.exists("work/job"))
    Path("work/beside").write_text("x" * 100_000)

def shrink(link):
    Path("work/new").write_text("small")
    os.replace("work/new", link)

os.umask(0o077)
os.mkdir("work")
Path("work/job").touch()
Path("work/raw").write_text("original")
Path("work/train").symlink_to("raw")
with rr.LocalSwarm(peers=1, slots=2) as ring, rr.Executor(on=ring, share=["work"]) as executor:
    booking = executor.submit(book, bytes(Path.cwd()).hex())
    executor.submit(finish_beside).result()
    booking.result()
    executor.submit(shrink, "work/train").result()
    executor.submit(wait_until, Path("work/7").exists)
    Path("work/7").write_text("busy")
    print(executor.submit(Path("work/7").read_text).result())
"""


@pytest.mark.slow
@pytest.mark.guarantee
def test_a_ring_leaves_the_files_of_a_local_run_although_a_worker_dies(tmp_path):
    (tmp_path / "script.py").write_text(WHOLE_CHANGES)
    command = [sys.executable, "script.py"]
    ended = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=120, check=False)
    assert (ended.stdout, ended.returncode) == ("busy\n", 0), ended.stderr
    work = tmp_path / "work"
    assert (tmp_path / "died").exists()
    assert sorted(path.name[:4] for path in work.iterdir()) == ["7", "besi", "done", "log", "raw", "trai"]
    assert [(work / name).read_text() for name in ("log", "raw", "train")] == ["booked", "original", "small"]
    assert (work / "log").stat().st_mode & 0o777 == 0o600


@pytest.fixture
def work(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("mapreduce.system.sharing.share_errors._unanswered", set())
    Path("work").mkdir()
    return Path("work")


@pytest.mark.slow
def test_without_events_a_busy_pool_gets_new_files_or_fails(shared_ring, work, monkeypatch):
    monkeypatch.setattr("mapreduce.system.sharing.events.INotify", Mock(side_effect=OSError))
    executor = rr.Executor(on=shared_ring, share=[work])
    go = Path("go").resolve()  # these peers run on the same machine
    executor.submit(os.system, f"until [ -e {go} ]; do sleep 0.05; done")
    (work / "new").write_text("busy")
    assert executor.submit((work / "new").read_text).result() == "busy"
    (work / "out").symlink_to("/etc")
    declined = executor.submit(abs, 1)
    go.touch()
    assert "work/out leads out" in str(declined.exception())
    (work / "out").unlink()
    with pytest.raises(rr.ShareFailed, match="work/out leads out"), executor:
        assert executor.submit(abs, -1).result() == 1


@pytest.mark.slow
def test_a_datasets_deletion_comes_home(shared_ring, work):
    (work / "a").touch()
    with rr.session(shared_ring, share=[work]):
        rr.items(["work/a"]).map(os.remove).collect()
    assert os.listdir(work) == []
