"""`python -m tools.benchmarks` runs the commands of the chosen tables."""

from __future__ import annotations

import pytest

from tools.benchmarks import __main__ as command
from tools.benchmarks.__main__ import main
from tools.benchmarks.checkouts import Checkout

TABLES = {"broken": ["no_such_benchmark"], "month": ["calendar 2000 {rounds}"]}


def test_a_failed_table_is_named_and_the_next_still_runs(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Checkout, "prepare", lambda _: {"version": "1", "bytecode": "cached"})
    assert main([*TABLES, "--rounds", "5"], TABLES) == 1
    printed = capsys.readouterr()
    broken, month = printed.out.split(f"## month, at {Checkout().label}")
    assert "failed with exit code 1" in broken
    assert "May 2000" in month
    assert printed.err == "failed: broken\n"


@pytest.mark.slow
def test_the_default_run_measures_the_tables_of_the_page(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Checkout, "prepare", lambda _: {"version": "1", "bytecode": "cached"})
    ran = []
    monkeypatch.setattr(command, "report", lambda words: ran.append(words) or True)
    assert main([]) == 0
    assert len(ran) == sum(len(command.TABLES[name]) for name in command.PAGE_TABLES)
    plots = {words[words.index("--plot") + 1] for words in ran if "--plot" in words}
    assert plots == {"docs/images/standard.svg", "docs/images/machines.svg"}


def test_an_unknown_table_is_refused_before_any_runs(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        main(["month", "year"], TABLES)
    assert capsys.readouterr().out == ""
