"""Workers see what the program has changed in its modules, and nothing that an earlier job has left."""

from __future__ import annotations

import csv
import decimal
import json
import operator
import os
import random
import re
import sys
import threading
from collections.abc import Callable, Iterator
from importlib import import_module, invalidate_caches
from pathlib import Path
from typing import Any

import pytest

from mapreduce.interfaces.jobs import Job
from mapreduce.interfaces.sessions.lasting_state import leaves_state
from mapreduce.packing.user_code.state import imported_values
from mapreduce.packing.user_code.state.capture import capture_of
from mapreduce.packing.user_code.state.job_pickles import packed_captures, pickled_with_capture
from mapreduce.system import warning_lines
from tests.mapreduce.interfaces.datasets.test_dataset_processes import python

SETTINGS = """
import logging, os, re, threading
from os.path import join
class Config:
    rate = 1
    depth = int("1")
    def __init__(self): self.size = 1
    def total(self): return self.size + self.rate + self.depth
def times(n): return lambda m: n * m
def shift(n): return n
WEIGHTS = [0] * 2
CONFIG = Config()
scale = times(1)
WORDS = set("a b c d e f g".split())
PATTERN = re.compile("a")
GUARDED = {"lock": threading.Lock(), "n": 1}
PID = os.getpid()
HANDLERS = {}
def register(function): HANDLERS[function.__name__] = function; return function
@register
def weight(): return WEIGHTS[0]
LIMIT = 5
class Limits: most = 1
MODEL = None
def model():
    global MODEL
    MODEL = MODEL or threading.Lock()
def local(): return GUARDED, PID
def plain(): return logging.getLogger("a"), join(str(shift(LIMIT + Limits.most)), model())
def everything(): return WORDS, PATTERN, GUARDED["n"], CONFIG.total(), scale(1), HANDLERS["weight"](), plain()
"""


@pytest.fixture
def module(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[..., Any]]:
    """Import a text as a module in a folder of the module path."""

    def imported(text: str, folder: str = "") -> Any:
        (tmp_path / folder).mkdir(exist_ok=True)
        (tmp_path / folder / "state_of_test.py").write_text(text)
        monkeypatch.setattr(sys, "path", [str(tmp_path), str(tmp_path / folder), *sys.path])
        invalidate_caches()
        return import_module("state_of_test")

    warning_lines.forget_warnings()
    yield imported
    sys.modules.pop("state_of_test", None)


def sent(function: Any, tell: Callable[[str], object] = pytest.fail) -> set[str]:
    warning_lines.outlets.append(tell)  # type: ignore[arg-type]
    try:
        values, problems, losses = capture_of([function]).globals
        for problem in problems + losses:
            warning_lines.warn(problem)
        return {name for _, name in values}
    finally:
        warning_lines.outlets.pop()


