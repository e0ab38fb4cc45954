"""The ring hears that a result has arrived only once it is on the client's disk."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from mapreduce.errors import EnvironmentFailed
from mapreduce.system import durable
from p2p.cli.jobs.following import FollowOptions
from p2p.client.receiving.download import Download
from p2p.client.results import SwarmResult
from p2p.extensions.each_and_launch.cli import launch

SCRIPT_ROWS = [("files", b"script.py", [(b"model", 1, 0o644)]), b"weights", ("exit", 0)]


@pytest.fixture
def handle(monkeypatch: pytest.MonkeyPatch) -> Mock:
    """Its `events` are the syncs and the releases, in order."""
    view = Mock(job="j" * 32, counters={}, out_format="lines", task_folder=None, uses_locks=False)
    made = Mock(id=view.job, events=[], status=lambda: view)
    made.result.return_value = SwarmResult(made, view)
    made.client.parts.return_value = [Mock(part=0, attempt=1, size_bytes=4, is_uploaded=False)]
    made.client.write_part = lambda _job, _row, file: file.write(b"rows")
    made.client.release = lambda *_, **__: made.events.append("release")
    monkeypatch.setattr(Download, "complete", lambda *_: {})
    monkeypatch.setattr(durable, "FULL_SYNC", None)
    monkeypatch.setattr(os, "fsync", lambda _: made.events.append("sync"))
    return made


def save(handle: Mock, path: Path) -> None:
    handle.result().save(path)


def redirect(handle: Mock, path: Path) -> None:
    with path.open("wb") as file:
        handle.result().write_to(file)


def attach(handle: Mock, path: Path | None) -> None:
    def pairs(_: SwarmResult) -> Iterator[tuple[int, Any]]:
        return enumerate(SCRIPT_ROWS)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(SwarmResult, "_pairs", pairs)
        patch.setattr(launch, "is_detached", lambda _: False)
        patch.setattr(launch, "remove_leftovers", Mock())
        options = FollowOptions(where=Mock(), output=None if path is None else str(path))
        launch.deliver(handle, options, Mock(unseen=iter))


@pytest.mark.parametrize("fetch", [save, redirect, attach])
def test_the_release_follows_the_last_sync(handle: Mock, tmp_path: Path, fetch: Any) -> None:
    fetch(handle, tmp_path / "out")
    assert handle.events.index("release") == len(handle.events) - 1 > 0


@pytest.mark.parametrize("fetch", [save, redirect, attach])
def test_a_result_that_cannot_be_synced_is_not_released(
    handle: Mock, tmp_path: Path, fetch: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "fsync", Mock(side_effect=OSError(errno.EIO, "Input/output error")))
    with pytest.raises((EnvironmentFailed, OSError), match="Input/output error"):
        fetch(handle, tmp_path / "out")
    assert not handle.events


def test_a_script_whose_files_were_not_written_is_not_released(handle: Mock) -> None:
    attach(handle, None)
    assert not handle.events
