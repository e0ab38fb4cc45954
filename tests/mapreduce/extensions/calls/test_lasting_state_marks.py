"""Whether a batch has changed the state that lasts in its worker."""

from __future__ import annotations

import itertools
import logging
import random
import threading
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from mapreduce.extensions.calls import lasting_state_marks
from mapreduce.extensions.calls.lasting_state_marks import MAX_VALUES, StateWatch
from mapreduce.packing.user_code.revised import updating


def is_kept(monkeypatch: pytest.MonkeyPatch, state: Any, batch: Callable[[Any], object]) -> bool:
    monkeypatch.setattr(updating, "variables_of_worker", lambda: [("main:state", state, True)])
    monkeypatch.setattr(lasting_state_marks, "written_descriptors", lambda _: set())
    watch = StateWatch()
    watch.begin()
    batch(state)
    return watch.is_kept()


@pytest.mark.parametrize(
    "change",
    [
        lambda state: state.generator.random(),
        lambda state: state.table["rows"].append(1),
        lambda state: state.table.update(rate=2),
        lambda state: setattr(state, "count", 1),
        lambda _: random.random(),
    ],
)
def test_a_change_is_seen_and_reading_is_none(
    change: Callable[[Any], object], monkeypatch: pytest.MonkeyPatch
) -> None:
    state = SimpleNamespace(generator=random.Random(1), table={"rows": [], "rate": float("nan")}, count=0)
    assert is_kept(monkeypatch, state, repr)
    assert not is_kept(monkeypatch, state, change)


def test_a_change_in_a_closure_is_seen(monkeypatch: pytest.MonkeyPatch) -> None:
    count = 0

    def step() -> None:
        nonlocal count
        count += 1

    step.__module__ = "__main__"
    assert is_kept(monkeypatch, step, repr)
    assert not is_kept(monkeypatch, step, lambda function: function())


@pytest.mark.parametrize(
    ("value", "is_as_new"),
    [(logging.root, True), (property(), True), ([1], True), (itertools.count(), False)],
)
def test_a_worker_with_a_foreign_global_is_not_as_new(
    value: object, is_as_new: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(updating, "variables_of_worker", lambda: [("main:value", value, False)])
    monkeypatch.setattr(lasting_state_marks, "written_descriptors", lambda _: set())
    watch = StateWatch()
    watch.begin()
    assert (watch.is_kept(), watch.leaves_worker_as_new()) == (True, is_as_new)


def test_a_buffered_write_is_seen_and_stays_buffered(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with (tmp_path / "journal").open("w") as journal:
        assert is_kept(monkeypatch, journal, repr)
        assert not is_kept(monkeypatch, journal, lambda file: file.write("a"))
        assert not (tmp_path / "journal").read_text()


@pytest.mark.parametrize("state", [threading.Lock(), list(range(MAX_VALUES + 1))], ids=["foreign", "large"])
def test_state_that_cannot_be_marked_counts_as_changed(
    state: object, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert not is_kept(monkeypatch, state, repr)
