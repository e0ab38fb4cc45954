"""What a job carries arrives unchanged in its workers, or the user is told."""

from __future__ import annotations

import random
import subprocess
import sys
from collections.abc import Iterator
from enum import Flag
from functools import partial
from importlib import import_module, invalidate_caches, reload
from pathlib import Path
from typing import Any

import pytest

from mapreduce import Job
from mapreduce.packing.user_code.by_reference import packed_value
from mapreduce.packing.user_code.changed_globals import changed_globals
from mapreduce.packing.user_code.code_packing import pack
from mapreduce.packing.user_code.pickles import opened
from mapreduce.packing.user_code.state.reach import reach
from mapreduce.system import warning_lines


@pytest.fixture
def warned(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    lines: list[str] = []
    warning_lines.forget_warnings()
    monkeypatch.setattr(warning_lines, "outlets", [lines.append])
    return lines


@pytest.fixture
def helper(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    """Write a module, and import it unless that has been done."""
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)

    def written(text: str) -> Any:
        (tmp_path / "arriving.py").write_text(text)
        invalidate_caches()
        return import_module("arriving")

    yield written
    sys.modules.pop("arriving", None)


def sent(function: Any, job: Job | None = None) -> dict[str, Any]:
    values, problems, losses = changed_globals(reach([function]), job=job)
    for problem in problems + losses:
        warning_lines.warn(problem)
    return {name: value for (_, name), value in values.items()}


def script(directory: Path, text: str) -> tuple[list[str], str]:
    (directory / "main.py").write_text(text)
    done = subprocess.run(
        [sys.executable, "main.py"], cwd=directory, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines(), done.stderr


OLD, NEW = (
    "K, L = 2, 0\nM = 1\nN = 3\ndef f(x): return x * K * M * N",
    "K, L = 9, 0\nM = 1\nN = 4\ndef f(x): return x + K + M + N",
)


def test_a_module_that_was_edited_before_the_first_job_sends_no_old_constant(
    helper: Any, warned: list[str]
) -> None:
    module = helper(OLD)
    helper(NEW)
    assert sent(module.f) == {}
    assert [line.split()[1:5] for line in warned] == [["arriving", "has", "been", "edited"]]


def test_after_an_edit_only_the_programs_own_changes_are_sent(helper: Any, warned: list[str]) -> None:
    module = helper(OLD.replace("K, L = 2, 0", "K = 2"))
    assert sent(module.f) == {}
    helper(f"# a remark\n{OLD.replace('K, L = 2, 0', 'K = 2')}")
    assert (sent(module.f), warned) == ({}, [])
    helper(NEW.replace("K, L = 9, 0", "K = 9"))
    module.M = 5
    assert (sent(module.f), len(warned)) == ({"M": 5}, 1)
    warning_lines.forget_warnings()
    assert (sent(reload(module).f), len(warned)) == ({}, 1)


def test_an_edit_of_a_value_shows_in_the_cached_bytecode(
    helper: Any, warned: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "dont_write_bytecode", False)
    module = helper(OLD)
    helper(OLD.replace("N = 3", "N = 44"))
    assert (sent(module.f), len(warned)) == ({}, 1)


@pytest.mark.slow
def test_a_proxy_that_raises_does_not_stop_a_job(helper: Any, warned: list[str]) -> None:
    proxy = "class P:\n    def __getattribute__(self, name): raise RuntimeError(name)\nUNBOUND = P()"
    module = helper(f"{proxy}\nN = 1\ndef f(x): return N or UNBOUND")
    module.N = 2
    assert b"_values" in pack(Job(module.f)).job or warned


@pytest.mark.slow
def test_a_job_begins_without_what_a_test_of_its_mapper_has_left(helper: Any, warned: list[str]) -> None:
    module = helper("seen = set()\ndef f(x):\n    if x not in seen:\n        seen.add(x)\n        yield x, 1")
    list(module.f("a"))
    assert (sent(module.f, Job(module.f, setup=module.seen.clear)), warned) == ({}, [])
    assert sent(module.f, Job(module.f)) == {}
    assert "arriving.seen was changed" in warned[0]
    assert sent(module.f) == {"seen": {"a"}}


def test_a_table_that_is_only_read_beside_one_that_is_filled_is_not_written(helper: Any) -> None:
    module = helper("counts, weights = {}, {}\ndef f(x): counts[x] += weights[x]")
    found = reach([module.f])
    assert (found.writes(module.counts), found.writes(module.weights)) == (True, False)


def test_a_module_that_only_the_task_imports_leads_to_changed_globals(helper: Any, tmp_path: Path) -> None:
    module = helper("RATE = 1\ndef f(x):\n    import late\n    return late.g(x)")
    (tmp_path / "late.py").write_text("import arriving\ndef g(x): return x * arriving.RATE")
    invalidate_caches()
    module.RATE = 2
    assert sent(module.f) == {"RATE": 2}
    assert "late" not in sys.modules


def test_the_generators_of_libraries_travel_by_name() -> None:
    numpy = pytest.importorskip("numpy")
    for method in (random.random, random.shuffle, numpy.random.rand):
        for carried in (method, partial(lambda: 0, method)):  # by name, and by value
            arrived = opened(packed_value(carried))
            assert getattr(arrived, "args", [arrived])[0].__self__ is method.__self__


def test_an_object_that_raises_when_it_is_examined_is_a_doubt() -> None:
    class Refusing(type):
        @property
        def __bases__(cls) -> Any:  # type: ignore[override]
            raise RuntimeError("no")

    assert "RuntimeError: no" in reach([Refusing("Odd", (), {})]).doubts[0]


@pytest.mark.slow
def test_cached_functions_sentinels_enums_and_structs_of_a_script_arrive_whole(tmp_path: Path) -> None:
    lines, errors = script(
        tmp_path,
        """
import enum, functools, msgspec, ringreduce as rr
print("started")
@functools.cache
def score(x): return x * WEIGHT * Unit.ONE.size
class Unit(enum.Enum):
    ONE = 1, "a"
    def __init__(self, size, _): self.size = size
class Missing:
    def __reduce__(self): return "MISSING"
MISSING = Missing()
class Base(msgspec.Struct, tag=True, rename="camel"):
    row_id: int
class Row(Base, kw_only=True):
    tags: list[str] = []
    below: "Row | None" = None
    def __post_init__(self): self.tags.append(Row.__name__)
def parse(x):
    row = msgspec.json.decode('{"rowId": 1, "below": {"rowId": 2}}', type=Row)
    return msgspec.json.encode(row), type(x) is Row, x is MISSING
if __name__ == "__main__":
    WEIGHT, rows = 10, [Row(1), MISSING]
    with rr.session(workers=1):
        print(rr.items([1, 2]).map(score).collect())
        print(rr.items(rows).map(parse).collect() == list(map(parse, rows)))
""",
    )
    assert (lines, errors) == (["started", "[10, 20]", "True"], "")


@pytest.mark.slow
def test_a_sentinel_of_a_module_keeps_its_identity(helper: Any) -> None:
    module = helper("class No: pass\nA = object()\nB = No()\ndef f(x, a, b): return [(a is A, b is B)]")
    for function in (module.f, lambda x, a, b: module.f(x, a, b)):  # noqa: PLW0108  # it goes by value
        job = opened(pack(Job(partial(function, a=module.A, b=module.B))).job)
        assert job.steps["main"].mapper(0) == [(True, True)]


def test_a_metaclass_that_reads_the_body_is_named(warned: list[str]) -> None:
    class Reading(type):
        def __init__(cls, *parts: Any) -> None:
            cls.names = list(parts[2])

    class Calling(type):
        def __call__(cls) -> None: ...

    packed_value([Calling("Plain", (), {}), Reading("Row", (), {})])
    assert [line.split()[3] for line in warned] == ["Row"]


def test_a_class_arrives_with_all_its_attributes_in_their_order() -> None:
    class Base:
        same = 1

    class Rules(Base):
        __slots__ = ("__private",)
        zebra, same, apple = 0, 1, 2

    class Rights(Flag):
        NONE, WRITE, READ, ALL, LOOK = 0, 2, 1, 3, 1

    def names() -> list[str]:
        return [name for name in (*vars(Rules), *Rights.__members__) if name[0] != "_"]

    source = "import pickle, sys; print(*pickle.load(sys.stdin.buffer)())"
    there = subprocess.check_output([sys.executable, "-c", source], input=packed_value(names))
    assert there.decode().split() == names()
