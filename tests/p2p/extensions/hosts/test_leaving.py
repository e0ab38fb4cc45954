"""What `down --delete-data` says of running work, and which Python `up` refuses."""

from __future__ import annotations

import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest

from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.errors import UsageError
from p2p.extensions.hosts import leaving
from p2p.extensions.hosts.cli import up
from p2p.extensions.hosts.retiring import DataWouldBeLost

ENDED = SimpleNamespace(name="python done.py", job="1" * 32, state=JobStatus.COMMITTED)
RUNNING = SimpleNamespace(name="python train.py", job="2" * 32, state=JobStatus.RUNNING)


def warnings_of(
    rows: list[Any], *, answer: bool | None, may_ask: bool = True, caches: tuple[str, ...] = ()
) -> list[str]:
    """Confirm with a person who gives this answer; None is a script without a terminal."""
    lines: list[str] = []
    host = SimpleNamespace(is_running=True, saved=SimpleNamespace(address="127.0.0.1:1"))
    saved = SimpleNamespace(over_ssh=False)
    fleet: Any = SimpleNamespace(working=[host], saved=saved, keys=None, warn=lines.append)
    client = mock.MagicMock()
    client().__enter__().jobs().jobs = rows
    client().__enter__().files.return_value = [SimpleNamespace(name=f".caches/{one}/x") for one in caches]
    person = {"is_person_there": lambda: answer is not None, "is_yes": lambda _question: answer}
    with mock.patch.multiple(leaving, FileClient=client, **person):
        leaving.confirm_end_of_work(fleet, may_ask=may_ask)
    return lines


@pytest.mark.parametrize(("answer", "may_ask"), [(None, True), (True, True), (False, False)])
def test_running_work_is_named_and_the_deletion_goes_on(answer: bool | None, may_ask: bool) -> None:
    [line] = warnings_of([ENDED, RUNNING], answer=answer, may_ask=may_ask)
    assert line.endswith(": python train.py (222222222222)")


def test_a_person_can_spare_running_work_and_is_not_asked_without_any() -> None:
    with pytest.raises(DataWouldBeLost, match="nothing is deleted"):
        warnings_of([RUNNING], answer=False)
    assert warnings_of([ENDED], answer=False) == []


def test_caches_are_named_and_a_person_can_spare_them() -> None:
    [line] = warnings_of([], answer=None, caches=("labels",))
    assert line.endswith("paid for again: labels")
    with pytest.raises(DataWouldBeLost, match="kept --fetch"):
        warnings_of([], answer=False, caches=("labels",))


def test_up_refuses_a_free_threaded_python_before_it_makes_keys(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "abiflags", "t")
    context = up.make_context("up", ["localhost", "--keys", str(tmp_path / "keys")])
    with context, pytest.raises(UsageError, match="free-threaded"):
        context.invoke(up.callback, **context.params)
    assert not (tmp_path / "keys").exists()
