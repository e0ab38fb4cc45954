"""What jobs rely on in servers: globs, versions, retries, and how much is downloaded."""

from __future__ import annotations

import io
import random
import tarfile
import zipfile
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path

import pytest

from mapreduce import Job, Text
from mapreduce.errors import InputError
from mapreduce.plan import Split
from mapreduce.records.inputs import read_ahead, retries
from mapreduce.records.inputs.read_ahead import ReadAhead
from mapreduce.records.inputs.running_split import reading_split
from mapreduce.records.inputs.split_planning import expand, plan_splits
from p2p.client.sending.inputs import _stored
from tests.mapreduce.records.inputs.s3_server import Store
from tests.mapreduce.records.inputs.test_remote_kinds import bucket as bucket  # noqa: PLC0414 - a fixture
from tests.mapreduce.web_server import Web, web_server

pytestmark = pytest.mark.slow

LOGS = ["2020-01/a", "2020-01/_temporary/x", "2020-02/deep/b", "2020-03.txt", "2021-01/c", "_temporary/y"]
MATCHES = {
    "logs/2020-*": ["2020-01/a", "2020-02/deep/b", "2020-03.txt"],
    "logs/2020-0[12]": ["2020-01/a", "2020-02/deep/b"],
    "logs/*/": ["2020-01/a", "2020-02/deep/b", "2021-01/c"],
    "logs/*/deep": ["2020-02/deep/b"],
    "logs/**/de*": ["2020-02/deep/b"],
    "l*/202?-01": ["2020-01/a", "2021-01/c"],
}


@pytest.fixture(autouse=True)
def no_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retries.time, "sleep", lambda _: None)
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", "1")  # botocore's own retries would really sleep


def splits_of(url: str, split_bytes: int = 1 << 30) -> list[Split]:
    return plan_splits(expand([url]), Text(), split_bytes)


def read(splits: list[Split]) -> list[str]:
    lines: list[str] = []
    for split in splits:
        with reading_split(split):
            lines += [line for batch in Text().batches(split, 256 << 10) for line in batch.records]
    return lines


def write_archives(directory: Path, files: dict[str, bytes]) -> None:
    with zipfile.ZipFile(directory / "a.zip", "w") as zipped, tarfile.open(directory / "a.tar", "w") as tar:
        for name, data in files.items():
            zipped.writestr(name, data)
            member = tarfile.TarInfo(name)
            member.size = len(data)
            tar.addfile(member, io.BytesIO(data))


def test_directories_that_a_glob_matches_are_read_once(bucket: Store, tmp_path: Path) -> None:
    files = {f"logs/{name}": name.encode() for name in LOGS}
    bucket.objects.update({f"bkt/{name}": data for name, data in files.items()})
    write_archives(tmp_path, files)
    for url in ("s3://bkt/{}", f"zip://{{}}::{tmp_path}/a.zip", f"tar://{{}}::{tmp_path}/a.tar"):
        for pattern, names in MATCHES.items():
            assert read(splits_of(url.format(pattern))) == names, url.format(pattern)


def test_an_empty_object_does_not_hide_the_directory_of_its_name(bucket: Store) -> None:
    bucket.objects.update({"bkt/data": b"", "bkt/data/a": b"a", "bkt/both": b"file", "bkt/both/b": b"b"})
    for name in ("data/", "data", "d*", "*a", "*a/a"):
        assert read(splits_of(f"s3://bkt/{name}")) == ["a"], name
    assert read(splits_of("s3://bkt/both/")) == ["b"]
    assert read(splits_of("s3://bkt/both")) == ["file"]


def test_a_listing_that_fails_is_retried_or_reported_but_never_skipped(bucket: Store) -> None:
    bucket.objects.update({"bkt/logs/x/a": b"a", "bkt/logs/y/a": b"b"})
    bucket.failures["prefix=logs/y/"] = (2, 503, "ServiceUnavailable")
    assert read(splits_of("s3://bkt/logs/*/*")) == ["a", "b"]
    bucket.failures["prefix=logs/y/"] = (99, 403, "AccessDenied")
    with pytest.raises(InputError, match="no permission"):
        splits_of("s3://bkt/logs/*/*")


