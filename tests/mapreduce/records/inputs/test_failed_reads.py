"""A sound file is never called damaged, whatever happens on its way here."""

from __future__ import annotations

import bz2
import gzip
import io
import lzma
import os
import tarfile
import zipfile
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any, BinaryIO

import fsspec
import pytest
import ringreduce as rr
import zstandard

from mapreduce.errors import EnvironmentFailed, InputError
from mapreduce.plan import Split
from mapreduce.records.inputs import retries
from mapreduce.records.inputs.running_split import reading_split
from mapreduce.records.readers.file_checks import damage_in
from tests.mapreduce.web_server import Web, web_server

LINES = [Random(number).randbytes(1000).hex() for number in range(150)]
TEXT = "".join(f"{line}\n" for line in LINES).encode()


class Link:
    """Serves one file as `link://`. The read with the number `fails_at` raises `error`, or gives nothing."""

    data = b""
    reads = 0
    fails_at = 0
    error: Exception | None = None


@pytest.fixture
def link(monkeypatch: pytest.MonkeyPatch) -> Link:
    link = Link()

    class File(io.BytesIO):
        is_lost = False

        def read(self, size: int | None = -1) -> bytes:
            link.reads += 1
            self.is_lost |= link.reads == link.fails_at
            if self.is_lost and link.error:
                raise link.error
            return b"" if self.is_lost else super().read(size)

    class System(fsspec.AbstractFileSystem):
        protocol = "link"

        def info(self, path: str, **_: Any) -> dict[str, Any]:
            return {"name": path, "size": len(link.data), "type": "file"}

        def _open(self, *_: Any, **__: Any) -> File:
            return File(link.data)

    fsspec.register_implementation("link", System, clobber=True)
    monkeypatch.setattr(retries.time, "sleep", lambda _: None)
    # An attempt in this process leaves it set, and archives would then be read from a copy there.
    monkeypatch.setattr(rr.task, "_directory", "")
    return link


