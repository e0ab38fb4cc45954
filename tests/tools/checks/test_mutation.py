"""Small bugs are made where they matter, the same for the same seed, and the test that notices is named."""

from __future__ import annotations

import difflib
import json
import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tools.checks.mutation import command
from tools.checks.mutation.history import changed_lines, related_tests
from tools.checks.mutation.nearness import Distance, Reach, Selection
from tools.checks.mutation.rules import slips
from tools.simulation import command as simulate

PRODUCT = '''
SEATS = 2


def is_full(count: int, size: int = SEATS) -> bool:
    """Whether count has come to size."""
    return count >= size


def unheard(count: int) -> int:
    return count + 1
'''
TEST = """
from membership.room import is_full, unheard


def test_a_room_with_a_seat_is_not_full():
    assert not is_full(1, 2)


def test_a_room_without_a_seat_is_full():
    assert is_full(2, 2)


def test_a_room_has_less_than_four_seats():
    assert is_full(3)


def test_somebody_is_unheard():
    assert unheard(1)
"""


def patch(old: str, new: str) -> str:
    """A patch of the module, as `git diff` writes it."""
    lines = (PRODUCT.splitlines(keepends=True), PRODUCT.replace(old, new).splitlines(keepends=True))
    return "".join(difflib.unified_diff(*lines, "a/membership/room.py", "b/membership/room.py"))


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A project of one module and its tests."""
    for file, text in {"membership/room.py": PRODUCT, "tests/membership/test_room.py": TEST}.items():
        (tmp_path / file).parent.mkdir(parents=True)
        (tmp_path / file).write_text(text, encoding="utf-8")
    shutil.copytree(Path(command.__file__).parent, tmp_path / "tools" / "checks" / "mutation")
    for package in ("membership", "tools"):  # a namespace package would lose against the installed one
        (tmp_path / package / "__init__.py").touch()
    shutil.copy(command.ROOT / "pyproject.toml", tmp_path)
    (tmp_path / "slip.patch").write_text(patch(">=", ">"), encoding="utf-8")
    (tmp_path / "seats.patch").write_text(patch("SEATS = 2", "SEATS = 4"), encoding="utf-8")
    (tmp_path / "unheard.patch").write_text(patch("count + 1", "count"), encoding="utf-8")
    monkeypatch.chdir(tmp_path)
    return tmp_path


def run(project: Path, *arguments: str) -> int:
    parsed = simulate._parser().parse_args(["mutants", "--seeds", "0", *arguments])
    return command.run(parsed, project)


def rules_in(body: str) -> set[str]:
    source = f"def f(self, a, b, now, seats) -> bool:\n    {body}\n"
    return {slip.rule for slip in slips("m.py", source) if slip.applied(source)}


@pytest.mark.parametrize(
    ("body", "rule"),
    [
        ("return a < b", "off-by-one"),
        ("return a == b", "negated"),
        ("return a and b", "and-or"),
        ("return a and b", "condition-dropped"),
        ("return min(a, b)", "wrong-function"),
        ("return self.give(a, b)", "arguments-swapped"),
        ("self.seats = a", "statement-removed"),
        ("self.seats.add(a); self.seats.remove(b)", "order-swapped"),
        ("if a == b: return False", "guard-removed"),
        ("self.seats += 1", "replaced-not-added"),
        ("return [each for each in seats if each != a]", "filter-dropped"),
    ],
)
def test_each_kind_of_slip_is_made_where_it_fits(body: str, rule: str) -> None:
    assert rule in rules_in(body)


@pytest.mark.parametrize(
    "body",
    [
        '"""Only a docstring."""',
        "self.log(a, b)",
        "self.text = a",
        "raise ValueError(a, b)",
        "seats: dict[a, b]",
        "if a is None: return",
    ],
)
def test_what_matters_to_nobody_is_left_alone(body: str) -> None:
    assert rules_in(body) == set()


def test_a_time_limit_is_not_moved_by_an_instant() -> None:
    assert "off-by-one" not in rules_in("return now < a")


@pytest.mark.slow
def test_the_test_that_notices_a_bug_is_named_and_what_nobody_notices_is_saved(
    project: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    arguments = ("--patch", "slip.patch", "seats.patch", "unheard.patch", "--at-least", "3")
    assert run(project, *arguments, "--json", "--save", "left") == 1
    noticed = {verdict["bug"]: verdict["noticed_by"] for verdict in json.loads(capsys.readouterr().out)}
    tests = "tests/membership/test_room.py::test_a_room"
    assert noticed == {
        "slip": f"{tests}_without_a_seat_is_full",
        "seats": f"{tests}_has_less_than_four_seats",
        "unheard": None,
    }
    assert [file.name for file in (project / "left").iterdir()] == ["unheard.patch"]
    assert (project / "left" / "unheard.patch").read_text(encoding="utf-8") == patch("count + 1", "count")
    assert (project / "membership" / "room.py").read_text(encoding="utf-8") == PRODUCT


@pytest.mark.slow
def test_a_test_outside_the_gate_does_not_count_for_the_gate(project: Path) -> None:
    slow = "import pytest\npytestmark = pytest.mark.slow\n"
    (project / "tests/membership/test_room.py").write_text(slow + TEST, encoding="utf-8")
    assert run(project, "--patch", "slip.patch", "--at-least", "1") == 0
    assert run(project, "--patch", "slip.patch", "--at-least", "1", "--gate") == 1


def test_a_seed_draws_the_same_bugs_again(project: Path, capsys: pytest.CaptureFixture[str]) -> None:
    lists = []
    for seed in ("1", "1"):
        assert run(project, "membership/room.py", "--seed", seed, "--list") == 0
        lists.append(capsys.readouterr().out)
    assert lists[0] == lists[1] != ""


@pytest.mark.parametrize("arguments", [(), ("membership/rooom.py",), ("--patch", "membership/room.py")])
def test_what_is_no_module_and_no_patch_is_refused(project: Path, arguments: tuple[str, ...]) -> None:
    assert run(project, *arguments) == 2


def commit(project: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (project / name).write_text(text, encoding="utf-8")
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.org", "-c", "commit.gpgsign=false"]
    for arguments in (["init"], ["add", "membership", "tests"], ["commit", "-m", "Change"]):
        subprocess.run([*git, *arguments], cwd=project, check=True, capture_output=True)


def test_edited_and_untracked_lines_have_changed_but_moved_and_deleted_ones_have_not(project: Path) -> None:
    commit(project, {"membership/shorter.py": "a = 1\nb = 2\n", "membership/gone.py": "c = 3\n"})
    (project / "membership/room.py").unlink()
    (project / "membership/gone.py").unlink()
    edited = PRODUCT.replace("+ 1", "+ 2")
    commit(project, {"membership/hall.py": edited, "membership/shorter.py": "a = 1\n"})
    (project / "membership/hall.py").write_text(edited.replace("= 2", "= 3"))
    (project / "membership/new.py").write_text("d = 4\ne = 5")
    assert changed_lines(project, "HEAD~") == {"membership/hall.py": {2, 11}, "membership/new.py": {1, 2}}


def test_a_passage_that_has_moved_into_another_file_has_not_changed(project: Path) -> None:
    commit(project, {"membership/small.py": "a = 1\n\nb = 2\nc = 3\n"})
    (project / "membership/small.py").unlink()
    (project / "membership/room.py").write_text(f"a = 1\nb = 2\nc = 3\nd = 4\n{PRODUCT}")
    assert changed_lines(project, "HEAD") == {"membership/room.py": {4}}


def test_bugs_since_a_commit_are_in_the_changed_lines_of_the_given_paths(
    project: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def places(*paths: str) -> set[str]:
        assert run(project, *paths, "--since", "HEAD", "--list") == 0
        return set(re.findall(r"(?m)^\S+\.py:\d+", capsys.readouterr().out))

    commit(project, {})
    assert run(project, "--since", "HEAD") == 2
    assert "no place for a slip in the changed lines" in capsys.readouterr().err
    assert run(project, "--since", "no-such-commit") == 2
    assert "no-such-commit" in capsys.readouterr().err

    (project / "membership/room.py").write_text(PRODUCT.replace(">=", "=="))
    (project / "p2p").mkdir()
    (project / "p2p/door.py").write_text("def fits(a, b):\n    return a < b\n")
    assert places() == {"membership/room.py:7", "p2p/door.py:2"}
    assert places("membership") == places("membership/room.py") == {"membership/room.py:7"}


def test_tests_are_related_if_they_were_committed_with_the_module_or_not_yet(project: Path) -> None:
    commit(project, {})
    commit(project, {"membership/room.py": "", "tests/membership/test_with.py": ""})
    commit(project, {"membership/hall.py": "", "tests/membership/test_other.py": ""})
    (project / "tests/membership/test_new.py").touch()
    related = related_tests(project, "HEAD~2", ["membership/room.py"])
    assert related == {"tests/membership/test_with.py", "tests/membership/test_new.py"}


def test_a_test_file_is_as_far_from_a_module_as_its_way_to_it(project: Path) -> None:
    folder = project / "tests/membership"
    (folder / "helper.py").write_text("from tests.membership import test_helped, test_room")
    (folder / "test_helped.py").write_text("import tests.membership.helper")
    (folder / "test_with.py").touch()
    (folder / "test_other.py").touch()
    related = frozenset({"tests/membership/test_with.py"})
    reach = Reach(project, Selection(suite="all", farthest=Distance.WIDE, related=related), [])
    assert [reach.files(["membership/room.py"], distance) for distance in Distance] == [
        [f"tests/membership/test_{name}.py"] for name in ("room", "with", "helped", "other")
    ]


def test_a_trace_is_used_until_the_module_is_edited(project: Path) -> None:
    def reach() -> Reach:
        return Reach(project, Selection(suite="quick", farthest=Distance.NEAR), ["membership/room.py"])

    functions = frozenset({"membership/room.py:is_full"})
    tests = {"a test": {"cpu_s": 0.1, "enters": list(functions)}}
    reach().keep("tests/membership/test_room.py", {"shared": [], "unfit": [], "tests": tests})
    assert len(reach().tests(functions, Distance.NEAR)) == 1
    later = project.stat().st_mtime + 3600
    os.utime(project / "membership/room.py", (later, later))
    assert reach().tests(functions, Distance.NEAR) == []
