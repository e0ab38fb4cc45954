"""Futures end whatever their callbacks do, and their errors name the call."""

from __future__ import annotations

import os
import threading
from collections.abc import Iterator
from concurrent.futures import Future
from pathlib import Path

import pytest
import ringreduce as rr

from mapreduce.extensions.calls.direct.owner import Owner

LIMIT_S = 60

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module", params=[{}, {"on_trace": id}], ids=["direct", "jobs"])
def executor(request: pytest.FixtureRequest) -> Iterator[rr.Executor]:
    with rr.Executor(1, on="local", **request.param) as executor:
        yield executor


def test_a_callback_may_wait_for_another_call(executor: rr.Executor, tmp_path: Path) -> None:
    gate = tmp_path / "gate"
    os.mkfifo(gate)
    nested: Future[int] = Future()
    first = executor.submit(gate.read_text)
    first.add_done_callback(lambda _: nested.set_result(executor.submit(abs, -2).result(LIMIT_S)))
    gate.write_text("")
    assert nested.result(LIMIT_S) == 2


def test_a_crash_names_its_call_and_spares_the_others(executor: rr.Executor) -> None:
    def render(frame: int) -> int:
        return os._exit(3) if frame == 4 else frame

    futures = [executor.submit(render, frame) for frame in range(6)]
    with pytest.raises(rr.TaskFailed, match=r"^the call render\(4\)[^/]*exited with code 3"):
        futures.pop(4).result()
    assert [future.result() for future in futures] == [0, 1, 2, 3, 5]


def test_what_cannot_travel_is_not_blamed_on_a_job(executor: rr.Executor) -> None:
    class Guarded:
        lock = threading.Lock()

    message = str(executor.submit(Guarded).exception())
    assert "Guarded.lock` cannot be sent" in message
    assert "setup()" not in message


def test_an_error_in_the_dispatcher_ends_every_future(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Owner, "submit", lambda *_: 1 / 0)
    with rr.Executor(1, on="local") as executor:
        assert isinstance(executor.submit(int).exception(LIMIT_S), ZeroDivisionError)


def test_a_map_sees_changes_before_it_and_those_that_its_generator_makes(executor: rr.Executor) -> None:
    class Settings:
        rate = 0

    def rate(_: int) -> int:
        return Settings.rate

    def raising_rates() -> Iterator[int]:
        for Settings.rate in (2, 3):
            yield 0

    first = executor.map(rate, range(2))
    Settings.rate = 1
    second = executor.map(rate, range(2))
    third = executor.map(rate, raising_rates())
    assert [*first, *second, *third] == [0, 0, 1, 1, 2, 3]
