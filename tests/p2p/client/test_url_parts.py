"""A client takes from a task folder or a published output only the bytes that the job has committed."""

from __future__ import annotations

import io
from collections.abc import Iterator
from typing import Any
from unittest.mock import MagicMock, Mock

import fsspec
import pytest
from msgspec.structs import replace
from xxhash import xxh3_128_digest

from mapreduce.errors import EnvironmentFailed
from mapreduce.packing.specs.spec import TaskFolder
from mapreduce.records.outputs.staging import PROBE, StagedPart, Staging, receipt_name
from mapreduce.records.outputs.styles import Style
from mapreduce.records.outputs.task_folders import TaskFolderOutput, close, is_open, open_folder
from mapreduce.records.outputs.url_outputs import UrlStorage
from p2p.client.file_lookups import FileUnknown
from p2p.client.files import FileClient
from p2p.client.receiving.uploaded_parts import UploadedParts
from p2p.messages.jobs import PartRow

URL = "memory://url-parts/out"
MEMORY = fsspec.filesystem("memory")
ROW = PartRow(
    part=0, stage=0, attempt=2, digest=xxh3_128_digest(b"ours"), size_bytes=4, holders=(), is_uploaded=True
)


@pytest.fixture
def folder(monkeypatch: pytest.MonkeyPatch) -> Iterator[Staging]:
    monkeypatch.setattr(FileClient, "beside", Mock(side_effect=FileUnknown("no part was rewritten")))
    yield open_folder(URL)
    MEMORY.rm("/url-parts", recursive=True)


def upload(folder: Staging, data: bytes) -> None:
    name = receipt_name(ROW.part, ROW.attempt, StagedPart("", len(data), b"", ROW.digest))
    MEMORY.pipe(f"{URL}/{folder.folder}/{name}", data)


def parts_of(folder: Staging) -> UploadedParts:
    return UploadedParts(MagicMock(), TaskFolder(url=URL, token=folder.token), "")


@pytest.mark.parametrize("staged", [None, b"ours", b"evil"])
@pytest.mark.parametrize("published", [None, b"ours", b"evil"])
def test_a_part_that_is_read_from_a_url_matches_its_digest(
    folder: Staging, staged: bytes | None, published: bytes | None
) -> None:
    if staged:
        upload(folder, staged)
    if published:
        MEMORY.pipe(f"{URL}/part-00000", published)
    file = io.BytesIO()
    if b"ours" in (staged, published):
        parts_of(folder).fetch(ROW, file)
        assert file.getvalue() == b"ours"
    else:
        with pytest.raises(EnvironmentFailed, match="replaced or removed"):
            parts_of(folder).fetch(ROW, file)
        assert file.getvalue() == b""


@pytest.mark.parametrize("other", [{"part": 1}, {"attempt": 1}, {"digest": bytes(16)}, {"size_bytes": 8}])
def test_a_file_counts_only_with_the_winners_task_attempt_digest_and_size(
    folder: Staging, other: dict[str, Any]
) -> None:
    upload(folder, b"ours")
    parts_of(folder).check([ROW])
    with pytest.raises(EnvironmentFailed, match="replaced or removed"):
        parts_of(folder).check([replace(ROW, **other)])


def test_only_an_open_folder_is_published_and_only_to_its_own_output(folder: Staging) -> None:
    assert parts_of(folder).place(URL, [ROW], Style(), overwrite=True)
    assert parts_of(folder).place(f"{URL}2", [ROW], Style(), overwrite=True) is None
    MEMORY.rm(f"{URL}/{folder.folder}/{PROBE}")
    assert parts_of(folder).place(URL, [ROW], Style(), overwrite=True) is None


def test_closing_removes_the_probe_before_it_lists_the_folder(
    folder: Staging, monkeypatch: pytest.MonkeyPatch
) -> None:
    was_open = []
    monkeypatch.setattr(UrlStorage, "remove_folder", lambda *_: was_open.append(is_open(folder)))
    close(folder)
    assert was_open == [False]


def test_a_folder_stays_open_if_the_store_cannot_say_whether_a_journal_needs_it(folder: Staging) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(UrlStorage, "sizes", Mock(side_effect=TimeoutError))
        close(folder)
    assert is_open(folder)


def test_a_folder_that_cannot_be_opened_leaves_nothing(
    folder: Staging, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(UrlStorage, "move", Mock(side_effect=PermissionError))
    with pytest.raises(PermissionError):
        open_folder(URL)
    assert MEMORY.find(URL) == [f"/url-parts/out/{folder.folder}/{PROBE}"]


def test_names_and_digests_are_noted_before_the_parts_are_published(folder: Staging) -> None:
    upload(folder, b"ours")
    noted = []
    output = TaskFolderOutput(
        folder, lambda files: noted.append((*files.values(), MEMORY.exists(f"{URL}/part-00000")))
    )
    output.prepare()
    output.adopt(0, 1, parts_of(folder).staged(ROW))
    output.commit(0, 1)
    assert not output.is_published
    output.finish()
    assert noted == [(("part-00000", ROW.digest), False)]
    assert output.is_published
