"""Workers write the output's parts; the driver only names the winners."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import fsspec
import pytest

from mapreduce import Job
from mapreduce.errors import TaskFailed, UsageError
from mapreduce.examples.wordcount import job as wordcount
from mapreduce.extensions.backends import backend, cluster_executor, cluster_worker, worker_state
from mapreduce.extensions.backends.store import Store, UrlStore
from mapreduce.records.outputs import finishing
from mapreduce.records.outputs.styles import Dialect
from tests.mapreduce.conftest import Place, once
from tests.mapreduce.extensions.backends.conftest import Threads
from tools.checks.engines.clusters import local_s3


@pytest.fixture(params=["directory", "url"])
def output(request: pytest.FixtureRequest, place: Place) -> Any:
    yield str(place.root / "out") if request.param == "directory" else f"memory://{place.mark}/out"
    fsspec.filesystem("memory").store.clear()


def files_at(output: str) -> dict[str, bytes]:
    system, path = fsspec.core.url_to_fs(output)
    return {name.removeprefix(f"{path}/"): system.cat_file(name) for name in system.find(path)}


def write(job: Job, place: Place, output: str, *lines: str, **options: Any) -> dict[str, bytes]:
    job.run(place.lines(*lines), output=output, overwrite=True, **place._options(options))
    return files_at(output)


@pytest.mark.slow
def test_only_the_winning_execution_becomes_visible_and_the_driver_reads_nothing(
    place: Place, threads: Threads, output: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    for store in (Store, UrlStore):
        monkeypatch.setattr(store, "move_out", lambda *_: pytest.fail("a part came to the driver"))
    said = place.root / "said"

    def thrice(call: Any) -> Any:
        return [said.write_text(word) and call() for word in ("early", "winner", "late")][1]

    threads.execute = thrice
    job = Job(lambda line: [(line, said.read_text())])
    assert write(job, place, output, "a", on=threads) == {"_SUCCESS": b"", "part-00000": b"a\twinner\n"}


@pytest.mark.slow
def test_an_old_output_outlives_a_job_that_fails_after_some_parts(
    place: Place, threads: Threads, output: str
) -> None:
    old = write(wordcount, place, output, "old", inline=True)
    with pytest.raises(TaskFailed):
        write(once(lambda line: [(int(line), 1)]), place, output, "1", "x", split_bytes=2, on=threads)
    assert files_at(output) == old


@pytest.mark.slow
def test_the_driver_writes_what_a_worker_cannot(
    place: Place, threads: Threads, output: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    probe = cluster_worker.why_not_writable
    monkeypatch.setattr(
        cluster_worker, "why_not_writable", lambda staging: probe(staging._replace(token="other"))
    )
    assert write(wordcount, place, output, "a", on=threads) == {"_SUCCESS": b"", "part-00000": b"a\t1\n"}
    (line,) = place.messages
    assert "the output of 2 B of input passes through this machine" in line
    assert "(it does not find the test file there); to avoid that, " in line


@pytest.mark.parametrize(("options", "remedy"), [({"keep": "k"}, "without keep")])
def test_a_detour_is_announced_before_any_task(
    place: Place, threads: Threads, options: Any, remedy: str
) -> None:
    def stop(line: str) -> None:
        raise UsageError(line)

    options |= {"output": f"memory://{place.mark}", "keep_in": place.root / "kept", "on_message": stop}
    with pytest.raises(UsageError, match=f"passes through this machine.*to avoid that.*{remedy}"):
        wordcount.run(place.lines("a"), on=threads, **options)
    assert threads.labels == []


@pytest.mark.slow
@pytest.mark.parametrize("style", ["text+by-key", "objects+in-folders"])
def test_files_by_key_and_in_folders_take_no_detour_to_a_url(
    place: Place, threads: Threads, style: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(finishing, "FEW_BYTES", 0)
    output = f"dir://out::file://{place.root}"  # other processes do not see memory://
    job = Job(lambda line: [(f"k={line[0]}", line)])
    options: Any = {"split_bytes": 3, "out_format": style}
    expected = write(job, place, output, "a1", "b2", "a3", inline=True, **options)
    assert write(job, place, output, "a1", "b2", "a3", on=threads, **options) == expected
    assert place.messages == []


@pytest.mark.slow
def test_workers_upload_if_it_is_unknown_whether_tasks_can(
    place: Place, threads: Threads, output: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cluster_executor, "is_shared_url", bool)
    monkeypatch.setattr(cluster_worker, "probe_in_task", lambda _: None)
    written = write(wordcount, place, output, "a", on=threads, env={"NAME": "value"})
    assert (written["part-00000"], place.messages) == (b"a\t1\n", [])


@pytest.mark.slow
def test_a_finished_job_is_published_although_its_cluster_is_gone(
    place: Place, threads: Threads, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(finishing, "FEW_BYTES", 0)
    monkeypatch.setattr(threads, "close", threads.pool.shutdown)
    job = Job(lambda line: [(None, {line: 1})])
    options: Any = {"split_bytes": 2, "out_format": str(Dialect(True, True, True, ","))}
    written = write(job, place, f"memory://{place.mark}", "a", "b", on=threads, **options)
    fsspec.filesystem("memory").store.clear()
    assert written["part-00001"] == b"a,b\n,1\n"
    assert "pass through this machine" in place.messages[-1]


@pytest.fixture
def bucket(monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """A URL that the workers' own credentials cannot write."""
    s3fs = pytest.importorskip("s3fs")
    monkeypatch.setattr(cluster_worker, "why_not_writable", lambda _: "no credentials")
    s3fs.S3FileSystem.clear_instance_cache()
    with local_s3():
        yield "s3://bkt/out"
    s3fs.S3FileSystem.clear_instance_cache()


