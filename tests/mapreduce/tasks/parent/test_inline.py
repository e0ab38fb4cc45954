"""Tasks in the user's own process and terminal give the same bytes, and can be looked at."""

from __future__ import annotations

import os
import pty
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from queue import SimpleQueue
from typing import Any

import pytest

from mapreduce import Job, Step, TotalOrder, identity, task
from mapreduce.engines.local import inline_turns
from mapreduce.errors import Interrupted, TaskFailed
from tests.mapreduce.conftest import TEXT, Place

ROOT = Path(__file__).parents[4]
PROMPT = b"(Pdb) "

STOPS = """
from mapreduce import Job

def mapper(line):
    breakpoint()
    yield line, len(line)

job = Job(mapper)
"""


def words(line: str) -> Any:
    for word in line.split():
        yield word, 1


def total(word: str, counts: Any) -> Any:
    task.counters["words"] += 1
    yield word, sum(counts)


def swapped(word: str, count: int) -> Any:
    yield count, word


@pytest.mark.slow
@pytest.mark.parametrize("fresh", [False, True])
def test_inline_gives_the_bytes_and_counters_of_children(place: Place, fresh: bool) -> None:
    steps = {
        "count": Step(mapper=words, combiner=total, reducer=total),
        "sort": Step(mapper=swapped, reducer=identity, partitioner=TotalOrder(), after=("count",)),
    }
    text, output = place.write("in.txt", TEXT), [place.root / "inline", place.root / "children"]
    counters = []
    for directory in output:
        result = Job(steps=steps, fresh=fresh).run(
            text,
            output=directory,
            inline=directory.name == "inline",
            partitions=3,
            split_bytes=2_000,
            workers=1,
            temp_dir=place.temp,
        )
        counters.append(result.counters)
    inline, children = ({path.name: path.read_bytes() for path in one.iterdir()} for one in output)
    assert (len(inline), counters[0]) == (4, counters[1])
    assert inline == children


def test_user_code_runs_in_this_process_which_keeps_its_own_task(place: Place) -> None:
    pids = []

    def mapper(line: str) -> Any:
        pids.append(os.getpid())
        yield task.params["name"], line

    before = dict(vars(task))
    done = place.run(Job(mapper, params={"name": "n"}), place.lines("a"), inline=True)
    assert (done.pairs, pids) == ([("n", "a")], [os.getpid()])
    assert vars(task) == before


def test_a_failed_task_is_not_tried_again_and_its_exception_can_be_examined(place: Place) -> None:
    seen = []

    def mapper(line: str) -> Any:
        seen.append(line)
        return 1 / 0

    error = place.failure(Job(mapper), place.lines("a"), inline=True)
    assert isinstance(error, TaskFailed)
    assert "attempt 1 of 1" in str(error)
    assert isinstance(error.__cause__, ZeroDivisionError)
    assert seen == ["a"]


def test_interrupts_and_the_end_of_a_debugger_end_the_job(place: Place) -> None:
    def interrupted(line: str) -> Any:
        raise KeyboardInterrupt

    def left(line: str) -> Any:
        import bdb

        raise bdb.BdbQuit

    with pytest.raises(KeyboardInterrupt):
        place.run(Job(interrupted), place.lines("a"), inline=True)
    assert isinstance(place.failure(Job(left), place.lines("a"), inline=True), Interrupted)


