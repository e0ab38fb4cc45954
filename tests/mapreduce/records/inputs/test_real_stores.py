"""One suite for S3, GCS and Azure, against servers that others wrote.

`python -m tools.checks.stores` runs it.
"""

from __future__ import annotations

import gzip
import os
import random
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import fsspec
import pytest

from mapreduce import Job, Parquet, WholeFile, task
from mapreduce.errors import JobError, OutputError
from mapreduce.extensions.backends.store import open_store
from mapreduce.records.inputs.remote_encoded import decoded_copy
from mapreduce.records.inputs.split_planning import expand
from mapreduce.records.inputs.store_connection import file_system
from tools.checks.stores.servers import ACCOUNT, STORES_VARIABLE

STORES = os.environ.get(STORES_VARIABLE, "")
TEXT = b"".join(b"w %d\n" % (number * 7919 % 100_003) for number in range(100_000))
LINES = TEXT.decode().splitlines()

pytestmark = pytest.mark.skipif(not STORES, reason="needs servers: python -m tools.checks.stores")


class Bucket:
    """A new bucket.  Objects are written with the service's own requests, so that keys stay literal."""

    def __init__(self, store: str) -> None:
        self.store, self.name = store, f"b{os.urandom(6).hex()}"
        self.url = {
            "s3": f"s3://{self.name}",
            "gcs": f"gs://{self.name}",
            "azure": f"abfss://{self.name}@{ACCOUNT}.dfs.core.windows.net",
        }[store]
        self.system = file_system(self.url)[0]
        self.system.mkdir(self.name)

    def put(self, key: str, data: bytes, encoding: str = "") -> None:
        if self.store == "s3":
            more = {"ContentEncoding": encoding} if encoding else {}
            self.system.call_s3("put_object", Bucket=self.name, Key=key, Body=data, **more)
        elif self.store == "gcs":
            from fsspec.asyn import sync
            from gcsfs.core import simple_upload

            fixed = {"content_encoding": encoding} if encoding else None
            sync(self.system.loop, simple_upload, self.system, self.name, key, data, fixed_key_metadata=fixed)
        else:
            from azure.storage.blob import BlobClient, ContentSettings

            text = os.environ["AZURE_STORAGE_CONNECTION_STRING"]
            with BlobClient.from_connection_string(text, self.name, key) as blob:
                settings = ContentSettings(content_encoding=encoding or None)
                blob.upload_blob(data, overwrite=True, content_settings=settings)

    def fill(self, *keys: str) -> None:
        for key in keys:
            self.put(key, key.encode())

    def keys(self, below: str = "") -> list[str]:
        self.system.invalidate_cache()
        return [name.partition("/")[2] for name in self.system.find(f"{self.name}/{below}")]

    def lines(self, pattern: str, **options: Any) -> list[str]:
        job = Job(lambda line: [(line, 1)])
        return [line for line, _ in job.run(f"{self.url}/{pattern}", **{"inline": True, **options})]


