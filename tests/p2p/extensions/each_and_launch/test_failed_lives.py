"""A script whose `attach` will fail is shown as failed, whatever its own exit code."""

from __future__ import annotations

from collections import Counter
from pathlib import Path
from unittest.mock import MagicMock, Mock

import pytest

from mapreduce.context import task
from mapreduce.extensions.each_and_launch import launch
from mapreduce.plan import SCRIPT_EXIT_COUNTER
from p2p.extensions.each_and_launch.client.detached import life

FAILED = ("failed", b"a.py", "it has missed a file")


@pytest.fixture(autouse=True)
def counters(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(task, "counters", Counter())


@pytest.mark.parametrize(
    ("is_refused", "found", "own_code", "shown_code"),
    [
        (True, [FAILED], 0, 1),
        (False, [FAILED], 0, 1),
        (False, [FAILED], 7, 7),
        (False, [("warning", "")], 0, 0),
    ],
)
def test_a_detached_script_fails_by_what_its_life_finds(
    found: list[object], own_code: int, shown_code: int, monkeypatch: pytest.MonkeyPatch, *, is_refused: bool
) -> None:
    for name in ("Plan", "LifeFolder", "Start", "_situation", "_command", "notices_in", "command_row"):
        monkeypatch.setattr(life, name, MagicMock())
    monkeypatch.setattr(type(task), "side_file", Mock())
    monkeypatch.setattr(life, "_unreached_arguments", lambda _: is_refused)
    monkeypatch.setattr(life, "failures_in_life", lambda *_: [FAILED[2]])
    monkeypatch.setattr(life, "rows_of", lambda *_: found)
    if own_code:
        task.counters[SCRIPT_EXIT_COUNTER] = own_code
    list(life.DetachedScript._rows(MagicMock(words=["a.py"]), "top", "staging", 1))
    assert task.counters == ({SCRIPT_EXIT_COUNTER: shown_code} if shown_code else {})


def test_a_launched_script_fails_by_a_file_that_cannot_travel(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "result").touch()
    monkeypatch.setattr(launch, "file_rows", Mock(side_effect=launch.BadValue("too large")))
    rows = launch.Script._file_rows(Mock(words=["a.py"]), str(tmp_path), str(tmp_path), {})
    assert list(rows) == [("failed", b"a.py", "too large")]
    assert task.counters == {SCRIPT_EXIT_COUNTER: 1}
