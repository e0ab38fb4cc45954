"""Batches in real child processes, without an owner."""

import importlib
import multiprocessing
import os
import pickle
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from mapreduce.errors import InputError
from mapreduce.extensions.calls.direct.local_sites import SITE, LocalSites
from mapreduce.extensions.calls.direct.sites import (
    Aborted,
    Cut,
    Died,
    Ended,
    Event,
    Lifetime,
    Outcomes,
    Output,
)
from mapreduce.extensions.calls.large_values import LargeValues
from mapreduce.extensions.calls.programs import Packer
from mapreduce.interfaces.sessions.session import session

PID = (os.getpid,)


class Machine:
    """Sites, and all that they have reported."""

    def __init__(self, stack: ExitStack, max_calls: int = 0, **options: Any) -> None:
        large = LargeValues(None)
        stack.callback(large.close)
        self._packer = Packer(large, None, ())
        self.sites = LocalSites(session("local", **options), large, 2, Lifetime(max_calls))
        stack.callback(self.sites.close, kills=True)
        self.events: list[Event] = []
        self._batches = 0

    def send(self, *calls: tuple[Any, ...], budget_s: float = 60.0) -> int:
        prepared = [self._packer.prepare(call, {}) for call in calls]
        self._batches += 1
        self.sites.send(SITE, self._batches, prepared[-1][0], [pickled for _, pickled in prepared], budget_s)
        return self._batches

    def until(self, kind: type) -> Any:
        """Remove and return the first event of a kind."""
        while True:
            for event in self.events:
                if isinstance(event, kind):
                    self.events.remove(event)
                    return event
                assert not isinstance(event, Aborted | Died)
            self.events += self.sites.wait(None)

    def results(self, batch: int) -> list[Any]:
        assert self.until(Ended) == Ended(batch)
        groups = [event for event in self.events if isinstance(event, Outcomes) and event.batch == batch]
        return [pickle.loads(outcome.value) for group in groups for outcome in group.outcomes]

    def run(self, *calls: tuple[Any, ...]) -> list[Any]:
        return self.results(self.send(*calls))


Start = Callable[..., Machine]


@pytest.fixture
def start() -> Iterator[Start]:
    with ExitStack() as stack:
        yield lambda **options: Machine(stack, **options)


@pytest.fixture
def gate(tmp_path: Path) -> Path:
    """A call that reads it waits until the test writes it."""
    os.mkfifo(tmp_path / "gate")
    return tmp_path / "gate"


@pytest.mark.slow
def test_a_slow_call_prints_while_it_runs_and_gives_up_the_calls_behind_it(start: Start, gate: Path) -> None:
    machine = start()
    batch = machine.send((os.system, f"echo waiting; cat {gate}"), PID, budget_s=0.0)
    assert machine.until(Output) == Output(1, b"waiting\n")
    assert machine.until(Cut) == Cut(batch, 1)
    gate.write_text("")
    assert machine.results(batch) == [0]
    assert machine.until(Outcomes).outcomes[0].printed == b""


@pytest.mark.slow
def test_a_child_is_replaced_after_its_share_of_calls_even_within_a_batch(start: Start) -> None:
    machine = start(max_calls=3)
    (first,) = machine.run(PID)
    assert machine.run(PID, PID, PID) == [first, first]
    assert machine.run(PID) != [first]


@pytest.mark.slow
def test_a_changed_directory_or_variable_spares_running_calls_and_reaches_the_next(
    start: Start, gate: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    machine = start()
    running = machine.send((Path.read_text, gate), PID)
    monkeypatch.chdir(gate.parent)
    assert machine.run((os.getcwd,)) == [os.getcwd()]
    monkeypatch.setenv("COLOUR", "green")
    assert machine.run((os.getenv, "COLOUR")) == ["green"]
    gate.write_text("spared")
    text, outdated = machine.results(running)
    assert text == "spared"
    with pytest.raises(ProcessLookupError):
        os.kill(outdated, 0)


@pytest.mark.slow
def test_a_module_that_is_edited_and_reloaded_reaches_the_very_next_call(
    start: Start, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("mapreduce.extensions.calls.direct.local_sites.LOOKING_SHARE", 1e-9)
    monkeypatch.setattr("mapreduce.extensions.calls.direct.local_sites.MAX_LOOK_PAUSE_S", 3600.0)
    monkeypatch.syspath_prepend(tmp_path)
    (tmp_path / "edited.py").write_text("ANSWER = 1")
    module = importlib.import_module("edited")
    ask = (eval, "__import__('edited').ANSWER")  # the program does not name the module
    machine = start()
    try:
        assert machine.run(ask) + machine.run(ask) == [1, 1]
        (tmp_path / "edited.py").write_text("ANSWER = 22")
        importlib.reload(module)
        assert machine.run(ask) == [22]
    finally:
        del sys.modules["edited"]


@pytest.mark.slow
def test_an_upgraded_package_replaces_the_children(
    start: Start, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("mapreduce.extensions.calls.direct.local_sites.MAX_LOOK_PAUSE_S", 0.0)
    installed = tmp_path / "site-packages" / "tool-1.0.dist-info"
    installed.mkdir(parents=True)
    (installed / "RECORD").touch()
    monkeypatch.syspath_prepend(installed.parent)
    machine = start()
    before = machine.run(PID)
    assert machine.run(PID) == before
    installed.rename(installed.with_name("tool-2.0.dist-info"))
    assert machine.run(PID) != before


@pytest.mark.slow
def test_neither_a_crash_nor_closing_leaves_anything_behind(start: Start, tmp_path: Path) -> None:
    machine = start(temp_dir=tmp_path)
    machine.send((os._exit, 3))
    assert machine.until(Died).reason == "its process exited with code 3"
    assert not list(tmp_path.rglob("crash.*"))
    (pid,) = machine.run(PID)
    machine.sites.close(kills=False)
    machine.sites.wake()
    assert not list(tmp_path.glob("*/*"))
    with pytest.raises(ProcessLookupError):
        os.kill(pid, 0)


def test_a_missing_side_file_aborts_the_batch(start: Start, tmp_path: Path) -> None:
    machine = start(side_files=[tmp_path / "missing"])
    machine.send(PID)
    assert isinstance(machine.until(Aborted).error, InputError)


@pytest.mark.slow
def test_multiprocessing_tells_children_apart(start: Start) -> None:
    def identity() -> object:
        process = multiprocessing.current_process()
        return process.name, *process._identity

    machine = start(max_calls=2)
    ((_, number),) = machine.run((identity,))
    assert machine.run((identity,)) == [(f"Worker-{number}", number)]
    assert machine.run((identity,)) == [(f"Worker-{number + 1}", number + 1)]


@pytest.mark.slow
def test_multiprocessing_knows_that_a_worker_has_a_parent(start: Start) -> None:
    def has_parent() -> bool:
        parent = multiprocessing.parent_process()
        return parent is not None and parent.is_alive()

    assert start().run((has_parent,)) == [True]
