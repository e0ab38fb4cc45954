"""The release check resumes: it runs only the parts that are missing, have failed, or have changed."""

import subprocess
import sys
from pathlib import Path

import pytest

from tools.release.check import Check, chosen
from tools.release.environments import ROOT
from tools.release.parts import PARTS, Part, slow_tests

TWO = {"a": Part(["true"], ["a.txt"]), "b": Part(["true"], ["b"])}


def commit(root: Path) -> None:
    git = ["git", "-C", root, "-c", "user.name=test", "-c", "user.email=test@example.org"]
    subprocess.run([*git, "add", "--all"], check=True)
    subprocess.run([*git, "commit", "-qm", "step"], check=True)


@pytest.fixture
def root(tmp_path: Path) -> Path:
    subprocess.run(["git", "init", "-q", tmp_path], check=True)
    (tmp_path / ".gitignore").write_text("build\n")
    (tmp_path / "a.txt").write_text("1")
    (tmp_path / "b").mkdir()
    commit(tmp_path)
    return tmp_path


def test_a_failure_stops_no_other_part_and_is_all_that_runs_again(root):
    parts = {"bad": Part(["false"], ["."]), **TWO}
    assert Check(root, parts).run(list(parts)) == ["bad"]
    assert Check(root, parts).missing() == ["bad"]


def test_an_edit_repeats_the_parts_that_cover_it_and_its_commit_repeats_none(root):
    check = Check(root, TWO)
    check.run(["a", "b"])
    (root / "b/new.txt").write_text("not yet known to git")
    assert check.missing() == ["b"]
    check.run(["b"])
    commit(root)
    assert check.missing() == []


def test_an_edit_while_a_part_runs_is_not_vouched_for(root):
    check = Check(root, {"a": Part(["sh", "-c", "echo 2 > a.txt"], ["a.txt"])})
    assert (check.run(["a"]), check.missing()) == ([], ["a"])


def test_a_part_with_another_command_runs_again(root):
    Check(root, TWO).run(["a", "b"])
    assert Check(root, TWO | {"a": Part(["true", "more"], ["a.txt"])}).missing() == ["a"]


@pytest.mark.slow
def test_a_killed_check_keeps_its_verdicts_but_none_of_the_running_part(root):
    parts = TWO | {"b": Part(["sh", "-c", "[ ! -e build/kill ] || kill -KILL $PPID"], ["b"])}
    Check(root, parts).run(["b"])
    (root / "build/kill").touch()
    program = (
        "from pathlib import PosixPath; from tools.release.check import Check, Part; "
        f"check = Check({root!r}, {parts!r}); check.run(['a']); check.run(['b'])"
    )
    assert subprocess.call([sys.executable, "-c", program], cwd=ROOT) == -9
    assert Check(root, parts).missing() == ["b"]


@pytest.mark.slow
def test_the_part_tests_has_each_folder_and_the_programs_that_they_need():
    parts = slow_tests() | PARTS
    assert chosen(parts, ["tests"]).keys() == {*slow_tests(), "system"}
    assert chosen(parts, ["tests/tools/release"]).keys() == {"tests/tools/release/", "system"}


@pytest.mark.slow
def test_a_folder_of_tests_covers_the_tools_and_helpers_that_it_reaches_and_no_others():
    covers = set(slow_tests()["tests/tools/simulation/"].covers)
    assert covers >= {"p2p", "tools/simulation/peers/long", "tests/seeds.py", "tests/conftest.py"}
    assert covers.isdisjoint({"tools", "tools/deploy", "tests/p2p/conftest.py"})


def test_each_path_that_a_part_covers_exists():
    # A misspelt one would never change, so the part would never run again.
    paths = {path for part in PARTS.values() for path in part.covers if "*" not in path}
    assert [path for path in paths if not (ROOT / path).exists()] == []
