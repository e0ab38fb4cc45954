"""A result that cannot leave its step fails the job at once, and no call is made twice."""

import threading
from collections import Counter
from pathlib import Path

import pytest
import ringreduce as rr

COUNT = 200
BAD = 3


class StatusError(Exception):
    """Like the errors of httpx, it can be pickled, but not opened again."""

    def __init__(self, message, *, status):
        super().__init__(message)


class Text(str):
    """A step stores it as a string, but it has no pickle."""

    __slots__ = ()

    def __reduce_ex__(self, _protocol):
        raise TypeError("it stays here")


class Page:
    pass


RESULTS = {"no pickle": threading.Lock, "does not open": lambda: StatusError("gone", status=404)}
ACTIONS = {
    "collect": lambda rows: rows.collect(),
    "pickles": lambda rows: rows.collect(pickled=True),
    "next function": lambda rows: rows.map(str).collect(),
    "count": lambda rows: rows.count(),
    "write": lambda rows: rows.write("out"),
    "json": lambda rows: rows.write_json("out"),
    "parquet": lambda rows: rows.write_parquet("out"),
    "sort": lambda rows: rows.sort("n").collect(),
}


def on_slots(slots, **options):
    session = rr.session(inline=True, **options)
    vars(session)["slots_for_slices"] = lambda: slots
    return session


def calls():
    return Counter(Path("calls").read_text().split())


def fetching(result):
    def fetch(row):
        number = int(row["n"] if isinstance(row, dict) else row)
        with open("calls", "a") as file:
            file.write(f"{number}\n")
        return {"n": number, "page": result() if number == BAD else "text"}

    return fetch


def numbers():
    Path("in.txt").write_text("".join(f"{number}\n" for number in range(COUNT)))
    return rr.read("in.txt")


def check_fails_at_once(action, rows):
    with pytest.raises(rr.JobError) as raised:
        action(rows)
    text = str(raised.value)
    assert all(part in text for part in ("map(fetch) at ", f"line {BAD + 1}", f"'n': {BAD}", "str(error)"))
    assert max(calls().values()) == 1
    assert len(calls()) < COUNT


@pytest.mark.slow
@pytest.mark.parametrize("result", RESULTS)
@pytest.mark.parametrize("action", ACTIONS)
def test_a_dealt_function_fails_at_its_first_such_result(action, result):
    with on_slots(2):
        rows = numbers().map(fetching(RESULTS[result]), threads=True, concurrency=2)
        check_fails_at_once(ACTIONS[action], rows)


@pytest.mark.parametrize("result", RESULTS)
@pytest.mark.parametrize("action", ["next function", "json", "parquet"])
@pytest.mark.parametrize(
    ("slots", "options"), [(0, {"threads": True, "concurrency": 2}), (0, {"max_attempts": 2})]
)
def test_so_does_a_function_that_keeps_its_tasks(slots, options, action, result):
    with on_slots(slots):
        check_fails_at_once(ACTIONS[action], numbers().map(fetching(RESULTS[result]), **options))


@pytest.mark.parametrize("result", RESULTS)
def test_so_does_a_function_on_slices(result):
    with on_slots(48):
        rows = numbers().map(fetching(RESULTS[result]), divisible=True)
        check_fails_at_once(lambda rows: rows.write("out", compress="gzip"), rows)


def test_an_object_fails_at_once_where_pickles_are_not_allowed():
    with on_slots(2, pickled=False):
        check_fails_at_once(ACTIONS["count"], numbers().map(fetching(Page), threads=True, concurrency=2))


def test_the_job_does_not_try_python_rows_instead_of_tables():
    Path("in.csv").write_text("".join(f"{field}\n" for field in ("n", *range(COUNT))))
    with on_slots(2), pytest.raises(rr.JobError, match="cannot leave"):
        rr.read_csv("in.csv").filter(bool).map(fetching(threading.Lock), threads=True).collect()
    assert max(calls().values()) == 1


@pytest.mark.slow
@pytest.mark.parametrize("action", ["collect", "count", "json", "parquet", "write"])
def test_a_result_without_a_pickle_works_if_its_step_can_store_it(action):
    with on_slots(2):
        found = ACTIONS[action](numbers().map(fetching(lambda: Text("a")), threads=True))
    if action == "collect":
        assert found[BAD] == {"n": BAD, "page": "a"}
    assert max(calls().values()) == 1


@pytest.mark.parametrize("result", RESULTS)
def test_counters_need_no_results(result):
    with on_slots(2):
        numbers().map(fetching(RESULTS[result]), threads=True).counters()
    assert calls() == Counter(map(str, range(COUNT)))


@pytest.mark.slow
@pytest.mark.parametrize("result", RESULTS)
def test_it_is_a_bad_record_where_those_are_skipped(result):
    with on_slots(2):
        rows = numbers().map(fetching(RESULTS[result]), threads=True, on_bad_record="skip:1")
        assert rows.count() == COUNT - 1
    assert calls() == Counter(map(str, range(COUNT)))
