"""Tasks on real peers upload their parts, and the result is still there for every way of fetching it."""

from __future__ import annotations

import io
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import ringreduce as rr
from ringreduce import Job, LocalSwarm

from mapreduce.errors import EnvironmentFailed, TaskFailed
from mapreduce.records.outputs.staging import is_task_folder
from p2p.client.resubmitting import resubmission
from p2p.client.resubmitting.rules import Loss
from p2p.client.results import ResultGone
from tests.mapreduce.records.inputs.s3_server import Store, s3_server
from tests.mapreduce.records.inputs.test_remote_kinds import bucket as bucket  # noqa: PLC0414 - a fixture
from tests.p2p.client.test_direct_outputs import COUNT, LINES, expected

pytestmark = pytest.mark.slow

URL = "s3://bkt/out"
SECRET = "not-for-any-log"


@pytest.fixture(scope="module")
def ring() -> Iterator[LocalSwarm]:
    """A peer that has no keys of its own."""
    with pytest.MonkeyPatch.context() as patch, s3_server(Store()) as empty:
        for name in [name for name in os.environ if name.startswith("AWS_")]:
            patch.delenv(name)
        patch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        patch.setenv("AWS_SHARED_CREDENTIALS_FILE", os.devnull)
        patch.setenv("AWS_CONFIG_FILE", os.devnull)
        patch.setenv("AWS_ENDPOINT_URL", empty.url)
        with LocalSwarm(peers=1, slots=1) as peers:
            yield peers


def keys(bucket: Store) -> dict[str, str]:
    return {"AWS_ENDPOINT_URL": bucket.url, "AWS_ACCESS_KEY_ID": SECRET, "AWS_SECRET_ACCESS_KEY": SECRET}


def stored(bucket: Store) -> dict[str, bytes]:
    return {name.removeprefix("bkt/out/"): data for name, data in bucket.objects.items() if name != "bkt"}


def saved(result: Any, directory: Path) -> dict[str, bytes]:
    result.save(directory, overwrite=True)
    return {path.name: path.read_bytes() for path in directory.iterdir()}


def test_another_client_reads_and_publishes_a_result(ring: LocalSwarm, bucket: Store, tmp_path: Path) -> None:
    options: dict[str, Any] = {"partitions": 9, "out_format": "jsonl"}
    right = expected(tmp_path / "right", **options)
    with ring.submit(COUNT, lines=LINES, output=URL, env=keys(bucket), url_only=True, **options) as submitter:
        handle = ring.job(submitter.id)
    result = handle.result()
    assert all(is_task_folder(name.partition("/")[0]) for name in stored(bucket))
    assert result.report()["output_bytes"] == sum(map(len, right.values()))
    assert saved(result, tmp_path / "before") == right
    row = max(handle.client.parts(handle.id), key=lambda row: row.size_bytes)
    with pytest.raises(ResultGone):  # no peer holds an uploaded part
        handle.client.read_part(handle.id, row)

    bucket.asked.clear()
    result.save(URL)
    assert stored(bucket) == right
    assert not [line for line in bucket.asked if line.startswith("GET") and row.digest.hex() in line]
    assert sum(count for _, count in result) == len(LINES)
    result.save(URL, overwrite=True)
    assert stored(bucket) == saved(result, tmp_path / "after") == right

    bucket.objects[f"bkt/out/part-{row.part:05d}"] = b"x" * row.size_bytes
    with pytest.raises(EnvironmentFailed, match="has since been replaced"):
        result.write_to(io.BytesIO())


def test_by_default_a_result_outlives_its_output_and_needs_no_store(
    ring: LocalSwarm, bucket: Store, tmp_path: Path
) -> None:
    right = expected(tmp_path / "right")
    handle = ring.submit(COUNT, lines=LINES, output=URL, env=keys(bucket))
    handle.wait()
    assert stored(bucket) == right
    for name in right:
        del bucket.objects[f"bkt/out/{name}"]
    bucket.asked.clear()
    result = ring.job(handle.id).result()
    assert saved(result, tmp_path / "again") == right
    result.write_to(io.BytesIO())
    assert not bucket.asked
    result.save(URL)
    assert stored(bucket) == right


