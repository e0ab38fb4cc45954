"""What arrives from a store is compared with what was asked for.  The store here is a dict."""

from __future__ import annotations

import gzip
import sys
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any, ClassVar

import pytest
from fsspec.asyn import get_loop
from fsspec.registry import _registry
from fsspec.spec import AbstractBufferedFile, AbstractFileSystem

from mapreduce.errors import EnvironmentFailed, InputError
from mapreduce.extensions.backends.store import open_store
from mapreduce.records.inputs import remote_azure, retries
from mapreduce.records.inputs.split_planning import expand
from mapreduce.records.inputs.store_connection import file_system
from mapreduce.records.outputs.url_outputs import UrlStorage, _upload_if_missing
from mapreduce.system.warning_lines import forget_warnings
from tests.mapreduce.records.inputs.s3_server import Store
from tests.mapreduce.records.inputs.test_object_stores import read, splits_of
from tests.mapreduce.records.inputs.test_remote_kinds import bucket as bucket  # noqa: PLC0414 - a fixture

LINES = [f"w {number}" for number in range(100_000)]
TEXT = "\n".join(LINES).encode()
URL = "gs://box@account/d/a"


class Cloud(AbstractFileSystem):
    """It has one object, and paths without the URL's account."""

    protocol, cachable = "gs", False
    state: ClassVar[SimpleNamespace]

    @classmethod
    def _strip_protocol(cls, path: str) -> str:
        return path.removeprefix("gs://").replace("@account", "").rstrip("/")

    def ls(self, path: str, detail: bool = True, **_: Any) -> list[dict[str, Any]]:
        if path.startswith("box/d"):
            return [{"name": "box/d/a", "type": "file", **self.state.details}]
        return [{"name": "box/d" if path else "box", "type": "directory", "size": 0}]

    def cat_file(self, path: str, start: int, end: int, **_: Any) -> bytes:
        return self.state.reply(start, end)

    def get_file(self, path: str, target: str, **_: Any) -> None:
        Path(target).write_bytes(self.state.reply(0, None))

    def _open(self, path: str, **_: Any) -> AbstractBufferedFile:
        return AbstractBufferedFile(self, path)


@pytest.fixture
def cloud(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    monkeypatch.setitem(_registry, "gs", Cloud)
    Cloud.state = SimpleNamespace(details={"size": len(TEXT), "etag": "1"}, reply=lambda a, b: TEXT[a:b])
    forget_warnings()
    return Cloud.state


@pytest.mark.parametrize("more", [-1, 1, -(1 << 30)])
def test_a_reply_of_another_length_is_an_error(cloud: SimpleNamespace, more: int) -> None:
    assert read(splits_of(URL, 300_000)) == LINES
    cloud.reply = lambda start, end: TEXT[start : end + more]
    with pytest.raises(EnvironmentFailed, match="bytes for a range of"):
        read(splits_of(URL, 300_000))


@pytest.mark.parametrize("sent", [TEXT, gzip.compress(TEXT)], ids=["unpacked", "as stored"])
def test_an_encoded_object_is_one_stream(cloud: SimpleNamespace, sent: bytes) -> None:
    cloud.details |= {"size": len(gzip.compress(TEXT)), "contentEncoding": "gzip"}
    cloud.reply = lambda start, end: sent
    splits = splits_of(URL, 10_000)
    assert (len(splits), read(splits)) == (1, LINES)


def test_a_change_just_before_the_only_request_is_seen(cloud: SimpleNamespace) -> None:
    cloud.details["size"] = 3
    cloud.reply = lambda start, end: cloud.details.update(etag="2", size=9) or TEXT[start:end]
    with pytest.raises(InputError, match="has changed"):
        read(splits_of(URL))


@pytest.mark.parametrize(("detail", "warns"), [("blob_id", False), ("colour", True)])
def test_a_store_without_a_version_is_named(
    cloud: SimpleNamespace, detail: str, warns: bool, capsys: pytest.CaptureFixture[str]
) -> None:
    cloud.details = {"size": len(TEXT), detail: "1"}
    assert read(splits_of(URL)) == LINES
    assert ("gs:// names no version" in capsys.readouterr().err) == warns


@pytest.mark.parametrize("pattern", ["", "/", "/d", "/d/", "/*/a", "/d/?", "/**"])
@pytest.mark.usefixtures("cloud")
def test_a_found_file_keeps_the_account_of_the_url(pattern: str) -> None:
    assert [source.path for source in expand([f"gs://box@account{pattern}"])] == [URL]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("pattern", "keys"),
    [("a/x*", "a/x a/x/y"), ("b/**/?", "b//w b/z"), ("b/*", "b//w b/z"), ("b/*/", "b//w")],
)
def test_keys_are_matched_literally(bucket: Store, pattern: str, keys: str) -> None:
    bucket.objects.update({f"bkt/{key}": key.encode() for key in ("a/x", "a/x/y", "b//w", "b/z")})
    assert read(splits_of(f"s3://bkt/{pattern}")) == keys.split()


