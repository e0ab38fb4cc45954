"""A job's packages and variables reach the workers of another engine."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from mapreduce.engines.running import run_job
from mapreduce.errors import TaskFailed
from mapreduce.packing.user_code import finding
from mapreduce.packing.user_code.code import replace_job
from tests.wheels import block, only_index, write_wheel

JOB = """import os
def mapper(line):
    import on_engines
    yield on_engines.__file__, int(os.environ["NUMBER"])
"""


@pytest.mark.slow
def test_workers_unpack_the_packages_and_hide_the_variables(
    threads: object, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, text in only_index(tmp_path / "index").items():
        monkeypatch.setenv(name, text)
    write_wheel(tmp_path / "index", "on_engines", "1")
    (tmp_path / "with_block.py").write_text(block("on_engines") + JOB)
    with monkeypatch.context() as driver:  # the workers are threads, and must not see its module path
        driver.setattr(sys, "path", sys.path[:])
        job, code, _ = finding.load(str(tmp_path / "with_block.py"), {})
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "worker"))
    try:
        ((file, number),) = run_job(job, lines=["a"], code=code, on=threads, env={"NUMBER": "7"})
        assert (Path(file).is_relative_to(tmp_path / "worker"), number) == (True, 7)
        with pytest.raises(TaskFailed, match=r"base 10: '\*\*\*'"):
            run_job(job, lines=["a"], code=code, on=threads, env={"NUMBER": "hunter2"})
    finally:
        replace_job()
