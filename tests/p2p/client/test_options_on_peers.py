"""The same options give the same pairs and files on real peers as on this machine."""

from __future__ import annotations

import gzip
import json
import time
from pathlib import Path
from typing import Any

import pytest
from ringreduce import Job, LocalSwarm, TotalOrder, task

from mapreduce.errors import InputError, TaskFailed, UsageError

pytestmark = pytest.mark.slow

COUNT = Job(lambda line: [(int(line) % 7, 1)], lambda key, ones: [(key, sum(ones))])
SORT = Job(lambda line: [(-int(line), 1)], lambda key, ones: [(key, sum(ones))], partitioner=TotalOrder())


@pytest.fixture(scope="module")
def swarm(shared_ring: LocalSwarm) -> LocalSwarm:
    return shared_ring


@pytest.fixture
def numbers(tmp_path: Path) -> Path:
    (tmp_path / "in").mkdir()
    for file in range(3):
        (tmp_path / "in" / f"{file}.txt").write_text("".join(f"{100 * file + n}\n" for n in range(20)))
    return tmp_path / "in"


def files_in(directory: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in directory.iterdir() if path.name != "_SUCCESS"}


def test_a_limit_counts_across_files_and_splits(swarm: LocalSwarm, numbers: Path) -> None:
    options: dict[str, Any] = {"limit": 33, "split_bytes": 16, "partitions": 3}
    swarm.put(numbers, "numbers")
    for job in (COUNT, SORT):
        here = list(job.run(numbers, inline=True, **options))
        assert sum(count for _, count in here) == 33
        assert list(job.run(numbers, on=swarm, **options)) == here
        assert list(swarm.submit(job, "ring:numbers/", **options).result()) == here
    assert dict(COUNT.run(records=[7, 14, 1], limit=2, on=swarm)) == {0: 2}


def test_empty_parts_give_no_pairs(swarm: LocalSwarm) -> None:
    assert list(COUNT.run(lines=["1"], partitions=5, on=swarm)) == [(1, 1)]


@pytest.mark.parametrize("style", [{"out_format": "csv", "compress": "gzip"}, {"by_key": True}])
def test_outputs_have_the_same_bytes(swarm: LocalSwarm, numbers: Path, tmp_path: Path, style: Any) -> None:
    COUNT.run(numbers, output=tmp_path / "here", inline=True, **style)
    result = COUNT.run(numbers, output=tmp_path / "run", on=swarm, **style)
    swarm.submit(COUNT, numbers, output=tmp_path / "submit", **style).wait()
    assert result.output == str(tmp_path / "run")
    assert files_in(tmp_path / "run") == files_in(tmp_path / "submit") == files_in(tmp_path / "here")


def test_a_result_is_iterated_and_compressed_whatever_it_was_submitted_for(
    swarm: LocalSwarm, numbers: Path, tmp_path: Path
) -> None:
    pairs = list(COUNT.run(numbers, inline=True))
    for out_format in ("", "jsonl", "msgpack"):
        result = swarm.submit(COUNT, numbers, out_format=out_format).result()
        assert list(result) == pairs
        result.save(tmp_path / "plain", overwrite=True)
        result.save(tmp_path / "packed", overwrite=True, compress="gzip")
        packed = (tmp_path / "packed" / "part-00000.gz").read_bytes()
        assert gzip.decompress(packed) == (tmp_path / "plain" / "part-00000").read_bytes()
    result = swarm.submit(COUNT, numbers, out_format="jsonl", compress="zstd", partitions=9).result()
    assert sorted(result) == pairs
    with pytest.raises(UsageError, match="cannot be changed to gzip"):
        result.save(tmp_path / "other", compress="gzip")


def test_reports_bad_records_and_prints_come_back(swarm: LocalSwarm, tmp_path: Path) -> None:
    told: list[str] = []
    job = Job(lambda line: print("saw", line) or [(int(line), 1)])
    files = {"report": tmp_path / "report.json", "bad_records": tmp_path / "bad.txt"}
    for on in (None, swarm):
        result = job.run(lines=["1", "x"], on=on, on_bad_record="skip:1", on_message=told.append, **files)
        assert list(result) == [(1, 1)]
        assert result.trace().summary.state == "COMMITTED"
        assert result.report()["job_id"] in result.report_html()
        assert json.loads(files["report"].read_text())["counters"] == result.counters == {"bad_records": 1}
        assert "'x'" in files["bad_records"].read_text()
        assert "saw x" in "\n".join(told)
        told.clear()
        for path in files.values():
            path.unlink()


