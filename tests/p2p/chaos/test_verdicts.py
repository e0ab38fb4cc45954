"""`ringreduce chaos` as a process, with real peers."""

from __future__ import annotations

import glob
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from p2p.client.process_faults import with_variable

pytestmark = pytest.mark.slow

LIMIT_S = 200
JOB = """
import os, time
from ringreduce import Job, task

def mapper(line):
    task.counters["lines"] += 1
    {statement}
    yield line, {value}

job = Job(mapper=mapper, reducer=lambda key, values: [(key, sum(values))], backups=False, max_attempts=1)
"""
POOL = """
from multiprocessing import Pool
from pathlib import Path

def square(number):
    Path("out", str(number)).write_text(Path("in/0.txt").read_text() * number)
    return number * number

if __name__ == "__main__":
    Path("out").mkdir()
    with Pool() as pool:
        print(sum(pool.map(square, range(20))))
    Path("in/1.txt").unlink()
"""

# A worker rehearses this pool and misses the file, so the pool stays on this machine.
AT_HOME = """
import multiprocessing

def size(_):
    return len(open("in/0.txt").read())

print(multiprocessing.Pool().map(size, range(3)))
"""

# Only one record reaches the effect. Most partitions are empty.
INSERTS = """
import os, tempfile
import ringreduce as rr

TABLE = os.path.join(tempfile.mkdtemp(), "table")

def insert(key, ones):
    if key == 3:
        with open(TABLE, "a") as table:
            table.write("row")
    yield key, sum(ones)

pairs = rr.items(range(20)).map(lambda n: (n % 5, 1), max_attempts=1, backups=False)
pairs.group(insert, partitions=12).sort().collect()
print(open(TABLE).read())
"""
APPENDS = """
import multiprocessing
import ringreduce as rr

def note(number):
    with open(f"note-{number}", "a") as file:
        file.write("once")
    return number

if __name__ == "__main__":
    rr.items(range(3)).map(note, max_attempts=1, backups=False).write("ring:numbers")
    with multiprocessing.Pool() as pool:
        pool.map(note, range(3, 6))
"""
DIVISIBLE = """
from ringreduce import Job

seen = []

def mapper(line):
    seen.append(line)
    yield line, {value}

job = Job(mapper=mapper, setup=lambda: seen.clear(), divisible=True)
"""
COMBINES = """
from ringreduce import Job, batch

counts = {"rows": 0}

@batch("split")
def mapper(lines):
    for line in lines:
        counts["rows"] += 1
    yield "rows", counts["rows"]
    counts["rows"] = 0

job = Job(mapper=mapper, reducer=lambda key, values: [(key, sum(values))])
"""
STAMPS = """
import time, ringreduce as rr
rr.items(range(2)).map(lambda n: str(time.time())).write("ring:stamped")
print("done")
"""


