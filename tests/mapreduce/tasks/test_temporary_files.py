"""What a killed task has made with `tempfile` is removed, and nothing else."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from mapreduce.tasks.parent.child_pool import ChildPool
from mapreduce.tasks.temporary import leftovers
from mapreduce.tasks.temporary.entries import PRUNE_AFTER, FileList

WORKER = """
import os, pickle, subprocess, sys
from mapreduce.tasks.temporary import script_start
from mapreduce.tasks.temporary.listing import temporary_files
temporary_files.install()
from tempfile import NamedTemporaryFile, TemporaryDirectory, gettempdir, mkdtemp, mkstemp

def in_fork(work):
    if not os.fork():
        work()
        os._exit(0)
    os.wait()

def in_script(source):
    path = {{"PYTHONPATH": os.pathsep.join([*script_start.__path__, *sys.path])}}
    variables = os.environ | path | temporary_files.variables_for_script()
    subprocess.run([sys.executable, "-c", source], env=variables, check=True)

with temporary_files:
    {finished}
with temporary_files:
    {killed}
    print("ready", flush=True)
    input()
"""


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    return tmp_path


def names_in(folder: Path) -> list[str]:
    """Return how the names begin, also those of lists."""
    paths = (*folder.iterdir(), *folder.glob("ringreduce-*/task@*"))
    return sorted(path.name[:4] for path in paths if not path.name.startswith("ringreduce-"))


@contextmanager
def killed_afterwards(source: str) -> Iterator[int]:
    with subprocess.Popen(
        [sys.executable, "-c", source], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as one:
        try:
            assert one.stdout is not None
            assert one.stdout.readline() == b"ready\n"
            yield one.pid
        finally:
            one.kill()


def kill_during(killed: str, finished: str = "pass") -> None:
    with killed_afterwards(WORKER.format(finished=finished, killed=killed)) as pid:
        pass
    leftovers.sweep_after(pid)


@pytest.mark.parametrize(
    "killed",
    [
        "held = NamedTemporaryFile(), TemporaryDirectory(), mkstemp(suffix=b'\\xff')",
        "top = mkdtemp(); mkstemp(dir=mkdtemp(dir=top)); os.chmod(top, 0o500)",
        "in_fork(mkdtemp)",
        "in_script('import tempfile; tempfile.mkdtemp()')",
    ],
)
def test_a_killed_task_leaves_nothing(folder: Path, killed: str) -> None:
    kill_during(killed)
    assert names_in(folder) == []


def test_files_that_others_may_use_stay_where_they_always_were(folder: Path) -> None:
    kill_during(
        finished="mkstemp(prefix='done'); in_fork(lambda: mkdtemp(prefix='fork'))",
        killed="mkstemp(); open(gettempdir() + '/lock', 'w'); "
        "temporary_files.pass_on(pickle.dumps(mkdtemp(prefix='sent') + '/socket'))",
    )
    assert names_in(folder) == ["done", "fork", "lock", "sent"]


def test_another_folder_is_untouched_even_if_a_link_leads_there(folder: Path) -> None:
    (folder / "mine").mkdir()
    kill_during("mine = gettempdir() + '/mine'; mkstemp(dir=mine); os.symlink(mine, mkdtemp() + '/link')")
    assert (names_in(folder), len(os.listdir(folder / "mine"))) == (["mine"], 1)


def test_the_next_pool_removes_the_files_of_a_dead_worker_but_not_of_a_living_one(folder: Path) -> None:
    with killed_afterwards(WORKER.format(finished="pass", killed="mkstemp(prefix='used')")):
        ChildPool(None, workers=1).close()
        assert names_in(folder) == ["task", "used"]
    ChildPool(None, workers=1).close()
    assert names_in(folder) == []


def test_a_task_runs_although_no_list_can_be_made(folder: Path) -> None:
    Path(leftovers.lists_root()).touch()
    kill_during("mkstemp(prefix='made')")
    assert names_in(folder) == ["made"]


def test_a_list_holds_neither_taken_names_nor_ever_more_removed_files(folder: Path) -> None:
    files = FileList(str(folder / "list"))
    os.mkdir(files.path)
    files.add(files.path)
    assert os.listdir(files.path) == []
    for number in range(3 * PRUNE_AFTER):
        files.add(str(folder / str(number)))
    assert len(os.listdir(files.path)) <= PRUNE_AFTER


SCRIPT = """
import os, tempfile, time
import ringreduce as rr

def die(_):
    tempfile.mkdtemp()
    os.kill(os.getpid(), 9)

def stay(_):
    tempfile.mkdtemp(prefix="used")
    print("ready", flush=True)
    time.sleep(60)
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "work",
    [
        "rr.Job(mapper=die).run(records=[1])",
        "rr.Job(mapper=die, fresh=True).run(records=[1])",
        "with rr.Executor(1) as pool: pool.submit(die, 1).result()",
    ],
)
def test_the_parent_cleans_up_after_a_worker(folder: Path, work: str) -> None:
    ended = subprocess.run([sys.executable, "-c", SCRIPT + work], capture_output=True, check=False)
    assert b"SIGKILL" in ended.stderr
    assert names_in(folder) == []


@pytest.mark.slow
@pytest.mark.parametrize("workers", [1, 2], ids=["guard", "template"])
def test_files_are_removed_when_the_parent_itself_is_killed(folder: Path, workers: int) -> None:
    with killed_afterwards(SCRIPT + f"rr.Executor({workers}).submit(stay, 1).result()"):
        assert names_in(folder) == ["task", "used"]
    give_up_at = time.monotonic() + 30
    while names_in(folder) and time.monotonic() < give_up_at:
        time.sleep(0.01)
    assert names_in(folder) == []
