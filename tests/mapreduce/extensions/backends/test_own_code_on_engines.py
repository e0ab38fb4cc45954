"""A project's own code reaches the workers of another engine, and `keep` follows what it uses."""

from __future__ import annotations

import importlib
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import ringreduce as rr

from mapreduce.errors import TaskFailed
from mapreduce.extensions.backends import preparation
from mapreduce.packing.specs.shipments import INLINE_BYTES

PACKAGE = """from pathlib import Path
def own_file(_): return __file__
def rate(_): return Path(__file__).with_name("rate.txt").read_text().strip()
def setting(_): return Path("setting.txt").read_text()
def fail(_): raise ValueError
"""


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    """A package in `src/` that is large enough to travel in parcels."""
    folder = tmp_path / "src/shop"
    folder.mkdir(parents=True)
    (folder / "__init__.py").write_text(PACKAGE)
    (folder / "rate.txt").write_text("1".ljust(INLINE_BYTES))
    monkeypatch.setattr(sys, "path", [*sys.path, str(folder.parent)])
    monkeypatch.chdir(tmp_path)
    yield importlib.import_module("shop")
    del sys.modules["shop"]


@pytest.fixture
def other_disks(monkeypatch: pytest.MonkeyPatch) -> None:
    """No worker recognises a file of the driver."""
    monkeypatch.setattr(preparation, "fingerprint", lambda path: (0,))


def kept_run(on: Any, function: Any, keep_in: Path) -> tuple[list[str], bool]:
    """Return the rows of a kept map in a new session, and whether they were reused."""
    messages: list[str] = []
    with rr.session(on=on, keep_in=keep_in, on_message=messages.append):
        rows = rr.items([0]).map(function).keep("rows").collect()
    return rows, "reused 1 of 1" in " ".join(messages)


@pytest.mark.slow
@pytest.mark.usefixtures("other_disks")
def test_a_package_in_src_is_sent_and_tracebacks_name_the_original(on: Any, shop: Any) -> None:
    with rr.session(on=on):
        assert rr.items([0]).map(shop.own_file).collect() != [shop.__file__]
    with pytest.raises(TaskFailed) as failure:
        rr.Job(shop.fail, max_attempts=1).run(lines=["a"], on=on)
    assert shop.__file__ in failure.value.details


@pytest.mark.slow
@pytest.mark.usefixtures("other_disks")
def test_without_send_imports_workers_use_the_copy_that_they_have(on: Any, shop: Any) -> None:
    messages: list[str] = []
    with rr.session(on=on, send_imports=False, on_message=messages.append):
        assert rr.items([0]).map(shop.own_file).collect() == [shop.__file__]
    assert "no effect" not in " ".join(messages)


@pytest.mark.slow
def test_workers_that_see_a_package_import_it_in_place(on: Any, shop: Any) -> None:
    with rr.session(on=on):
        assert rr.items([0]).map(shop.own_file).collect() == [shop.__file__]


@pytest.mark.slow
@pytest.mark.usefixtures("other_disks")
def test_a_keep_is_reused_until_a_sent_file_changes(on: Any, shop: Any, tmp_path: Path) -> None:
    assert kept_run(on, shop.rate, tmp_path / "kept") == (["1"], False)
    assert kept_run(on, shop.rate, tmp_path / "kept") == (["1"], True)
    (tmp_path / "src/shop/rate.txt").write_text("2")
    assert kept_run(on, shop.rate, tmp_path / "kept") == (["2"], False)


@pytest.mark.slow
def test_a_keep_follows_a_relative_path_to_another_directory(
    on: Any, shop: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("first", "second"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "setting.txt").write_text(name)
        monkeypatch.chdir(tmp_path / name)
        assert kept_run(on, shop.setting, tmp_path / "kept") == ([name], False)
    assert kept_run(on, shop.setting, tmp_path / "kept") == (["second"], True)
