"""What happens when a cluster is set up wrongly, repeats work or fails."""

from __future__ import annotations

import gzip
import json
import shutil
import signal
import sys
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from mapreduce import Job, task
from mapreduce.errors import EnvironmentFailed, UsageError
from mapreduce.examples.wordcount import job as wordcount
from mapreduce.extensions.backends import (
    backend,
    cluster_executor,
    cluster_worker,
    preparation,
    remote_calls,
    worker_state,
)
from mapreduce.extensions.backends.remote_calls import install_hint
from mapreduce.extensions.backends.store import Store
from mapreduce.packing.user_code.pickles import opened
from membership.features import RELEASE
from tests.mapreduce.conftest import COUNTS, TEXT, Place, once
from tests.mapreduce.extensions.backends.conftest import Threads
from tests.mapreduce.records.inputs.test_remote_kinds import bucket  # noqa: F401  # a fixture


@pytest.mark.parametrize("address", ["", "dask", "dask://", "flink://h:1", "dask://h:x", "h:1", "ray://h/x"])
def test_a_malformed_address_is_refused(address: str) -> None:
    with pytest.raises(UsageError, match="expected dask://HOST:PORT"):
        backend.resolve(address)


@pytest.mark.parametrize(
    ("engine", "module"), [("dask", "distributed"), ("ray", "ray"), ("spark", "pyspark")]
)
def test_a_missing_engine_names_its_extra(engine: str, module: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, module, None)
    with pytest.raises(UsageError, match=rf"{engine.title()} is not installed: pip install \w+$"):
        backend.resolve(f"{engine}://127.0.0.1:0")


