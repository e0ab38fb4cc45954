"""An output that is written file by file is read whole or not at all, and a repeat completes it."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from mapreduce.errors import InputError, OutputError
from mapreduce.records.inputs.split_planning import expand
from mapreduce.records.outputs.growing import GrowingDirectory
from mapreduce.records.outputs.partial_output import replace_files
from p2p.client.storing.local_files import fetch_below, whole_file
from tools.checks.power_cuts import before_each_step

NAMES = ("day=1/part-00000", "day=1/part-00001", "day=2/part-00000")


def get(out: Path, content: bytes, *, ring_lists: Any = None) -> None:
    output = "" if ring_lists else "out"
    rows: list[Any] = [
        SimpleNamespace(file="", name=f"t/{one}", output=output) for one in ("_SUCCESS", *NAMES)
    ]
    client = Mock(listed=list, read_packed=lambda _: {}, get=lambda _entry, write, _: write(content))
    client.files = ring_lists
    fetch_below(client, "t/", rows, str(out))


def each(out: Path, content: bytes) -> None:
    with GrowingDirectory(str(out), replaces=True) as directory:
        for name in NAMES:
            directory.publish({name: directory.stage([content])})
        directory.finish()


def launch(out: Path, content: bytes) -> None:
    files = [(name, [content], 0o644) for name in NAMES]
    replace_files(str(out), "job", files, is_result=content == b"new", overwrite=False)


def read(path: Path) -> tuple[bytes, ...]:
    """Return nothing for a refusal."""
    try:
        return tuple(Path(source.path).read_bytes() for source in expand([str(path)]))
    except InputError:
        return ()


@pytest.mark.parametrize("pattern", ["", "*/part-*"])
@pytest.mark.parametrize("write", [get, each, launch])
def test_a_reader_gets_all_old_files_or_all_new_ones_or_an_error(
    tmp_path: Path, write: Any, pattern: str
) -> None:
    write(tmp_path, b"old")
    seen = set()
    with before_each_step(lambda: seen.add(read(tmp_path / pattern))):
        write(tmp_path, b"new")
    assert seen - {()} == {(b"old",) * 3, (b"new",) * 3}
    assert sorted(os.listdir(tmp_path)) == ["_SUCCESS", "day=1", "day=2"]


def test_a_reader_gets_no_part_of_a_first_fetch(tmp_path: Path) -> None:
    seen = set()
    with before_each_step(lambda: seen.add(read(tmp_path / "out"))):
        get(tmp_path / "out", b"new")
    assert seen == {(), (b"new",) * 3}


def test_an_output_that_is_replaced_during_its_fetch_gets_no_success(tmp_path: Path) -> None:
    with pytest.raises(InputError, match="replaced while it was fetched"):
        get(tmp_path, b"mixed", ring_lists=lambda _: [])
    assert not (tmp_path / "_SUCCESS").exists()


@pytest.mark.parametrize("advice", ["repeat", "remove"])
def test_the_advice_for_a_stopped_replacement_works(tmp_path: Path, advice: str) -> None:
    each(tmp_path, b"old")
    with GrowingDirectory(str(tmp_path), replaces=True) as directory:
        directory.publish({NAMES[0]: directory.stage([b"new"])})
    with pytest.raises(InputError, match="repeat that command") as refusal:
        expand([str(tmp_path)])
    if advice == "repeat":
        each(tmp_path, b"new")
    else:
        for mark in str(refusal.value).partition("remove ")[2].split(" and "):
            os.unlink(mark)
    assert len(read(tmp_path)) == 3


def test_a_stopped_append_may_lack_files_but_mixes_none(tmp_path: Path) -> None:
    each(tmp_path, b"old")
    with GrowingDirectory(str(tmp_path), appends=True) as directory:
        directory.publish({"more": directory.stage([b"new"])})
    with pytest.raises(InputError, match="may lack parts"):
        expand([str(tmp_path)])
    (tmp_path / "_temporary").unlink()
    assert len(read(tmp_path)) == 4


@pytest.mark.parametrize("listing", [b"\n", b'\n["da'])
def test_each_knows_its_files_after_a_power_cut_has_lost_their_lines(tmp_path: Path, listing: bytes) -> None:
    cut = tmp_path / "cut"
    with GrowingDirectory(str(tmp_path / "out")) as directory:
        directory.publish({name: directory.stage([b""]) for name in NAMES})
        shutil.copytree(tmp_path / "out", cut, copy_function=os.link)
    (cut / "_temporary").write_bytes(listing)
    for _ in range(2):  # the first repeat is stopped before its first file
        with GrowingDirectory(str(cut)) as directory:
            assert directory.provisional == set(NAMES)
    (cut / "mine").touch()
    with pytest.raises(OutputError, match="contains mine"), GrowingDirectory(str(cut)):
        pass


def test_the_next_get_removes_the_hidden_files_of_a_killed_one(tmp_path: Path) -> None:
    killed = (
        "import os, sys; from p2p.client.storing.local_files import whole_file\n"
        "with whole_file(sys.argv[1]): os._exit(0)"
    )
    subprocess.run([sys.executable, "-c", killed, tmp_path / "a"], check=True)
    assert os.listdir(tmp_path)
    with whole_file(str(tmp_path / "a")):
        pass
    assert os.listdir(tmp_path) == ["a"]
