"""A host builds the C extensions that it cannot load, or says once why it cannot."""

from __future__ import annotations

import io
import shutil
import subprocess
import sys
import sysconfig
import tomllib
from pathlib import Path

import pytest

from p2p.extensions.hosts.agent import Agent
from p2p.extensions.hosts.compiling import CORE, STACKS, BuildFailed, Extension, provide

ROOT = Path(__file__).parents[4]
TINY = Extension(module="tiny", sources="*.c", check="import tiny")
SOURCE = """#include <Python.h>
static PyModuleDef module = {PyModuleDef_HEAD_INIT, "tiny"};
PyMODINIT_FUNC PyInit_tiny(void) { return PyModule_Create(&module); }
"""

needs_compiler = pytest.mark.skipif(
    not (shutil.which("cc") and Path(sysconfig.get_path("include"), "Python.h").exists()),
    reason="needs a C compiler and Python's headers",
)


def test_a_host_builds_from_the_same_sources_as_pip() -> None:
    declared = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["setuptools"]["ext-modules"]
    assert {extension.module: set(ROOT.glob(extension.sources)) for extension in (CORE, STACKS)} == {
        entry["name"]: {ROOT / source for source in entry["sources"]} for entry in declared
    }


@pytest.mark.slow
@needs_compiler
def test_a_build_that_does_not_load_is_replaced_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "tiny.c").write_text(SOURCE)
    (tmp_path / f"tiny{sysconfig.get_config_var('EXT_SUFFIX')}").write_text("for another libc")
    provide(TINY, tmp_path)
    subprocess.run([sys.executable, "-E", "-c", "import tiny"], cwd=tmp_path, check=True)
    monkeypatch.setenv("CC", "false")
    provide(TINY, tmp_path)


@needs_compiler
def test_a_failed_build_gives_the_compilers_error_and_leaves_nothing(tmp_path: Path) -> None:
    (tmp_path / "tiny.c").write_text("#error not today\n")
    with pytest.raises(BuildFailed, match="not today"):
        provide(TINY, tmp_path)
    assert [path.name for path in tmp_path.iterdir()] == ["tiny.c"]


def test_a_missing_compiler_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.delenv("CC", raising=False)
    with pytest.raises(BuildFailed, match="no C compiler"):
        provide(TINY, tmp_path)


def test_the_agent_tries_each_time_and_reports_each_reason_once(tmp_path: Path) -> None:
    python = tmp_path / "env-1/bin/python"
    python.parent.mkdir(parents=True)
    python.touch(0o755)
    agent = Agent(io.BytesIO())
    agent.open(str(tmp_path), "", "", "")
    for reason in ("no compiler", "no headers"):
        python.write_text(f"#!/bin/sh\necho {reason} >&2; exit 1\n")
        assert [agent.build_core("1"), agent.build_core("1")] == [reason, ""]
