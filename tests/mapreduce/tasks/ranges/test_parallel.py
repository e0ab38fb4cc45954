"""A partition on several cores gives what one process gives, whatever the reducer does."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from mapreduce.errors import TaskFailed
from mapreduce.packing.user_code.code import load_file, replace_job
from mapreduce.packing.user_code.code_packing import pack
from mapreduce.records.values.columns import pack_column
from mapreduce.tasks.parent.child_pool import ChildPool
from mapreduce.tasks.parent.child_process import Child

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="tasks fork on Linux only")

KEYS = 60
# In children each reducer counts as slow, so no test depends on time.
HEAD = """
import collections, dataclasses, datetime, decimal, os, random, sys, time
from mapreduce import Job, batch, task

in_child = "pytest" not in sys.modules
if in_child:
    from mapreduce.tasks.attempts import attempt_reduce
    from mapreduce.tasks.ranges import reducing
    reducing.CHECK_INTERVAL_S = reducing.MIN_REMAINING_S = reducing.MIN_REDUCING_PER_WRITING = 0
    reducing.SLOW_KEY_S = reducing.SLOW_VALUE_S = 0

def mapper(line):
    for value in range(3):
        yield int(line), value

def here():
    task.counters[f"pid {os.getpid()}"] += 1

options = {}
"""
TAIL = "\nif 'job' not in dir():\n    job = Job(mapper, reducer, max_attempts=1, **options)\n"
MANY_TYPES = """
Point = collections.namedtuple("Point", "x y")

def reducer(key, values):
    here()
    task.counters["values"] += len(values := list(values))
    task.counters.update({"keys": 1})
    print("key", key)
    yield f"k{key % 7}", [values, key / 3, {"a": (1, None)}, 1 << 40]
    if key > 40:
        yield f"k{key % 7}", [Point(1, 2), {9, 1, 17}, datetime.date(2000, 1, 1), decimal.Decimal("1.10")]
"""


class Run:
    """All that a user can see of a job's run."""

    def __init__(self, folder: Path, source: str, workers: int, **options: Any) -> None:
        path, output = folder / "ranged_job.py", folder / f"out-{workers}"
        path.write_text(HEAD + source + TAIL)
        job = load_file(str(path)).job
        printed: list[str] = []
        side = folder / f"side-{workers}"
        side.touch()
        result = job.run(
            lines=map(str, range(KEYS)),
            code=pack(job, file=str(path)),
            workers=workers,
            output=output,
            params={"side": str(side)},
            on_message=printed.append,
            **options,
        )
        self.processes = sum(name.startswith("pid ") for name in result.counters)
        self.seen = {
            "files": {file.name: file.read_bytes() for file in output.iterdir()},
            "counters": {name: n for name, n in result.counters.items() if not name.startswith("pid ")},
            "report": [result.report()[name] for name in ("output_records", "attempts", "shuffle_bytes")],
            "printed": "\n".join(printed),
            "side": side.read_text(),
        }


@pytest.fixture(autouse=True)
def _unload() -> Iterator[None]:
    yield
    replace_job()


def processes_for_same_result(folder: Path, source: str, **options: Any) -> int:
    one, many = Run(folder, source, 1, **options), Run(folder, source, 3, **options)
    assert many.seen == one.seen
    assert one.processes == 1
    return many.processes


@pytest.mark.slow
@pytest.mark.parametrize(
    "options",
    [
        {"out_format": "text", "compress": "gzip"},
        {"out_format": "jsonl", "compress": "zstd"},
        {"out_format": "msgpack"},
        {"out_format": "csv"},
        {"out_format": "lines", "by_key": True},
    ],
    ids=str,
)
def test_files_counters_and_prints_are_the_same(tmp_path: Path, options: dict[str, Any]) -> None:
    assert processes_for_same_result(tmp_path, MANY_TYPES, **options) > 2


@pytest.mark.slow
def test_a_fresh_job_is_cut_too(tmp_path: Path) -> None:
    assert processes_for_same_result(tmp_path, MANY_TYPES + "options = {'fresh': True}") > 2


@pytest.mark.slow
def test_a_partition_beyond_memory_gets_more_cores_too(tmp_path: Path) -> None:
    source = """
if in_child:
    from mapreduce.records.shuffle.large_partitions import key_ranges, memory_needed
    attempt_reduce.key_ranges = lambda runs, files, _: key_ranges(runs, files, memory_needed(runs) - 1)
"""
    assert processes_for_same_result(tmp_path, source + MANY_TYPES, memory_bytes=1 << 29) > 2


@pytest.mark.slow
def test_the_next_step_gets_the_same_splits(tmp_path: Path) -> None:
    source = """
def reducer(key, values):
    here()
    for n in range(1000):
        yield n, 0.5

job = Job(mapper, reducer).then(Job(batch(lambda pairs: [(len(pairs), 1)])))
"""
    assert processes_for_same_result(tmp_path, source, split_bytes=60_000) > 2


def test_equal_values_are_packed_alike_whether_or_not_they_are_one_object() -> None:
    for text in ("0.5", "nan"):
        assert pack_column([(float(text),)] * 3) == pack_column([(float(text),) for _ in range(3)])
    assert pack_column([0.0, -0.0, 0.0]) != pack_column([0.0] * 3)


