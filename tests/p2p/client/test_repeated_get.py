"""A directory that `get` fills again holds one output, and loses nothing of the user's."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from mapreduce.errors import UsageError
from mapreduce.system.warning_lines import forget_warnings
from p2p.cli.trash import trash
from p2p.client.storing.local_files import fetch_below
from p2p.client.trash.pool_trash import Trash


@pytest.fixture(autouse=True)
def _in_a_project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    forget_warnings()


def get(*names: str, prefix: str = "out/", content: bytes = b"rows", overwrites: bool = True) -> None:
    rows: list[Any] = [SimpleNamespace(file="", name=prefix + name, output="out") for name in names]
    client = Mock(listed=list, read_packed=lambda _: {}, get=lambda _entry, write, _progress: write(content))
    fetch_below(client, prefix, rows, "copy", overwrites=overwrites)


def copied() -> set[str]:
    return {str(path.relative_to("copy")) for path in Path("copy").rglob("*") if path.is_file()}


def test_surplus_parts_go_to_the_trash_and_the_users_files_stay(capsys: pytest.CaptureFixture[str]) -> None:
    get("_SUCCESS", "part-00000", "part-00001", content=b"old")
    get("part-notes.txt", "saved/part-00001")
    get("_SUCCESS", "part-00000.gz")
    assert copied() == {"_SUCCESS", "part-00000.gz", "part-notes.txt", "saved/part-00001"}
    advised = capsys.readouterr().err.partition("to undo: ringreduce trash ")[2].split()
    assert CliRunner().invoke(trash, advised).exit_code == 0
    assert Path("copy/part-00001").read_bytes() == b"old"


def test_a_folder_that_the_ring_has_dropped_refuses_the_fetch() -> None:
    get("_SUCCESS", "day=1/part-00000", "day=2/_SUCCESS", "day=2/part-00000", "day=2/part-00001")
    earlier = copied()
    with pytest.raises(UsageError, match=r"1 folder that the ring no longer has \(copy/day=1\)"):
        get("_SUCCESS", "day=2/part-00000")
    assert copied() == earlier
    Path("copy/day=1").rename("saved")
    get("_SUCCESS", "day=2/part-00000")
    assert copied() == {"_SUCCESS", "day=2/part-00000"}


@pytest.mark.parametrize(("prefix", "left"), [("out/day=1/", 1), ("plain/", 2)])
def test_without_success_only_a_tables_folder_is_an_output(prefix: str, left: int) -> None:
    get("part-00000", "part-00001", prefix=prefix)
    get("part-00000", prefix=prefix)
    assert len(copied()) == left


def test_the_earlier_success_names_the_files_of_keys_but_none_outside() -> None:
    Path("mine").touch()
    get("_SUCCESS", "a", "b", content=b'["a"]\n["b"]\n["../mine"]\n')
    get("_SUCCESS", "a")
    assert copied() == {"_SUCCESS", "a"}
    assert Path("mine").exists()


def test_no_overwrite_refuses_surplus_parts() -> None:
    get("part-00001")
    with pytest.raises(UsageError, match="part-00001: it exists"):
        get("_SUCCESS", "part-00000", overwrites=False)
    assert copied() == {"part-00001"}


def test_nothing_changes_if_the_trash_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    get("_SUCCESS", "part-00000")
    monkeypatch.setattr(Trash, "keep", Mock(side_effect=OSError("full")))
    with pytest.raises(UsageError, match="name another directory"):
        get("_SUCCESS")
    assert copied() == {"_SUCCESS", "part-00000"}
