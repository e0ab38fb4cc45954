"""The interpreter of an earlier release, and its stored figures."""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from dataclasses import asdict
from hashlib import blake2b
from pathlib import Path
from threading import Lock

from tools.release.compat.ordinary.judging import Figures
from tools.release.compat.ordinary.measuring import measure, sources_of, variables
from tools.release.compat.ordinary.programs import Program
from tools.release.compat.releases import export
from tools.release.environments import environment

_LIBRARIES = ("pandas", "pyarrow")  # the `test` extra has them, and importing them costs CPU time


class Baseline:
    """An earlier release.

    Args:
        release: its number.
        python: an interpreter that has it. Without one, the last release is installed from git when needed.
        store: a folder that keeps each run's figures, until the program's script is edited.
        stack: removes that installation.
    """

    def __init__(self, release: str, python: str | None, store: Path | None, stack: ExitStack) -> None:
        self.release = release
        self._python = python
        self._store = store
        self._stack = stack
        self._installing = Lock()

    def figures(self, program: Program, slots: int) -> Figures:
        """Return the stored figures of a program, or run it."""
        if self._store is None:
            return measure(self._interpreter(), program, slots)
        digest = blake2b(json.dumps(sources_of(program)).encode(), digest_size=6).hexdigest()
        path = self._store / self.release / f"{program.name}-{slots}-{digest}.json"
        if not path.exists():
            figures = measure(self._interpreter(), program, slots)
            if not figures.cpu_s:  # it crashed, perhaps of Ctrl-C; stored, it would set no standard for good
                return figures
            path.parent.mkdir(parents=True, exist_ok=True)
            partial = path.with_suffix(".partial")
            partial.write_text(json.dumps(asdict(figures)))
            partial.replace(path)
        return Figures(**json.loads(path.read_bytes()))

    def _interpreter(self) -> str:
        with self._installing:
            if self._python is None:
                with tempfile.TemporaryDirectory(prefix="rr-") as directory:
                    source = Path(directory, self.release)
                    export(source)
                    python = self._stack.enter_context(environment(sys.executable, str(source), *_LIBRARIES))
                # Otherwise the first programs would pay for compiling it.
                subprocess.run([python, "-m", "compileall", "-qq", python.parents[1] / "lib"], check=False)
                self._python = str(python)
            return self._python


def release_of(python: str) -> str | None:
    """Return the release that an interpreter has installed, if it is one and has any."""
    command = [python, "-P", "-c", "from membership.features import RELEASE; print(RELEASE)"]
    try:
        return subprocess.check_output(command, env=variables(), stderr=subprocess.DEVNULL, text=True).strip()
    except (OSError, subprocess.CalledProcessError):
        return None