@pytest.fixture(params=STORES.split(","))
def bucket(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Bucket:
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    return Bucket(request.param)


@pytest.mark.parametrize("inline", [True, False])
def test_splits_give_each_line_once(bucket: Bucket, inline: bool) -> None:
    bucket.put("logs/a.txt", TEXT)
    bucket.put("logs/b.txt.gz", gzip.compress(TEXT))
    bucket.put("logs/empty.txt", b"")
    assert bucket.lines("logs/", split_bytes=200_000, inline=inline) == LINES * 2


def test_parquet_is_read_by_row_groups(bucket: Bucket) -> None:
    import pyarrow as pa
    import pyarrow.parquet as pq

    pq.write_table(pa.table({"line": LINES}), "t.parquet", row_group_size=20_000)
    bucket.put("table/t.parquet", Path("t.parquet").read_bytes())
    job = Job(lambda row: [(row["line"], 1)], reader=Parquet())
    assert [line for line, _ in job.run(f"{bucket.url}/table", split_bytes=200_000, inline=True)] == LINES


@pytest.mark.parametrize("key", ["a.txt", "a.txt.gz"])
def test_an_encoded_object_is_read_whole(bucket: Bucket, key: str) -> None:
    bucket.put(f"logs/{key}", gzip.compress(TEXT), "gzip")
    assert bucket.lines(f"logs/{key}", split_bytes=50_000) == LINES
    assert bucket.lines("logs/*", split_bytes=50_000) == LINES


def test_an_encoded_object_may_be_composed_of_several(bucket: Bucket) -> None:
    bucket.put("composed", gzip.compress(TEXT[:1000]) + gzip.compress(TEXT[1000:]), "gzip")
    assert bucket.lines("composed") == LINES


def test_an_encoded_object_that_was_stored_incomplete_is_an_error(bucket: Bucket) -> None:
    bucket.put("cut", gzip.compress(TEXT)[:-1000], "gzip")
    with pytest.raises(JobError):
        bucket.lines("cut")


@pytest.mark.skipif("gcs" not in STORES, reason="needs gcsfs")
def test_the_client_of_gcs_does_not_unpack_a_reply_that_names_its_encoding() -> None:
    """GCS sends this header, and its emulator does not."""
    stored = gzip.compress(TEXT)[:-1000]

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.send_header("Content-Encoding", "gzip")
            self.send_header("Content-Length", str(len(stored)))
            self.end_headers()
            self.wfile.write(stored)

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        system = fsspec.filesystem("gs", token="anon", endpoint_url=f"http://127.0.0.1:{server.server_port}")
        info = {"contentEncoding": "gzip", "size": len(stored)}
        try:
            with pytest.raises(JobError), decoded_copy(system, "box/cut", info, "cut") as content:
                content.read()
        finally:
            server.shutdown()


def test_an_encoded_object_may_be_longer_than_one_request(bucket: Bucket) -> None:
    data = random.Random(1).randbytes(34 << 20)  # Azure's client asks for 32 MiB first
    stored = gzip.compress(data, 0)
    bucket.put("large", stored, "gzip")
    job = Job(lambda content: [(len(content), content[-8:])], reader=WholeFile())
    expected = stored if bucket.store == "s3" else data
    assert list(job.run(f"{bucket.url}/large", inline=True)) == [(len(expected), expected[-8:])]


def test_a_character_set_as_the_encoding_is_ignored(bucket: Bucket) -> None:
    bucket.put("a.txt", TEXT, "utf-8")
    assert bucket.lines("a.txt", split_bytes=300_000) == LINES


@pytest.mark.parametrize("pattern", ["logs", "logs/", "logs/*", "l*/*.txt", "**/a.txt", "*"])
def test_a_found_file_has_the_users_url(bucket: Bucket, pattern: str) -> None:
    bucket.fill("logs/a.txt")
    assert [source.path for source in expand([f"{bucket.url}/{pattern}"])] == [f"{bucket.url}/logs/a.txt"]


@pytest.mark.parametrize(
    ("pattern", "expected"),
    [
        ("a/*", "a/x a/x/y a/xz"),
        ("a/x*", "a/x a/x/y a/xz"),
        ("a/", "a/x a/x/y a/xz"),
        ("a/x", "a/x"),
        ("a/x/", "a/x/y"),
        ("a/**", "a/x a/x/y a/xz"),
        ("a/*/y", "a/x/y"),
        ("b/", "b//w.txt b/c/v.txt b/z.txt"),
        ("b/*", "b//w.txt b/c/v.txt b/z.txt"),
        ("b/**/*.txt", "b//w.txt b/c/v.txt b/z.txt"),
        ("b/*/*.txt", "b//w.txt b/c/v.txt"),
        ("b/*.txt", "b/z.txt"),
        ("?/[y-z].txt", "b/z.txt"),
    ],
)
def test_patterns_match_keys_literally(bucket: Bucket, pattern: str, expected: str) -> None:
    bucket.fill("a/x/y", "a/x", "a/xz", "ab", "b/z.txt", "b//w.txt", "b/c/v.txt")
    assert bucket.lines(pattern) == expected.split()


@pytest.mark.parametrize("name", ["a b", "a[1]", "a*", "a?b", "a#b", "a%20b", "a+b", "ä", "a=1&b", "a::b"])
def test_odd_names_are_read_as_they_are(bucket: Bucket, name: str) -> None:
    keys = [f"d/{name}.txt", f"d/{name}/in.txt", "d/a1.txt"]
    bucket.fill(*keys)
    assert bucket.lines("d/") == bucket.lines("d/*") == sorted(keys)


def test_markers_of_directories_are_no_files(bucket: Bucket) -> None:
    for marker in ("d/", "d/e/", "d/empty/"):
        bucket.put(marker, b"")
    bucket.fill("d/e/a")
    for pattern in ("d", "d/", "d/*", "d/**", "d/*/a"):
        assert [source.path for source in expand([f"{bucket.url}/{pattern}"])] == [f"{bucket.url}/d/e/a"]


@pytest.mark.parametrize("new", [TEXT.replace(b"w", b"n"), TEXT * 2, b"short"], ids=["same", "long", "short"])
def test_an_object_that_is_replaced_during_a_job_fails_it(bucket: Bucket, new: bytes) -> None:
    bucket.put("a.txt", TEXT)

    def mapper(line: str) -> Iterator[tuple[str, int]]:
        if line == LINES[0]:
            bucket.put("a.txt", new)
        yield line[0], 1

    with pytest.raises(JobError, match="has changed on its server"):
        Job(mapper).run(f"{bucket.url}/a.txt", split_bytes=200_000, inline=True)


def test_a_small_object_that_grows_after_the_listing_is_not_cut_short(bucket: Bucket) -> None:
    bucket.fill("d/a", "d/b")

    def mapper(line: str) -> Iterator[tuple[str, int]]:
        bucket.put("d/b", b"a longer text")
        yield task.input_path, 1

    with pytest.raises(JobError, match="has changed on its server"):
        Job(mapper).run(f"{bucket.url}/d/*", inline=True)


@pytest.mark.parametrize("has_marker", [False, True])
def test_an_output_is_published_refused_and_replaced(bucket: Bucket, has_marker: bool) -> None:
    job = Job(lambda word: [(word, 1)], lambda word, ones: [(word, sum(ones))])
    output = f"{bucket.url}/d/o[1]"
    job.run(lines=["a", "b", "a"], output=output, partitions=3, inline=True)
    assert bucket.keys() == ["d/o[1]/_SUCCESS", *(f"d/o[1]/part-0000{number}" for number in range(3))]
    assert sorted(bucket.lines("d/o[1]/")) == ["a\t2", "b\t1"]
    if has_marker:
        bucket.put("d/o[1]/", b"")
    with pytest.raises(OutputError, match="is not empty"):
        job.run(lines=["c"], output=output, inline=True)
    job.run(lines=["c"], output=output, partitions=1, overwrite=True, inline=True)
    assert bucket.keys()[has_marker:] == ["d/o[1]/_SUCCESS", "d/o[1]/part-00000"]
    assert bucket.lines("d/o[1]") == ["c\t1"]


@pytest.mark.parametrize("folder", ["tmp", "t[m]p"])
def test_a_temporary_directory_is_removed_alone(bucket: Bucket, folder: str) -> None:
    bucket.fill("tmp/other", "tmp/run-2/a")
    store = open_store(f"{bucket.url}/{folder}/run")
    store.write("manifest", b"x")
    assert store.read("manifest") == b"x"
    store.destroy()
    assert bucket.keys() == ["tmp/other", "tmp/run-2/a"]
