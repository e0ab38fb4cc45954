"""What counts as a refusal, and when a gate lets a call start."""

import fcntl
import os
import random
from email.message import Message
from types import SimpleNamespace
from urllib.error import HTTPError

import pytest

from mapreduce.context import task
from mapreduce.instances import step_end
from mapreduce.tasks.calls.service_limits import (
    CATCH_UP_S,
    CallGate,
    free_wait_s,
    gate_of,
    interval_s,
    retry_after_s,
)

NOON = 784123200.0  # of 6 November 1994


def refusal(after="7", status=429):
    headers = Message()
    headers["retry-AFTER"] = after
    error = HTTPError("http://service", status, "Too Many Requests", headers, None)
    error.close()  # since Python 3.14, an open one warns when it is collected
    return error


def error_with(**attributes):
    error = ConnectionError()
    vars(error).update(attributes)
    return error


class FalseResponse(SimpleNamespace):
    def __bool__(self):
        return False


class Touchy(Exception):
    response = SimpleNamespace(status=503, headers={"Retry-After": "7"})

    @property
    def status_code(self):
        raise KeyError


HEADERS = {"Retry-After": "7"}
SHAPES = {
    "urllib": refusal(),
    "aiohttp": error_with(status=429, headers=HEADERS),
    "requests, httpx": error_with(response=FalseResponse(status_code=503, headers=HEADERS)),
    "openai, anthropic": error_with(
        status_code=429, response=SimpleNamespace(status_code=429, headers=HEADERS)
    ),
    "a property that fails": Touchy(),
}


@pytest.mark.parametrize("shape", SHAPES)
def test_the_header_is_found_in_the_error_or_its_response(shape):
    assert retry_after_s(SHAPES[shape], NOON) == 7


def test_seconds_and_all_three_forms_of_a_date_are_read():
    dates = ["Sun, 06 Nov 1994 12:00:30 GMT", "Sunday, 06-Nov-94 12:00:30 GMT", "Sun Nov  6 12:00:30 1994"]
    assert {retry_after_s(refusal(text), NOON) for text in [*dates, "30", " 30.0 "]} == {30}
    assert retry_after_s(refusal(dates[0]), NOON + 60) == 0


def test_other_errors_ask_for_no_wait():
    errors = [refusal(text) for text in ("", "soon", "-1", "nan", "inf", "Sun, 66 Nov 1994 12:00:30 GMT")]
    errors += [refusal(status=500), ValueError(), error_with(response=None), error_with(status=429)]
    errors += [error_with(status=429, headers=None), error_with(response={"Error": 429})]
    assert {retry_after_s(error, NOON) for error in errors} == {None}


def test_a_free_wait_takes_from_a_second_to_five_minutes_and_those_of_a_row_fifteen():
    assert [free_wait_s(refusal(text), 0, NOON) for text in ("0", "300", "301")] == [1, 300, None]
    assert [free_wait_s(refusal("60"), waited_s, NOON) for waited_s in (840, 841)] == [60, None]


def test_a_refusal_closes_the_gate_and_a_shorter_one_does_not_open_it():
    gate = CallGate()
    assert gate.refused(ValueError(), 0, 100, NOON) is None
    assert (gate.start(100), gate.start(100)) == (0, 0)
    assert gate.refused(refusal("7"), 0, 100, NOON) == 7
    assert gate.refused(refusal("1"), 0, 101, NOON) == 1
    assert (gate.start(103), gate.start(107)) == (4, 0)


def test_idle_time_earns_no_burst():
    gate = CallGate(share_s=2.0)
    assert (gate.start(0), gate.start(1000)) == (0, 0)
    assert gate.start(1000) == pytest.approx(2.0, abs=2 * CATCH_UP_S)


def test_a_caller_that_wakes_late_still_reaches_a_high_rate():
    gate, now = CallGate(share_s=0.001), 0.0
    for _ in range(1000):
        while wait_s := gate.start(now):
            now += wait_s + 0.002
    assert now < 1.01


def test_the_processes_of_a_machine_take_turns_under_a_lock(tmp_path, monkeypatch):
    path = tmp_path / "turns"
    write = os.pwrite

    def writing(*arguments):
        with path.open() as file, pytest.raises(BlockingIOError):
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        write(*arguments)

    monkeypatch.setattr(os, "pwrite", writing)
    one, other = (CallGate(job_s=1.0, turns_path=str(path)) for _ in range(2))
    assert (one.start(5.0), other.start(5.5)) == (0, pytest.approx(0.5 - CATCH_UP_S))


@pytest.mark.parametrize(("has_other_machines", "per_minute"), [(False, 600), (True, 60)])
def test_an_attempt_may_use_the_whole_rate_unless_there_are_other_machines(
    tmp_path, monkeypatch, has_other_machines, per_minute
):
    monkeypatch.setattr(task, "_directory", str(tmp_path))
    monkeypatch.setattr(task, "_has_other_machines", has_other_machines)
    with task._at_end, step_end:
        gate = gate_of(SimpleNamespace(place="map(f)", per_minute=60, shares=10), 0.0)
        assert (gate.start(5.0), gate.start(5.0)) == (0, pytest.approx(interval_s(per_minute) - CATCH_UP_S))


def test_a_turn_from_before_a_reboot_is_ignored(tmp_path):
    gate, later = (CallGate(job_s=1.0, turns_path=str(tmp_path / "turns")) for _ in range(2))
    assert (gate.start(1e6), later.start(5.0)) == (0, 0)


@pytest.mark.parametrize("seed", range(3))
def test_no_minute_has_more_starts_than_the_rate_however_shares_change_hands(seed):
    draw = random.Random(seed)
    for _ in range(20):
        shares = draw.randint(1, 5)
        rate = draw.randint(shares, 40)
        starts = []
        for _ in range(shares):
            now, gate = 0.0, None
            while now < 300:
                if gate is None or draw.random() < 0.2:
                    gate = CallGate(share_s=interval_s(rate / shares))
                    gate.take_over(now)
                while wait_s := gate.start(now):
                    now += wait_s + draw.choice([1e-6, 0.005])
                starts.append(now)
        starts.sort()
        assert min(last - first for first, last in zip(starts, starts[rate:], strict=False)) > 61
