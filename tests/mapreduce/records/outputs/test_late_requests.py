"""No late, repeated or failed request, and no interruption, destroys an output or applies a job twice."""

from __future__ import annotations

import random
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from mapreduce.errors import JobError
from mapreduce.records.inputs.remarks import JOURNAL, refuse_half_published
from mapreduce.records.outputs import remote_outputs
from mapreduce.records.outputs.remote_outputs import RemoteOutput
from mapreduce.records.outputs.url_outputs import UrlStorage

URL = "s3://out"
# Parts have one size, so that only the protocol can tell whose they are.
OLD = {f"part-0000{part}": b"100" for part in range(3)}
NEW = {f"part-0000{part}": b"101" for part in range(2)}
AT_ONCE, AFTER_THE_RUN, NEVER = 0, 1_000, None
RETRIED = None
# What the client sees, and after how many more requests this one arrives.
Fault = tuple[type[BaseException] | None, int | None]
both_kinds = pytest.mark.parametrize("protocol", ["s3", "sftp"])


class Killed(BaseException):
    pass


class Server:
    """The part of an fsspec file system that outputs use, with faults by the number of the request."""

    async_impl = False

    def __init__(self, protocol: str, faults: dict[int, Fault], old: dict[str, bytes] = OLD) -> None:
        self.protocol, self.faults, self.old = protocol, faults, old
        self.files = {f"out/{name}": data for name, data in (old and {**old, "_SUCCESS": b""}).items()}
        self.asked: list[tuple[str, str]] = []
        self.late: list[tuple[int, Callable[[], Any]]] = []
        self.is_client_dead = False

    def parts(self) -> dict[str, bytes]:
        return {name[4:]: data for name, data in self.files.items() if name.startswith("out/part-")}

    def deliver(self, until: float = float("inf")) -> None:
        self.late.sort(key=lambda request: request[0])
        while self.late and self.late[0][0] <= until:
            with suppress(FileNotFoundError):
                self.late.pop(0)[1]()
        if "out/_SUCCESS" in self.files and self.parts() not in (OLD, NEW):
            pytest.fail(f"_SUCCESS beside {self.parts()}: {self.faults}, {self.asked}")

    def _request(self, kind: str, path: str, act: Callable[[], Any]) -> Any:
        if self.is_client_dead:
            raise Killed
        self.deliver(len(self.asked))
        error, delay = self.faults.get(len(self.asked), (RETRIED, NEVER))
        self.asked.append((kind, path))
        if delay is not None:
            self.late.append((len(self.asked) + delay, act))
        self.is_client_dead = error is Killed
        if error:
            raise error
        return act()

    def _get(self, path: str) -> bytes:
        if path not in self.files:
            raise FileNotFoundError(path)
        return self.files[path]

    def ls(self, path: str, detail: bool) -> list[dict[str, Any]]:
        found = []
        for name, data in self._request("list", path, self.files.items):
            if name.startswith(f"{path}/"):
                first, slash, _ = name.removeprefix(f"{path}/").partition("/")
                found.append({"name": first, "size": len(data), "type": "directory" if slash else "file"})
        return found

    def cat_file(self, path: str) -> Any:
        return self._request("read", path, lambda: self._get(path))

    def pipe_file(self, path: str, data: bytes) -> None:
        self._request("write", path, lambda: self.files.update({path: data}))

    def put(self, sources: list[str], paths: list[str]) -> None:
        for source, path in zip(sources, paths, strict=True):
            self.put_file(source, path)

    def put_file(self, source: str, path: str) -> None:
        self.pipe_file(path, Path(source).read_bytes())

    def size(self, path: str) -> int:
        return len(self.cat_file(path))

    def cp_file(self, source: str, path: str) -> None:
        self._request("write", path, lambda: self.files.update({path: self._get(source)}))

    def mv(self, source: str, path: str) -> None:
        def rename() -> None:
            self.files[path] = self._get(source)
            del self.files[source]

        self._request("write", path, rename)

    def rm_file(self, path: str) -> None:
        self._request("remove", path, lambda: self.files.pop(path, None))

    def invalidate_cache(self, *_: object, **__: object) -> None:
        pass

    makedirs = rmdir = invalidate_cache
    info = cat_file


