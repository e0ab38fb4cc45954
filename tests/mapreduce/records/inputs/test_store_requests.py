"""How many requests a store gets, and how long it is waited for."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from mapreduce.context import task
from mapreduce.errors import EnvironmentFailed, InputError
from mapreduce.extensions.backends.store import UrlStore
from mapreduce.records.inputs import retries, store_connection
from mapreduce.records.inputs.remarks import Remarks
from mapreduce.records.inputs.split_planning import expand
from mapreduce.records.inputs.store_connection import Connection
from mapreduce.records.outputs.url_outputs import UrlStorage
from mapreduce.records.readers.lake_tables import live_files
from mapreduce.system.warning_lines import forget_warnings
from tests.mapreduce.records.inputs.s3_server import Store
from tests.mapreduce.records.inputs.test_object_stores import read, splits_of
from tests.mapreduce.records.inputs.test_remote_kinds import bucket as bucket  # noqa: PLC0414 - a fixture

BUSY = (2, 503, "ServiceUnavailable")


class EndpointConnectionError(Exception):
    """Named like botocore's."""


class BusyError(Exception):
    status = 503


@pytest.fixture(autouse=True)
def pauses(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    slept: list[float] = []
    monkeypatch.setattr(retries, "time", SimpleNamespace(sleep=slept.append, monotonic=lambda: sum(slept)))
    monkeypatch.setattr(store_connection, "_answering_servers", set())
    monkeypatch.setattr(task, "_directory", "")  # a test that runs an attempt in this process leaves it set
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", "1")  # botocore's own retries would really sleep
    forget_warnings()
    return slept


@pytest.mark.slow
def test_a_listed_small_file_takes_one_request(bucket: Store) -> None:
    bucket.objects |= {"bkt/small/a": b"a", "bkt/small/b": b"b"}
    splits = splits_of("s3://bkt/small/")
    Connection("s3://bkt").system.invalidate_cache()  # as in a task's process
    bucket.asked.clear()
    assert (read(splits), bucket.asked) == (["a", "b"], ["GET /bkt/small/a", "GET /bkt/small/b"])


@pytest.mark.slow
@pytest.mark.parametrize("new", [b"new", b"", b"o", b"older"])
def test_a_change_after_the_listing_shows_in_the_reply(bucket: Store, new: bytes) -> None:
    bucket.objects["bkt/changing"] = b"old"
    splits = splits_of("s3://bkt/changing")
    bucket.objects["bkt/changing"] = new
    with pytest.raises(InputError, match="has changed"):
        read(splits)


@pytest.mark.slow
def test_a_shuffle_outlasts_a_busy_store(bucket: Store, tmp_path: Path) -> None:
    (tmp_path / "run").write_bytes(b"0123456789")
    store = UrlStore("s3://bkt/tmp")
    bucket.failures = {"PUT": BUSY, "GET /bkt/tmp/run": BUSY, "list-type": BUSY}
    store.upload(str(tmp_path / "run"), store.path("run"), 2, 8)
    with open(tmp_path / "copy", "wb") as copy:
        store.download(store.path("run"), 1, 4, copy)
    store.destroy()
    assert ((tmp_path / "copy").read_bytes(), list(bucket.objects)) == (b"345", ["bkt"])


@pytest.mark.slow
def test_a_busy_store_does_not_make_a_delta_table_plain_parquet(bucket: Store) -> None:
    bucket.objects |= {"bkt/t/a.parquet": b"x", "bkt/t/_delta_log/0.json": b"x"}
    files = expand(["s3://bkt/t/a.parquet"])
    bucket.failures = {"_delta_log": (1000, *BUSY[1:])}
    with pytest.raises(EnvironmentFailed):
        live_files(files, [], Remarks(), print)


@pytest.mark.parametrize(("has_answered", "least_s", "most_s"), [(False, 0, 3), (True, 60, 90)])
def test_only_a_store_that_has_answered_is_waited_for(
    pauses: list[float], has_answered: bool, least_s: int, most_s: int
) -> None:
    def connect(_system: Any) -> None:
        raise EndpointConnectionError

    if has_answered:
        Connection("memory://box/in").request(id)
    with pytest.raises(EndpointConnectionError):
        Connection("memory://box/out").request(connect)
    assert least_s < sum(pauses) <= most_s


def test_a_wait_includes_the_clients_own_retries_and_is_told_once(
    pauses: list[float], capsys: pytest.CaptureFixture[str]
) -> None:
    def ask(_system: Any) -> None:
        pauses.append(10.0)
        raise BusyError

    with pytest.raises(BusyError):
        Connection("memory://name:secret@box/in").request(ask)
    assert 60 < sum(pauses) <= 100
    assert capsys.readouterr().err.count("memory://box is busy (HTTP 503)") == 1


def test_a_shuffle_keeps_the_connection_that_replaced_a_broken_one(
    pauses: list[float], monkeypatch: pytest.MonkeyPatch
) -> None:
    def broken(_path: str) -> bytes:
        raise ConnectionResetError

    def connect(_url: str, *, fresh: bool) -> tuple[Any, str]:
        cat_file = str.encode if fresh else broken
        return SimpleNamespace(protocol="ftp", async_impl=False, invalidate_cache=list, cat_file=cat_file), ""

    monkeypatch.setattr(store_connection, "file_system", connect)
    store = UrlStore("memory://tmp")
    assert (store.read("a"), store.read("b"), len(pauses)) == (b"/a", b"/b", 1)


@pytest.mark.parametrize(
    ("error", "tries"),
    [(TimeoutError, 2), (BusyError, 2), (ConnectionResetError, 6), (retries.RetriesExhausted, 1)],
)
def test_silence_counts_in_full_but_a_transfer_that_breaks_does_not(
    pauses: list[float], error: type[Exception], tries: int
) -> None:
    def ask() -> None:
        pauses.append(45.0)
        raise error

    with pytest.raises(error):
        retries.with_retries(ask)
    assert pauses.count(45.0) == tries


def test_an_upload_that_has_used_up_its_time_is_not_begun_again(monkeypatch: pytest.MonkeyPatch) -> None:
    begun = []

    def put_file(*arguments: Any) -> None:
        begun.append(arguments)
        raise retries.RetriesExhausted

    monkeypatch.setattr("fsspec.implementations.memory.MemoryFileSystem.put_file", put_file)
    with pytest.raises(retries.RetriesExhausted):
        UrlStorage("memory://silent").upload({"part": __file__})
    assert len(begun) == 1
