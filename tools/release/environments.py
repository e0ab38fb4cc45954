"""Temporary virtual environments, and the requirements that `pyproject.toml` declares."""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

ROOT = Path(__file__).parents[2]
PYPROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
PROJECT = PYPROJECT["project"]
COMMAND_TIMEOUT_S = 1800
_GATE_TOOLS = ROOT / "build" / "tools" / "bin"


def requirements(*extras: str) -> list[str]:
    """Return the dependencies with those of some extras."""
    optional = PROJECT["optional-dependencies"]
    return [*PROJECT["dependencies"], *(line for extra in extras for line in optional[extra])]


def lowest(lines: Iterable[str]) -> list[str]:
    """Pin each requirement to its lower bound."""
    return [line.replace(">=", "==", 1) for line in lines]


def run(*command: str | Path, cwd: Path = ROOT, env: Mapping[str, str] | None = None) -> None:
    """Run a command; exit with a message if it fails."""
    if subprocess.run(command, cwd=cwd, env=env, timeout=COMMAND_TIMEOUT_S, check=False).returncode:
        sys.exit(f"failed: {shlex.join(map(str, command))}")


@contextmanager
def environment(base_python: str, *packages: str) -> Iterator[Path]:
    """Install packages in a temporary virtual environment, and yield its interpreter."""
    with tempfile.TemporaryDirectory() as directory:
        python = Path(directory, "bin", "python")
        run(base_python, "-m", "venv", "--without-pip", directory)
        if not _install_with_uv(python, packages):
            run(base_python, "-m", "venv", directory)  # adds its pip; ours may be too old for that Python
            pip = (python, "-m", "pip", "--disable-pip-version-check")
            run(*pip, "install", "-qq", "--no-compile", *packages)
        yield python


def _install_with_uv(python: Path, packages: Iterable[str]) -> bool:
    """Try uv, which is much faster than pip. It may be missing, or lack the index that pip is set up for."""
    folders = (Path(sys.executable).parent, *os.get_exec_path(), _GATE_TOOLS)
    uv = shutil.which("uv", path=os.pathsep.join(map(str, folders)))
    if uv is None:
        return False
    env = dict(os.environ)
    if certificates := env.get("PIP_CERT"):
        env.setdefault("SSL_CERT_FILE", certificates)
    command = [uv, "pip", "install", "--quiet", "--python", str(python), *packages]
    return subprocess.call(command, env=env, timeout=COMMAND_TIMEOUT_S) == 0
