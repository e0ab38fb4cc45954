"""A variable gets a new version exactly when a pool's workers must take it again."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

from mapreduce.extensions.calls import programs
from mapreduce.extensions.calls.large_values import LargeValues
from mapreduce.extensions.calls.programs import Packer
from mapreduce.packing.user_code.revised import updating
from mapreduce.packing.user_code.revised.revisions import Revision, revision_in

Next = Callable[[str], Revision]

SCRIPT = """
ROWS = [{"row": number} for number in range(5)]
START = ROWS[1]
PATH, RATE, STATE = "a", 1, {}
class Model:
    def predict(self): return RATE
def begin(): STATE["model"] = Model(), PATH
def first(): return ROWS, RATE
def second(): return len(ROWS)
def third(): return START
"""


@pytest.fixture
def script(monkeypatch: pytest.MonkeyPatch) -> Any:
    main = ModuleType("__main__")
    monkeypatch.setitem(sys.modules, "__main__", main)
    monkeypatch.setattr(sys, "argv", ["script"])
    exec(SCRIPT, vars(main))
    return main


@pytest.fixture
def revision_for(script: Any, tmp_path: Path) -> Iterator[Next]:
    """Submit a function of the script to a pool with its initializer."""

    def submit(name: str) -> Revision:
        packer.expire()
        program, _ = packer.prepare([getattr(script, name)], {})
        revision = revision_in(program.code)
        assert revision is not None
        return revision

    with closing(LargeValues(str(tmp_path))) as store:
        packer = Packer(store, None, [script.begin])
        yield submit


@pytest.fixture
def initialize(monkeypatch: pytest.MonkeyPatch) -> Callable[[Revision], None]:
    """Make this process a worker that has loaded a program and run the initializer."""

    def load(revision: Revision) -> None:
        monkeypatch.setattr(updating, "_worker", updating._Worker())
        with updating.loading(revision):
            for key in revision.versions:
                updating._worker.takes(key)
        updating._worker.is_initialized = True

    return load


def changed(earlier: Revision, later: Revision) -> set[str]:
    differing = dict(later.versions.items() - earlier.versions.items())
    return {key.partition(":")[2] for key in differing}


def test_a_table_is_not_searched_for_the_first_program_or_a_further_function(
    revision_for: Next, script: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    def noted(pickler: Any) -> list[object]:
        objects = pickled_objects(pickler)
        searched.extend(objects)
        return objects

    searched: list[object] = []
    pickled_objects = programs._pickled_objects
    monkeypatch.setattr(programs, "_pickled_objects", noted)
    first = revision_for("first")
    script.RATE = 2
    assert changed(first, revision_for("second")) == {"second", "RATE"}
    assert not any(one is script.ROWS for one in searched)


@pytest.mark.slow
def test_variables_that_share_an_object_are_taken_together(revision_for: Next, script: Any) -> None:
    first = revision_for("first")
    third = revision_for("third")
    assert changed(first, third) == {"third", "START", "ROWS"}
    script.ROWS.append({})
    assert changed(third, revision_for("third")) == {"START", "ROWS"}


def test_a_further_function_is_taken_with_the_variables_that_hold_it(revision_for: Next, script: Any) -> None:
    script.ROWS.append(script.second)
    assert changed(revision_for("first"), revision_for("second")) == {"second", "ROWS"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "is_outdated"), [("RATE = 2", False), ("PATH = 'b'", True), ("STATE['new'] = 1", True)]
)
def test_no_worker_goes_on_with_what_the_initializer_has_made_of_another_value(
    revision_for: Next, initialize: Callable[[Revision], None], script: Any, change: str, is_outdated: bool
) -> None:
    first = revision_for("first")
    exec(change, vars(script))
    revision_for("first")
    last = revision_for("second")
    for held, offered in ((first, last), (last, first)):
        initialize(held)
        assert updating.is_outdated(offered) == is_outdated


def test_a_program_that_fails_to_load_leaves_no_value_behind(
    revision_for: Next, initialize: Callable[[Revision], None], script: Any
) -> None:
    first = revision_for("first")
    initialize(first)
    script.RATE = 2
    rate = [(("__main__", "RATE"), None)]
    with suppress(ImportError), updating.loading(revision_for("second")):
        assert updating.taken_values(rate)
        raise ImportError
    with updating.loading(first):
        assert updating.taken_values(rate)