def test_a_failed_job_writes_its_page_and_no_output(swarm: LocalSwarm, tmp_path: Path) -> None:
    with pytest.raises(TaskFailed, match="ValueError"):
        COUNT.run(lines=["x"], on=swarm, output=tmp_path / "out", report=tmp_path / "job.html")
    assert [path.name for path in tmp_path.iterdir()] == ["job.html"]
    assert "in &lt;lambda&gt;" in (tmp_path / "job.html").read_text()


def test_what_a_task_says_it_does_reaches_the_progress(swarm: LocalSwarm, tmp_path: Path) -> None:
    seen = tmp_path / "seen"

    def mapper(line: str) -> None:
        task.status("asking the geocoder")
        while not seen.exists():
            time.sleep(0.02)

    def on_progress(progress: Any) -> None:
        if progress.status == "asking the geocoder":
            seen.touch()

    Job(mapper, name="Wörter zählen").run(lines=["a"], on=swarm, on_progress=on_progress, max_runtime_s=60)


def test_an_output_that_nobody_waits_for_gives_a_warning(swarm: LocalSwarm, tmp_path: Path) -> None:
    told: list[str] = []
    swarm.submit(COUNT, lines=["1"], output=tmp_path / "out", on_message=told.append).close()
    assert f"{tmp_path / 'out'} not written" in told[-1]


def test_relative_paths_mean_the_directory_of_the_submission(
    swarm: LocalSwarm, numbers: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    handle = swarm.submit(COUNT, lines=["1"], output="out", report="job.json", bad_records="bad.txt")
    monkeypatch.chdir(numbers)
    assert handle.result().output == str(tmp_path / "out")
    assert {path.name for path in tmp_path.iterdir()} == {"in", "out", "job.json", "bad.txt"}
    assert len(list(numbers.iterdir())) == 3


def test_the_address_of_a_peer_as_engine_is_pointed_to_swarm() -> None:
    with pytest.raises(UsageError, match=r"ringreduce submit.*on=Swarm"):
        COUNT.run(lines=["1"], on="127.0.0.1:7700")


def test_submit_prints_warnings_about_inputs(swarm: LocalSwarm, numbers: Path, capsys: Any) -> None:
    (numbers / ".sent.txt").write_text("1\n")
    swarm.submit(COUNT, numbers).wait()
    assert ".sent.txt" in capsys.readouterr().err


def test_submit_refuses_a_name_with_an_underscore_until_it_is_decided(
    swarm: LocalSwarm, numbers: Path
) -> None:
    (numbers / "_sent.txt").write_text("1\n")
    with pytest.raises(InputError, match=r"_sent\.txt begins with an underscore"):
        swarm.submit(COUNT, numbers)
    read, skipped = (swarm.submit(COUNT, numbers, underscores=way).result() for way in ("read", "skip"))
    assert read.report()["input_bytes"] == skipped.report()["input_bytes"] + 2


def test_the_limits_of_a_second_job_hold_for_its_steps_alone(swarm: LocalSwarm) -> None:
    first = Job(lambda line: time.sleep(0.3) or [(line, 1)])
    chain = first.then(Job(lambda key, value: time.sleep(60), task_timeout_s=0.2, max_attempts=1))
    for on in (None, swarm):
        with pytest.raises(TaskFailed, match=r"step 'main-2', .* attempt 1 of 1 .* longer than 0.2 s"):
            chain.run(lines=["a"], on=on)


def test_a_result_as_input_is_pointed_to_records(swarm: LocalSwarm) -> None:
    result: Any = COUNT.run(lines=["1", "8"], on=swarm)
    swap = Job(lambda key, count: [(count, key)])
    with pytest.raises(TypeError, match="pass records=result"):
        swap.run(result)
    assert list(swap.run(records=result, inline=True)) == [(2, 1)]