@pytest.mark.slow
def test_literals_and_definitions_need_no_second_import(module: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    settings = module(SETTINGS)
    monkeypatch.setattr(imported_values, "_after_import", pytest.fail)
    settings.model()
    settings.Limits.most = 2
    assert sent(settings.plain) == {"Limits.most"}


@pytest.mark.parametrize(
    "text",
    [
        "from collections import namedtuple\nRow = namedtuple('Record', 'a')",
        "Row = type('Record', (), {'_fields': ('a',)})",
        "def single(kind): return kind()\n@single\nclass Row: _fields = tuple('a')",
    ],
)
def test_a_class_that_its_module_has_under_no_such_name_is_left_alone(
    module: Any, text: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(imported_values, "_after_import", lambda at, _: (dict.fromkeys(at, "another"), set()))
    found = sent(module(f"{text}\ndef names(): return Row._fields").names)
    assert not [name for name in found if "." in name]


@pytest.mark.slow
def test_a_computed_global_is_sent_once_it_has_changed_also_before_the_first_action(module: Any) -> None:
    settings = module(SETTINGS)
    settings.WEIGHTS[0] = 1
    assert sent(settings.everything) == {"MODEL", "WEIGHTS"}
    settings.WEIGHTS[0] = 0
    settings.CONFIG.size = settings.Config.depth = 2
    settings.scale, settings.shift = settings.times(2), abs
    assert sent(settings.everything) == {"MODEL", "WEIGHTS", "CONFIG", "Config.depth", "scale", "shift"}


@pytest.mark.slow
def test_what_workers_do_not_get_is_named_once(module: Any) -> None:
    settings, told = module(SETTINGS), []
    settings.GUARDED["n"] = 2
    for _ in range(2):
        assert not sent(settings.local, told.append)
    assert [text.split()[1:4] for text in told] == [
        ["state_of_test.GUARDED", "was", "changed,"],
    ]


@pytest.mark.slow
def test_workers_compute_with_the_changed_values() -> None:
    Path("settings.py").write_text(SETTINGS)
    program = """
import settings, ringreduce as rr
def total(n): return settings.scale(n) + settings.WEIGHTS[0] + settings.CONFIG.total()
for n in (10, 20):
    settings.WEIGHTS[0] = settings.CONFIG.size = settings.Config.depth = settings.Config.rate = n
    settings.scale = settings.times(n)
    print(rr.items([1]).map(total).collect())
"""
    assert python("-c", program) == ["[50]", "[100]"]


def leaves(functions: list[Any]) -> bool:
    return leaves_state(capture_of(functions))


def assigns_an_attribute() -> None:
    json.marked = True  # type: ignore[attr-defined]


def assigns_through_a_call() -> None:
    decimal.getcontext().prec += 1


def fills_a_container() -> None:
    os.environ["A"] = "b"


def imports_itself() -> None:
    import locale

    locale.setlocale(locale.LC_ALL, "")


@pytest.mark.parametrize(
    "function",
    [
        *(assigns_an_attribute, assigns_through_a_call, fills_a_container, imports_itself),
        *(lambda: sys.path.append(""), lambda: csv.field_size_limit(1)),
    ],
)
def test_a_function_that_changes_the_standard_library_leaves_state(function: Any) -> None:
    assert leaves([function])


@pytest.mark.parametrize(
    ("body", "is_left"),
    [
        ("import json as j; j.option = 1", True),
        ("import os.path as p; p.option = 1", True),
        ("from random import random, seed as s; s(1)", False),
        ("import not_imported_here; not_imported_here.option = 1", True),
        ("import random as r; r.seed(1)", False),
        ("import numpy as np; np.random.seed(1)", False),
        ("import torch; torch.manual_seed(1)", True),
        ("from csv import field_size_limit as s; s(1)", True),
        ("import operator as o; o.add(1, 2)", False),
        ("import json as j; j.loads('1')", False),
        ("from mapreduce import task as t; t.status = ''", False),
    ],
)
def test_a_change_is_seen_behind_any_import_inside_the_function(body: str, is_left: bool) -> None:
    exec(f"def f(): {body}", names := {})
    assert leaves([names["f"]]) == is_left


def test_functions_of_arithmetic_that_are_named_like_methods_of_containers_leave_no_state() -> None:
    names = {"np": pytest.importorskip("numpy"), "operator": operator}
    assert not leaves([eval("lambda n: (operator.add(n, 1), np.append([n], 1), np.add(n, 1))", names)])
    assert leaves([eval("lambda n: np.sctypeDict.update(n)", names)])
    assert leaves([eval("lambda n: np.add(n, 1, out=library.array)", names)])


def test_a_copied_object_with_a_librarys_finaliser_ends_the_workers_but_its_class_does_not(
    module: Any,
) -> None:
    library = module("class Base:\n    def __del__(self): pass\nclass Scratch(Base): pass", "site-packages")
    assert leaves([eval("lambda n: held", {"held": [library.Scratch()]})])
    assert not leaves([eval("lambda n: Scratch()", {"Scratch": library.Scratch})])


def test_such_a_function_of_any_other_library_may_leave_state(module: Any) -> None:
    library = module("add = set().add", "site-packages")
    assert leaves([eval("lambda n: library.add(n)", {"library": library})])


@pytest.mark.parametrize(("item", "is_left"), [(1.0, False), (fills_a_container, True)])
def test_a_large_container_leaves_state_only_if_a_function_in_it_does(item: Any, is_left: bool) -> None:
    large = dict.fromkeys(range(2000), 1.0) | {-1: item}
    with packed_captures() as captures:
        pickled_with_capture(Job(mapper=lambda n: [(n, large[n])]), (), file=None, is_new=False)
    assert leaves_state(captures[0]) == is_left


def test_a_function_that_only_uses_libraries_leaves_none() -> None:
    def uses(row: Any) -> Any:
        row.seen = json.loads(re.sub("a", os.environ["A"], row.text))
        return threading.get_ident(), random.random()

    assert not leaves([uses, str.split, json.loads])


@pytest.mark.parametrize("folder", ["", "lib", "site-packages"])
@pytest.mark.parametrize("body", ["global n; n += 1", "seen.add(1)", "Counts.n += 1"])
def test_state_lasts_only_in_installed_modules(module: Any, folder: str, body: str) -> None:
    text = f"n, seen = 0, set()\nclass Counts: n = 0\ndef helper(): {body}\ndef count(): helper()\n"
    assert leaves([module(text, folder).count]) == (folder == "site-packages")


def test_a_change_of_what_a_module_has_taken_from_a_library_leaves_state(module: Any) -> None:
    assert leaves([module("from sys import path\ndef change(): path.append('')", "lib").change])


@pytest.mark.slow
def test_a_job_does_not_see_what_an_earlier_one_left_in_an_installed_module() -> None:
    Path("site-packages").mkdir()
    Path("site-packages/ids.py").write_text("n = 0\ndef take():\n    global n\n    n += 1\n    return n\n")
    program = """
import sys, ringreduce as rr
sys.path.append("site-packages")
import ids
with rr.session(workers=1):
    for _ in range(2): print(rr.items([0]).map(lambda _: ids.take()).collect())
"""
    assert python("-c", program) == ["[1]", "[1]"]


@pytest.mark.slow
def test_a_worker_outlives_a_job_that_seeds_and_the_next_job_draws_fresh_numbers() -> None:
    pytest.importorskip("numpy")
    program = """
import os, random, numpy as np, ringreduce as rr
def seed(n): random.seed(n); np.random.seed(n)
def draw(_): return os.getpid(), random.random(), np.random.rand()
rows = []
with rr.session(workers=1):
    for _ in range(2):
        rr.items([1]).map(seed).collect()
        rows += rr.items([1]).map(draw).collect()
print([len(set(column)) for column in zip(*rows)])
"""
    assert python("-c", program) == ["[1, 2, 2]"]
