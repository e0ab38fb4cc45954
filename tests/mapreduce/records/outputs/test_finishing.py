"""Staged parts are rewritten in the store, and a large output leaves the disk while its job runs."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import fsspec
import pytest

from mapreduce import Job
from mapreduce.engines.finishing_jobs import FinishingJobs
from mapreduce.engines.local.run import run
from mapreduce.errors import BadValue, EnvironmentFailed
from mapreduce.records.outputs import early_uploads, finishing
from mapreduce.records.outputs.destinations import destination_of
from mapreduce.records.outputs.part_writing import write_part
from mapreduce.records.outputs.remote_outputs import RemoteOutput
from mapreduce.records.outputs.staging import stage
from mapreduce.records.outputs.styles import Dialect, Style
from mapreduce.records.outputs.url_outputs import UrlStorage
from tests.mapreduce.extensions.backends.test_direct_parts import files_at

URL = "memory://finished"
PARQUET = Style("parquet")
CSV = Style(str(Dialect(True, True, True, ",")), "gzip")
ROWS = [{"a": 1}, {"a": None}, {"b": "x", "a": 1.5}]


@pytest.fixture(autouse=True)
def any_part_is_worth_a_job(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(finishing, "FEW_BYTES", 0)
    yield
    fsspec.filesystem("memory").store.clear()


def publish(output: str, style: Style, rows: list[Any], workers: Any = None) -> dict[str, bytes]:
    place = destination_of(output, style, overwrite=True, workers=workers)
    place.prepare()
    try:
        for part, row in enumerate(rows):
            with open(place.attempt_path(part, 1), "wb") as file:
                write_part(str(style), file, [(None, row)])
            if workers and (staging := place.staging()):
                place.adopt(part, 1, stage(UrlStorage(output), staging, file.name, f"staged-{part}"))
                Path(file.name).unlink()
            place.commit(part, 1)
        place.finish()
    except BaseException:
        place.abort()
        raise
    return files_at(output)


def inline(job: Job, inputs: Any, **options: Any) -> Any:
    return run(job, inputs, inline=True, **options)


@pytest.mark.slow
@pytest.mark.parametrize("style", [PARQUET, CSV], ids=str)
def test_of_repeated_rewrites_only_the_reported_one_is_published(
    style: Style, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(RemoteOutput, "fetch", lambda *_: pytest.fail("a part came to the publisher"))

    def with_a_late_copy(job: Job, inputs: Any, **options: Any) -> Any:
        winner = inline(job, inputs, **options)
        with monkeypatch.context() as patch:
            patch.setattr(finishing, "_rewrite_file", lambda *_: None)
            inline(job, inputs, **options).close()
        return winner

    expected = publish(str(tmp_path / "out"), style, ROWS)
    assert publish(URL, style, ROWS, FinishingJobs(with_a_late_copy, {"on_message": pytest.fail})) == expected


def test_the_publisher_rewrites_what_workers_cannot_and_says_so_once(tmp_path: Path) -> None:
    def refused(*_: Any, **__: Any) -> Any:
        raise EnvironmentFailed("Access Denied")

    told: list[str] = []
    expected = publish(str(tmp_path / "out"), CSV, ROWS)
    assert publish(URL, CSV, ROWS, FinishingJobs(refused, {"on_message": told.append})) == expected
    assert [line.endswith("through this machine (Access Denied)") for line in told] == [True]


def test_a_draft_that_arrives_cut_short_is_not_published(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(UrlStorage, "download", lambda _, name, path: Path(path).write_bytes(b"a\n"))
    with pytest.raises(EnvironmentFailed, match="cut short"):
        publish(URL, Style(CSV.format), ROWS, FinishingJobs(inline, {"on_message": str}))
    assert files_at(URL) == {}


def test_a_rewrite_that_outlives_its_output_leaves_no_file(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(finishing, "_rewrite_file", lambda *_: fsspec.filesystem("memory").store.clear())
    monkeypatch.setattr(RemoteOutput, "abort", RemoteOutput._let_go)
    with pytest.raises(EnvironmentFailed):
        publish(URL, CSV, ROWS, FinishingJobs(inline, {"on_message": str}))
    assert files_at(URL) == {}


@pytest.mark.parametrize("values", [[1, "a"], [2**60 + 1, 0.5]])
def test_values_without_a_common_type_leave_the_old_output(values: list[Any]) -> None:
    old = publish(URL, PARQUET, [0])
    with pytest.raises(BadValue):
        publish(URL, PARQUET, values, FinishingJobs(inline, {"on_message": pytest.fail}))
    assert files_at(URL) == old


@pytest.mark.parametrize("out_format", ["text", "parquet"])
def test_an_embedded_job_holds_few_parts_on_its_disk(
    out_format: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(early_uploads, "MAX_WAITING_BYTES", 1)
    waiting = []

    def mapper(line: str) -> Any:
        waiting.append(len(list(tmp_path.rglob("part-*"))))
        yield line, 0.5 if line == "c" else 1

    options: Any = {"lines": list("abcdef"), "split_bytes": 2, "out_format": out_format, "inline": True}
    Job(mapper).run(output=URL, temp_dir=tmp_path, **options)
    assert max(waiting) <= 1
    Job(mapper).run(output=tmp_path / "out", **options)
    assert files_at(URL) == files_at(str(tmp_path / "out"))


def test_parts_stay_here_if_their_early_upload_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    def refused_once(*_: Any) -> None:
        monkeypatch.setattr(UrlStorage, "upload", upload)
        raise PermissionError

    upload = UrlStorage.upload
    monkeypatch.setattr(UrlStorage, "upload", refused_once)
    monkeypatch.setattr(early_uploads, "MAX_WAITING_BYTES", 1)
    Job(lambda line: [(line, 1)]).run(lines=["a", "b"], split_bytes=2, output=URL, inline=True)
    assert files_at(URL) == {"_SUCCESS": b"", "part-00000": b"a\t1\n", "part-00001": b"b\t1\n"}
