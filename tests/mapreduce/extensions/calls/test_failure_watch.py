"""A failed call is reported while the script runs, and ends a script that only waits for it."""

from __future__ import annotations

import multiprocessing
import subprocess
import sys
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from mapreduce.errors import ShareFailed, TaskFailed
from mapreduce.extensions.calls import intake
from mapreduce.extensions.calls.intake import LOOK_S, STANDSTILL_S, BlockingCall, FailureWatch
from mapreduce.extensions.calls.pool_results import AsyncResult
from mapreduce.extensions.calls.unread import CallFuture, UnreadFailures

FRAME: Any = object()
FOR_QUEUE = BlockingCall(FRAME, "a queue", has_timeout=False)
FOR_FUTURE = BlockingCall(FRAME, None, has_timeout=False)
POLLING = BlockingCall(FRAME, "a queue", has_timeout=True)


@dataclass
class Script:
    """Plays the main thread and the pool, on a clock of its own."""

    failures: UnreadFailures = field(default_factory=UnreadFailures)
    wait: BlockingCall | None = None
    calls: object = "idle"
    shares_objects: bool = True
    told: list[str] = field(default_factory=list)
    ended: list[str] = field(default_factory=list)

    def fail(self) -> CallFuture:
        future = self.failures.future("consume")
        future.give_up(TaskFailed("it has crashed"))
        return future

    def look(self, *times_s: float) -> None:
        watch = FailureWatch(
            self.failures,
            self.told.append,
            lambda: self.shares_objects,
            lambda: self.calls() if callable(self.calls) else self.calls,
            lambda _: self.ended.append("calls"),
        )
        start = time.monotonic()
        for time_s in times_s:
            watch.look(start + time_s)


@pytest.fixture
def script(monkeypatch: pytest.MonkeyPatch) -> Any:
    script = Script()
    monkeypatch.setattr(intake, "wait_of_main_thread", lambda: script.wait)
    monkeypatch.setattr(intake, "interrupt_main_thread", lambda *_: script.ended.append("script"))
    yield script
    script.failures.ignore()


def test_like_failures_are_reported_once(script: Script) -> None:
    script.fail()
    script.look(LOOK_S)
    script.fail()
    script.look(LOOK_S)
    assert script.told == ["warning: the program has not yet read this failure: it has crashed"]


def test_a_failure_that_the_script_reads_is_neither_reported_nor_raised(script: Script) -> None:
    script.wait = FOR_QUEUE
    script.fail().exception()
    script.look(LOOK_S, LOOK_S + STANDSTILL_S + 1)
    assert (script.told, script.ended) == ([], [])


def test_a_call_whose_file_was_not_stored_counts_but_is_left_to_the_session_at_the_end(
    script: Script,
) -> None:
    script.wait = FOR_QUEUE
    script.failures.future("consume").give_up(ShareFailed("no room for out.txt"))
    script.look(LOOK_S, LOOK_S + STANDSTILL_S + 1)
    assert (len(script.told), script.ended) == (1, ["script", "calls"])
    script.failures.end_block(None)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("state", "is_dropped", "ended"),
    [
        ({"wait": FOR_QUEUE}, False, ["script", "calls"]),
        ({"wait": FOR_FUTURE}, False, ["calls"]),
        ({"wait": POLLING}, True, ["script", "calls"]),
        ({"wait": POLLING}, False, []),
        ({"wait": FOR_FUTURE._replace(has_timeout=True)}, True, []),
        ({"wait": None}, True, []),
        ({"wait": FOR_QUEUE, "calls": None}, True, []),
        ({"wait": FOR_QUEUE, "calls": object}, True, []),
        ({"wait": FOR_QUEUE, "shares_objects": False}, True, []),
    ],
)
def test_only_a_standstill_that_has_lasted_ends_the_script(
    script: Script, state: dict[str, object], is_dropped: bool, ended: list[str]
) -> None:
    vars(script).update(state)
    futures = [script.fail()]
    if is_dropped:
        futures.clear()
    script.look(0, STANDSTILL_S - 1)
    assert script.ended == []
    script.look(0, STANDSTILL_S + 1)
    assert script.ended == ended


@pytest.mark.parametrize("timeout_s", [None, 60])
def test_a_wait_is_known_by_its_outermost_frame(timeout_s: float | None) -> None:
    event = multiprocessing.Event()
    waits = []

    class Looking:
        def __exit__(self, *_: object) -> None:
            pass

        def __enter__(self) -> None:
            with pytest.MonkeyPatch.context() as patch:
                frames = {intake.threading.get_ident(): sys._getframe(1)}
                patch.setattr(intake, "current_frames", lambda: frames)
                waits.append(intake.wait_of_main_thread())

    event.set()
    event._cond = Looking()
    event.wait(timeout_s)
    assert [(wait.shared, wait.has_timeout) for wait in waits] == [(event, timeout_s is not None)]


@pytest.mark.parametrize("timeout_s", [None, 60])
def test_a_wait_that_wakes_for_signals_has_only_the_scripts_timeout(
    monkeypatch: pytest.MonkeyPatch, timeout_s: float | None
) -> None:
    waits = []

    def look(_timeout_s: float) -> bool:
        frames = {intake.threading.get_ident(): sys._getframe(1)}
        monkeypatch.setattr(intake, "current_frames", lambda: frames)
        waits.append(intake.wait_of_main_thread())
        return True

    result = AsyncResult[None]()
    monkeypatch.setattr(result._ended, "wait", look)
    result.get(timeout_s)
    assert [wait.has_timeout for wait in waits] == [timeout_s is not None]


SCRIPT = """
import multiprocessing, os, sys, ringreduce
from mapreduce.extensions.calls import intake
intake.LOOK_S, intake.STANDSTILL_S = 0.02, 0.2

def crash(*_):
    os._exit(3)

def take():
    return queue.get()

queue = multiprocessing.Queue()
with ringreduce.Executor(2, on="local") as executor:
    exec(sys.argv[1])
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "statement",
    [
        "executor.submit(crash); executor.submit(take); queue.get()",
        "held = executor.submit(crash, queue); executor.shutdown(wait=False); queue.get()",
        "executor.submit(crash); executor.submit(take).result()",
        "executor.submit(crash); executor.submit(take)",
        "q = multiprocessing.Manager().Queue(); executor.submit(crash, q)\ntry: q.get()\nfinally: q.put(0)",
        "q = multiprocessing.Manager().Queue(); executor.submit(crash, q); q.get(True, 600)",
    ],
)
def test_a_script_that_waits_for_a_crashed_call_ends_with_its_error(statement: str, tmp_path: Path) -> None:
    (tmp_path / "main.py").write_text(SCRIPT)
    words = [sys.executable, "main.py", statement]
    done = subprocess.run(words, cwd=tmp_path, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 1
    assert "has not yet read this failure: the call crash(" in done.stderr
    assert "TaskFailed: the call crash(" in done.stderr
