"""Inputs and side files that only the client has travel once, and tasks do not wait for each other's."""

from __future__ import annotations

import gzip
import os
import threading
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest

from mapreduce import Job, task
from mapreduce.errors import InputError
from mapreduce.records.inputs.identities import Identity
from p2p import LocalSwarm
from p2p.client.blobs.client import BlobClient
from p2p.client.blobs.planning import Blob
from p2p.client.sending import in_place, side_inputs
from p2p.errors import BlocksVanished

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("checkout_stays_here")]

LIMIT_S = 60.0
LARGE_BYTES = 1_200_000  # too large for a bale
SEND = BlobClient.send


@pytest.fixture(scope="module")
def swarm() -> Iterator[LocalSwarm]:
    with LocalSwarm(peers=2, slots=2) as made:
        yield made


@pytest.fixture(autouse=True)
def unseen_by_peers(monkeypatch: pytest.MonkeyPatch) -> None:
    def other_identities(sizes: Mapping[str, int]) -> dict[str, Identity]:
        return {path: Identity(size + 1, 0, 0, 0) for path, size in sizes.items()}

    monkeypatch.setattr(in_place, "identify", other_identities)


def before_sending(monkeypatch: pytest.MonkeyPatch, act: Callable[[BlobClient, list[Blob]], object]) -> None:
    def send(client: BlobClient, blobs: list[Blob], **options: Any) -> None:
        act(client, blobs)
        SEND(client, blobs, **options)

    monkeypatch.setattr(BlobClient, "send", send)


@pytest.fixture
def sent_bytes(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    sizes: list[int] = []
    before_sending(monkeypatch, lambda client, blobs: sizes.append(client.lacking_bytes(blobs)))
    return sizes


def named_line(line: str) -> Iterator[tuple[str, str]]:
    yield os.path.basename(task.input_path), line[:10]


LINES = Job(named_line)


def test_packed_files_read_as_on_this_machine_and_travel_once(
    swarm: LocalSwarm, tmp_path: Path, sent_bytes: list[int]
) -> None:
    contents = {"a": b"1\n2", "b": b"1\n2", "c": b"", "d.gz": gzip.compress(b"3\n"), "e": b"456\n" * 100}
    for name, content in contents.items():
        (tmp_path / name).write_bytes(content)
    expected = list(LINES.run(tmp_path, inline=True))
    assert list(LINES.run(tmp_path, on=swarm, split_bytes=150)) == expected
    with swarm.submit(LINES, tmp_path) as handle:
        assert list(handle.result(LIMIT_S)) == expected
    assert sent_bytes == [sum(map(len, set(contents.values()))), 0]


def test_a_task_ends_before_the_input_of_the_next_is_sent(
    swarm: LocalSwarm, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in "ab":
        (tmp_path / name).write_text(name * LARGE_BYTES)
    has_result = threading.Event()

    def send_first_and_wait(client: BlobClient, blobs: list[Blob]) -> None:
        SEND(client, blobs[:1])
        assert has_result.wait(LIMIT_S)

    before_sending(monkeypatch, send_first_and_wait)
    LINES.run(tmp_path, on=swarm, split_bytes=LARGE_BYTES, on_part=lambda *_: has_result.set())


def test_a_file_that_is_rewritten_before_its_turn_ends_the_job_with_its_name(
    swarm: LocalSwarm, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "edited"
    path.write_text("old\n")
    before_sending(monkeypatch, lambda *_: path.write_text("new\n"))
    with pytest.raises(InputError, match="edited"):
        LINES.run(path, on=swarm)
    assert all(row.state.is_final for row in swarm.jobs())


def test_an_upload_that_loses_its_peers_is_repeated(
    swarm: LocalSwarm, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "a").write_text("again\n")

    def fail_once(*_: object) -> None:
        monkeypatch.setattr(BlobClient, "send", SEND)
        raise BlocksVanished("lost")

    before_sending(monkeypatch, fail_once)
    assert list(LINES.run(tmp_path, on=swarm)) == [("a", "again")]


def model_files(_line: str) -> Iterator[tuple[str, tuple[int, bool]]]:
    for path in sorted(Path(task.side_file("model")).rglob("*")):
        size_bytes = len(path.read_bytes()) if path.is_file() else 0
        yield path.name, (size_bytes, os.access(path, os.X_OK))


def test_an_edit_in_a_side_folder_does_not_resend_its_large_files(
    swarm: LocalSwarm, tmp_path: Path, sent_bytes: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(side_inputs, "MAX_SIDE_FILES", 3)
    (tmp_path / "deep/empty").mkdir(parents=True)
    (tmp_path / "deep/weights").write_bytes(bytes(LARGE_BYTES))
    (tmp_path / "deep/smallest").write_text("1")
    (tmp_path / "tool").touch(0o755)
    job = Job(model_files, side_files={"model": str(tmp_path)})
    for text in ("first", "second"):
        sent_bytes.clear()
        (tmp_path / "config").write_text(text)
        assert list(job.run(lines=["x"], on=swarm)) == list(job.run(lines=["x"], inline=True))
    assert sum(sent_bytes) == len("second")
