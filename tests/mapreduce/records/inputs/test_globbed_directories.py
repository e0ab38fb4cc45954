"""A directory that a glob matches is read, once."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from mapreduce.records.inputs.split_planning import expand
from p2p.client.file_lookups import FileUnknown
from p2p.client.sending.inputs import expand_ring

NAMES = ["logs/2020-01/2020-a", "logs/2020-01/__pycache__/x", "logs/2020-01/b", "logs/2020-03", "logs/2021/c"]
READ = ["logs/2020-01/2020-a", "logs/2020-01/b", "logs/2020-03"]


@pytest.mark.parametrize("pattern", ["logs/2020-*", "**/2020-*"])
def test_on_this_machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, pattern: str) -> None:
    monkeypatch.chdir(tmp_path)
    for name in NAMES:
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).touch()
    assert [source.name for source in expand([pattern])] == READ


@pytest.mark.parametrize("pattern", ["logs/2020-*", "**/2020-*"])
def test_on_the_ring(pattern: str) -> None:
    rows = [SimpleNamespace(name=name, file=name) for name in NAMES]
    client: Any = SimpleNamespace(files=lambda _: rows, listed=list)
    assert [entry.name for entry in expand_ring(client, f"ring:{pattern}")] == READ


@pytest.mark.parametrize("given", ["logs", "logs/", "logs/*"])
def test_a_folder_of_the_ring_is_listed_once(given: str) -> None:
    rows = [SimpleNamespace(name=name, file=name) for name in READ]
    client = Mock(files=Mock(return_value=rows), file=Mock(side_effect=FileUnknown("logs")), listed=list)
    assert len(expand_ring(client, f"ring:{given}")) == len(READ)
    client.files.assert_called_once_with("logs/")


def test_a_recursive_glob_reads_each_file_once_in_the_order_of_paths(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    names = ["d/x.log-old.log", "d/x.log/a.log", "d/x.log/b"]
    Path("d/x.log").mkdir(parents=True)
    for name in names:
        Path(name).touch()
    Path("d/x.log/latest").symlink_to("../x.log-old.log")
    assert [source.name for source in expand(["**/*.log"])] == names
    Path("d/x.log/latest").unlink()
    for pattern in ("d/**", "d/**/", "d/**/*", "**/*/*", "**/**", "d**/*"):
        assert [source.name for source in expand([pattern])] == names, pattern
