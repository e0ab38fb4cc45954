"""A second import of a module leaves the user's files as the program has made them since the first."""

from __future__ import annotations

import builtins
import os
import pickle
import runpy
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from textwrap import dedent
from typing import Any

import pytest

from mapreduce.packing.user_code.repeated_imports import protecting_files

HEAD = "import logging, os, pathlib, shutil, sqlite3, subprocess, tempfile\n"
CONNECT = "connect = lambda: sqlite3.connect('rows.db'); own = connect()"


@pytest.fixture(autouse=True)
def _in_a_project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("out/deep").mkdir(parents=True)
    Path("out/deep/result").write_text("an hour of work")
    Path("table").write_text("header\nrow\n")


def imported_again(source: str, file: str = "steps.py", **options: Any) -> tuple[dict[str, Any], list[str]]:
    Path(file).write_text(HEAD + dedent(source))
    with protecting_files(**options) as findings:
        names = runpy.run_path(os.path.abspath(file), run_name="steps")
    return names, findings


def files() -> dict[str, str]:
    return {str(path): path.read_text() for path in Path().rglob("*") if path.is_file() and not path.suffix}


@pytest.mark.parametrize(
    "source",
    [
        "shutil.rmtree('out'); os.makedirs('out/deep')",
        "pathlib.Path('table').unlink(); open('table', 'x').close()",
        "os.remove('table'); print('header', file=open('table', 'a'))",
        "os.remove('table'); os.symlink('out', 'table')",
        "os.truncate('table', 0)",
        "pathlib.Path('table').write_text('header')",
        "os.close(os.open('table', os.O_WRONLY | os.O_TRUNC))",
        "shutil.copy('out/deep/result', 'table')",
        "shutil.move('out', 'old'); os.mkdir('out')",
        "pathlib.Path('new').write_text('header'); os.replace('new', 'table')",
        "os.symlink('table', 'link.x'); open('link.x', 'w').close()",
        "os.system('rm -rf out/* && mkdir out/deep')",
        "subprocess.run(['rm', 'result'], cwd='out/deep', check=True)",
        "subprocess.run('echo header >table', shell=True, check=True)",
    ],
)
@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_a_step_that_would_destroy_a_file_is_left_out_and_named(source: str) -> None:
    before = files()
    _, (finding,) = imported_again(source)
    assert files() == before
    assert "the module steps" in finding
    assert "steps.py:2" in finding


@pytest.mark.parametrize(
    ("source", "changed"),
    [
        ("os.makedirs('out/deep', exist_ok=True); os.mkdir('more')", {}),
        ("with open('table', 'a') as log: log.write('more')", {"table": "header\nrow\nmore"}),
        ("pathlib.Path('table').write_text('header\\nrow\\n')", {}),
        ("for text in 'ab': pathlib.Path('new').write_text(text)", {"new": "b"}),
        ("with tempfile.TemporaryDirectory(dir='.') as own: os.system(f'touch {own}/a')", {}),
        ("with open(os.devnull, 'w') as sink: subprocess.run(['cat', 'table'], stdout=sink)", {}),
    ],
)
def test_a_harmless_step_happens_in_silence(source: str, changed: dict[str, str]) -> None:
    before = files()
    assert imported_again(source)[1] == []
    assert files() == before | changed


def test_what_calls_write_to_a_file_that_the_import_has_opened_is_appended() -> None:
    names, _ = imported_again("log = open('table', 'w'); log.write('header\\n')")
    with names["log"] as log:
        log.write("of a call\n")
    assert Path("table").read_text() == "header\nrow\nof a call\n"


@pytest.mark.parametrize(
    "steps",
    [
        "own.executescript('drop table rows; create table rows (n unique); insert into rows values (1)')",
        "own.execute('delete from rows'); own.executemany('insert into rows values (?)', [[1], [2]])",
        "own.execute('pragma temp_store = memory'); own.execute('update rows set n = 3')",
        "own.executescript('delete from rows').close(); own.close(); "
        "own = connect(); own.execute('insert into rows values (2)')",
        "own.close(); os.remove('rows.db'); own = connect(); own.execute('create table rows (n)')",
    ],
)
def test_rows_in_sqlite_stay_and_the_import_goes_on(steps: str) -> None:
    with closing(sqlite3.connect("rows.db")) as database:
        database.executescript("create table rows (n unique); insert into rows values (1)")
        names, (finding,) = imported_again(f"{CONNECT}; {steps}; own.commit()")
        assert database.execute("select * from rows").fetchall() == [(1,)]
    assert "steps.py:2" in finding
    with closing(names["own"]) as own:
        assert own.execute("delete from rows").rowcount == 1  # a call may


def test_a_statement_that_meets_no_row_of_the_users_is_no_finding() -> None:
    with closing(sqlite3.connect("rows.db")) as database:
        database.executescript("create table rows (n); insert into rows values (1)")
    statements = "delete from rows where n > 1; create table t (n); insert into t values (1); drop table t"
    assert imported_again(f"{CONNECT}; own.executescript({statements!r}); own.close()")[1] == []


def test_a_statement_that_would_empty_a_virtual_table_fails() -> None:
    with closing(sqlite3.connect("rows.db")) as database:
        database.executescript("create virtual table rows using fts5(n); insert into rows values (1)")
        with pytest.raises(sqlite3.DatabaseError):
            imported_again(f"{CONNECT}\ntry: own.executescript('delete from rows')\nfinally: own.close()")
        assert database.execute("select * from rows").fetchall() == [(1,)]


def test_a_library_and_a_host_may_rewrite_their_own_files() -> None:
    Path("site-packages").mkdir()
    assert imported_again("os.remove('table')", "site-packages/library.py")[1] == []
    assert imported_again("shutil.rmtree('out')", is_users=lambda _: False)[1] == []
    assert files() == {}


def test_a_function_that_a_module_has_kept_is_the_standard_one_afterwards() -> None:
    standard = builtins.open, os.remove
    names, _ = imported_again("from os import remove")
    assert (builtins.open, os.remove) == standard
    assert pickle.loads(pickle.dumps(names["remove"])) is os.remove
    names["remove"]("table")
    assert not Path("table").exists()


@pytest.mark.slow
def test_neither_the_probe_nor_a_worker_clears_results() -> None:
    Path("steps.py").write_text(
        HEAD + "shutil.rmtree('out'); os.mkdir('out')\nSCALE = len('ab')\ndef scaled(n): return n * SCALE"
    )
    program = """if True:
        import os, ringreduce, steps
        open("out/first", "w").close()
        with ringreduce.Executor(1, on="local") as executor:
            print(executor.submit(steps.scaled, 2).result(), os.listdir("out"))
    """
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert done.stdout == "4 ['first']\n", done.stderr
    assert done.stderr.count("warning: the module steps deletes files") == 1