@pytest.mark.slow
def test_setup_and_teardown_run_once_and_copies_see_what_setup_made(tmp_path: Path) -> None:
    source = """
def setup():
    global table
    table = {n: n * n for n in range(100)}
    task.counters["setups"] += 1

def reducer(key, values):
    here()
    task.counters["keys"] += 1
    yield key, table[key]

options = {"setup": setup, "teardown": lambda: print(task.counters["keys"])}
"""
    assert processes_for_same_result(tmp_path, source) > 2


LATE_EFFECTS = {
    "a running total": "total[0] += key",
    "random numbers": "yield key, random.random()",
    "a counter as a number": "yield key, str(task.counters['keys'])",
    "a counter that is set": "task.counters['last'] = key",
    "a file": "with open(task.params['side'], 'a') as file: print(key, file=file)",
    "a skipped key": "task.report_skipped('odd')",
    "a log record": "log.error(key)",
    "a lock": "with task.lock('one') as token: yield key, token",
}


@pytest.mark.slow
@pytest.mark.parametrize("effect", LATE_EFFECTS)
def test_state_and_effects_that_begin_in_a_copy_are_those_of_one_process(tmp_path: Path, effect: str) -> None:
    source = f"""
import logging

total = [0]
log = logging.Logger("job", logging.INFO)
log.addFilter(lambda record: total.append(record.msg))

def reducer(key, values):
    here()
    log.debug("not emitted")
    task.counters["keys"] += 1
    try:
        if key in (35, 36, 55):
            {LATE_EFFECTS[effect]}
    except BaseException:
        yield key, "caught"
    yield key, total[0]

options = {{"setup": lambda: random.seed(1), "teardown": lambda: print(total)}}
"""
    assert processes_for_same_result(tmp_path, source) > 1


NEVER_CUT = {
    "a whole partition": "@batch('partition')\ndef reducer(groups):\n    for _ in groups: here()",
    "a rank": "rank = 0\ndef reducer(key, values):\n    global rank; rank += 1; here(); yield key, rank",
    "counters under another name": """
held = []
options = {"setup": lambda: held.append(task.counters)}

def reducer(key, values):
    if key > 30:
        here()
        task.counters["late"] += 1
    yield key, held[-1]["late"]
""",
    "state in a file": """
def reducer(key, values):
    here()
    if key == 1:
        with open(task.params["side"], "w") as file: file.write("seen")
    with open(task.params["side"]) as file: yield key, file.read()
""",
    "state behind a value": """
calls = []

@dataclasses.dataclass
class Value:
    def rank(self):
        calls.append(1)
        return len(calls)

def mapper(line):
    yield int(line), Value()

def reducer(key, values):
    here()
    yield key, next(values).rank()
""",
    "a thread": """
if in_child:
    import _thread
    _thread.start_new_thread(time.sleep, (999,))

def reducer(key, values):
    yield key, here()
""",
}


@pytest.mark.slow
@pytest.mark.parametrize("name", NEVER_CUT)
def test_some_reducers_stay_in_one_process(tmp_path: Path, name: str) -> None:
    assert processes_for_same_result(tmp_path, NEVER_CUT[name]) == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    "fault",
    [
        "os.register_at_fork(after_in_child=lambda: os.kill(os.getpid(), 9))",
        "os.fork = lambda: os.close(-1)",
    ],
)
def test_the_task_continues_if_copies_die_or_cannot_start(tmp_path: Path, fault: str) -> None:
    assert processes_for_same_result(tmp_path, f"if in_child: {fault}\n{MANY_TYPES}") == 1


@pytest.mark.slow
def test_an_exception_names_the_first_key_that_fails_and_the_users_line(tmp_path: Path) -> None:
    with pytest.raises(TaskFailed, match="at key 40: ZeroDivisionError") as raised:
        Run(tmp_path, "def reducer(key, values):\n    yield key, 1 / (key < 40)", 3)
    assert "1 / (key < 40)" in raised.value.details


@pytest.mark.slow
def test_a_task_that_is_ended_shows_where_its_copy_was(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    lend = ChildPool._lend_cores

    def end_a_copy_that_hangs(self: ChildPool, child: Child, copy_pid: int) -> None:
        lend(self, child, copy_pid)
        printed = [path.read_text() for path in Path(child.work_dir).glob("*.printed")]
        if f"{copy_pid}\n" in printed and not child.killed_for:
            child.end_with_stack("its time is over")

    monkeypatch.setattr(ChildPool, "_lend_cores", end_a_copy_that_hangs)
    source = "def reducer(key, values):\n    if key > 1: print(os.getpid(), flush=True); time.sleep(999)"
    with pytest.raises(TaskFailed, match="its time is over") as raised:
        Run(tmp_path, source, 3)
    assert "in reducer" in raised.value.details


@pytest.mark.slow
def test_copies_and_their_files_are_gone_before_teardown(tmp_path: Path) -> None:
    source = """
seen = []

def reducer(key, values):
    here()
    if key == 2:
        seen.append(key)
    while key > 2 and not seen:  # only a copy with stale state waits here
        time.sleep(1)

def teardown():
    assert not [name for name in os.listdir(task._directory) if name.endswith((".pairs", ".printed"))]
    try:
        os.waitpid(-1, os.WNOHANG)
    except ChildProcessError:
        print("no copies")

options = {"teardown": teardown}
"""
    source = "if in_child:\n    from mapreduce.tasks.ranges import parallel; parallel.COPY_S = 0\n" + source
    assert Run(tmp_path, source, 3).seen["printed"] == os.linesep.join(["no copies"] * 2)