class User:
    """A home with a project, whose settings all name a ring of its own."""

    def __init__(self, top: Path, own_ring: socket.socket) -> None:
        self.top = top
        self.project = top / "project"
        for name in ("home", "tmp", "project/in", "project/result"):
            (top / name).mkdir(parents=True)
        for number in range(4):
            (self.project / f"in/{number}.txt").write_text(f"a{number}\nb{number}\n")
        (self.project / "result/part-00000").write_text("precious")
        address = f"127.0.0.1:{own_ring.getsockname()[1]}"
        (self.project / "ringreduce.toml").write_text(
            f'peers = "{address}"\ncluster = "mine"\nkeys = "keys"\n[peer]\njoin = "{address}"\n'
            '[submit]\noutput = "result"\noverwrite = true\ndetach = true\ntoken = "mine"\n'
        )
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("XDG_")}
        self.environment |= {"HOME": str(top / "home"), "TMPDIR": str(top / "tmp"), "USER_OF": str(top)}
        self.environment |= {"RINGREDUCE_PEER": address, "RINGREDUCE_JOIN": address}

    def start(self, *words: str) -> subprocess.Popen[str]:
        seed = [] if "--seed" in words else ["--seed", "1"]
        command = [sys.executable, "-m", "ringreduce", "chaos", *seed, *words]
        return subprocess.Popen(
            command, cwd=self.project, env=self.environment, stdout=subprocess.PIPE, text=True
        )

    def chaos(self, *words: str) -> tuple[int, str]:
        before = self.files()
        with self.start("--peers", "3", *words) as process:
            printed, _ = process.communicate(timeout=LIMIT_S)
        print(printed)
        assert (self.files(), self.processes()) == (before, [])
        return process.returncode, printed

    def job(self, *words: str, statement: str = "pass", value: str = "1") -> tuple[int, str]:
        (self.project / "job.py").write_text(JOB.format(statement=statement, value=value))
        return self.chaos("job.py", "in", "--split-size", "6", *words)

    def files(self) -> dict[Path, bytes]:
        paths = (path for name in ("home", "tmp", "project") for path in (self.top / name).rglob("*"))
        return {path: path.read_bytes() for path in paths if path.is_file() and path.suffix != ".pyc"}

    def processes(self) -> list[int]:
        return with_variable(f"USER_OF={self.top}")


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    with socket.create_server(("127.0.0.1", 0)) as own_ring:
        yield User(tmp_path, own_ring)
        own_ring.setblocking(False)
        with pytest.raises(BlockingIOError):
            own_ring.accept()


def test_a_tiny_job_gets_its_faults_and_nothing_of_the_user_is_touched(user: User) -> None:
    code, printed = user.job("--kills", "2")
    assert (code, "PASS: the same answer after 2 faults" in printed) == (0, True)
    assert all(words in printed for words in ("leads the job", "takes over", "repeated: ", "2 of 2 stages"))


@pytest.mark.parametrize(("value", "verdict"), [("1", "PASS"), ("len(seen)", "must not have divisible=True")])
def test_divided_tasks_are_compared_with_whole_ones(user: User, value: str, verdict: str) -> None:
    (user.project / "job.py").write_text(DIVISIBLE.format(value=value))
    (user.project / "lines.txt").write_text("".join(f"{number}\n" for number in range(1_500)))
    _, printed = user.chaos("job.py", "lines.txt", "--kills", "1")
    assert ("1 of them divided" in printed, verdict in printed) == (True, True)


def test_a_pool_with_shared_files_runs_in_copies(user: User) -> None:
    (user.project / "pool.py").write_text(POOL)
    code, printed = user.chaos("python", "--share", ".", "pool.py")
    assert (code, "after 4 faults" in printed, "20 files" in printed) == (0, True, True)


def test_a_job_that_uses_the_clock_differs_by_itself(user: User) -> None:
    code, printed = user.job("--kills", "1", value="time.time()")
    assert (code, "FAIL: the job varies between runs" in printed) == (1, True)


def test_a_job_that_reads_back_what_it_appends_differs_by_itself(user: User) -> None:
    log = repr(str(user.top / "log"))
    code, printed = user.job(
        "--kills", "1", statement=f"open({log}, 'a').write('x')", value=f"len(open({log}).read())"
    )
    assert (code, "FAIL: the job varies between runs" in printed) == (1, True)


def test_a_job_that_must_not_run_twice_differs_after_a_loss(user: User) -> None:
    log = "os.path.join(os.environ['XDG_CACHE_HOME'], '..', 'tmp', line)"  # each run has a new one
    statement = f"open({log}, 'a').write('x')"
    code, printed = user.job("--kills", "1", statement=statement, value=f"os.path.getsize({log})")
    assert (code, "FAIL: the job differs after a loss" in printed) == (1, True)