@pytest.mark.parametrize("url_only", [False, True])
@pytest.mark.parametrize("verb", ["write_parquet", "write_csv"])
def test_parts_that_publishing_has_rewritten_are_fetched_again(
    ring: LocalSwarm,
    bucket: Store,
    tmp_path: Path,
    verb: str,
    url_only: bool,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    pytest.importorskip("pyarrow")
    monkeypatch.setenv("RINGREDUCE_KEEP_RESULTS", "1")
    (tmp_path / "in").write_text("0\n1\n2\n")
    with rr.session(on=ring, env=keys(bucket), split_bytes=2, url_only=url_only):
        rows = rr.read(tmp_path / "in").filter(lambda line: line != "0").map(lambda line: {"a": 1, line: 2})
        getattr(rows, verb)(URL)
    job = next(row.job for row in ring.jobs() if ring.job(row.job).status().task_folder)
    assert saved(ring.job(job).result(), tmp_path / "again") == stored(bucket)


def test_a_failed_job_leaves_the_old_output_and_shows_no_key(ring: LocalSwarm, bucket: Store) -> None:
    def leak(line: str) -> Iterator[tuple[str, int]]:
        print(os.environ["AWS_SECRET_ACCESS_KEY"])
        yield line, int(line.replace("3", os.environ["AWS_SECRET_ACCESS_KEY"]))

    old = {"_SUCCESS": b"", "part-00000": b"1\n2\n3\n"}
    bucket.objects |= {f"bkt/out/{name}": data for name, data in old.items()}
    handle = ring.submit(Job(leak), URL, output=URL, overwrite=True, env=keys(bucket), split_bytes=2)
    with pytest.raises(TaskFailed) as failure:
        handle.result()
    assert stored(bucket) == old
    shown = failure.value, handle.status(), handle.logs(), handle.report(), handle.trace(), ring.history()
    assert SECRET not in repr(shown)


def test_a_job_replaces_its_input_and_a_slow_upload_is_not_timed(ring: LocalSwarm, bucket: Store) -> None:
    bucket.objects |= {"bkt/out/_SUCCESS": b"", "bkt/out/part-00000": b"a\n"}
    bucket.failures["/00000."] = (12, 503, "SlowDown")
    job = Job(lambda line: [(line, 1)], task_timeout_s=5, max_attempts=1)
    job.run(URL, output=URL, overwrite=True, env=keys(bucket), on=ring)
    assert stored(bucket) == {"_SUCCESS": b"", "part-00000": b"a\t1\n"}


def test_a_detour_is_announced_at_submission(ring: LocalSwarm, bucket: Store, tmp_path: Path) -> None:
    bucket.objects["bkt/in"] = "\n".join(LINES).encode()
    told: list[str] = []
    handle = ring.submit(COUNT, "s3://bkt/in", output=URL, env=["AWS_ENDPOINT_URL"], on_message=told.append)
    detours = [line for line in told if "passes through this machine" in line]
    assert len(detours) == 2
    for words in ("139 B", "NoCredentialsError", "--env AWS_SECRET_ACCESS_KEY"):
        assert all(words in line for line in detours)
    handle.wait()
    del bucket.objects["bkt/in"]
    assert stored(bucket) == expected(tmp_path)


def test_a_stores_error_is_shown_without_the_key(ring: LocalSwarm, bucket: Store) -> None:
    bucket.failures["/test-"] = (99, 403, f"Unknown-{SECRET}")
    told: list[str] = []
    ring.submit(COUNT, lines=LINES, output=URL, env=keys(bucket), on_message=told.append).wait()
    assert "Unknown-***" in str(told)
    assert SECRET not in str(told)


def test_a_successor_shares_no_file_with_the_lost_job(
    ring: LocalSwarm, bucket: Store, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folders = []

    def lose_the_first(_self: object, _client: object, view: Any) -> None:
        if view.state.is_final:
            folders.append(view.task_folder)
            if len(folders) == 1:
                raise resubmission._Lost(Loss.QUORUM)

    monkeypatch.setattr(resubmission.Resubmission, "_check_for_loss", lose_the_first)
    COUNT.run(lines=LINES, output=URL, env=keys(bucket), on=ring)
    assert (len(set(folders)), stored(bucket)) == (2, expected(tmp_path))


def test_kept_parts_and_files_by_key_reach_the_url(ring: LocalSwarm, bucket: Store, tmp_path: Path) -> None:
    def detours(**options: Any) -> str:
        told: list[str] = []
        COUNT.run(
            lines=LINES,
            output=URL,
            overwrite=True,
            env=keys(bucket),
            on=ring,
            on_message=told.append,
            **options,
        )
        assert stored(bucket) == expected(tmp_path, by_key="by_key" in options)
        return " ".join(line for line in told if "through this machine" in line)

    assert not detours(keep="uploads")
    assert "reused parts" in detours(keep="uploads")
    assert not detours(by_key=True)


def test_named_files_are_announced_as_a_detour(ring: LocalSwarm, bucket: Store) -> None:
    told: list[str] = []
    with rr.session(on=ring, on_message=told.append):
        rr.read(__file__).limit(1).map(lambda _: ("a.txt", b"a")).write_files(URL)
    assert "passes through this machine" in told[0]
    assert stored(bucket)["a.txt"] == b"a"
