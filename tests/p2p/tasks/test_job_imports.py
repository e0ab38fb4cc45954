"""A job that may configure its libraries must import them itself."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

import pytest

from p2p.tasks.job_imports import JobImports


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
    opened = SimpleNamespace(
        packages="",
        private=[str(tmp_path)],
        code=b"",
        environment=SimpleNamespace(variables=()),
        plan=SimpleNamespace(out_format=""),
    )
    assert JobImports(opened).names("numpy") == may_preload
