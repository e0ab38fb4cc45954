"""Jobs behave on another engine as on the embedded one.

`python -m tools.checks.engines` runs these on real ones.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pytest
import ringreduce as rr

from mapreduce import Csv, Job, steps, task
from mapreduce.errors import RanTooLong, TaskFailed, UsageError
from mapreduce.examples.wordcount import job as wordcount
from mapreduce.packing.user_code import code, finding
from tests.mapreduce.conftest import COUNTS, TEXT, Place, line_of, once, totals
from tests.mapreduce.extensions.backends.conftest import ENGINE
from tests.mapreduce.tasks.state_programs import Program
from tests.seeds import seeds
from tests.test_reference_examples import EXAMPLES
from tools.checks.engines.clusters import WORKERS, RunningCluster
from tools.checks.engines.samples import KINDS, sample_input

# A cluster must start before `place` marks new processes as the test's own.
pytestmark = pytest.mark.usefixtures("on")
JVM_END_S = 60  # the JVM of a Spark driver ends after its Python process


@pytest.fixture(params=["directory", "url"])
def temp_dir(request: pytest.FixtureRequest, place: Place) -> str:
    return str(place.temp) if request.param == "directory" else place.temp.as_uri()


@pytest.mark.slow
@pytest.mark.parametrize("example", KINDS)
def test_an_example_gives_the_embedded_engines_bytes(
    on: Any, place: Place, example: str, tmp_path_factory: pytest.TempPathFactory
) -> None:
    inputs = sample_input(example, 40_000, tmp_path_factory.getbasetemp() / "samples")
    job, packed, params = finding.load(example, {"rounds": "2"} if example == "pagerank" else {})
    options = {"code": packed, "params": params, "partitions": 3, "split_bytes": 9_000, "workers": None}
    if example == "sort_records":
        options["out_format"] = "msgpack"
    expected = place.parts(job, *inputs, **options)
    assert any(expected.values())
    assert place.parts(job, *inputs, on=on, **options) == expected
    assert place.parts(job, *inputs, on=on, temp_dir=place.temp.as_uri(), **options) == expected


@pytest.mark.slow
def test_large_map_outputs_and_map_only_jobs_arrive_whole(on: Any, place: Place, temp_dir: str) -> None:
    def mapper(line: str) -> Any:
        return ((f"{line}{number}", number) for number in range(60_000 if line else 0))

    path = place.lines("a", "", "", "", "b")
    for job in (Job(mapper), Job(mapper, totals(), partitions=2)):
        expected = place.parts(job, path, split_bytes=2)
        assert place.parts(job, path, split_bytes=2, on=on, temp_dir=temp_dir) == expected


@pytest.mark.slow
def test_steps_on_columns_give_the_embedded_engines_bytes(on: Any, place: Place, temp_dir: str) -> None:
    inputs = sample_input("join", 20_000, place.root / "tables")
    joined = steps.join("orders.csv", "customers.csv", "customer_id", reader=Csv())
    job = joined.then(steps.count(by="name"))
    options = {"partitions": 3, "split_bytes": 5_000, "out_format": "parquet"}
    expected = place.parts(job, *inputs, **options)
    assert place.parts(job, *inputs, on=on, temp_dir=temp_dir, **options) == expected


@pytest.mark.slow
def test_modules_side_files_and_records_travel(on: Any, place: Place, temp_dir: str) -> None:
    place.write("job/beside.py", "def where():\n    return __file__\n")
    side = place.write("job/stop words.txt", "the")
    source = f"""
from mapreduce import Job, task
def mapper(record):
    import beside
    path = task.side_file("stop")
    yield record, [open(path).read(), path, beside.where()]
