"""An output below a URL: sent whole with `_SUCCESS` last, or removed again."""

from __future__ import annotations

import ftplib
import os
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import fsspec
import pytest
from fsspec.implementations.memory import MemoryFileSystem

from mapreduce import Job, Pairs
from mapreduce.errors import EnvironmentFailed, OutputError
from mapreduce.records.outputs.destinations import destination_of
from mapreduce.records.outputs.publishing import OutputDirectory
from mapreduce.records.outputs.styles import Style
from mapreduce.records.outputs.url_outputs import UrlDirectory

URL = "memory://store/out"


@pytest.fixture
def store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    """An empty store in memory; parts wait in `tmp_path`."""
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr("tempfile.tempdir", None)
    system = fsspec.filesystem("memory")
    system.store.clear()
    yield system
    system.store.clear()
    assert list(tmp_path.glob("ringreduce-*/run-*")) == []


def write(place: UrlDirectory) -> None:
    place.check()
    place.prepare()
    for part, attempt in ((0, 1), (0, 2), (1, 1)):
        Path(place.attempt_path(part, attempt)).write_text(f"{part} by {attempt}")
    assert [place.commit(0, 2), place.commit(0, 1), place.commit(1, 1)] == [True, False, True]


def test_parts_arrive_first_and_success_last(store: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    seen: list[set[str]] = []
    pipe = MemoryFileSystem.pipe_file

    def piped(self: Any, path: str, value: bytes, **options: Any) -> Any:
        seen.append(set(store.store))
        return pipe(self, path, value, **options)

    monkeypatch.setattr(MemoryFileSystem, "pipe_file", piped)
    place = UrlDirectory(URL, ending=".gz")
    write(place)
    place.finish()
    assert {path: data.getvalue() for path, data in store.store.items()} == {
        "/store/out/part-00000.gz": b"0 by 2",
        "/store/out/part-00001.gz": b"1 by 1",
        "/store/out/_SUCCESS": b"",
    }
    assert seen[-1] == {"/store/out/_temporary", "/store/out/part-00000.gz", "/store/out/part-00001.gz"}


@pytest.mark.parametrize("sends", [0, 1, 2])
def test_a_store_that_fails_half_way_keeps_nothing(
    store: Any, monkeypatch: pytest.MonkeyPatch, sends: int
) -> None:
    put = MemoryFileSystem.put_file
    left = [sends]

    def failing(self: Any, *arguments: Any, **options: Any) -> Any:
        if not left[0]:
            raise RuntimeError("slow\ndown")
        left[0] -= 1
        return put(self, *arguments, **options)

    place = UrlDirectory(URL)
    write(place)
    with monkeypatch.context() as patched:
        patched.setattr(MemoryFileSystem, "put_file", failing)
        patched.setattr(MemoryFileSystem, "rm_file", MemoryFileSystem.rm_file)
        if sends == 2:
            place.finish()
        else:
            with pytest.raises(
                EnvironmentFailed, match="store/out: cannot be written: RuntimeError: slow down"
            ):
                place.finish()
    place.abort()
    assert [path for path in store.store if sends < 2] == []


def test_what_lies_there_is_refused_before_any_work(store: Any) -> None:
    store.pipe("/store/out/old", b"")
    with pytest.raises(OutputError, match="is not empty"):
        UrlDirectory(URL).check()
    with pytest.raises(OutputError, match="is a file"):
        UrlDirectory(URL + "/old").check()


def test_of_two_jobs_with_one_url_the_second_is_refused(store: Any) -> None:
    first = UrlDirectory(URL)
    first.prepare()
    with pytest.raises(OutputError, match="another job writes here"):
        UrlDirectory(URL).prepare()
    first.abort()
    assert not store.store


@pytest.mark.parametrize(
    ("url", "reason"),
    [
        ("nosuch://x", "nosuch"),
        ("zip://out::/nowhere.zip", "cannot be written to"),
        ("dask://x", "needs another package"),
    ],
)
def test_a_url_that_takes_nothing_is_refused_in_a_line(url: str, reason: str, monkeypatch) -> None:
    monkeypatch.setitem(sys.modules, "dask", None)  # also where it is installed
    with pytest.raises(OutputError, match=reason) as refused:
        UrlDirectory(url).prepare()
    assert "\n" not in str(refused.value)


def test_a_password_is_not_shown(store: Any) -> None:
    with pytest.raises(OutputError) as refused:
        UrlDirectory("nosuch://me:secret@host/x").check()
    assert "secret" not in str(refused.value)


def test_a_url_of_this_machine_is_a_directory(tmp_path: Path) -> None:
    assert isinstance(destination_of(f"file://{tmp_path}/out", Style()), OutputDirectory)


def test_ring_files_need_a_swarm() -> None:
    with pytest.raises(OutputError, match="ring:out: an output on the ring needs peers"):
        destination_of("ring:out", Style())


def count(line: str) -> Iterator[tuple[str, int]]:
    for word in line.split():
        yield word, 1


def test_a_job_writes_there_what_it_writes_to_a_directory(store: Any, tmp_path: Path) -> None:
    job = Job(mapper=count, reducer=lambda word, ones: [(word, sum(ones))])
    for by_key in (False, True):
        where = tmp_path / f"out-{by_key}"
        for output in (where, f"{URL}-{by_key}"):
            job.run(lines=["a b a", "B"], inline=True, partitions=2, output=output, by_key=by_key)
        there = {
            os.path.basename(path): data.getvalue()
            for path, data in store.store.items()
            if path.startswith(f"/store/out-{by_key}/")
        }
        assert there == {path.name: path.read_bytes() for path in where.iterdir()}
    again = Job(mapper=lambda key, value: [(key, value)], reader=Pairs())
    assert dict(again.run(f"{URL}-False", inline=True)) == {"a": 2, "b": 1, "B": 1}


@pytest.mark.slow
def test_a_job_that_fails_leaves_nothing_there(store: Any) -> None:
    job = Job(mapper=lambda line: [(line, 1j)])
    with pytest.raises(Exception, match="cannot be"):
        job.run(lines=["a"], inline=True, output=URL)
    assert not store.store


def test_overwrite_tells_a_missing_file_on_ftp_from_a_missing_right(
    store: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    def delete(self: Any, path: str) -> None:
        if self.store.pop(path, None) is None:
            raise ftplib.error_perm(reply)

    monkeypatch.setattr(MemoryFileSystem, "rm_file", delete)
    reply = "550 No such file or directory."
    write(place := UrlDirectory(URL, overwrite=True))
    place.finish()
    assert store.exists(f"{URL}/_SUCCESS")
    reply = "550 Not enough privileges."
    with pytest.raises(OutputError, match=reply):
        UrlDirectory(URL, overwrite=True).prepare()
