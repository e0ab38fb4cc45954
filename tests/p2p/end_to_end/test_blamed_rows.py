"""With real crashes and hangs, here and on peers, a job fails or skips exactly its bad rows (G23)."""

import gzip
import os
import signal
import threading
import time
from contextlib import suppress
from pathlib import Path
from random import Random

import pytest
import ringreduce as rr

from tests.seeds import seeds

pytestmark = pytest.mark.slow

TIME_LIMIT_S = 2


def crash():
    os.kill(os.getpid(), signal.SIGKILL)


def counted(path):
    """Return how often any process has called this before."""
    with open(path, "ab", buffering=0) as file:
        file.write(b".")
        return file.tell() - 1


def is_first_machine(folder):
    with suppress(FileExistsError):
        (folder / "first").symlink_to(rr.task._directory)
    return os.readlink(folder / "first") == rr.task._directory


def service(folder, *, bad=(), outage=(), hangs=False, has_unfit_peer=False, loads=None):
    """The model can be loaded so often, or always."""
    loaded = []

    def call(row):
        time.sleep(0.01)
        if not loaded:
            if loads is not None and counted(folder / "loads") >= loads:
                crash()
            loaded.append(True)
        if counted(folder / "calls") in outage:
            threading.Event().wait() if hangs else crash()
        if int(row) in bad or (has_unfit_peer and is_first_machine(folder)):
            crash()
        return int(row)

    return call


def gzipped(folder, count):
    (folder / "rows.gz").write_bytes(gzip.compress("".join(f"{row}\n" for row in range(count)).encode()))
    return rr.read(folder / "rows.gz")


@pytest.mark.parametrize("seed", seeds(30))
def test_a_job_fails_or_skips_exactly_the_bad_rows(seed, tmp_path, request):
    random = Random(seed)
    count = random.choice([3, 8, 20])
    first = random.choice([0, count - 2, random.randrange(count - 1)])
    bad = random.choice([(), (first,), (first, first + 1)])
    is_on_ring = seed % 2 == 1
    begin, hangs = random.randrange(count + 5), random.random() < 0.3
    faults = {
        "outage": range(begin, begin + random.randint(1, 4 if hangs else 8)),
        "has_unfit_peer": is_on_ring,
        "loads": random.randrange(4),
    }
    faults = {name: fault for name, fault in faults.items() if fault is not False and random.random() < 0.35}
    rows = random.choice([gzipped(tmp_path, count), rr.items(range(count))])
    where = (
        {"on": request.getfixturevalue("shared_ring")} if is_on_ring else {"workers": random.randint(1, 3)}
    )
    limit_s = TIME_LIMIT_S if hangs and "outage" in faults else None
    with rr.session(**where, on_bad_record="skip:5", task_timeout_s=limit_s):
        try:
            found = rows.map(service(tmp_path, bad=bad, hangs=hangs, **faults), divisible=True).collect()
        except rr.TaskFailed:
            assert faults
        else:
            assert found == [row for row in range(count) if row not in bad]


def test_a_model_that_only_the_first_process_can_load_skips_nothing(tmp_path):
    rows = rr.items(range(40)).map(service(tmp_path, loads=1), divisible=True)
    with rr.session(workers=2, on_bad_record="skip:100"), suppress(rr.TaskFailed):
        assert rows.collect() == list(range(40))


def test_a_crash_in_the_building_of_a_class_is_no_rows(tmp_path):
    class Model:
        def __init__(self):
            crash()

        def __call__(self, row):
            return row

    with rr.session(workers=1, on_bad_record="skip:5"), pytest.raises(rr.TaskFailed, match="SIGKILL"):
        rr.items([1]).map(Model, divisible=True).collect()


def test_a_row_that_has_succeeded_is_not_skipped_when_it_is_repeated(tmp_path):
    def call(row):
        time.sleep(0.01)
        calls = counted(tmp_path / f"calls-{row}")
        if (row, calls) == ("2", 0) or (row == "1" and calls):
            crash()
        return row

    with (
        rr.session(workers=1, on_bad_record="skip:5"),
        pytest.raises(rr.TaskFailed, match="succeeded before"),
    ):
        gzipped(tmp_path, 4).map(call, divisible=True).collect()


def locking(line):
    import fcntl

    folder = Path(rr.task.params["folder"])
    time.sleep(rr.task.params["call_s"])
    held = [(folder / "lock").open("w")]
    held.append(held)
    fcntl.flock(held[0], fcntl.LOCK_EX | fcntl.LOCK_NB)
    if line == "5" and not counted(folder / "failures"):
        raise ConnectionError
    held[0].close()
    yield line, 1


@pytest.mark.parametrize("divisible", [True, False])
def test_a_retry_finds_the_lock_of_its_failed_call_released(tmp_path, divisible):
    gzipped(tmp_path, 8)
    job = rr.Job(locking, divisible=divisible, max_attempts=2 + divisible)
    result = job.run(tmp_path / "rows.gz", workers=1, params={"folder": str(tmp_path), "call_s": 0.01})
    assert (len(list(result)), result.report()["failed_attempts"]) == (8, not divisible)
