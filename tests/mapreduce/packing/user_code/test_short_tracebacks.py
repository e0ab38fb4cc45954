"""The error that ends a script shows the user's frames and one message."""

import subprocess
import sys
import traceback
from dataclasses import dataclass

import pytest
import ringreduce as rr

from mapreduce.errors import note_details
from mapreduce.packing.user_code.short_tracebacks import print_error, print_our_error
from mapreduce.system.our_files import MAPREDUCE_FOLDER


def price(row):
    return row["pirce"]


@pytest.mark.slow
def test_a_typo_takes_a_few_lines_and_the_exception_stays_whole(capsys):
    with pytest.raises(rr.TaskFailed) as caught, rr.session(inline=True):
        rr.items([{}]).map(price).collect()
    whole = traceback.format_exception(caught.value)
    print_error(caught.type, caught.value, caught.tb)
    shown = capsys.readouterr().err
    assert len(shown.splitlines()) <= 15
    assert shown.count("KeyError") == 1
    assert 'row["pirce"]' in shown
    assert ".collect()" in shown
    assert MAPREDUCE_FOLDER not in shown
    assert traceback.format_exception(caught.value) == whole


def test_the_message_follows_a_traceback_that_would_push_it_off_the_screen(capsys):
    frames = '  File "client.py", line 1, in request\n    return send()\n' * 12
    details = f"Traceback (most recent call last):\n{frames}client.Refused: no credit\nin map(ask) at a.py"
    error = rr.TaskFailed("step 'map' failed: Refused: no credit", details)
    print_error(type(error), error, None)
    assert capsys.readouterr().err.splitlines()[-2:] == ["in map(ask) at a.py", str(error)]


def test_an_error_of_the_script_alone_is_printed_as_python_does(capsys):
    @dataclass(frozen=True)
    class Frozen(Exception):
        pass

    with pytest.raises(ExceptionGroup) as caught:
        raise ExceptionGroup("both", [Frozen(), KeyError()]) from ValueError()
    sys.__excepthook__(caught.type, caught.value, caught.tb)
    standard = capsys.readouterr().err
    print_error(caught.type, caught.value, caught.tb)
    assert capsys.readouterr().err == standard


def ending_of(program, capsys):
    """Return what Python would print if the program's error ended the script."""
    with pytest.raises(Exception) as caught:  # noqa: PT011
        program()
    capsys.readouterr()
    sys.excepthook(caught.type, caught.value, caught.tb)
    return capsys.readouterr().err


@pytest.fixture
def plain_python(monkeypatch):
    monkeypatch.setattr(sys, "excepthook", sys.__excepthook__)
    monkeypatch.delenv("RINGREDUCE_TRACEBACK", raising=False)
    monkeypatch.delenv("RINGREDUCE_DEBUG", raising=False)


def bad_row():
    with rr.session(inline=True):
        rr.items([{}]).map(price).collect()


def bad_job():
    rr.Job(mapper=price).run(__file__, inline=True)


def missing_input():
    with rr.session(inline=True):
        rr.read_csv("no-such-file.csv").collect()


def reraised():
    try:
        bad_row()
    except rr.TaskFailed as error:
        raise RuntimeError("no report") from error


@pytest.mark.slow
@pytest.mark.usefixtures("plain_python")
@pytest.mark.parametrize(
    ("program", "words"),
    [(bad_row, "KeyError"), (bad_job, "TypeError"), (missing_input, "no such file"), (reraised, "KeyError")],
)
def test_plain_python_prints_a_mistake_once_without_our_frames(program, words, capsys):
    shown = ending_of(program, capsys)
    assert shown.count(words) == 1
    assert program.__name__ in shown
    assert MAPREDUCE_FOLDER not in shown


@pytest.mark.usefixtures("plain_python")
@pytest.mark.parametrize(("value", "is_whole"), [("1", True), ("0", False)])
def test_the_variable_brings_our_frames_back(value, is_whole, capsys, monkeypatch):
    monkeypatch.setenv("RINGREDUCE_TRACEBACK", value)
    assert (MAPREDUCE_FOLDER in ending_of(bad_row, capsys)) == is_whole


@pytest.mark.usefixtures("plain_python")
def test_an_error_that_may_be_our_bug_keeps_our_frames(capsys):
    class Unreadable(Exception):
        details = 1

    sys.excepthook = print_our_error
    assert MAPREDUCE_FOLDER in ending_of(lambda: note_details(Unreadable()), capsys)


@pytest.mark.usefixtures("plain_python")
def test_the_scripts_own_hook_stays(capsys):
    sys.excepthook = lambda *_: print("mine", file=sys.stderr)
    assert ending_of(bad_row, capsys) == "mine\n"


@pytest.mark.slow
@pytest.mark.parametrize("flags", [[], ["--traceback"]])
def test_only_the_switch_shows_our_frames(flags, tmp_path):
    code = "import ringreduce as rr; rr.items([0]).map(lambda n: 1 / n).collect()"
    command = [sys.executable, "-m", "p2p", "python", "--on", "local", *flags, "-c", code]
    ended = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert ended.returncode == 1
    assert "ZeroDivisionError" in ended.stderr
    assert (MAPREDUCE_FOLDER in ended.stderr) == bool(flags)
