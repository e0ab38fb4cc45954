"""On a ring, a program that meets a difference gives Python's answer or fails, and its advice works."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from tests.mapreduce.extensions.stand_in.test_stand_in import (
    RUNS_HERE,
    _in_an_empty_folder,  # noqa: F401 - a fixture
    on_ring,  # noqa: F401 - a fixture
    ours,
    script,
)

pytestmark = pytest.mark.slow

POOL = "with mp.get_context('fork').Pool(1) as pool:\n"
# What a function does with the word "a", and the end of the command that mends it.
MISSES = {
    "os.environ.get('THRESHOLD')": "--env THRESHOLD main.py",
    "os.environ.get(KEY)": "--env THRESHOLD main.py",
    "os.popen('printf %s $THRESHOLD').read()": "--env THRESHOLD main.py",
    "os.popen(f'cat labels/{word} 2>&-').read()": "--share labels main.py",
    "os.path.exists(os.path.join(FOLDER, word)) and '5'": "--share labels main.py",
}


@pytest.fixture(autouse=True)
def _with_data(_in_an_empty_folder: None, monkeypatch: pytest.MonkeyPatch) -> None:  # noqa: F811
    Path("labels").mkdir()
    Path("labels/a").write_text("5")
    monkeypatch.setenv("THRESHOLD", "5")


def follow(message: str) -> tuple[int, str, str]:
    command = message.rstrip().rpartition("run: ")[2]
    done = subprocess.run(["sh", "-c", command], capture_output=True, text=True, timeout=90, check=False)
    return done.returncode, done.stdout, done.stderr


@pytest.mark.parametrize("expression", [one for one in MISSES if "cat" not in one])
def test_before_the_first_call_the_pool_runs_here(expression: str, on_ring: list[str]) -> None:  # noqa: F811
    main = script(
        f"FOLDER, KEY = 'labels', 'THRESHOLD'\ndef work(word): return {expression}, is_ours()\n"
        f"{POOL}    print(*pool.apply(work, ['a']))"
    )
    code, output, errors = ours(*on_ring, main)
    (line,) = errors.splitlines()
    assert (code, output) == (0, "5 False\n")
    assert line.startswith(RUNS_HERE)
    assert line.endswith(MISSES[expression])
    assert follow(line) == (0, "5 True\n", "")


@pytest.mark.parametrize("expression", MISSES)
def test_later_the_pool_comes_home(expression: str, on_ring: list[str]) -> None:  # noqa: F811
    main = script(
        f"FOLDER, KEY = 'labels', 'THRESHOLD'\ndef work(word): return {expression}\n"
        f"{POOL}    print(pool.apply(is_ours), pool.apply(work, ['a']))"
    )
    code, output, errors = ours(*on_ring, main)
    assert (code, output) == (0, "True 5\n")
    assert errors.rstrip().endswith(MISSES[expression])
    assert follow(errors) == (0, "True 5\n", "")


def test_a_later_function_with_compiled_code_comes_home_for_a_path_in_its_arguments(
    on_ring: list[str],  # noqa: F811
) -> None:
    main = script(
        "import ctypes\ndef work(path): return ctypes.CDLL(None).access(path.encode(), 0)\n"
        f"{POOL}    print(pool.apply(is_ours), pool.apply(work, ['labels/a']))"
    )
    code, output, errors = ours(*on_ring, main)
    assert (code, output) == (0, "True 0\n")
    assert follow(errors) == (0, "True 0\n", "")


@pytest.mark.parametrize("start", ["os.system('true')", "subprocess.call(['true'])"])
def test_a_pool_runs_here_if_its_subprocesses_would_lack_a_variable_of_the_script(
    start: str,
    on_ring: list[str],  # noqa: F811
) -> None:
    main = script(
        "import subprocess\nos.environ.update(SENT='1', MODE='secret')\n"
        f"def work(): return {start}, os.environ['SENT'], is_ours()\n{POOL}    print(*pool.apply(work))"
    )
    code, output, errors = ours(*on_ring, main)
    assert (code, output, "secret" in errors, "SENT" in errors) == (0, "0 1 False\n", False, False)
    assert follow(errors) == (0, "0 1 True\n", "")


def test_a_pool_runs_here_if_it_seeks_a_program_that_workers_lack(
    on_ring: list[str],  # noqa: F811
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    Path("labels/only-here").touch(0o700)
    monkeypatch.setenv("PATH", os.path.abspath("labels"), prepend=os.pathsep)
    main = script(
        f"import shutil\ndef work(): return bool(shutil.which('only-here'))\n"
        f"{POOL}    print(pool.apply(work))"
    )
    code, output, errors = ours(*on_ring, main)
    assert (code, output, errors.startswith(RUNS_HERE)) == (0, "True\n", True)


@pytest.mark.parametrize(
    ("before", "between", "expression", "named"),
    [
        ("os.environ['MODE'] = 'on'", "", "os.system('true') + 8", "MODE"),
        ("import xxhash", "", "len(xxhash.xxh3_64_digest(path.encode()))", ""),
        (
            "import sqlite3",
            "sqlite3.register_adapter(complex, str)",
            "len(sqlite3.adapt(path, None, path))",
            "register_adapter",
        ),
    ],
)
def test_a_later_function_that_may_well_be_right_is_no_error(
    before: str,
    between: str,
    expression: str,
    named: str,
    on_ring: list[str],  # noqa: F811
) -> None:
    main = script(
        f"{before}\ndef work(path): return {expression}\n{POOL}    print(pool.apply(is_ours))\n"
        f"    {between}\n    print(pool.apply(work, ['labels/a']))"
    )
    code, output, errors = ours(*on_ring, main)
    assert (code, output, named in errors) == (0, "True\n8\n", True), errors


def test_a_later_function_comes_home_for_a_setting_that_forks_would_have(on_ring: list[str]) -> None:  # noqa: F811
    main = script(
        "import sqlite3\nsqlite3.register_adapter(complex, str)\ndef work(): return sqlite3.adapt(1j)\n"
        f"{POOL}    print(pool.apply(is_ours), pool.apply(work))"
    )
    code, output, errors = ours(*on_ring, main)
    assert (code, output, "register_adapter" in errors) == (0, "True 1j\n", True)


def test_a_path_that_only_the_script_uses_is_no_reason_to_leave_the_ring(on_ring: list[str]) -> None:  # noqa: F811
    main = script(
        "import argparse\nargs = argparse.Namespace(source='labels', rate=2)\n"
        "def work(row): return row['labels'] * args.rate, is_ours()\n"
        f"{POOL}    print(*pool.apply(work, [{{'labels': 1}}]))"
    )
    assert ours(*on_ring, main) == (0, "2 True\n", "")


def test_a_program_that_only_this_machine_has_brings_joblib_home(
    on_ring: list[str],  # noqa: F811
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    Path("labels/only-here").touch(0o700)
    monkeypatch.setenv("PATH", os.path.abspath("labels"), prepend=os.pathsep)
    main = script("""
        from joblib import Parallel, delayed
        def work(): os.system("only-here 2>&-")
        Parallel(2)([delayed(work)()])
        print("went on")
    """)
    code, output, errors = ours(*on_ring, main)
    assert (code, output, "need the program only-here" in errors) == (0, "went on\n", True), errors


def test_the_next_command_keeps_the_settings_paths_and_hides_values(
    on_ring: list[str],  # noqa: F811
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("RINGREDUCE_SHARE", "out")
    main = script(f"def work(): return open('labels/a').read()\n{POOL}    pool.apply(work)")
    errors = ours(*on_ring, "--env=KEY=secret", "-u", main, "a b")[2]
    assert errors.endswith("--env=KEY --share out --share labels -u main.py 'a b'\n")


def test_a_module_that_clears_results_does_so_once(on_ring: list[str]) -> None:  # noqa: F811
    Path("steps.py").write_text("import os, shutil\nshutil.rmtree('labels')\nos.mkdir('labels')\nRATE = 2")
    main = script(
        "import steps\nopen('labels/new', 'w').close()\ndef work(): return steps.RATE, is_ours()\n"
        f"{POOL}    print(*pool.apply(work))\nprint(os.listdir('labels'))"
    )
    code, output, errors = ours(*on_ring, "--share=.", main)
    (line,) = errors.splitlines()
    assert (code, output) == (0, "2 False\n['new']\n")
    assert "steps.py:2" in line
