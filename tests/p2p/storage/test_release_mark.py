"""The format of `node.json` keeps earlier releases out, once a peer has started well."""

from __future__ import annotations

import json
from pathlib import Path

from p2p.storage.directory import NODE_FILE, NODE_FORMAT, DataDirectory

LAST_FORMAT_OF_0_14 = 1


def format_in(path: Path) -> int:
    return json.loads((path / NODE_FILE).read_text())["format"]


def test_the_data_of_an_earlier_release_stays_open_to_it_until_the_mark(tmp_path: Path) -> None:
    (tmp_path / NODE_FILE).write_text('{"id": "a", "incarnation": 1, "session": 1}')
    with DataDirectory(tmp_path) as directory:
        identity = directory.begin_life(5)
        directory.remember(identity)
        assert format_in(tmp_path) == LAST_FORMAT_OF_0_14
        directory.mark(identity)
        directory.remember(identity)
    assert format_in(tmp_path) == NODE_FORMAT > LAST_FORMAT_OF_0_14


def test_a_new_directory_is_marked_at_once(tmp_path: Path) -> None:
    with DataDirectory(tmp_path) as directory:
        directory.begin_life(5)
    assert format_in(tmp_path) == NODE_FORMAT
