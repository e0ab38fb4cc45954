"""A job that may configure its libraries must import them itself."""

from __future__ import annotations

import sys
from importlib import import_module
from pathlib import Path
from types import SimpleNamespace

import pytest

from mapreduce.interfaces.jobs import Job
from mapreduce.packing.user_code.code_packing import pack
from p2p.tasks.preloading import JobImports


@pytest.mark.parametrize(
    ("statement", "may_preload"),
    [
        ("threads = os.environ['THREADS']", True),
        ("threads = os.environ.get('THREADS')", True),
        ("os.environ['THREADS'] = '1'", False),
        ("variables = os.environ\nvariables['THREADS'] = '1'", False),
        ("from os import environ as variables", False),
        ("configure(os.environ)", False),
        ("os.environ[\n    'THREADS'\n] = '1'", False),
        ("from sys import path\npath.insert(0, 'lib')", False),
        ("sys.path += ['lib']", False),
    ],
)
def test_only_reading_variables_allows_preloading(tmp_path: Path, statement: str, may_preload: bool) -> None:
    (tmp_path / "job.py").write_text(f"{statement}\nimport numpy\n")
    assert imports_in(tmp_path).names("numpy") == may_preload


@pytest.mark.parametrize(
    ("variables", "may_preload"),
    [
        (b"ENABLE_IPC=1\0OMP_NUM_THREADS=1\0VECLIB_MAXIMUM_THREADS=16\0", True),
        (b"OMP_NUM_THREADS=1\0TOKEN=1234\0", False),
        (b"OMP_NUM_THREADS=1 TOKEN=secret\0", False),
    ],
)
def test_only_limits_on_threads_may_stay_in_a_template(
    tmp_path: Path, variables: bytes, may_preload: bool
) -> None:
    (tmp_path / "job.py").write_text("import numpy\n")
    code = imports_in(tmp_path, variables)
    assert code.names("numpy") == bool(code.limits) == may_preload


def test_an_edited_source_is_searched_again(tmp_path: Path) -> None:
    for library, other in [("numpy", "scipy"), ("scipy", "numpy")]:
        (tmp_path / "job.py").write_text(f"import {library}\n")
        assert imports_in(tmp_path).names(library)
        assert not imports_in(tmp_path).names(other)


def test_sending_a_changed_global_does_not_count_as_computing_an_import(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "rates.py").write_text("RATE = 1\ndef scale(_, number): yield RATE * number, 1\n")
    monkeypatch.syspath_prepend(tmp_path)
    rates = import_module("rates")
    try:
        vars(rates)["RATE"] = 2
        pickled = pack(Job(rates.scale)).job
    finally:
        del sys.modules["rates"]
    assert b"RATE" in pickled
    assert imports_in(tmp_path, pickled=pickled).is_complete
    assert not imports_in(tmp_path, pickled=pickled + b"import_module").is_complete


def imports_in(folder: Path, variables: bytes = b"", pickled: bytes = b"") -> JobImports:
    opened = SimpleNamespace(
        packages="",
        private=[str(folder)],
        code=pickled,
        environment=SimpleNamespace(variables=variables),
        plan=SimpleNamespace(out_format=""),
    )
    return JobImports(opened)