@pytest.mark.slow
def test_tasks_upload_with_the_variables_of_their_job(
    place: Place, threads: Threads, bucket: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Store, "move_out", lambda *_: pytest.fail("a part came to the driver"))
    written = write(wordcount, place, bucket, "a", on=threads, env=["AWS_ENDPOINT_URL"])
    assert (written, place.messages) == ({"_SUCCESS": b"", "part-00000": b"a\t1\n"}, [])


@pytest.mark.slow
def test_a_detour_tells_the_error_and_what_to_send_but_no_value(
    place: Place, threads: Threads, bucket: str
) -> None:
    written = write(wordcount, place, bucket, "a", on=threads, env={"AWS_PROFILE": "a-secret-value"})
    assert written["part-00000"] == b"a\t1\n"
    (line,) = place.messages
    assert "ProfileNotFound" in line
    assert "AWS_SECRET_ACCESS_KEY" in line
    assert "a-secret-value" not in line


@pytest.mark.slow
@pytest.mark.parametrize("style", [{"out_format": "parquet"}, {"by_key": True}, {"compress": "gzip"}])
def test_styles_keep_their_bytes(place: Place, threads: Threads, output: str, style: Any) -> None:
    job = Job(lambda line: [(line, {"i": 1, "f": 1.5}[line])] if line != "-" else [])
    for lines in ("ii", "i-f"):  # parts of one schema, and of several
        expected = write(job, place, str(place.root / "here"), *lines, split_bytes=2, inline=True, **style)
        assert write(job, place, output, *lines, split_bytes=2, on=threads, **style) == expected


def test_a_host_that_was_not_asked_reads_no_other_file(
    place: Place, threads: Threads, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = place.lines("a")

    def on_a_new_host(call: Any) -> Any:
        monkeypatch.setattr(socket, "gethostname", lambda: "late")
        monkeypatch.setattr(worker_state, "fingerprint", lambda path: (0,))
        return call()

    threads.execute = on_a_new_host
    assert f"{Path(path)} is missing or another file here" in str(place.failure(wordcount, path, on=threads))


def test_spark_connect_is_refused_by_name() -> None:
    remote = type("SparkSession", (), {"__module__": "pyspark.sql.connect.session"})()
    for on in (remote, "sc://127.0.0.1:1"):
        with pytest.raises(UsageError, match="Spark Connect session has no access to executors"):
            backend.resolve(on)
