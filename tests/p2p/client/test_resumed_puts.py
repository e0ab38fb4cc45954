"""A repeated put of several files skips those that are on the ring already."""

from __future__ import annotations

import io
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from p2p.client.files import FileExists
from p2p.client.storing.many_files import ToPut, put_all
from p2p.messages.entries import Entry
from tests.p2p.ring_puts import BLOCK, content, entry_of

DATA = content(2 * BLOCK + 1)
THERE = entry_of("x", DATA, "1" * 40, 2)


class Holding:
    """A client of a ring that has the name."""

    def __init__(self, entry: Entry, copies: int = 2) -> None:
        self._entry = entry
        self.copies = copies

    def put(self, *_: Any, replaces: bool = False, replicas: int = 2, **__: Any) -> tuple[Entry, int]:
        if not replaces:
            raise FileExists("x exists already")
        self.copies = replicas
        return self._entry, replicas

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
