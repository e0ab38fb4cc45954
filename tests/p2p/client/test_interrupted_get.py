"""A directory that `get` has filled only in part does not look complete."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from p2p.client.storing.local_files import fetch_below


@pytest.mark.parametrize("was_complete", [False, True])
def test_an_interrupted_get_leaves_no_success(tmp_path: Path, was_complete: bool) -> None:
    if was_complete:
        (tmp_path / "_SUCCESS").touch()
    names = ("_SUCCESS", "part-00000", "part-00001")
    rows: list[Any] = [SimpleNamespace(file="", name=f"out/{name}", output="out") for name in names]
    client = Mock(listed=list, read_packed=lambda _: {}, get=Mock(side_effect=[None, KeyboardInterrupt]))
    with pytest.raises(KeyboardInterrupt):
        fetch_below(client, "out/", rows, str(tmp_path))
    assert {path.name for path in tmp_path.iterdir()} == {"_temporary.incomplete", "part-00000"}
