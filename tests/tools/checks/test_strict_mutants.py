"""The release check draws a steady sample of bugs, and passes only if each is noticed or has a reason."""

from __future__ import annotations

import json
import shutil
import subprocess
from pathlib import Path

import pytest

from tools.checks.mutation import command, whole_files
from tools.checks.mutation.bugs import BugError
from tools.checks.mutation.sample import SURVIVORS, Survivor, keyed_slips, recorded_survivors, sampled
from tools.checks.mutation.strict import files_to_run, summary
from tools.checks.mutation.trial import Verdict
from tools.simulation import command as simulate

ROOM = "membership/room.py"
ROOM_TEST = "tests/membership/test_room.py"
ALL_LINES = {ROOM: range(1_000)}
IS_FULL = "def is_full(count):\n    return count >= 2\n"
KEY = f"{ROOM} is_full: count >= 2 → count > 2"
IMPORT = "from membership.room import is_full\n"


def commit(project: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (project / name).parent.mkdir(parents=True, exist_ok=True)
        (project / name).write_text(text, encoding="utf-8")
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.org", "-c", "commit.gpgsign=false"]
    for arguments in (["init"], ["add", *files], ["commit", "-m", "Change"]):
        subprocess.run([*git, *arguments], cwd=project, check=True, capture_output=True)


@pytest.fixture
def project(tmp_path: Path) -> Path:
    """A project whose last commit has added one place for a bug."""
    shutil.copytree(Path(command.__file__).parent, tmp_path / "tools/checks/mutation")
    shutil.copy(command.ROOT / "pyproject.toml", tmp_path)
    # A namespace package would lose against the installed one.
    commit(tmp_path, {"membership/__init__.py": "", "tools/__init__.py": "", SURVIVORS: ""})
    commit(tmp_path, {ROOM: IS_FULL})
    return tmp_path


def run(project: Path, *arguments: str) -> int:
    return command.run(simulate._parser().parse_args(["mutants", "--strict", *arguments]), project)


def drawn_keys(project: Path, functions: range, seed: int = 0) -> list[str]:
    (project / ROOM).write_text("".join(f"def f{n}(a, b):\n    return a < b\n" for n in functions))
    return [planted.key for planted in sampled(project, ALL_LINES, 10, seed)]


def test_new_code_only_displaces_the_last_bugs_of_a_sample(project: Path) -> None:
    before = drawn_keys(project, range(10, 60))
    kept = [key for key in drawn_keys(project, range(60)) if key in before]
    assert kept == before[: len(kept)]
    assert len(before) == 10 > len(kept) > 5


@pytest.mark.slow
def test_another_seed_draws_other_bugs(project: Path) -> None:
    assert set(drawn_keys(project, range(50))) != set(drawn_keys(project, range(50), seed=1))


def test_equal_changes_of_one_function_have_different_keys() -> None:
    keys = list(keyed_slips(ROOM, "def f(a, b):\n    a = a < b\n    return a < b\n"))
    assert keys == [f"{ROOM} f: a < b → a <= b", f"{ROOM} f: a < b → a <= b (2)"]


def test_an_empty_sample_does_not_pass(project: Path) -> None:
    with pytest.raises(BugError, match="no place for a slip"):
        sampled(project, {ROOM: {1}}, 10, 0)
    assert run(project, "--since", "HEAD") == 2
    assert summary([], [], {})[1] is False


@pytest.mark.parametrize(
    ("by", "survivor", "passes"),
    [
        ("a test", Survivor(), True),
        ("", Survivor(), False),
        ("", Survivor(reason=" "), False),
        ("", Survivor(noticed_by=ROOM_TEST), False),
        ("", Survivor(reason="No room has two."), True),
    ],
)
def test_a_survivor_needs_a_reason(project: Path, by: str, survivor: Survivor, passes: bool) -> None:
    (planted,) = sampled(project, ALL_LINES, 10, 0)
    assert summary([planted], [Verdict(planted.bug, by)], {KEY: survivor})[1] is passes


def test_a_reason_does_not_excuse_a_bug_that_was_not_tried(project: Path) -> None:
    text, has_passed = summary(sampled(project, ALL_LINES, 10, 0), [], {KEY: Survivor(reason="Harmless.")})
    assert not has_passed
    assert "out of time" in text


def test_the_printed_entry_is_read_back_and_outlives_shifted_lines(project: Path) -> None:
    (planted,) = sampled(project, ALL_LINES, 10, 0)
    entry = summary([planted], [Verdict(planted.bug)], {})[0].split(f"{SURVIVORS}:")[1].split("\n\n")[0]
    (project / SURVIVORS).write_text(entry.replace('""', '"Harmless."'), encoding="utf-8")
    (project / ROOM).write_text(f"\n\n{IS_FULL}")
    (shifted,) = sampled(project, ALL_LINES, 10, 0)
    assert summary([shifted], [Verdict(shifted.bug)], recorded_survivors(project))[1]


@pytest.mark.parametrize("text", ["[a", "a = 1", "[a]\nwhy = 'x'", "[a]\nnoticed_by = 'tests/gone.py'"])
def test_a_faulty_list_of_survivors_is_refused(project: Path, text: str) -> None:
    (project / SURVIVORS).write_text(text)
    assert run(project, "--since", "HEAD~") == 2


@pytest.mark.parametrize("arguments", [(), ("--since", "HEAD~", "--json")])
def test_a_missing_commit_and_options_without_effect_are_refused(project: Path, arguments: tuple) -> None:
    assert run(project, *arguments) == 2


@pytest.mark.slow
def test_the_recorded_test_file_runs_first_and_then_those_of_the_lines_commit(project: Path) -> None:
    recorded, committed, other = (f"tests/membership/test_{name}.py" for name in ("z", "y", "x"))
    commit(project, {ROOM: IS_FULL.replace("2", "2 "), committed: ""})
    commit(project, {ROOM_TEST: IMPORT, recorded: "", other: ""})
    sample = sampled(project, ALL_LINES, 10, 0)
    files = files_to_run(project, "HEAD~3", sample, {KEY: Survivor(noticed_by=recorded)})
    assert list(files.values()) == [[recorded, committed, ROOM_TEST]]


def test_no_bug_gets_a_verdict_after_the_deadline(project: Path) -> None:
    (planted,) = sampled(project, ALL_LINES, 10, 0)
    assert list(whole_files.verdicts_in_time(project, {planted.bug: [ROOM_TEST]}, jobs=1, deadline=0)) == []


@pytest.mark.slow
def test_each_recorded_survivor_can_still_be_planted() -> None:
    survivors = recorded_survivors(command.ROOT)
    paths = {key.partition(" ")[0] for key in survivors}
    keys = {key for path in paths for key in keyed_slips(path, (command.ROOT / path).read_text("utf-8"))}
    assert survivors.keys() - keys == set()


@pytest.mark.slow
@pytest.mark.parametrize(
    "body",
    [
        "assert is_full(2)",
        "while not is_full(2): time.sleep(1)",
        "is_full(2) or os._exit(3)",
        "assert not os.system(sys.executable + ' -c \"from membership.room import *; assert is_full(2)\"')",
    ],
    ids=["fails", "hangs", "crashes", "in another process"],
)
def test_only_a_test_that_passes_without_the_bug_has_noticed_it(
    project: Path, body: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(whole_files, "HANG_S", 10.0)
    tests = f"import os, sys, time\n{IMPORT}def test_broken():\n    assert False\ndef test_two():\n    {body}"
    commit(project, {ROOM_TEST: tests})
    assert run(project, "--since", "HEAD~2") == 0
    assert f"by {ROOM_TEST}::test_two" in capsys.readouterr().out


@pytest.mark.slow
def test_a_survivor_fails_the_command_until_it_has_a_reason(project: Path) -> None:
    commit(project, {ROOM_TEST: f"{IMPORT}def test_three():\n    assert is_full(3)\n"})
    assert run(project, "--since", "HEAD~2") == 1
    (project / SURVIVORS).write_text(f"[{json.dumps(KEY)}]\nreason = 'No room has two.'")
    assert run(project, "--since", "HEAD~2") == 0
    (project / "tests/conftest.py").write_text("import no_such_module")
    assert run(project, "--since", "HEAD~2") == 2
