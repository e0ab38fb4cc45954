"""The reference of datasets, executors and pools has a true example for each method."""

from __future__ import annotations

import doctest
import inspect
from operator import attrgetter
from pathlib import Path

import pytest
import ringreduce as rr

FUNCTIONS = ["items", "read", "read_csv", "read_json", "read_parquet", "write"]


def methods_of(owner: type) -> list[str]:
    return [f"{owner.__name__}.{name}" for name in dir(owner) if not name.startswith("_")]


DATASET_NAMES = [*FUNCTIONS, *methods_of(rr.Dataset), "Dataset.__iter__"]
CALL_NAMES = [*methods_of(rr.Executor), *methods_of(rr.Pool)]


@pytest.fixture(autouse=True)
def in_empty_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def doctest_of(name: str) -> doctest.DocTest:
    docstring = inspect.getdoc(attrgetter(name)(rr)) or ""
    return doctest.DocTestParser().get_doctest(docstring, {"rr": rr, "__name__": "__main__"}, name, None, 0)


def check_examples(name: str) -> None:
    report: list[str] = []
    outcome = doctest.DocTestRunner(verbose=False).run(doctest_of(name), out=report.append)
    assert not outcome.failed, "".join(report)


def test_every_public_method_has_an_example() -> None:
    assert [name for name in DATASET_NAMES + CALL_NAMES if not doctest_of(name).examples] == []


@pytest.mark.slow
@pytest.mark.parametrize("name", DATASET_NAMES)
def test_an_example_of_a_dataset_prints_what_it_shows(name: str) -> None:
    pytest.importorskip("pandas" if name == "Dataset.to_pandas" else "pyarrow")
    with rr.session(on="local", inline=True):
        check_examples(name)


@pytest.mark.slow
@pytest.mark.parametrize("name", CALL_NAMES)
def test_an_example_of_an_executor_or_pool_prints_what_it_shows(name: str) -> None:
    with rr.session(on="local", workers=1):
        check_examples(name)