def test_another_release_is_refused_with_the_install_command(
    place: Place, threads: Threads, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(remote_calls, "RELEASE", "9.9")
    assert str(place.failure(wordcount, place.lines("a"), on=threads)) == (
        f"Threads worker w0 has ringreduce {RELEASE}, not 9.9; {install_hint('9.9')}"
    )
    assert threads.labels == []


@pytest.mark.parametrize(
    ("origin", "argument"),
    [
        ({}, ""),
        ({"url": "file:///my%20clone"}, " '/my clone'"),
        (
            {"url": "https://git.example/r", "vcs_info": {"vcs": "git", "commit_id": "ab"}},
            " git+https://git.example/r@ab",
        ),
    ],
)
def test_the_install_command_names_where_the_driver_got_it(place: Place, origin: Any, argument: str) -> None:
    place.write("ringreduce-1.dist-info/RECORD", "a")
    place.write("ringreduce-1.dist-info/direct_url.json", json.dumps(origin))
    ending = f": pip install{argument}" if argument else "from the same source as here"
    assert install_hint("1", place.root).endswith(ending)


def test_the_install_command_names_a_checkout(tmp_path: Path) -> None:
    assert install_hint("1", tmp_path).endswith(f": pip install {tmp_path}")


def test_a_directory_that_a_worker_does_not_see_is_refused(
    place: Place, threads: Threads, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cluster_worker, "open_store", lambda root: Store(str(place.root / "elsewhere")))
    error = place.failure(wordcount, place.lines("a"), on=threads)
    assert (error.exit_code, threads.labels) == (2, [])
    assert "set --temp-dir" in str(error)


def test_a_url_that_a_worker_cannot_use_names_the_workers_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    facts = {"w": Mock(store_problem="Access Denied")}
    monkeypatch.setattr(preparation.remote_calls, "broadcast", lambda *_: facts)
    with pytest.raises(UsageError, match="start the workers with the store's keys"):
        preparation.check_workers(Mock(), Mock(root="s3://bucket/tmp"), {})


def test_locks_and_inline_are_refused_before_any_work(place: Place, threads: Threads) -> None:
    path = place.lines("a")
    assert "task.lock" in str(place.failure(Job(lambda line: task.lock(line)), path, on=threads))  # noqa: PLW0108
    assert "--inline" in str(place.failure(wordcount, path, on=threads, inline=True))
    assert threads.labels == []


def test_a_cluster_without_workers_is_given_up(
    place: Place, threads: Threads, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(preparation, "FIRST_WORKER_TIMEOUT_S", 0)
    threads.workers = {}
    error = place.failure(wordcount, place.lines("a"), on=threads)
    assert (error.exit_code, str(error)) == (3, "the Threads cluster has no workers")


@pytest.mark.slow
def test_inputs_that_workers_do_not_see_are_copied(
    place: Place, threads: Threads, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = place.write("a [b].txt.gz", gzip.compress(b"x\n"))
    monkeypatch.setattr(cluster_worker, "fingerprint", lambda path: None)
    threads.execute = lambda call: Path(path).unlink(missing_ok=True) or call()
    job = Job(lambda line: [(line, task.input_path)])
    assert place.run(job, path, on=threads, temp_dir=place.temp.as_uri()).pairs == [("x", path)]


@pytest.mark.slow
@pytest.mark.parametrize("url", ["zip://*.txt::in.zip", "file://{}/a/in.txt"])
def test_local_files_behind_urls_are_copied_too(
    place: Place, threads: Threads, monkeypatch: pytest.MonkeyPatch, url: str
) -> None:
    monkeypatch.chdir(place.root)
    paths = [place.write("a/in.txt", "x\n"), shutil.make_archive("in", "zip", "a")]
    monkeypatch.setattr(cluster_worker, "fingerprint", lambda path: None)
    threads.execute = lambda call: [Path(path).unlink(missing_ok=True) for path in paths] and call()
    assert place.run(wordcount, url.format(place.root), on=threads).pairs == [("x", 1)]


@pytest.mark.slow
def test_a_cluster_that_stops_answering_fails_the_job(
    place: Place, threads: Threads, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cluster_executor, "HEARTBEAT_INTERVAL_S", 0.01)
    threads.execute = lambda call: monkeypatch.setattr(threads, "cores", lambda: 1 // 0) or call()
    error = place.failure(once(lambda line: signal.pause()), place.lines("a"), on=threads)
    assert isinstance(error, backend.ClusterUnavailable)


@pytest.mark.slow
def test_shuffle_data_goes_through_s3_and_is_removed(place: Place, threads: Threads, bucket: Any) -> None:  # noqa: F811
    options = {"split_bytes": 900, "partitions": 2, "on": threads, "temp_dir": "s3://bkt/temp/"}
    job = wordcount.then(Job(lambda word, count: [(word, count)]))
    assert dict(place.run(job, place.write("in", TEXT), **options).pairs) == COUNTS
    assert any("/output-" in request for request in bucket.asked)
    assert list(bucket.objects) == ["bkt"]


@pytest.mark.slow
def test_a_call_that_runs_twice_writes_to_other_places(place: Place, threads: Threads) -> None:
    places = []

    def twice(call: Any) -> Any:
        answers = call(), call()
        for answer in answers:
            places.extend((done.path, *done.ranges.offsets) for done, _ in opened(answer).endings)
        return answers[0]

    threads.execute = twice
    outcome = place.run(wordcount, place.write("in", TEXT), split_bytes=900, partitions=2, on=threads)
    assert dict(outcome.pairs) == COUNTS
    assert len(set(places)) == len(places) > outcome.report["attempts"]


@pytest.mark.slow
def test_a_call_that_the_engine_gives_up_costs_one_attempt(place: Place, threads: Threads) -> None:
    threads.execute = lambda call: 1 // 0 if len(threads.labels) == 3 else call()
    outcome = place.run(wordcount, place.write("in", TEXT), split_bytes=300, on=threads)
    assert (dict(outcome.pairs), outcome.report["failed_attempts"]) == (COUNTS, 1)


@pytest.mark.slow
def test_short_tasks_share_calls(place: Place, threads: Threads, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cluster_executor, "TARGET_CALL_S", 1e6)
    monkeypatch.setattr(cluster_worker, "MAX_CALL_S", 1e6)
    assert place.run(wordcount, place.lines(*"a" * 200), split_bytes=2, on=threads).pairs == [("a", 200)]
    assert len(threads.labels) < 15


@pytest.mark.slow
def test_a_damaged_part_is_computed_again(place: Place, threads: Threads) -> None:
    def damage_first_part(call: Any) -> Any:
        answer = call()
        if len(threads.labels) == 2:
            Path(opened(answer).endings[0][0].path).write_bytes(b"a\t7\n")
        return answer

    threads.execute = damage_first_part
    assert place.run(wordcount, place.lines("a"), on=threads).pairs == [("a", 1)]


def test_a_changed_blob_is_not_opened(tmp_path: Path) -> None:
    store = Store(str(tmp_path))
    digest = store.add_blob(b"job")
    store.write(digest, b"other")
    with pytest.raises(EnvironmentFailed, match="damaged"):
        store.blob(digest)


@pytest.mark.slow
def test_tasks_end_when_the_driver_falls_silent(
    place: Place, threads: Threads, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cluster_executor, "HEARTBEAT_INTERVAL_S", 1e6)
    monkeypatch.setattr(worker_state, "DRIVER_TIMEOUT_S", 0.3)
    assert "heartbeat" in str(place.failure(once(lambda line: signal.pause()), place.lines("a"), on=threads))