job = Job(mapper, side_files={{"stop": {side!r}}})
"""
    try:
        job, _, _ = finding.load(place.write("job/travels.py", source), {})
        ((key, (content, *paths)),) = place.run(job, records=[7], on=on, temp_dir=temp_dir).pairs
    finally:
        code.replace_job()
    assert (key, content) == (7, "the")
    assert [Path(path).name for path in paths] == ["stop words.txt", "beside.py"]
    assert all(Path(path).parent != place.root / "job" for path in paths)


@pytest.mark.slow
def test_failed_attempts_are_retried_and_not_counted(on: Any, place: Place) -> None:
    def mapper(line: str) -> Any:
        task.counters["lines"] += 1
        if line == "b" and task.attempt == 1:
            os._exit(3)
        if line == "c" and task.attempt == 1:
            raise ValueError(line)
        yield line, 1

    outcome = place.run(Job(mapper, totals()), place.lines(*"aaabcaaaaa"), split_bytes=2, on=on)
    assert outcome.pairs == [("a", 8), ("b", 1), ("c", 1)]
    assert outcome.counters == {"lines": 10}
    assert (outcome.report["attempts"], outcome.report["failed_attempts"]) == (13, 2)


@pytest.mark.slow
def test_the_trace_names_the_engine_and_the_worker_of_each_attempt(on: Any) -> None:
    job = Job(lambda line: [(task.task_id, f"{os.uname().nodename}:{os.getppid()}")])
    with job.run(lines=list("abcdefgh"), split_bytes=2, on=on) as result:
        assert {attempt.task: attempt.peer for attempt in result.trace().attempts} == dict(result)
        assert result.trace().summary.engine in ("threads", "dask", "ray", "spark")


@pytest.mark.slow
def test_an_error_shows_the_users_traceback(on: Any, place: Place) -> None:
    def mapper(line: str) -> Any:
        yield line, 1 // 0  # here

    error = place.failure(once(mapper), place.lines("a"), on=on)
    assert isinstance(error, TaskFailed)
    assert "ZeroDivisionError" in str(error)
    assert f"line {line_of(mapper)}" in error.details


@pytest.mark.slow
def test_status_and_printed_text_arrive_once_while_the_task_runs(on: Any, place: Place) -> None:
    seen = place.root / "seen"

    def mapper(line: str) -> Any:
        print("hello", flush=True)
        task.status("waiting")
        while not seen.exists():
            time.sleep(0.01)
        yield line, 1

    def watch(progress: Any) -> None:
        if progress.status == "waiting" and place.messages:
            seen.touch()

    outcome = place.run(once(mapper, task_timeout_s=60), place.lines("a"), on=on, on_progress=watch)
    assert outcome.messages == ["hello"]


@pytest.mark.slow
def test_bad_records_are_listed(on: Any, place: Place) -> None:
    job = Job(lambda line: [(int(line), 1)], totals(), on_bad_record="skip:5")
    path, here, there = place.lines("1", "x", "2", "y"), place.root / "here", place.root / "there"
    place.run(job, path, split_bytes=4, bad_records=here)
    assert place.run(job, path, split_bytes=4, bad_records=there, on=on).counters == {"bad_records": 2}
    assert there.read_text() == here.read_text() != ""


@pytest.mark.slow
def test_the_time_limit_of_a_step_stops_its_task(on: Any, place: Place) -> None:
    job = Job(lambda line: [(line, 1)]).then(
        Job(lambda key, value: time.sleep(60), task_timeout_s=0.2, max_attempts=1)
    )
    assert "longer than 0.2 s" in str(place.failure(job, place.lines("a"), on=on))


@pytest.mark.slow
def test_time_limits_stop_an_endless_task(on: Any, place: Place) -> None:
    def mapper(line: str) -> Any:
        signal.pause()

    path = place.lines("a")
    assert "longer than 0.2 s" in str(place.failure(once(mapper, task_timeout_s=0.2), path, on=on))
    assert isinstance(place.failure(once(mapper, max_runtime_s=0.3), path, on=on), RanTooLong)


@pytest.mark.slow
def test_an_interrupt_kills_running_tasks(on: Any, place: Place) -> None:
    def mapper(line: str) -> Any:
        print(os.getpid(), flush=True)
        signal.pause()

    def interrupt(text: str) -> None:
        raise KeyboardInterrupt(text)

    with pytest.raises(KeyboardInterrupt) as raised:
        place.run(once(mapper), place.lines("a"), on=on, on_message=interrupt)
    with pytest.raises(ProcessLookupError):
        os.kill(int(str(raised.value)), 0)


@pytest.mark.slow
def test_a_lock_that_no_search_finds_fails_when_it_is_taken(on: Any, place: Place) -> None:
    def mapper(line: str) -> Any:
        with getattr(task, line)("name"):
            yield line, 1

    error = place.failure(Job(mapper), place.lines("lock"), on=on)
    assert isinstance(error, UsageError)
    assert "task.lock is not available" in str(error)


# -- real clusters only -------------------------------------------------------------------------------


@pytest.mark.slow
def test_tasks_run_on_every_worker(cluster: RunningCluster, place: Place) -> None:
    root = place.root

    def mapper(line: str) -> Any:
        # Each worker has one core, so the tasks can only meet if every worker runs one.
        (root / f"arrived-{line}").touch()
        while len(list(root.glob("arrived-*"))) < WORKERS:
            time.sleep(0.01)
        yield os.getppid(), 1

    path = place.lines(*map(str, range(WORKERS)))
    outcome = place.run(once(mapper, task_timeout_s=120), path, split_bytes=2, on=cluster.on, workers=None)
    assert len(dict(outcome.pairs).keys() - {os.getpid()}) == WORKERS


@pytest.mark.slow
@pytest.mark.parametrize("victim", ["map-00005", "reduce-00001"])
def test_a_killed_worker_only_costs_time(cluster: RunningCluster, place: Place, victim: str) -> None:
    killed = place.root / "killed"

    def kill_worker_once() -> None:
        task.counters["tasks"] += 1
        if task.task_id == victim and not killed.exists():
            killed.touch()
            os.kill(os.getppid(), signal.SIGKILL)
            signal.pause()

    (step,) = wordcount.steps.values()
    job = once(step.mapper, teardown=kill_worker_once, partitions=3)
    outcome = place.run(job, place.write("in", TEXT), split_bytes=600, on=cluster.on, workers=None)
    assert killed.exists()
    assert sorted(outcome.pairs) == sorted(COUNTS.items())
    assert outcome.counters == {"tasks": outcome.report["map_tasks"] + 3}
    cluster.await_workers()
    place.mark = "unused"  # the replacement worker has inherited the mark


@pytest.mark.slow
def test_a_killed_worker_leaves_no_trace_in_a_replaced_output_on_s3(
    cluster: RunningCluster, s3: Any, place: Place
) -> None:
    killed = place.root / "killed"

    def kill_worker_once() -> None:
        if task.task_id == "reduce-00002" and not killed.exists():
            killed.touch()
            os.kill(os.getppid(), signal.SIGKILL)
            signal.pause()

    (step,) = wordcount.steps.values()
    job, path = once(step.mapper, teardown=kill_worker_once, partitions=3), place.write("in", TEXT)
    s3.objects.update({"bkt/out/_SUCCESS": b"", "bkt/out/part-00007": b"old"})
    job.run(path, on=cluster.on, temp_dir="s3://bkt/temp", output="s3://bkt/out", overwrite=True)
    assert killed.exists()
    found = {name.removeprefix("bkt/out/"): data for name, data in s3.objects.items() if "/out/" in name}
    assert found == place.parts(job, path)
    fetched = {one for one in s3.asked if one.startswith("GET /bkt/out/_temporary.") and "probe" not in one}
    assert fetched <= {"GET /bkt/out/_temporary.publishing"}  # the journal, but no staged part
    cluster.await_workers()
    place.mark = "unused"  # the replacement worker has inherited the mark


@pytest.mark.slow
def test_the_command_line_connects_by_address(cluster: RunningCluster, place: Place) -> None:
    report = place.root / "report.json"
    options = ["--on", cluster.address, "--temp-dir", place.temp.as_uri(), "--report", str(report), "-q"]
    command = [sys.executable, "-m", "p2p", "run", "wordcount", "-", *options]
    done = subprocess.run(command, input="b a b", capture_output=True, text=True, check=False)
    assert done.stdout == "a\t1\nb\t2\n", done.stderr
    assert '"COMMITTED"' in report.read_text()
    place.await_ends(JVM_END_S)


@pytest.mark.slow
def test_a_killed_driver_leaves_the_old_output(cluster: RunningCluster, s3: Any, place: Place) -> None:
    old = {"bkt/replaced/_SUCCESS": b"", "bkt/replaced/part-00007": b"old"}
    s3.objects.update(old)
    path, output = place.lines("a"), "s3://bkt/replaced"
    # The driver dies at its last look at the marker: all parts are staged.
    script = (
        "import os, sys; from mapreduce.records.outputs.remote_outputs import RemoteOutput as R; "
        "R._check_marker = lambda _: os.kill(os.getpid(), 9); from p2p.cli import main; main()"
    )
    options = ["--on", cluster.address, "--temp-dir", str(place.temp), "-o", output, "--overwrite", "-q"]
    done = subprocess.run([sys.executable, "-c", script, "run", "wordcount", path, *options], check=False)
    assert done.returncode == -signal.SIGKILL

    def found() -> dict[str, bytes]:
        return {name: data for name, data in s3.objects.items() if "/replaced/" in name}

    assert b"a\t1\n" in found().values()
    assert {name: data for name, data in found().items() if "_temporary" not in name} == old
    wordcount.run(path, on=cluster.on, temp_dir=place.temp, output=output, overwrite=True)
    assert found() == {"bkt/replaced/_SUCCESS": b"", "bkt/replaced/part-00000": b"a\t1\n"}
    place.await_ends(JVM_END_S)


@pytest.mark.slow
def test_tasks_run_in_the_drivers_directory(
    cluster: RunningCluster, place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(place.root)
    job = Job(lambda line: [(line, Path("in.txt").read_text())])
    assert place.run(job, place.lines("a"), on=cluster.on).pairs == [("a", "a\n")]


@pytest.mark.slow
@pytest.mark.usefixtures("dask_client")
def test_the_references_example_for_dask_prints_what_its_page_shows(
    cluster: RunningCluster, place: Place
) -> None:
    [example] = [one for one in EXAMPLES if one.needs == "dask"]
    script = place.root / "example.py"
    script.write_text(example.text.replace("dask://127.0.0.1:8786", cluster.address), "utf-8")
    shown = subprocess.check_output([sys.executable, script], cwd=place.root, text=True, timeout=120)
    assert shown == example.output


@pytest.mark.slow
def test_a_dask_worker_with_another_python_is_refused(
    dask_client: Any, place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    versions = {"workers": {"w": {"host": {"python": "3.99.0.final.0"}}}}
    monkeypatch.setattr(dask_client, "get_versions", lambda: versions)
    error = place.failure(wordcount, place.lines("a"), on=dask_client)
    assert isinstance(error, UsageError)
    assert "runs Python 3.99" in str(error)


@pytest.mark.slow
def test_a_dask_result_that_cannot_be_fetched_fails_its_attempt(
    dask_client: Any, place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    fetch = dask_client._gather

    async def lose(*arguments: Any, **options: Any) -> None:
        await fetch(*arguments, **options)
        raise OSError("lost on the way")

    monkeypatch.setattr(dask_client, "_gather", lose)
    assert "lost on the way" in str(place.failure(wordcount, place.lines("a"), on=dask_client))


@pytest.mark.slow
@pytest.mark.skipif(ENGINE != "spark", reason="concerns Spark only")
def test_a_killed_spark_worker_and_its_executor_only_cost_time(cluster: RunningCluster, place: Place) -> None:
    """It comes last, as nothing starts that worker again."""
    killed = place.root / "killed"

    def kill_machine_once() -> None:
        task.counters["tasks"] += 1
        if task.task_id == "reduce-00001" and not killed.exists():
            killed.touch()
            chain = [os.getppid()]
            while b"deploy.worker.Worker" not in Path(f"/proc/{chain[-1]}/cmdline").read_bytes():
                chain.append(int(Path(f"/proc/{chain[-1]}/stat").read_text().rpartition(")")[2].split()[1]))
            for pid in reversed(chain):
                os.kill(pid, signal.SIGKILL)
            signal.pause()

    (step,) = wordcount.steps.values()
    job = once(step.mapper, teardown=kill_machine_once, partitions=3)
    outcome = place.run(job, place.write("in", TEXT), split_bytes=600, on=cluster.on, workers=None)
    assert killed.exists()
    assert sorted(outcome.pairs) == sorted(COUNTS.items())
    assert outcome.counters == {"tasks": outcome.report["map_tasks"] + 3}


@pytest.mark.slow
def test_async_calls_are_dealt_to_one_task(on: Any) -> None:
    async def begun(row: int) -> tuple[int, int]:
        import asyncio

        await asyncio.sleep(0)
        return row, id(asyncio.get_running_loop())

    with rr.session(on=on) as session:
        rows, loops = zip(*rr.items(range(6)).map(begun, per_minute=1e6).collect(), strict=True)
    assert (rows, len(set(loops))) == (tuple(range(6)), 1)
    assert session.reports[-1]["map_tasks"] == 6 + 1 + 1


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(6))
def test_a_fault_leaves_the_answer_of_a_function_with_state(seed: int, on: Any, tmp_path: Path) -> None:
    program = Program.drawn(seed, ("exception", "two exceptions", "crash", "sample"))
    assert program.run(tmp_path, on=on) == program.expected(tmp_path), program