def test_keys_with_two_colons_and_hadoops_old_protocol_are_read(bucket: Store) -> None:
    bucket.objects["bkt/logs/a::b.txt"] = b"a"
    for url in ("s3://bkt/logs/a::b.txt", "s3://bkt/logs", "s3n://bkt/logs/*"):
        assert read(splits_of(url)) == ["a"]


def test_a_refusal_names_the_stores_error_and_what_to_check(bucket: Store) -> None:
    bucket.objects["bkt/a"] = b"a"
    bucket.failures["GET /bkt/a"] = (99, 403, "InvalidAccessKeyId")
    with pytest.raises(InputError, match=r"no permission .*InvalidAccessKeyId.* check the keys"):
        read(splits_of("s3://bkt/a"))


def test_an_archived_object_is_called_so(bucket: Store) -> None:
    bucket.objects["bkt/a"] = b"a"
    bucket.failures["GET /bkt/a"] = (99, 403, "InvalidObjectState")
    with pytest.raises(InputError, match=r"archived .* restore it"):
        read(splits_of("s3://bkt/a"))


@pytest.mark.parametrize("new", [b"new\n" * 100, b"new\n", b"old\n" * 200])
def test_a_file_that_is_replaced_between_tasks_is_an_error(bucket: Store, new: bytes) -> None:
    with web_server(Web()) as web:
        for url, held, key in (("s3://bkt/a", bucket.objects, "bkt/a"), (f"{web.url}/a", web.files, "/a")):
            held[key] = b"old\n" * 100
            first, *others = splits_of(url, 100)
            assert set(read([first])) == {"old"}
            held[key] = new
            for split in (*others, first):
                with pytest.raises(InputError, match="has changed on its server"):
                    read([split])
            assert read(splits_of(url, 100)) == new.decode().split()


@pytest.mark.parametrize(
    ("planned", "later", "is_same"),
    [("2020", "2020", True), ("2020", "2021", False), ("2999", "2999", False), ("1970", "1970", False)],
)
def test_mirrors_may_differ_in_etags_if_size_and_a_settled_date_agree(
    planned: str, later: str, is_same: bool
) -> None:
    def headers(tag: str, year: str) -> dict[str, str]:
        return {"ETag": tag, "Last-Modified": f"Wed, 01 Jan {year} 00:00:00 GMT"}

    with web_server(Web(files={"/a": b"a\n" * 100}, headers=headers('"one"', planned))) as web:
        splits = splits_of(f"{web.url}/a", 50)
        web.headers = headers('"two"', later)
        with nullcontext() if is_same else pytest.raises(InputError, match="has changed"):
            assert read(splits) == ["a"] * 100


def test_a_url_is_copied_to_the_ring_only_in_its_planned_version() -> None:
    with web_server(Web(files={"/a": b"old\n"})) as web:
        (source,) = expand([f"{web.url}/a"])
        with _stored(source) as copy:
            copy.seek(0)
            assert copy.read() == b"old\n"
        web.files["/a"] = b"new\n"
        with pytest.raises(InputError, match="has changed"), _stored(source):
            pass


def test_an_archive_that_is_replaced_after_planning_is_an_error(tmp_path: Path) -> None:
    write_archives(tmp_path, {"a": b"old"})
    splits = splits_of(f"zip://*::{tmp_path}/a.zip")
    write_archives(tmp_path, {"a": b"new"})
    with pytest.raises(InputError, match="has changed"):
        read(splits)


