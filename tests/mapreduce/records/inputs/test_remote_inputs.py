"""Inputs on servers: web servers of all manners, and file systems of fsspec."""

from __future__ import annotations

import base64
import errno
import gzip
import io
import os
import socket
import threading
import warnings
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import ClassVar

import pytest

from mapreduce import Text
from mapreduce.errors import EnvironmentFailed, InputError
from mapreduce.records.inputs import retries, store_connection
from mapreduce.records.inputs.names import shown
from mapreduce.records.inputs.remarks import Remarks
from mapreduce.records.inputs.remote import why_unreachable
from mapreduce.records.inputs.split_planning import InputSource, expand, plan_splits
from mapreduce.records.inputs.store_connection import file_system
from mapreduce.records.inputs.streams import open_source
from mapreduce.records.inputs.web import _request
from tests.mapreduce.web_server import Web, web_server

LINES = [f"line {number} {'x' * (number % 50)}" for number in range(30_000)]
TEXT = "".join(f"{line}\n" for line in LINES).encode()


@pytest.fixture
def slept(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """How long was waited between requests, without waiting."""
    pauses: list[float] = []
    monkeypatch.setattr(retries.time, "sleep", pauses.append)
    return pauses


@pytest.fixture
def web(slept: list[float]) -> Iterator[Web]:
    with web_server(
        Web(files={"/a.txt": TEXT, "/a.txt.gz": gzip.compress(TEXT, 1), "/empty": b""})
    ) as running:
        yield running


def lines_of(sources: list[InputSource], split_bytes: int = 1 << 30) -> list[str]:
    found: list[str] = []
    for split in plan_splits(sources, Text(), split_bytes):
        for batch in Text().batches(split, 64 << 10):
            found += batch.records
    return found


@pytest.mark.slow
@pytest.mark.parametrize("name", ["/a.txt", "/a.txt.gz"])
@pytest.mark.parametrize("manner", ["plain", "ranges", "chunked", "packs", "packs chunked"])
def test_a_file_is_read_whatever_its_server_can_do(web: Web, manner: str, name: str) -> None:
    web.ranges = manner == "ranges"
    web.chunked, web.packs = "chunked" in manner, "packs" in manner
    assert lines_of(expand([web.url + name])) == LINES
    with open_source(web.url + name) as file:
        assert file.read() == TEXT


@pytest.mark.slow
def test_an_encoding_may_be_that_of_the_stored_file(web: Web) -> None:
    web.packs, web.files["/a.txt.gz"] = True, TEXT
    assert lines_of(expand([f"{web.url}/a.txt.gz"])) == LINES
    with open_source(f"{web.url}/a.txt.gz") as file:
        assert file.read() == TEXT


@pytest.mark.slow
def test_large_files_are_split_where_ranges_work(web: Web) -> None:
    sources = expand([f"{web.url}/a.txt"])
    assert len(plan_splits(sources, Text(), 100_000)) > 5
    assert lines_of(sources, 100_000) == LINES
    web.ranges = False
    assert len(plan_splits(expand([f"{web.url}/a.txt"]), Text(), 100_000)) == 1
    assert lines_of(sources, 100_000) == LINES  # it lies on two servers, say


def test_an_empty_file_has_no_lines(web: Web) -> None:
    assert lines_of(expand([f"{web.url}/empty"])) == []


@pytest.mark.parametrize("ranges", [True, False])
@pytest.mark.parametrize("chunked", [True, False])
def test_a_lost_connection_is_taken_up_again(web: Web, ranges: bool, chunked: bool) -> None:
    sources = expand([f"{web.url}/a.txt"])
    web.ranges, web.chunked, web.cuts = ranges, chunked, [100_000, 300_000, 150_000]
    assert lines_of(sources) == LINES
    assert not web.cuts


@pytest.mark.parametrize("chunked", [True, False])
def test_a_short_range_is_not_the_end_of_the_file(web: Web, chunked: bool) -> None:
    web.range_bytes, web.chunked, web.cuts = 100_000, chunked, [200_000]
    with open_source(f"{web.url}/a.txt") as file:
        assert len(file.read()) == len(TEXT)


def test_a_file_that_changes_while_it_is_read_is_an_error(web: Web) -> None:
    web.cuts = [300_000]
    file = open_source(f"{web.url}/a.txt")
    file.read(1000)
    web.files["/a.txt"] = TEXT.upper()
    with pytest.raises(InputError, match="has changed"):
        file.read()
    with pytest.raises(InputError, match="has changed"):
        file.close()


def test_a_busy_server_is_asked_again_when_it_says(web: Web, slept: list[float]) -> None:
    web.busy = 3
    assert lines_of(expand([f"{web.url}/a.txt"])) == LINES
    assert slept == [7.0, 7.0, 7.0]


def test_a_server_that_stays_busy_or_away_is_the_inputs_fault(web: Web) -> None:
    web.busy = 1000
    with pytest.raises(InputError, match="HTTP 503"):
        expand([f"{web.url}/a.txt"])
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{unused.getsockname()[1]}/x"
        with pytest.raises(InputError, match="Connection refused"):
            expand([url])
        assert why_unreachable(url)
    assert not why_unreachable(f"{web.url}/a.txt")  # later


@pytest.mark.parametrize(
    ("url", "part"),
    [
        ("{}/nothing", "no such file"),
        ("http://:80/x", "has no host"),
        ("http://127.0.0.1:port/x", "invalid URL"),
        ("zip://a.txt::{}/a.txt", "not a zip file"),
        ("zip://a.txt::{}/nothing.zip", "no such file"),
        ("ftp:///x", "has no host"),
    ],
)
def test_a_bad_url_is_an_input_error_that_names_it(web: Web, url: str, part: str) -> None:
    url = url.format(web.url)
    with pytest.raises(InputError, match=part) as refused:
        expand([url])
    assert str(refused.value).startswith(url)


def test_readers_can_jump_with_and_without_ranges(web: Web) -> None:
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w", zipfile.ZIP_STORED) as archive:
        archive.writestr("a/one.txt", TEXT)
        archive.writestr("two.csv", "x")
    web.files["/a.zip"] = packed.getvalue()
    for web.ranges, web.chunked in ((True, False), (False, False), (False, True)):
        with open_source(f"{web.url}/a.zip") as file:
            file.seek(-100, os.SEEK_END)
            assert file.read() == packed.getvalue()[-100:]
            file.seek(10)
            assert file.read(20) == packed.getvalue()[10:30]
        [source] = expand([f"zip://a/*.txt::{web.url}/a.zip"])
        assert lines_of([source]) == LINES


def test_passwords_reach_the_server_and_no_message(web: Web) -> None:
    web.password = "Basic " + base64.b64encode(b"me:s@cret").decode()
    url = web.url.replace("//", "//me:s%40cret@")
    [source] = expand([f"{url}/a.txt?sig=s%40cret&x=1"])
    assert lines_of([source]) == LINES
    assert (source.name, source.path) == (f"{web.url}/a.txt?sig=***&x=1".replace("//", "//***@"), source.path)
    with pytest.raises(InputError) as refused:
        expand([f"{url}/nothing"])
    assert "cret" not in str(refused.value)
    assert shown("ftp://me:secret@h/a") == "ftp://me:***@h/a"
    assert shown("abfs://box@account.example/a") == "abfs://box@account.example/a"


def test_an_index_page_is_told(web: Web) -> None:
    web.files["/logs/"] = b"<a href=a.txt>"
    remarks = Remarks()
    expand([f"{web.url}/logs/"], remarks=remarks)
    assert remarks.report() == {"page": 1}


def test_listings_are_those_of_the_moment(tmp_path: Path) -> None:
    """A file system with a cache of listings, as that of S3 has."""
    import fsspec
    from fsspec.implementations.dirfs import DirFileSystem
    from fsspec.implementations.local import LocalFileSystem

    class Forgetful(DirFileSystem):  # type: ignore[misc]
        protocol = "cached-listings"
        cachable = True
        seen: ClassVar[dict[str, object]] = {}

        def __init__(self, **_: object) -> None:
            super().__init__(str(tmp_path), LocalFileSystem())

        def info(self, path: str, **options: object) -> object:
            return self.seen.setdefault(path, super().info(path, **options))

        def invalidate_cache(self, path: str | None = None) -> None:
            self.seen.clear()

    fsspec.register_implementation("cached-listings", Forgetful, clobber=True)
    (tmp_path / "a").write_text("1")
    assert expand(["cached-listings://a"])[0].size_bytes == 1
    (tmp_path / "a").write_text("1234")
    assert expand(["cached-listings://a"])[0].size_bytes == 4


@pytest.fixture
def ftp(tmp_path: Path, slept: list[float]) -> Iterator[str]:
    """An FTP server with some files; its address with name and password."""
    pytest.importorskip("pyftpdlib")
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)  # it uses asyncore
        from pyftpdlib.authorizers import DummyAuthorizer
        from pyftpdlib.handlers import FTPHandler
        from pyftpdlib.servers import FTPServer

    for name in ("logs/a.txt", "logs/b.txt", "logs/_c.txt", "logs/more/d.txt"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(TEXT)
    authorizer = DummyAuthorizer()
    authorizer.add_user("me", "secret", str(tmp_path))
    handler = type("Handler", (FTPHandler,), {"authorizer": authorizer})
    server = FTPServer(("127.0.0.1", 0), handler)
    stop = threading.Event()

    def serve() -> None:
        while not stop.is_set():
            server.serve_forever(timeout=0.02, blocking=False)

    thread = threading.Thread(target=serve)
    thread.start()
    try:
        yield f"ftp://me:secret@127.0.0.1:{server.address[1]}"
    finally:
        stop.set()
        thread.join()
        server.close_all()


@pytest.mark.slow
def test_directories_and_globs_of_an_ftp_server_keep_its_address(ftp: str) -> None:
    shown_address = ftp.replace("secret", "***")
    both = [f"{shown_address}/logs/{name}.txt" for name in "ab"]
    matching = [source.name for source in expand([f"{ftp}/logs/*.txt"])]
    assert matching == [f"{shown_address}/logs/_c.txt", *both]
    sources = expand([f"{ftp}/logs"])
    assert [source.name for source in sources] == [*both, f"{shown_address}/logs/more/d.txt"]
    assert lines_of(sources) == 3 * LINES
    assert lines_of(sources[:1], 300_000) == LINES
    with pytest.raises(InputError, match="no such file") as refused:
        expand([f"{ftp}/logs/nothing"])
    assert "secret" not in str(refused.value)


def test_a_pattern_finds_what_a_web_page_links_to(web: Web) -> None:
    pytest.importorskip("aiohttp")
    web.files["/logs/"] = b'<a href="a.txt">a</a> <a href="b.txt">b</a> <a href="c.csv">c</a>'
    web.files["/logs/a.txt"] = web.files["/logs/b.txt"] = TEXT
    sources = expand([f"{web.url}/logs/*.txt"])
    assert [source.name for source in sources] == [f"{web.url}/logs/a.txt", f"{web.url}/logs/b.txt"]
    assert lines_of(sources, 300_000) == 2 * LINES


@pytest.mark.slow
def test_a_file_may_take_longer_than_its_server_may_be_silent(
    web: Web, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("mapreduce.records.inputs.web.SILENT_LIMIT_S", 0.2)
    web.chunked, web.pace_s = True, 0.02
    web.files["/slow"] = TEXT[:20_000]
    assert (
        "".join(f"{line}\n" for line in lines_of(expand([f"{web.url}/slow"]))).encode()
        == TEXT[:20_000].rstrip(b"\n") + b"\n"
    )


def test_requests_of_fsspec_to_web_servers_have_no_limit_in_all(web: Web) -> None:
    pytest.importorskip("aiohttp")
    system, _ = file_system(f"{web.url}/*.txt")
    assert system.client_kwargs["timeout"].total is None


def test_a_listing_sends_the_configured_headers(web: Web, monkeypatch: pytest.MonkeyPatch) -> None:
    pytest.importorskip("aiohttp")
    configured = pytest.importorskip("fsspec.config").conf
    monkeypatch.setitem(configured, "http", {"client_kwargs": {"headers": {"X-Key": "k"}}})
    system, _ = file_system(f"{web.url}/*.txt")
    assert system.client_kwargs["headers"] == {"X-Key": "k"}


def test_a_range_that_begins_elsewhere_is_an_error(web: Web, monkeypatch: pytest.MonkeyPatch) -> None:
    web.ranges = True
    sources = expand([f"{web.url}/a.txt"])
    monkeypatch.setattr(
        "mapreduce.records.inputs.web._request", lambda url, _: _request(url, {"Range": "bytes=0-"})
    )
    with pytest.raises(EnvironmentFailed, match="another range"):
        lines_of(sources, 300_000)


@pytest.mark.usefixtures("slept")
@pytest.mark.parametrize(
    "error",
    [OSError(errno.ENETUNREACH, "no route"), socket.gaierror(socket.EAI_AGAIN, "no DNS"), TimeoutError()],
)
def test_a_server_that_never_answers_is_out_of_reach(error: OSError, monkeypatch: pytest.MonkeyPatch) -> None:
    def connect(_url: str, **_: bool) -> None:
        raise error

    monkeypatch.setattr(store_connection, "file_system", connect)
    assert why_unreachable("memory://a.txt")
