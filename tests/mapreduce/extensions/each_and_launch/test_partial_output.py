"""A directory into which a running script's files are fetched again and again."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from mapreduce.errors import OutputError
from mapreduce.records.outputs.partial_output import replace_files


def fetch(directory: Path, name: str, *, job: str = "a", is_result: bool = False) -> None:
    replace_files(str(directory), job, [(name, [b"x"], 0o644)], is_result=is_result, overwrite=False)


def test_the_result_replaces_earlier_fetches_and_only_it_has_success(tmp_path: Path) -> None:
    fetch(tmp_path, "epoch-1/model")
    assert sorted(os.listdir(tmp_path)) == ["_PARTIAL", "epoch-1"]
    fetch(tmp_path, "epoch-2/model", is_result=True)
    assert sorted(os.listdir(tmp_path)) == ["_SUCCESS", "epoch-2"]


@pytest.mark.parametrize("name", ["model", "notes"])
def test_a_file_that_the_user_has_changed_or_added_is_not_replaced(tmp_path: Path, name: str) -> None:
    fetch(tmp_path, "model")
    (tmp_path / name).write_text("mine")
    with pytest.raises(OutputError):
        fetch(tmp_path, "model")


def test_the_files_of_another_launch_move_aside(tmp_path: Path) -> None:
    fetch(tmp_path / "out", "old")
    fetch(tmp_path / "out", "new", job="b", is_result=True)
    assert sorted(os.listdir(tmp_path / "out")) == ["_SUCCESS", "new"]
    assert sorted(path.name for path in tmp_path.glob(".out.stopped-*/*")) == ["_PARTIAL", "old"]


def test_an_interrupted_fetch_leaves_the_previous_one(tmp_path: Path) -> None:
    def pieces() -> Iterator[bytes]:
        yield b"half"
        raise KeyboardInterrupt

    fetch(tmp_path, "model")
    with pytest.raises(KeyboardInterrupt):
        replace_files(str(tmp_path), "a", [("model", pieces(), 0o644)], is_result=False, overwrite=False)
    assert sorted(os.listdir(tmp_path)) == ["_PARTIAL", "model"]
    assert (tmp_path / "model").read_text() == "x"
