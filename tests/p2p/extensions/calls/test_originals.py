"""New own files and upgraded packages outdate a carrier; a script's outputs do not."""

from __future__ import annotations

import mmap
import os
import sys
from pathlib import Path

import pytest

from mapreduce.interfaces.sessions.session import session
from p2p.extensions.calls.client.originals import CarriedOriginals

SENT = ("helper.py", "shop/__init__.py", "plain/tool.py")
LATER_NS = 1 << 62


def write(name: str, text: str = "") -> None:
    Path(name).parent.mkdir(parents=True, exist_ok=True)
    Path(name).write_text(text)


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setenv("RINGREDUCE_EXCLUDE", "*.log")
    for name in SENT:
        write(name)
    Path("shop/empty").mkdir()


def watching() -> CarriedOriginals:
    for folder in (Path(), *Path().rglob("*")):
        os.utime(folder, (0, 0))  # so that a change shows within one tick of the file system's clock
    originals = CarriedOriginals(session("local"))
    originals.have_changed(is_busy=False)
    originals.watch([os.path.abspath(name) for name in SENT], LATER_NS)
    assert not originals.have_changed(is_busy=False)
    return originals


@pytest.mark.parametrize("name", ["shop/new.py", "shop/empty/a.json", "shop/sub/a.py", "plain/new.py"])
def test_a_new_file_of_a_package_is_noticed_once(name: str) -> None:
    originals = watching()
    write(name)
    assert originals.have_changed(is_busy=False)
    assert not originals.have_changed(is_busy=False)


def test_outputs_and_files_that_never_travel_are_no_change() -> None:
    originals = watching()
    for name in ("out.csv", "made.py", "plain/out.csv", "shop/__pycache__/a.pyc", "shop/.swp", "shop/a.log"):
        write(name)
    assert not originals.have_changed(is_busy=False)


def test_a_script_within_a_package_may_write_beside_itself(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys.modules["__main__"], "__file__", os.path.abspath("shop/main.py"), raising=False)
    originals = watching()
    write("shop/out.csv")
    write("shop/empty/out.csv")
    assert not originals.have_changed(is_busy=False)


def test_an_upgraded_package_is_noticed_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write("site-packages/prices-1.dist-info/RECORD")
    monkeypatch.syspath_prepend(tmp_path / "site-packages")
    originals = watching()
    os.rename("site-packages/prices-1.dist-info", "site-packages/prices-2.dist-info")
    assert originals.have_changed(is_busy=False)
    assert not originals.have_changed(is_busy=False)


def test_each_write_to_a_side_file_through_a_memory_map_is_noticed_once() -> None:
    write("weights", "0")
    with open("weights", "r+b") as file, mmap.mmap(file.fileno(), 0) as memory:
        originals = CarriedOriginals(session(side_files={"weights": "weights"}))
        for value in (1, 2, 3):
            memory[0] = value
            assert originals.have_changed(is_busy=False)
            assert not originals.have_changed(is_busy=False)
