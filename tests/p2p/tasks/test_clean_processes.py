"""Nothing that a job does to its process reaches another job, with templates and without."""

from __future__ import annotations

import os
import select
import signal
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from p2p.tasks import preloading
from tests.p2p.tasks.real_runner import PLAIN, RealRunner, outcome, real_runner
from tests.process_ends import pidfd_open

pytestmark = pytest.mark.slow
on_linux = pytest.mark.skipif(sys.platform != "linux", reason="needs templates and memory limits")

ROUGH = """
import decimal, json, time
decimal.getcontext().prec = 3
os.environ.update(TZ="Asia/Tokyo", SECRET="1")
time.tzset()
json.dumps = repr
os.chdir("/")
def look(): return 1
"""
SENSITIVE = """
import decimal, json, time
def look():
    return decimal.getcontext().prec, time.tzname, os.environ.get("SECRET"), json.dumps(None), os.getcwd()
"""
LEAKS = "kept = []\ndef look():\n    kept.append(bytearray(150 << 20))\n    return len(kept)"


@pytest.fixture(scope="module")
def peer(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealRunner]:
    with real_runner(tmp_path_factory.mktemp("peer"), 256 << 20) as peer:
        peer.settle()
        yield peer


def assert_jobs_are_apart(peer: RealRunner) -> None:
    running = peer.open(SENSITIVE)
    clean = peer.run(running)
    rough = peer.open(ROUGH)
    assert peer.vet(rough).error is None
    assert peer.run(running) == clean
    for job in (rough, running, rough, running):
        peer.begin(job)
    assert list(map(outcome, peer.events(4))) == ["1", clean] * 2
    peer.runner.drop_job(rough)
    assert peer.run(peer.open(SENSITIVE)) == clean


def test_a_job_that_is_vetted_runs_beside_or_ran_before_changes_no_other(peer: RealRunner) -> None:
    assert_jobs_are_apart(peer)


def test_jobs_are_apart_where_nothing_is_forked(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(preloading, "CAN_FORK", False)
    with real_runner(tmp_path) as peer:
        assert_jobs_are_apart(peer)


@on_linux
def test_a_job_has_all_memory_and_tasks_behind_a_memory_error_get_a_new_process(peer: RealRunner) -> None:
    assert peer.run(peer.open(LEAKS)) == "1"
    job = peer.open(LEAKS)
    for task in range(3):  # a repeated task would get a new process anyway
        peer.begin(job, task=task)
    first, second, third = map(outcome, peer.events(3))
    assert (first, third) == ("1", "1")
    assert "MemoryError" in second


@on_linux
@pytest.mark.parametrize("head", ["", "fresh = True\n"])
def test_a_task_that_has_used_the_last_byte_can_still_report_that(peer: RealRunner, head: str) -> None:
    source = """
kept = None
def look():
    global kept
    for size in (1 << 20, 1 << 14, 600, *range(480, 0, -16)):
        try:
            while True:
                kept = (kept, bytes(size))
        except MemoryError:
            pass
    while True:
        kept = (kept,)
"""
    assert "memory limit of 256.0 MiB" in peer.run(peer.open(head + source))


@pytest.mark.parametrize(
    ("ending", "told"), [("os._exit(7)", "exited with code 7"), ("os.abort()", "was killed by SIGABRT")]
)
def test_the_end_of_a_forked_child_is_reported(peer: RealRunner, ending: str, told: str) -> None:
    assert peer.run(peer.open(f"def look(): {ending}")) == f"Died: its process {told}"


def test_a_fresh_job_with_threads_begins_anew_in_a_forked_child(peer: RealRunner) -> None:
    thread = "import threading\nthreading.Thread(target=threading.Event().wait, daemon=True).start()\n"
    job = peer.open(f"fresh = True\n{thread}seen = []\ndef look(): return seen.append(1) or len(seen)")
    assert [peer.run(job), peer.run(job)] == ["1", "1"]


@on_linux
def test_what_a_job_has_started_ends_with_it(peer: RealRunner) -> None:
    job = peer.open("import subprocess\ndef look(): return subprocess.Popen(['sleep', '600']).pid")
    with open(pidfd_open(int(peer.run(job))), "rb") as end:
        peer.runner.drop_job(job)
        assert select.select([end], [], [], 60)[0]


@on_linux
def test_a_template_that_is_killed_is_replaced(peer: RealRunner) -> None:
    parent = "def look(): return os.getppid()"
    peer.settle()
    job = peer.open(parent)
    template = int(peer.run(job))
    assert template != os.getpid()
    os.kill(template, signal.SIGKILL)
    peer.until(lambda: all(child.job != job for child in peer.runner._executor.children))
    assert peer.run(peer.open(PLAIN)) == "1"
    peer.settle()
    assert int(peer.run(peer.open(parent))) not in (template, os.getpid())


@on_linux
def test_a_spare_child_is_replaced_only_when_a_small_job_would_be_over(tmp_path: Path) -> None:
    with real_runner(tmp_path) as peer:
        peer.settle()
        templates, opened = peer.runner._preloading, peer.runner._files.get(peer.open(PLAIN))
        (template,) = (line.current for line in templates._lines.values())
        assert opened is not None
        assert template is not None
        child = templates.fork(opened, 0.0)
        assert child is not None
        child.close()
        templates.tick(preloading.STANDBY_DELAY_S / 2)
        assert not template._is_forking
        templates.tick(preloading.STANDBY_DELAY_S)
        assert template._is_forking