def zipped() -> bytes:
    with zipfile.ZipFile(file := io.BytesIO(), "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("a.txt", TEXT)
    return file.getvalue()


def tarred() -> bytes:
    member = tarfile.TarInfo("a.txt")
    member.size = len(TEXT)
    with tarfile.open(fileobj=(file := io.BytesIO()), mode="w") as archive:
        archive.addfile(member, io.BytesIO(TEXT))
    return file.getvalue()


def parquet(table: Any = None, **options: Any) -> bytes:
    table = table or pytest.importorskip("pyarrow").table({"line": LINES})
    pytest.importorskip("pyarrow.parquet").write_table(table, file := io.BytesIO(), **options)
    return file.getvalue()


def crawl() -> bytes:
    pytest.importorskip("warcio")
    head = "WARC/1.0\r\nWARC-Type: metadata\r\nContent-Length: 2000\r\n\r\n"
    return "".join(f"{head}{line}\r\n\r\n" for line in LINES).encode()


FILES: dict[str, tuple[Callable[[], bytes], Callable[[], Any]]] = {
    "zip://a.txt::{}/a.zip": (zipped, rr.Text),
    "tar://a.txt::{}/a.tar": (tarred, rr.Text),
    "tar://a.txt::{}/a.tgz": (lambda: gzip.compress(tarred()), rr.Text),
    "{}/a.gz": (lambda: gzip.compress(TEXT), rr.Text),
    "{}/a.bz2": (lambda: bz2.compress(TEXT), rr.Text),
    "{}/a.xz": (lambda: lzma.compress(TEXT, preset=0), rr.Text),
    "{}/a.zst": (lambda: zstandard.compress(TEXT), rr.Text),
    "{}/a.json": (lambda: repr(LINES).replace("'", '"').encode(), rr.Json),
    "{}/a.bin": (lambda: TEXT, lambda: rr.FixedLength(2001)),
    "{}/a.parquet": (parquet, rr.Parquet),
    "{}/a.warc": (crawl, rr.Warc),
}


def count(reader: Any, url: str) -> int:
    return sum(len(batch.records) for batch in reader.batches(Split(url, url), 1 << 20))


def each_read_failing(link: Link, form: str) -> Iterator[tuple[Any, str]]:
    make, reader = FILES[form]
    link.data = make()
    url = form.format("link:/")
    assert count(reader(), url) == len(LINES)
    for number in range(1, link.reads + 1):
        link.reads, link.fails_at = 0, number
        yield reader(), url


@pytest.mark.slow
@pytest.mark.parametrize("form", FILES)
def test_any_read_that_fails_for_good_is_reported_as_that(link: Link, form: str) -> None:
    link.error = OSError("the store gave up")
    for reader, url in each_read_failing(link, form):
        with pytest.raises(EnvironmentFailed, match="the store gave up"):
            count(reader, url)


@pytest.mark.slow
@pytest.mark.parametrize("form", FILES)
def test_any_read_that_loses_its_connection_is_retried(link: Link, form: str) -> None:
    link.error = ConnectionResetError()
    for reader, url in each_read_failing(link, form):
        assert count(reader, url) == len(LINES)


@pytest.mark.slow
@pytest.mark.parametrize("form", FILES)
def test_a_lost_connection_that_looks_like_the_end_is_retried(link: Link, form: str) -> None:
    for reader, url in each_read_failing(link, form):
        planned_bytes = len(TEXT if "::" in url else link.data)
        with reading_split(Split(url, url, version=f"{planned_bytes}  ")):
            assert count(reader, url) == len(LINES)


def decoded_lines(file: BinaryIO) -> Iterator[str]:
    with io.TextIOWrapper(file, "utf-8") as text:  # it closes the file
        yield from text


WAYS_TO_READ = [iter, decoded_lines, lambda file: [file.read()]]


@pytest.mark.parametrize("lines_of", WAYS_TO_READ)
@pytest.mark.parametrize(("name", "pack"), [("a.txt", bytes), ("a.gz", gzip.compress)])
def test_a_reader_cannot_catch_a_failed_read(link: Link, lines_of: Any, name: str, pack: Any) -> None:
    @rr.reader
    def lenient(file: BinaryIO) -> Iterator[bytes]:
        with suppress(Exception):
            yield from lines_of(file)

    link.data, link.error, link.fails_at = pack(TEXT), OSError("the store gave up"), 2
    with pytest.raises(EnvironmentFailed, match="the store gave up"):
        count(lenient, f"link://{name}")


@pytest.mark.parametrize("lines_of", WAYS_TO_READ)
def test_a_reader_cannot_catch_the_failure_of_a_disk(tmp_path: Path, lines_of: Any) -> None:
    @rr.reader
    def lenient(file: BinaryIO) -> Iterator[bytes]:
        with open(file.name, "ab") as unreadable:
            os.dup2(unreadable.fileno(), file.fileno())
        with suppress(Exception):
            yield from lines_of(file)

    (tmp_path / "a.txt").write_bytes(TEXT)
    with pytest.raises(EnvironmentFailed, match="cannot be read"):
        count(lenient, str(tmp_path / "a.txt"))


@pytest.mark.parametrize("form", FILES)
def test_a_download_without_a_length_that_is_cut_off_is_no_damage(form: str) -> None:
    make, reader = FILES[form]
    data = make()
    with web_server(Web({form.partition("{}")[2]: data}, ranges=False, has_length=False)) as web:
        url = form.format(web.url)
        assert count(reader(), url) == len(LINES)
        for sound_answers in range(2):
            web.cuts = [len(data)] * sound_answers + [100_000]
            with suppress(EnvironmentFailed):
                assert damage_in(Split(url, url), reader()) is None


def test_a_file_that_always_ends_early_is_damaged() -> None:
    with web_server(Web({"/a.gz": gzip.compress(TEXT)[:-99]}, ranges=False, has_length=False)) as web:
        assert damage_in(Split(f"{web.url}/a.gz", "a.gz"), rr.Text())


@pytest.mark.parametrize("store_schema", [True, False])
def test_parquet_that_only_arrow_refuses_is_no_damage(tmp_path: Path, store_schema: bool) -> None:
    pa = pytest.importorskip("pyarrow")
    maps = pa.array([[(1, 2)]], pa.map_(pa.int64(), pa.int64()))
    data = parquet(pa.table({"map": maps}), store_schema=store_schema)
    path = tmp_path / "a.parquet"
    path.write_bytes(data.replace(b"%\x00\x18\x03key", b"%\x02\x18\x03key"))  # the key becomes optional
    assert damage_in(Split(str(path), path.name), rr.Parquet()) is None
    with pytest.raises(InputError, match="without that feature"):
        count(rr.Parquet(), str(path))


@pytest.mark.parametrize("first", ['{"n": 0,', '{"n":', '{"n": 0},', "[INFO] started", '{"n": "cut'])
def test_a_bad_first_line_of_json_costs_only_that_line(tmp_path: Path, first: str) -> None:
    path = tmp_path / "a.json"
    path.write_text(first + '\n{"n": 1}\n{"n": 2}\n')
    assert damage_in(Split(str(path), path.name), rr.Json()) is None
    with rr.session(inline=True, skip_damaged_files=True, on_bad_record="skip:1"):
        assert rr.read_json(path).collect() == [{"n": 1}, {"n": 2}]