@pytest.mark.slow
def test_a_temporary_directory_is_not_taken_for_a_pattern(bucket: Store) -> None:
    bucket.objects = {"bkt/t[m]p/run/manifest": b"x", "bkt/tmp/run/other": b"x"}
    file_system("s3://bkt")[0].invalidate_cache()
    open_store("s3://bkt/t[m]p/run").destroy()
    assert list(bucket.objects) == ["bkt/tmp/run/other"]


@pytest.mark.parametrize(
    ("headers", "limit_s", "waits"),
    [
        ({"RateLimit": '"api";r=0;t=280'}, retries.RETRY_LIMIT_S, True),
        ({"Retry-After": "280"}, retries.RETRY_LIMIT_S, True),
        ({"Retry-After": "280"}, 4.0, False),
        ({"Retry-After": "3600"}, retries.RETRY_LIMIT_S, False),
    ],
)
def test_a_server_that_names_a_time_is_waited_for(
    headers: dict[str, str], limit_s: float, waits: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    error, pauses = OSError(), []
    error.response = SimpleNamespace(status_code=429, headers=headers)
    monkeypatch.setattr(retries.time, "sleep", pauses.append)

    def request() -> None:
        raise error

    with pytest.raises(OSError) as raised:  # noqa: PT011 - it has no message
        retries.with_retries(request, limit_s)
    assert (raised.value, pauses) == (error, [280.0] * waits)


@pytest.mark.usefixtures("bucket")
@pytest.mark.parametrize("b", ["bucket--use1-az4--x-s3", "point--use1-az4--xa-s3"])
def test_a_directory_bucket_is_not_asked_for_part_of_a_name(b: str, monkeypatch: pytest.MonkeyPatch) -> None:
    listed = [{"name": f"{b}/d/part-0", "type": "file"}]
    system = file_system(f"s3://{b}")[0]
    asked: list[str] = []
    monkeypatch.setattr(system, "exists", lambda _: False)
    monkeypatch.setattr(system, "find", lambda *_, prefix="", **__: asked.append(prefix) or {})
    monkeypatch.setattr(system, "ls", lambda *_, **__: listed)
    assert (len(expand([f"s3://{b}/d/part-*"])), asked) == (1, [])


class AzureError(Exception):
    def __init__(self, status_code: int, error_code: str = "") -> None:
        self.status_code, self.error_code = status_code, error_code


@pytest.mark.parametrize(
    ("status", "is_file", "raised"),
    [(409, True, None), (409, False, AzureError), (403, True, AzureError), (404, False, FileNotFoundError)],
)
def test_nothing_is_below_a_file_on_azure(status: int, is_file: bool, raised: type[Exception] | None) -> None:
    def refuse(_container: str) -> None:
        raise AzureError(status)

    client = SimpleNamespace(get_container_client=refuse)
    system = SimpleNamespace(loop=get_loop(), service_client=client, isfile=lambda _: is_file)
    with pytest.raises(raised) if raised else nullcontext():
        assert remote_azure.list_blobs(system, "box/empty", is_deep=True) == []


@pytest.mark.parametrize("protocol", ["abfs", "gs"])
def test_a_staging_directory_is_removed_where_it_may_be_real(
    protocol: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    removed: list[str] = []
    system = SimpleNamespace(protocol=protocol, rm_file=removed.append, invalidate_cache=list)
    system.rmdir = removed.append if protocol == "gs" else None
    system.ls = lambda path, **_: [{"name": f"{path}/a", "type": "file"}]
    monkeypatch.setattr("mapreduce.records.inputs.remote_azure.list_blobs", lambda _, path: system.ls(path))
    storage = UrlStorage(f"{protocol}://box/out")
    storage._connection = system, "box/out"
    storage.remove_folder("stage")
    assert removed == ["box/out/stage/a", "box/out/stage"]


@pytest.mark.parametrize("earlier", [[], ["failed", "pending"]])
@pytest.mark.parametrize("last", ["success", "aborted"])
def test_a_pending_copy_on_azure_is_waited_for(
    last: str, earlier: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    states = list(earlier)

    def start(*_: str) -> None:
        if states:
            raise AzureError(409, "PendingCopyOperation")
        states.extend([last, "pending", "pending"])

    async def properties() -> SimpleNamespace:
        return SimpleNamespace(copy=SimpleNamespace(status=states.pop(), status_description="why"))

    blob = nullcontext(SimpleNamespace(get_blob_properties=properties))
    client = SimpleNamespace(get_blob_client=lambda *_: blob)
    system = SimpleNamespace(loop=get_loop(), service_client=client, split_path=lambda path: path.split("/"))
    system.cp_file = start
    monkeypatch.setattr(remote_azure, "COPY_POLL_S", 0)
    with nullcontext() if last == "success" else pytest.raises(OSError, match="aborted: why"):
        remote_azure.copy_blob(system, "box/staged", "box/part")
    assert not states


@pytest.mark.parametrize("release", ["12.19.0", "12.25.1", "12.26.0b1", "12.31.1"])
def test_no_release_of_azures_client_unpacks_a_blob(
    release: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    async def download_blob(*, raw_response_hook: Any = id, **options: Any) -> SimpleNamespace:
        response = SimpleNamespace(_decompress=release < "12.26" or options.get("decompress", True))
        raw_response_hook(SimpleNamespace(http_response=response))

        async def readinto(file: Any) -> None:
            file.write(b"unpacked" if response._decompress else b"stored")

        return SimpleNamespace(readinto=readinto)

    monkeypatch.setitem(sys.modules, "azure.storage.blob", SimpleNamespace(__version__=release))
    blob = nullcontext(SimpleNamespace(download_blob=download_blob))
    client = SimpleNamespace(get_blob_client=lambda *_: blob)
    system = SimpleNamespace(loop=get_loop(), service_client=client, split_path=lambda _: ("c", "k", None))
    remote_azure.download_as_stored(system, "c/k", str(tmp_path / "copy"))
    assert (tmp_path / "copy").read_bytes() == b"stored"


@pytest.mark.parametrize(("name", "is_transient"), [("ReadError", True), ("ConnectError", False)])
def test_a_connection_that_the_hubs_client_loses_is_tried_again(name: str, is_transient: bool) -> None:
    error = type(name, (type("NetworkError", (Exception,), {}),), {})()
    assert retries.is_transient(error) == is_transient


def error_named(name: str, *bases: str, **attributes: Any) -> Exception:
    return type(name, (*(type(base, (Exception,), {}) for base in bases), Exception), attributes)()


@pytest.mark.parametrize(
    ("name", "is_transient"),
    [
        ("ServerDisconnectedError", True),
        ("ClientOSError", True),
        ("ClientConnectorDNSError", False),
        ("ConnectionTimeoutError", False),
    ],
)
def test_a_connection_that_azures_client_had_and_lost_is_tried_again(name: str, is_transient: bool) -> None:
    error = error_named("ServiceRequestError", inner_exception=error_named(name, "ClientConnectionError"))
    assert retries.is_transient(error) == is_transient


def test_a_download_from_azure_that_ends_early_is_tried_again() -> None:
    inner = error_named("IncompleteReadError")
    assert retries.is_transient(error_named("HttpResponseError", inner_exception=inner))


def test_a_bad_gateway_of_gcs_is_tried_again_and_a_wrong_proxy_is_not() -> None:
    kind = type("ProxyError", (OSError,), {})
    assert (retries.is_transient(kind()), retries.is_transient(kind("no such proxy"))) == (True, False)


@pytest.mark.parametrize("error", [OSError("Forbidden: b/box/o/out"), AzureError(403), AzureError(400)])
def test_gcs_and_azure_may_refuse_the_right_to_read_an_output(error: Exception) -> None:
    def refuse(_path: str) -> None:
        raise error

    sent: list[str] = []
    system = SimpleNamespace(invalidate_cache=list, cat_file=refuse, size=refuse)
    system.put_file = lambda _, target: sent.append(target)
    storage = UrlStorage("gs://box/out")
    storage._connection = system, "box/out"
    is_refusal = getattr(error, "status_code", 403) == 403
    with pytest.raises(PermissionError if is_refusal else AzureError):
        storage.read("_temporary")
    with nullcontext() if is_refusal else pytest.raises(AzureError):
        _upload_if_missing(system, "part", "box/out/part")
    assert len(sent) == is_refusal


@pytest.mark.parametrize(
    "error",
    [
        OSError("Forbidden: b/box/o\nwhy"),
        error_named("HttpError", code=401),
        error_named("PermissionDenied", "GoogleAPICallError", code=403),
        AzureError(403),
        AzureError(401),
    ],
)
def test_a_refusal_of_gcs_or_azure_is_no_permission(cloud: SimpleNamespace, error: Exception) -> None:
    def refuse(*_: int) -> None:
        raise error

    cloud.reply = refuse
    with pytest.raises(InputError, match="no permission to read it") as raised:
        read(splits_of(URL))
    assert all(word in str(raised.value) for word in str(error).split())


def test_the_right_to_list_on_azure_may_cover_only_a_prefix(
    cloud: SimpleNamespace, monkeypatch: pytest.MonkeyPatch
) -> None:
    def list_blobs(_system: Any, directory: str, prefix: str) -> list[dict[str, Any]]:
        if prefix != "a":
            raise AzureError(403)
        return [{"name": f"{directory}/a", "type": "file", **cloud.details}]

    monkeypatch.setattr(Cloud, "protocol", ("gs", "abfs"))
    monkeypatch.setattr(Cloud, "exists", lambda *_: False)
    monkeypatch.setattr(remote_azure, "list_blobs", list_blobs)
    assert [source.path for source in expand([f"{URL}*"])] == [URL]


def test_a_token_for_one_container_on_azure_can_read_all_of_it(
    cloud: SimpleNamespace, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_: Any) -> None:
        raise AzureError(403)

    listed = [{"name": "box/d/a", "type": "file", **cloud.details}]
    monkeypatch.setattr(Cloud, "protocol", ("gs", "abfs"))
    monkeypatch.setattr(Cloud, "info", refuse)
    monkeypatch.setattr(remote_azure, "list_blobs", lambda *_, **__: listed)
    assert [source.path for source in expand(["gs://box@account"])] == [URL]
    monkeypatch.setattr(remote_azure, "list_blobs", lambda *_, **__: refuse())
    with pytest.raises(InputError, match="no permission"):
        expand(["gs://box@account"])