class Client(UrlStorage):
    """Makes no retries of its own: the server's faults stand for them."""

    path = "out"
    system: Any = None

    def __init__(self, server: Server) -> None:
        super().__init__(URL)
        self.system = server

    def request(self, ask: Any, *arguments: Any, **_: Any) -> Any:
        return ask(self.system, *arguments)


@pytest.fixture(autouse=True)
def _one_work_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        remote_outputs, "WorkDirectory", lambda _: SimpleNamespace(path=tmp_path, remove=bool)
    )


def refuse_mixed(server: Server) -> None:
    """After a late removal of `_SUCCESS`, readers refuse the marker too, until that file is created."""
    refuse_half_published(server.files.keys() - {"out/_temporary"})


def add_one(server: Server, *, is_repeat: bool = False, **options: Any) -> bool:
    """Run a job, in place if there is an old output. Return whether the user learns that it is applied."""
    server.is_client_dead = False
    inputs = [URL] if server.old else []
    output = RemoteOutput(Client(server), overwrite=is_repeat or bool(inputs), inputs=inputs, **options)
    try:
        output.prepare()
        refuse_half_published(server.files if inputs else [])
        for part, name in enumerate(NEW):
            value = int((server.parts() if inputs else OLD)[name])
            Path(output.attempt_path(part, 0)).write_text(str(value + 1))
            output.commit(part, 0)
        output.finish()
    except (JobError, KeyboardInterrupt, Killed) as error:
        with suppress(Killed):
            output.abort()
        return "has already been applied" in str(error)
    return True


def calm_requests(protocol: str, old: dict[str, bytes] = OLD, **options: Any) -> list[tuple[str, str]]:
    server = Server(protocol, {}, old)
    assert add_one(server, **options)
    return server.asked


def assert_applied_once(server: Server, **options: Any) -> None:
    is_done = add_one(server, **options)
    server.deliver()
    if not is_done:
        assert add_one(server, is_repeat=True, **options), (server.faults, server.asked)
    assert server.parts() == NEW, (server.faults, server.asked)
    if ("remove", "out/_SUCCESS") not in [server.asked[at] for at in server.faults]:
        assert "out/_SUCCESS" in server.files
    if "out/_SUCCESS" not in server.files and f"out/{JOURNAL}" in server.files:
        assert is_done  # two late requests; readers now advise the one repeat
        assert add_one(server)
    refuse_mixed(server)
    assert server.parts() == NEW


@both_kinds
def test_no_name_but_success_is_written_after_its_removal(protocol: str) -> None:
    asked = calm_requests(protocol)
    again = [
        path for at, (kind, path) in enumerate(asked) if kind == "remove" and ("write", path) in asked[at:]
    ]
    assert again == ["out/_SUCCESS"]


@pytest.mark.slow
@both_kinds
def test_a_request_that_arrives_again_at_any_later_moment_fails_no_job(protocol: str) -> None:
    asked = calm_requests(protocol)
    for at, (kind, path) in enumerate(asked):
        for delay in range(len(asked) - at) if kind in ("write", "remove") else ():
            server = Server(protocol, {at: (RETRIED, delay)})
            assert add_one(server)
            server.deliver()
            refuse_mixed(server)
            assert server.parts() == NEW
            assert "out/_SUCCESS" in server.files or (kind, path) == ("remove", "out/_SUCCESS")


@pytest.mark.slow
@pytest.mark.guarantee
@both_kinds
@pytest.mark.parametrize(("old", "stages"), [(OLD, True), ({}, True), ({}, False)])
def test_one_repeat_after_a_failure_or_interruption_at_any_request_applies_the_job_once(
    protocol: str, old: dict[str, bytes], stages: bool
) -> None:
    asked = calm_requests(protocol, old, always_stages=stages)
    for at in range(len(asked)):
        # Once its last request is sent, the run has finished.
        may_arrive = at < len(asked) - 1 and asked[at][0] in ("write", "remove")
        for error in (TimeoutError, KeyboardInterrupt, Killed):
            for delay in (NEVER, AT_ONCE, AFTER_THE_RUN) if may_arrive else (NEVER,):
                assert_applied_once(Server(protocol, {at: (error, delay)}, old), always_stages=stages)


