"""An installation compiles its C files in parallel, and goes on without a compiler."""

import threading
import tomllib
from pathlib import Path

import pytest
from setuptools import Distribution, Extension

from tools.release import setup_commands
from tools.release.setup_commands import BuildExtensions

ROOT = Path(__file__).parents[3]


def test_an_installation_uses_our_command() -> None:
    commands = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["setuptools"]["cmdclass"]
    assert commands["build_ext"] == f"{BuildExtensions.__module__}.{BuildExtensions.__name__}"


def test_two_cores_compile_two_files_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("os.cpu_count", lambda: 2)
    both = threading.Barrier(2, timeout=30)

    def compile_files(sources: list[str], *, output_dir: str) -> list[str]:
        both.wait()
        return [f"{output_dir}/{source}.o" for source in sources]

    objects = setup_commands._compile_in_parallel(compile_files, ["a", "b"], output_dir="out")
    assert objects == ["out/a.o", "out/b.o"]


@pytest.mark.slow
@pytest.mark.parametrize("compiler", ["false", "no-such-compiler"])
def test_a_build_goes_on_without_a_working_compiler(
    compiler: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("CC", compiler)
    extension = Extension("fast", ["a.c", "b.c"], optional=True)
    command = BuildExtensions(Distribution({"ext_modules": [extension]}))
    command.ensure_finalized()
    command.run()
    assert not list(tmp_path.rglob("fast*"))