def test_a_job_fails_if_its_input_is_replaced(bucket: Store) -> None:
    def mapper(line: str) -> Iterator[tuple[str, int]]:
        bucket.objects["bkt/a"] = b"new\n" * 100
        yield line, 1

    bucket.objects["bkt/a"] = b"old\n" * 100
    with pytest.raises(InputError, match="has changed on its server"):
        Job(mapper=mapper).run("s3://bkt/a", inline=True, split_bytes=100)


@pytest.mark.parametrize("split_bytes", [100_000, 1 << 30])
def test_little_more_than_the_file_is_downloaded(bucket: Store, split_bytes: int) -> None:
    data = bucket.objects["bkt/a"] = b"".join(b"%099d\n" % number for number in range(10_000))
    assert read(splits_of("s3://bkt/a", split_bytes)) == data.decode().split()
    assert bucket.sent_bytes < 1.1 * len(data)


@pytest.mark.parametrize("chunked", [False, True])
def test_a_task_asks_a_web_server_for_its_split_only(chunked: bool) -> None:
    data = b"".join(b"%d %s\n" % (number, b"x" * (number % 7) ** 5) for number in range(400))
    with web_server(Web(files={"/a": data}, chunked=chunked)) as web:
        assert read(splits_of(f"{web.url}/a", 200_000)) == data.decode().splitlines()
    ranges = [str(asked).removeprefix("bytes=").split("-") for _, asked in web.asked]
    assert sum(min(int(last) + 1, len(data)) - int(first) for first, last in ranges) < 1.15 * len(data)


def test_alternating_between_columns_downloads_nothing_twice() -> None:
    fetched: list[int] = []
    reader = ReadAhead(8 << 20, None)
    for offset in range(0, 1 << 20, 64 << 10):
        for column in range(8):
            reader.read(
                (column << 20) + offset, 64 << 10, lambda _, size: fetched.append(size) or bytes(size)
            )
    assert sum(fetched) == 8 << 20
    assert len(fetched) <= 24


def test_any_reads_give_the_files_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    sizes = {"MARGIN_BYTES": 3, "FIRST_REQUEST_BYTES": 9, "KEPT_BYTES": 99, "MAX_HEAD_BYTES": 20}
    for name, size in sizes.items():
        monkeypatch.setattr(read_ahead, name, size)
    chance = random.Random(1)
    data = chance.randbytes(500)
    reader, position = ReadAhead(len(data), Split("a", "a", 200, 300)), 0
    for _ in range(3_000):
        position = chance.choice([position, position, chance.randrange(510), 0])
        found = reader.read(position, chance.randint(1, 40), lambda at, size: data[at : at + size])
        assert found == data[position : position + max(1, len(found))]
        position += len(found)


def copy_lines(source: str, output: str) -> None:
    Job(mapper=lambda line: [(line, 1)]).run(source, inline=True, split_bytes=2, output=output)


def test_a_job_outlasts_a_busy_store(bucket: Store) -> None:
    bucket.objects["bkt/a"] = b"a\nb\n"
    for request in (
        "HEAD /bkt/a",
        "GET /bkt/a",
        "prefix=out",
        "PUT /bkt/out/part-00001",
        "/_SUCCESS",
        "DELETE",
    ):
        bucket.failures[request] = (1, 503, "ServiceUnavailable")
    copy_lines("s3://bkt/a", "s3://bkt/out")
    written = {name: data for name, data in bucket.objects.items() if name.startswith("bkt/out")}
    assert written == {
        "bkt/out/part-00000": b"a\t1\n",
        "bkt/out/part-00001": b"b\t1\n",
        "bkt/out/_SUCCESS": b"",
    }


def test_an_output_needs_no_right_to_delete(bucket: Store) -> None:
    bucket.objects["bkt/a"] = b"a\n"
    bucket.failures["DELETE"] = (99, 403, "AccessDenied")
    copy_lines("s3://bkt/a", "s3://bkt/out")
    assert "bkt/out/_SUCCESS" in bucket.objects
    assert read(splits_of("s3://bkt/out")) == ["a\t1"]