@pytest.mark.slow
@both_kinds
@pytest.mark.parametrize("stories", [100, pytest.param(3_000, marks=pytest.mark.slow)])
def test_reordered_requests_and_an_interruption_apply_the_job_once(protocol: str, stories: int) -> None:
    requests = len(calm_requests(protocol))
    for seed in range(stories):
        rng = random.Random(seed)
        end = rng.randrange(1, requests - 2)
        faults: dict[int, Fault] = {at: (RETRIED, rng.randrange(40)) for at in rng.choices(range(end), k=6)}
        error = rng.choice([RETRIED, TimeoutError, KeyboardInterrupt, Killed])
        faults[end] = error, rng.choice([NEVER, AT_ONCE, rng.randrange(40)])
        assert_applied_once(Server(protocol, faults))


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["s3", pytest.param("sftp", marks=pytest.mark.slow)])
def test_a_killed_runs_request_that_arrives_during_the_repeat_costs_at_most_another(protocol: str) -> None:
    asked = calm_requests(protocol)
    for at, (kind, _) in enumerate(asked[:-1]):
        for delay in range(len(asked)) if kind in ("write", "remove") else ():
            server = Server(protocol, {at: (Killed, delay)})
            assert any(add_one(server) for _ in range(3)), (server.faults, server.asked)
            server.deliver()
            assert server.parts() == NEW


def test_a_late_upload_behind_its_rename_does_not_pass_for_a_refusal() -> None:
    asked = calm_requests("sftp")
    upload = next(at for at, (_, path) in enumerate(asked) if "/file-0" in path)
    rename = asked.index(("write", "out/part-00000"))
    server = Server("sftp", {upload: (RETRIED, rename - upload)})
    assert add_one(server)
    assert ("remove", "out/part-00000") not in server.asked


def test_nothing_is_removed_after_a_timeout_that_the_repeat_would_write() -> None:
    at = calm_requests("s3", {}, always_stages=True).index(("write", "out/part-00001"))
    server = Server("s3", {at: (TimeoutError, NEVER)}, {})
    assert not add_one(server, always_stages=True)
    assert "remove" not in dict(server.asked[at:])


def test_an_output_that_loses_success_to_a_slow_removal_stays_replaceable(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    at = calm_requests("s3").index(("remove", "out/_SUCCESS"))
    warnings: list[str] = []
    monkeypatch.setattr(remote_outputs, "warn", warnings.append)
    monkeypatch.setattr(remote_outputs, "time", SimpleNamespace(monotonic=count(step=15).__next__))
    server = Server("s3", {at: (RETRIED, AFTER_THE_RUN)})
    assert add_one(server)
    server.deliver()
    assert "may remove _SUCCESS" in warnings[0]
    RemoteOutput(Client(server), overwrite=True).check()


@pytest.mark.parametrize("is_silent", [False, True])
def test_a_server_that_renames_over_no_file_gets_the_new_parts(is_silent: bool) -> None:
    class Refusing(Server):
        def mv(self, source: str, path: str) -> None:
            if path not in self.files:
                super().mv(source, path)
            elif not is_silent:
                raise FileExistsError(path)

    assert_applied_once(Refusing("webhdfs" if is_silent else "smb", {}))


@pytest.mark.slow
@pytest.mark.parametrize("old", [OLD, {}])
def test_a_late_request_of_the_trial_before_a_ring_job_costs_at_most_a_repeat(old: dict[str, bytes]) -> None:
    def after_trial(faults: dict[int, Fault]) -> Server:
        server = Server("s3", faults, old)
        trial = RemoteOutput(Client(server), overwrite=bool(old))
        trial.prepare()
        trial.abort()
        return server

    for kind in ("write", "remove"):
        at = after_trial({}).asked.index((kind, "out/_temporary"))
        for delay in range(2 * len(calm_requests("s3"))):
            assert_applied_once(after_trial({at: (RETRIED, delay)}), always_stages=True)
