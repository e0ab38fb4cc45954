"""Checkouts of ringreduce: the state in which each is measured, and another one as a side (`--against`).

Ratios to the single-thread script shift with the state of the machine.  Two checkouts that take turns within
one call share that state.  The other checkout runs this one's jobs and inputs through its own
`tools.benchmarks.sides`, since only its own code can start and query its peers.

This module starts processes and writes bytecode.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tools.benchmarks.processes import CommandFailed, measure
from tools.benchmarks.questions import Question
from tools.benchmarks.sides import NOTHING, REPOSITORY, Embedded, OurSwarm, Run
from tools.benchmarks.strikes import Strike

# Both scripts run in a checkout's own interpreter and directory.
_BYTECODE = """
import compileall, importlib.util, pathlib, sys

def is_cached(source):
    cached = pathlib.Path(importlib.util.cache_from_source(source))
    return cached.exists() and cached.stat().st_mtime >= source.stat().st_mtime

packages = ("membership", "mapreduce", "p2p")
for package in () if sys.dont_write_bytecode else packages:
    compileall.compile_dir(pathlib.Path(package).absolute(), quiet=2)
found = [is_cached(source) for package in packages for source in pathlib.Path(package).rglob("*.py")]
print("cached" if all(found) else "partly cached" if any(found) else "not cached")
"""
_ANSWER = """
import dataclasses, json, os, sys
from pathlib import Path
from tools.benchmarks.questions import Question
from tools.benchmarks.sides import ENVIRONMENT, Embedded, OurSwarm

# Its commands would get only its root, and import `ringreduce` from the installed checkout.
ENVIRONMENT["PYTHONPATH"] = os.environ["PYTHONPATH"]
job, options, on_columns, inputs, out, swarm = json.loads(sys.argv[1])
side = OurSwarm(swarm[0], swarm[1], Path(swarm[2]), is_apart=swarm[3]) if swarm else Embedded()
question = Question(title="", kind="", asked="", job=job, options=tuple(options), on_columns=on_columns)
run = side.answer(question, list(map(Path, inputs)), Path(out))
Path(out, "_run.json").write_text(json.dumps(dataclasses.asdict(run)))
"""

WARM = (
    "inputs are in the page cache; a swarm's peers and Ray's workers are running and have run one tiny job; "
    "Dask's and Spark's workers are running; everything else, `ringreduce submit` too, starts cold, "
    "except in sides named -warm"
)


@dataclass(frozen=True, slots=True)
class Checkout:
    """A directory with ringreduce's sources, and the interpreter that runs them."""

    root: Path = REPOSITORY
    python: str = sys.executable

    @property
    def label(self) -> str:
        """Its commit, or the name of its directory."""
        try:
            if (self.root / ".git").exists():
                return self._output("git", "rev-parse", "--short", "HEAD")
        except (OSError, CommandFailed):
            pass  # git is not installed
        return self.root.name

    @property
    def environment(self) -> dict[str, str]:
        """The variables that put its packages before those of an installed ringreduce."""
        return {"PYTHONPATH": f"{self.root}{os.pathsep}{self.root / 'p2p' / 'public'}"}

    def prepare(self) -> dict[str, str]:
        """Cache its bytecode as pip would, unless PYTHONDONTWRITEBYTECODE is set, and describe it."""
        return {
            "label": self.label,
            "bytecode": self._output(self.python, "-c", _BYTECODE),
            "version": self._output(self.python, "-m", "p2p.cli", "--version"),
        }

    def _output(self, *command: str) -> str:
        environment = {**os.environ, **self.environment}
        done = subprocess.run(
            command, cwd=self.root, env=environment, capture_output=True, text=True, check=False
        )
        if done.returncode:
            raise CommandFailed(f"{command[0]} in {self.root} ended with {done.returncode}:\n{done.stderr}")
        return done.stdout.strip()


def checkout_at(root: Path) -> Checkout:
    """Return the checkout in a directory; it runs in its own `.venv` if it has one.

    Raises:
        ValueError: the directory holds none.
    """
    root = root.resolve()
    if not (root / "tools" / "benchmarks" / "sides.py").is_file():
        raise ValueError(
            f"{root} is not a checkout of ringreduce; make one with: git worktree add DIR COMMIT"
        )
    python = root / ".venv" / "bin" / "python"
    return Checkout(root, str(python) if python.exists() else sys.executable)


def conditions(checkouts: Sequence[Checkout]) -> dict[str, Any]:
    """Prepare checkouts, and return the settings that say what was cached and what was warm."""
    return {"checkouts": [checkout.prepare() for checkout in checkouts], "warm": WARM}


@dataclass(frozen=True, slots=True)
class InCheckout:
    """A side of ours, run by another checkout.  It is left out of questions that it cannot answer."""

    name: str
    side: Embedded | OurSwarm
    checkout: Checkout
    packs_records = True
    is_foreign = True
    cannot = NOTHING
    victims = ()

    def answer(
        self, question: Question, inputs: Sequence[Path], out: Path, strike: Strike | None = None
    ) -> Run:
        """See `Side`."""
        assert strike is None
        side, root = self.side, self.checkout.root
        swarm = None
        if isinstance(side, OurSwarm):
            swarm = (side.peers, side.replicas, side.directory, side.is_apart)
        job = REPOSITORY / question.job if "/" in question.job else question.job
        asked = json.dumps(
            [job, question.options, question.on_columns, list(inputs), out, swarm], default=str
        )
        command = [self.checkout.python, "-c", _ANSWER, asked]
        measure(command, environment=self.checkout.environment, directory=root, is_watched=False)
        return Run(**json.loads((out / "_run.json").read_text()))