def converse(command: str, directory: Path, answers: list[str]) -> tuple[int, str]:
    """Run a shell command on a terminal of its own, and answer each prompt of a debugger."""
    pid, terminal = pty.fork()
    if pid == 0:
        os.chdir(directory)
        os.environ.update(PYTHONPATH=str(ROOT), PYTHON_BASIC_REPL="1", PYTHON_COLORS="0")
        os.execv("/bin/sh", ["sh", "-c", command])
    said, answered = b"", 0
    try:
        while data := os.read(terminal, 4096):
            said += data
            if said.count(PROMPT) > answered and said.endswith(PROMPT):
                os.write(terminal, answers[answered].encode() + b"\n")
                answered += 1
    except OSError:  # Linux says so of a terminal that nobody holds open any more
        pass
    os.close(terminal)
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]), said.decode().replace("\r\n", "\n")


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")  # the fork only calls `execv`
@pytest.mark.parametrize("reads", ["run stops.py in.txt", "run stops.py - < in.txt"], ids=["file", "stdin"])
def test_a_breakpoint_in_a_mapper_stops_at_the_terminal(tmp_path: Path, reads: str) -> None:
    (tmp_path / "stops.py").write_text(STOPS)
    (tmp_path / "in.txt").write_text("one\nthree\n")
    command = f"{sys.executable} -m p2p {reads} --inline -q > out.txt"
    code, said = converse(command, tmp_path, ["p 'here: ' + line", "c", "line = 'four'", "c"])
    assert "'here: one'" in said
    assert ("-> breakpoint()" if sys.version_info >= (3, 13) else "-> yield line, len(line)") in said
    assert (code, (tmp_path / "out.txt").read_text()) == (0, "one\t3\nfour\t4\n")


@pytest.mark.slow
def test_without_a_terminal_the_error_names_inline(tmp_path: Path) -> None:
    (tmp_path / "stops.py").write_text(STOPS)
    (tmp_path / "in.txt").write_text("one\n")
    done = subprocess.run(
        [sys.executable, "-m", "p2p", "run", "stops.py", "in.txt", "-q"],
        cwd=tmp_path,
        env={**os.environ, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 1
    assert done.stderr.startswith(
        "error: step 'main', task map-00000 at in.txt, line 1 (byte 0): stops.py, line "
    )
    assert "ringreduce run --inline" in done.stderr
    assert done.stderr.count("\n") == 1


def test_the_inline_jobs_of_two_threads_keep_their_own_parameters(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(inline_turns, "LOOK_EVERY_S", 0.01)
    monkeypatch.setenv("RINGREDUCE_SAMPLING", "0")  # with it, a failure would hang
    has_begun: SimpleQueue[None] = SimpleQueue()
    other_has_come: SimpleQueue[None] = SimpleQueue()
    told: list[str] = []

    def mapper(line: str) -> Any:
        if line == "first":
            has_begun.put(None)
            other_has_come.get(timeout=30)
        else:
            other_has_come.put(None)
            first.result(30)
        yield line, task.params["name"]

    def tell(line: str) -> None:
        told.append(line)
        other_has_come.put(None)

    def run(name: str) -> Any:
        job = Job(mapper, params={"name": name})
        return list(job.run(lines=[name], inline=True, on_message=tell))

    with ThreadPoolExecutor(1) as thread:
        first = thread.submit(run, "first")
        has_begun.get(timeout=30)
        assert run("second") == [("second", "second")]
        assert first.result() == [("first", "first")]
    assert [line.split(";")[0] for line in told] == ["waiting for the inline job of another thread"]


def test_an_inline_task_can_run_an_inline_job() -> None:
    def mapper(line: str) -> Any:
        yield from Job(words).run(lines=[line], inline=True)

    assert list(Job(mapper).run(lines=["a b"], inline=True)) == [("a", 1), ("b", 1)]


def test_an_inline_task_can_wait_for_the_inline_job_of_a_thread(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(inline_turns, "LOOK_EVERY_S", 0.01)
    told: list[str] = []

    def mapper(line: str) -> Any:
        yield from thread.submit(Job(words).run, lines=[line], inline=True, on_message=told.append).result(30)

    with ThreadPoolExecutor(1) as thread:
        assert list(Job(mapper).run(lines=["a b"], inline=True)) == [("a", 1), ("b", 1)]
    assert "may mix their parameters" in told[-1]


@pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")
def test_a_fork_does_not_wait_for_its_parents_inline_job() -> None:
    def refuse(_line: str) -> None:
        os._exit(1)

    def exit_code_of_fork() -> int:
        if not (pid := os.fork()):
            inline_turns.LOOK_EVERY_S = 0.0
            with inline_turns.inline_turn(refuse):
                os._exit(0)
        return os.waitpid(pid, 0)[1]

    with inline_turns.inline_turn(refuse), ThreadPoolExecutor(1) as thread:
        assert thread.submit(exit_code_of_fork).result() == 0
