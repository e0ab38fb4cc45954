"""The comparison with the last release flags a program that has become worse, and no other."""

from __future__ import annotations

import argparse
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from tools.release.compat.ordinary import baselines, command, judging
from tools.release.compat.ordinary.judging import Figures, complaints
from tools.release.compat.ordinary.measuring import measure, sources_of
from tools.release.compat.ordinary.programs import PROGRAMS

SLEEPS = PROGRAMS["slow_gzip"]
BEFORE = Figures(calls=100, cpu_s=2.0, longest_s=0.2)
COSTLY = replace(BEFORE, cpu_s=4.0)
WRONG = Figures(problem="wrong answer: 1, not 2")


@pytest.mark.parametrize(
    ("new", "expected"),
    [
        (Figures(calls=110, cpu_s=3.0, longest_s=0.6), []),
        (replace(BEFORE, calls=111), ["111 calls instead of 100"]),
        (replace(BEFORE, cpu_s=3.1), ["CPU time 3.1 s instead of 2.0"]),
        (replace(BEFORE, longest_s=0.8), ["longest attempt 0.8 s instead of 0.2"]),
        (WRONG, [WRONG.problem]),
    ],
)
def test_each_figure_is_held_to_the_last_release(new: Figures, expected: list[str]) -> None:
    assert complaints(SLEEPS, 12, new, BEFORE) == expected


def test_a_program_must_be_right_even_if_the_last_release_was_not() -> None:
    assert complaints(SLEEPS, 2, WRONG, WRONG)
    assert not complaints(SLEEPS, 2, BEFORE, WRONG)


def test_only_a_sleeping_function_may_spend_time_on_further_workers() -> None:
    spread = replace(COSTLY, workers=12)
    assert not complaints(SLEEPS, 12, spread, BEFORE)
    assert complaints(SLEEPS, 12, spread, replace(BEFORE, workers=12))
    assert complaints(replace(SLEEPS, computes=True), 12, spread, BEFORE)


def test_an_accepted_cost_passes_and_excuses_nothing_else(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(judging._ACCEPTED, (SLEEPS.name, 2), judging._Factors(cpu=2.0))
    assert not complaints(SLEEPS, 2, COSTLY, BEFORE)
    assert complaints(SLEEPS, 12, COSTLY, BEFORE)
    for worse in ({"calls": 111}, {"cpu_s": 6.1}, {"longest_s": 0.8}):
        assert complaints(SLEEPS, 2, replace(COSTLY, **worse), BEFORE)


def test_a_program_of_failing_calls_is_judged_by_its_answer_alone() -> None:
    assert not complaints(PROGRAMS["model_crashes"], 1, COSTLY, BEFORE)
    assert complaints(PROGRAMS["model_crashes"], 1, WRONG, BEFORE)


@pytest.fixture
def runs(monkeypatch: pytest.MonkeyPatch) -> list[Figures]:
    """The figures that the next runs will give."""
    coming: list[Figures] = []
    for module in (command, baselines):
        monkeypatch.setattr(module, "measure", lambda *_: coming.pop(0))
    monkeypatch.setattr(command, "release_of", lambda _: "0.10.0")
    return coming


def compare(*arguments: str) -> int:
    parser = argparse.ArgumentParser()
    command.add_options(parser)
    return command.run(parser.parse_args(["slow_gz*", "--slots=2", "--against=old/python", *arguments]))


@pytest.mark.parametrize(
    ("new", "exit_code"), [([BEFORE], 0), ([COSTLY, BEFORE], 0), ([COSTLY] * 3, 1), ([WRONG], 1)]
)
def test_a_costly_run_is_repeated_but_a_wrong_one_counts(runs, new: list[Figures], exit_code: int) -> None:
    runs += [BEFORE, *new]
    assert (compare(), runs) == (exit_code, [])


def test_a_program_with_fixed_slots_runs_once(runs, monkeypatch) -> None:
    monkeypatch.setitem(PROGRAMS, SLEEPS.name, replace(SLEEPS, fixed_slots=1))
    runs += [BEFORE, BEFORE]
    assert (compare("--slots=12"), runs) == (0, [])


def test_stored_figures_serve_until_the_script_is_edited(runs, tmp_path: Path, monkeypatch) -> None:
    options = (f"--figures={tmp_path}", "--tries=1")
    runs += [BEFORE, BEFORE, COSTLY]
    assert (compare(*options), compare(*options), runs) == (0, 1, [])
    monkeypatch.setattr(baselines, "sources_of", lambda _: {"script.py": "edited"})
    runs += [COSTLY, COSTLY]
    assert (compare(*options), runs) == (0, [])


def test_an_interrupted_run_is_not_stored(runs, tmp_path: Path) -> None:
    options = (f"--figures={tmp_path}", "--tries=1")
    runs += [Figures(problem="failed with exit code -2"), COSTLY, BEFORE, COSTLY]
    assert (compare(*options), compare(*options), runs) == (0, 1, [])


def test_no_script_needs_this_repository() -> None:
    sources = {source for program in PROGRAMS.values() for source in sources_of(program).values()}
    assert not any("from tools" in source or "import tools" in source for source in sources)


@pytest.mark.slow
def test_a_real_run_counts_the_calls_of_failed_attempts() -> None:
    figures = measure(sys.executable, PROGRAMS["flaky_items"], 2)
    assert (figures.problem, figures.calls) == ("", 80 + 3)
    assert figures.longest_s >= 0.02
    assert figures.cpu_s > 0.1


@pytest.mark.slow
def test_a_script_that_crashes_has_failed() -> None:
    assert measure("false", SLEEPS, 2).problem.startswith("failed with exit code 1")
