"""`Job(fresh=True)`: each task finds the globals of the job's file as they are after it was loaded."""

from __future__ import annotations

import pytest

from mapreduce.packing.user_code.code import replace_job
from mapreduce.packing.user_code.finding import load
from tests.mapreduce.conftest import Place

# Counts each word once a task, and tells the process that ran it.
ONCE_A_TASK = """
import os
from mapreduce import Job, task
BEFORE
loaded_in = os.getpid()
seen = set()

def mapper(line):
    with task.lock("of all tasks"):
        task.counters["in the process that loaded the file"] += os.getpid() == loaded_in
    for word in line.split():
        if word not in seen:
            seen.add(word)
            yield word, 1

def reducer(word, ones):
    yield word, sum(ones)

job = Job(mapper=mapper, reducer=reducer, fresh=FRESH)
"""
THREAD = "import threading; threading.Thread(target=threading.Event().wait, daemon=True).start()"


def once_a_task(place: Place, *, fresh: bool, before: str = "") -> tuple[list[tuple[str, int]], int]:
    """Run the job over three files; gives its pairs, and how many tasks the loading process has run."""
    text = ONCE_A_TASK.replace("FRESH", str(fresh)).replace("BEFORE", before)
    job, code, _ = load(place.write("words.py", text), {})
    try:
        done = place.run(job, *(place.write(f"{name}.txt", f"a {name}\n") for name in "bcd"), code=code)
    finally:
        replace_job()
    return done.pairs, done.counters["in the process that loaded the file"]


@pytest.mark.slow
def test_each_task_of_a_fresh_job_finds_new_globals(place: Place) -> None:
    assert once_a_task(place, fresh=True) == ([("a", 3), ("b", 1), ("c", 1), ("d", 1)], 0)


@pytest.mark.slow
def test_tasks_of_other_jobs_find_what_the_last_one_has_left(place: Place) -> None:
    assert once_a_task(place, fresh=False) == ([("a", 1), ("b", 1), ("c", 1), ("d", 1)], 3)


@pytest.mark.slow
def test_a_process_with_threads_is_not_copied_but_begins_anew(place: Place) -> None:
    assert once_a_task(place, fresh=True, before=THREAD) == ([("a", 3), ("b", 1), ("c", 1), ("d", 1)], 3)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("end", "told"),
    [
        ("os._exit(3)", "its process exited with code 3"),
        ("os.abort()", "its process was killed by SIGABRT"),
        ("os.kill(os.getpid(), 9)", "its process was killed by SIGKILL"),
        ("1 / 0", "ZeroDivisionError: division by zero"),
    ],
)
def test_the_end_of_a_fresh_task_is_told_like_any_other(place: Place, end: str, told: str) -> None:
    text = f"import os\nfrom mapreduce import Job\ndef mapper(line): {end}\n"
    job, code, _ = load(
        place.write("ending.py", text + "job = Job(mapper, fresh=True, max_attempts=1)\n"), {}
    )
    try:
        assert told in str(place.failure(job, place.lines("a"), code=code))
    finally:
        replace_job()


@pytest.mark.slow
@pytest.mark.parametrize("seed", [None, 1])
def test_fresh_tasks_do_not_repeat_each_others_draws(place: Place, seed) -> None:
    pytest.importorskip("numpy")
    text = f"from numpy import random\nfrom mapreduce import Job\nrandom.seed({seed})\n"
    text += "job = Job(lambda line: [(random.rand(), 1)], fresh=True)"
    job, code, _ = load(place.write("draws.py", text), {})
    try:
        done = place.run(job, *(place.write(name, "x\n") for name in "ab"), code=code)
    finally:
        replace_job()
    assert len(set(done.pairs)) == 2
