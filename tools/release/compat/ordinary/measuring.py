"""Runs a program as a user's script, in an empty folder, with the ringreduce that an interpreter has."""

from __future__ import annotations

import inspect
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from tools.release.compat.ordinary import meter, programs
from tools.release.compat.ordinary.judging import Figures
from tools.release.compat.ordinary.libraries import with_libraries
from tools.release.compat.ordinary.programs import Program, harness


def sources_of(program: Program) -> dict[str, str]:
    """Return the files that a program needs, by name. They import nothing from this repository."""
    paths = {"script.py": inspect.getfile(program.body), "harness.py": harness.__file__}
    return {
        name: Path(path).read_text("utf-8").replace(f"{programs.__name__}.", "")
        for name, path in paths.items()
    }


def variables() -> dict[str, str]:
    """Return the environment without what would choose other code or settings."""
    return {
        name: value for name, value in os.environ.items() if not name.startswith(("RINGREDUCE_", "PYTHON"))
    }


def measure(python: str, program: Program, slots: int) -> Figures:
    """Run a program once."""
    if program.needs_libraries:
        python = with_libraries(python)
    with tempfile.TemporaryDirectory(prefix="rr-") as directory:
        project = Path(directory, "project")
        project.mkdir()
        for name, source in sources_of(program).items():
            (project / name).write_text(source, "utf-8")
        done = subprocess.run(
            [sys.executable, "-IS", meter.__file__, python, "script.py", program.name, str(slots)],
            cwd=project,
            env={
                **variables(),
                "XDG_STATE_HOME": f"{directory}/state",
                "XDG_CACHE_HOME": f"{directory}/cache",
            },
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
        if done.returncode:
            last_line = done.stderr.strip().rpartition("\n")[2]
            return Figures(problem=f"failed with exit code {done.returncode}: {last_line}")
        return Figures(cpu_s=float(done.stdout), **json.loads((project / "figures.json").read_bytes()))
