"""A repeated put of several files skips those that are on the ring already."""

from __future__ import annotations

import io
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from p2p.client.file_reading import FileLost
from p2p.client.files import FileClient, FileExists
from p2p.client.local_swarm import LocalSwarm
from p2p.client.storing import many_files
from p2p.client.storing.many_files import ToPut, put_all
from p2p.errors import FileRefused
from p2p.messages.entries import Entry
from tests.p2p.ring_puts import BLOCK, content, entry_of
from tests.p2p.traces.test_swarm_traces import until

DATA = content(2 * BLOCK + 1)
THERE = entry_of("x", DATA, "1" * 40, 2)


class Holding:
    """A client of a ring that has the name."""

    def __init__(self, entry: Entry, copies: int = 2) -> None:
        self._entry = entry
        self.copies = copies

    def put(self, *_: Any, replaces: bool = False, **__: Any) -> None:
        assert not replaces, "another client may have put a newer file meanwhile"
        raise FileExists("x exists already")

    def restore(self, entry: Entry, *_: Any) -> int:
        self.copies = entry.replicas
        return self.copies

    def files(self, _prefix: str) -> list[Any]:
        return [
            SimpleNamespace(file=self._entry.file, copies=self.copies),
            SimpleNamespace(file="", copies=0),
        ]

    def file(self, _name: str) -> Entry:
        return self._entry


def repeat(entry: Entry, data: bytes, *, resumes: bool = True) -> list[str]:
    done: list[str] = []
    client: Any = Holding(entry)
    list(
        put_all(
            client, [ToPut(lambda: io.BytesIO(data), "x", len(data))], on_done=done.append, resumes=resumes
        )
    )
    return done


def test_a_file_with_the_same_content_counts_as_put_only_where_a_put_resumes() -> None:
    assert repeat(THERE, DATA) == ["x"]
    with pytest.raises(FileExists):
        repeat(THERE, DATA, resumes=False)


@pytest.mark.parametrize(
    ("entry", "data"),
    [
        (THERE, DATA[:-1] + bytes([DATA[-1] ^ 1])),
        (THERE, DATA + b"more"),
        (replace(THERE, expires_at_s=1.0), DATA),
        (replace(THERE, replicas=1), DATA),
    ],
    ids=["other bytes", "longer", "expires", "fewer copies"],
)
def test_a_file_that_differs_or_would_not_last_is_refused(entry: Entry, data: bytes) -> None:
    with pytest.raises(FileExists):
        repeat(entry, data)


@pytest.mark.parametrize(("before", "after"), [(0, 3), (1, 1)])
def test_only_a_lost_file_is_stored_again_and_gets_as_many_copies_as_it_had(before: int, after: int) -> None:
    client: Any = Holding(replace(THERE, replicas=3), copies=before)
    list(put_all(client, [ToPut(lambda: io.BytesIO(DATA), "x", len(DATA))], resumes=True))
    assert client.copies == after


def test_a_lost_file_is_not_replaced_by_other_content() -> None:
    client: Any = Holding(THERE, copies=0)
    with pytest.raises(FileExists):
        list(put_all(client, [ToPut(lambda: io.BytesIO(b"other"), "x", 5)], resumes=True))


class Recording(FileClient):
    """A client that collects the segments which it would send."""

    def __init__(self, held=()) -> None:
        self.segments = []
        self._held = held

    def ask(self, question, _answer_type):
        page = range(question.first, question.blocks)[:3]
        return SimpleNamespace(rows=[SimpleNamespace(addresses=["a"] * (one in self._held)) for one in page])

    def _stored(self, file, coming, blocks, copies):
        for block in coming:
            self.segments.append(block.read())
            yield block, copies

    def check_put(self, *_, **__) -> None:
        pass

    _check_nesting = _give_name = get = check_put


def put_and_recorded(data: bytes, block_bytes: int) -> tuple[Entry, list[Any]]:
    client = Recording()
    entry, _ = client.put(io.BytesIO(data), "x", block_bytes=block_bytes)
    return entry, client.segments


@pytest.mark.parametrize("block_bytes", [20_000, 65_536, 100_000])
@pytest.mark.parametrize("size", [0, 1, 200_000, 200_001])
def test_restored_blocks_equal_those_of_the_put(size: int, block_bytes: int) -> None:
    data = content(size)
    entry, segments = put_and_recorded(data, block_bytes)
    client = Recording()
    assert client.restore(entry, io.BytesIO(data)) == 2
    assert client.segments == segments


def test_blocks_that_a_peer_holds_are_not_sent_again() -> None:
    data = content(5 * BLOCK)
    entry, segments = put_and_recorded(data, BLOCK)
    client = Recording(held={0, 2, 3})
    client.restore(entry, io.BytesIO(data))
    assert client.segments == [segments[1], segments[4]]


def test_a_file_that_cannot_be_read_back_does_not_count_as_restored() -> None:
    client = Recording(held={0})
    client.get = Mock(side_effect=FileLost("block 0 is damaged"))
    with pytest.raises(FileLost, match="--force"):
        client.restore(THERE, io.BytesIO(DATA))


@pytest.mark.parametrize("changed_at", [0, 19_999, 20_000, 85_535, 150_000, 199_999])
def test_no_byte_of_an_edited_source_is_restored_not_even_beside_a_block(changed_at: int) -> None:
    data = bytearray(content(200_000))
    entry, segments = put_and_recorded(bytes(data), 20_000)
    data[changed_at] ^= 1
    client = Recording()
    with pytest.raises(FileRefused, match="x: the file has changed"):
        client.restore(entry, io.BytesIO(data))
    assert client.segments == segments[: len(client.segments)]


@pytest.mark.slow
def test_restoring_lost_files_undoes_no_put_or_removal_of_another_client(monkeypatch) -> None:
    data = content(40 * BLOCK)
    names = ("lost", "replaced", "removed")
    with LocalSwarm(peers=3, slots=1, quiet=True) as ring, ring.client() as jobs:
        with FileClient.beside(jobs) as client:
            for name in names:
                client.put(io.BytesIO(data), name, replicas=1, block_bytes=BLOCK)
        ring.kill(ring.peers[-1])

        def changed_meanwhile(client: FileClient, entry: Entry) -> bool:
            if entry.name == "replaced":
                client.put(io.BytesIO(b"newer"), entry.name, replaces=True)
            if entry.name == "removed":
                client.remove(entry.name)
            return True

        monkeypatch.setattr(many_files, "_is_lost", changed_meanwhile)
        files = [ToPut(lambda: io.BytesIO(data), name, len(data)) for name in names]
        with FileClient.beside(jobs) as client:
            until(lambda: [row.copies for row in client.files()] == [0, 0, 0])
            list(put_all(client, files, resumes=True, replicas=1))
            found = {row.name: client.read(row.name) for row in client.files()}
    assert found == {"lost": data, "replaced": b"newer"}