@pytest.mark.parametrize(
    ("bug", "sign"),
    [("takeover_forgets_counters", "counter lines"), ("retry_reads_one_record", "part-00000")],
)
def test_a_planted_bug_of_the_ring_differs_after_a_loss(user: User, bug: str, sign: str) -> None:
    user.environment |= {"PYTHONPATH": str(Path(__file__).parent / "planted"), "PLANTED": bug}
    code, printed = user.job("--kills", "2", "--seed", "5")
    assert (code, "FAIL: the job differs after a loss" in printed, sign in printed) == (1, True, True)


@pytest.mark.parametrize("is_planted", [False, True])
def test_an_exception_shows_if_its_process_goes_on_with_state(user: User, is_planted: bool) -> None:
    if is_planted:
        planted = str(Path(__file__).parent / "planted")
        user.environment |= {"PYTHONPATH": planted, "PLANTED": "failed_process_goes_on"}
    (user.project / "job.py").write_text(COMBINES)
    code, printed = user.chaos("--kills", "1", "job.py", "in/0.txt")
    assert "raised an exception at the middle row of main/map-00000" in printed.replace("job/", "main/")
    assert (code, "differs after a loss" in printed) == (is_planted, is_planted)


def test_one_fault_is_enough_to_show_an_effect_of_one_key_in_a_middle_stage(user: User) -> None:
    code, printed = user.chaos("--kills", "1", "python", "-c", INSERTS)
    assert (code, "differs after a loss" in printed, "rowrow" in printed) == (1, True, True)


def test_what_discarded_work_appends_to_shared_files_is_undone_as_after_a_loss(user: User) -> None:
    (user.project / "notes.py").write_text(APPENDS)
    user.environment["RINGREDUCE_SLOTS"] = "1"  # else a task's file may come home with another's result
    # With this seed, the fault comes after the output is written.
    code, printed = user.chaos("--kills", "1", "--seed", "1697", "python", "--share", ".", "notes.py")
    assert (code, "2 of 2 stages" in printed, "has succeeded" in printed) == (0, True, False)


def test_an_output_on_the_ring_is_compared(user: User) -> None:
    code, printed = user.chaos("--kills", "1", "python", "-c", STAMPS)
    assert (code, "varies between runs" in printed, "ring:stamped/part-" in printed) == (1, True, True)


def test_a_job_without_an_answer_is_no_pass(user: User) -> None:
    (user.project / "silent.py").write_text("def mapper(line):\n    yield from ()\n")
    code, printed = user.chaos("silent.py", "in")
    assert (code, "there is nothing to compare" in printed) == (1, True)


def test_a_script_without_work_for_the_ring_is_no_pass(user: User) -> None:
    code, printed = user.chaos("python", "-c", AT_HOME)
    assert (code, "gives the ring no work" in printed) == (1, True)


def test_a_job_whose_whole_answer_is_ignored_is_no_pass(user: User) -> None:
    code, printed = user.job("--ignore", r"\d{4}|lines", value="time.time()")
    assert (code, "--ignore leaves nothing to compare" in printed) == (1, True)


def test_a_job_that_fails_calmly_gets_no_faults(user: User) -> None:
    code, printed = user.job(statement="1 / 0")
    assert (code, "ZeroDivisionError" in printed, "fails without any fault" in printed) == (1, True, True)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_nothing_is_left_if_the_command_ends_while_a_peer_is_frozen(user: User, number: int) -> None:
    before = user.files()
    with user.start("wordcount", "in", "--peers", "3", "--kills", "3") as process:
        assert process.stdout is not None
        assert any(": freeze " in line for line in process.stdout)
        process.send_signal(number)
    assert process.returncode == (130 if number == signal.SIGINT else -number)
    deadline = time.monotonic() + (0 if number == signal.SIGINT else LIMIT_S)  # then others clean up
    while (
        user.processes() or glob.glob("tmp/*/*", root_dir=user.top, include_hidden=True)
    ) and time.monotonic() < deadline:
        time.sleep(0.05)
    assert (user.files(), user.processes()) == (before, [])
