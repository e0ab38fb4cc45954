"""Runs the user's command for `ringreduce chaos`, on the trial's ring and away from the user's files.

It is the real `ringreduce submit` or `ringreduce python`, so the client's own way through a loss is tried
too. Flags beat variables, and those beat `ringreduce.toml`. So our flags follow the user's, and each setting
that could name another ring has a variable.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Protocol

from p2p.blocks import RING
from p2p.chaos.answers import PRINTED, WRITTEN, Answer
from p2p.chaos.project import Project
from p2p.chaos.ring import ChaosRing
from p2p.chaos.scratch import Scratch
from p2p.client.files import FileClient
from p2p.files.catalogue import CACHES, INPUTS
from p2p.files.history import CONFLICTS

OUTPUT = "\0output"  # among a job's words, it stands for the run's output directory
NO_LIMIT_S = str(30 * 24 * 3600)
_SUCCESS = "_SUCCESS"  # it names the job


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """The environment of one run.

    Attributes:
        folder: The run's answer is stored there.
        is_held: The turnstile delays the run's tasks, so the user's time limits must not apply.
        ring_files: The method `take_ring_files` adds the files that it has fetched.
    """

    scratch: Scratch
    ring: ChaosRing
    folder: Path
    is_held: bool
    ring_files: dict[str, Path] = field(default_factory=dict)

    @contextmanager
    def started(
        self, words: Sequence[str], stdin: Path | None, directory: Path
    ) -> Iterator[subprocess.Popen[bytes]]:
        """Run `ringreduce` with these words during the block."""
        variables = {
            "RINGREDUCE_PEER": self.addresses,
            "RINGREDUCE_TOKEN": self.ring.token.to_text(),
            "RINGREDUCE_KEYS": str(self.ring.keys_directory),
            "RINGREDUCE_CLUSTER": self.ring.token.keys.cluster,
            "RINGREDUCE_DETACH": "0",
            "RINGREDUCE_ON": "ring",
            "PWD": str(directory),
        }
        with (
            open(stdin or os.devnull, "rb") as given,
            open(self.folder / "stdout", "wb") as printed,
            open(self.folder / "stderr", "wb") as messages,
        ):
            process = subprocess.Popen(
                [sys.executable, "-P", "-m", "ringreduce", *words],
                env=self.scratch.environment | variables,
                cwd=directory,
                stdin=given,
                stdout=printed,
                stderr=messages,
                start_new_session=True,
            )
        with self.scratch.ending(process):
            yield process

    @property
    def addresses(self) -> str:
        """The value of `--peer`."""
        return ",".join(peer.address for peer in self.ring.peers)

    def take_ring_files(self) -> None:
        """Fetch what the program has left on the ring. Call it before the ring ends."""
        addresses = [peer.address for peer in self.ring.peers]
        with closing(FileClient(self.ring.token.keys, addresses)) as client:
            self.ring_files.update(fetch_ring_files(client, self.folder))

    def answer(self, exit_code: int, files: Mapping[str, Path | str]) -> Answer:
        """Return the answer of a run that has left these files, beside those on the ring."""
        files = {**files, **self.ring_files}
        compared = {name: file for name, file in files.items() if os.path.basename(name) != _SUCCESS}
        compared |= dict.fromkeys(files.keys() - compared.keys(), WRITTEN)
        compared[PRINTED] = self.folder / "stdout"
        return Answer(exit_code=exit_code, messages=self.folder / "stderr", files=compared)


class Program(Protocol):
    """What a trial runs several times."""

    @property
    def noun(self) -> str:
        """What the verdict calls it."""

    def prepare(self) -> None:
        """Get ready for another run, or raise `UsageError`."""

    def words(self, run: Run) -> list[str]:
        """Return the command's words behind `ringreduce`."""

    @property
    def directory(self) -> Path:
        """Where the command runs."""

    def answer(self, run: Run, exit_code: int) -> Answer:
        """Collect what a run has left."""


@dataclass(frozen=True, slots=True)
class JobProgram:
    """`submit`, `streaming` or `mrjob`. It runs in the current directory, and writes to the run's folder.

    Attributes:
        before, after: Our options go between these two parts of the command. Either may hold `OUTPUT`.
        has_timeout: The user has set --timeout.
    """

    before: Sequence[str]
    after: Sequence[str]
    has_timeout: bool
    noun: str = "job"

    def prepare(self) -> None:
        """Nothing of a run stays."""

    def words(self, run: Run) -> list[str]:
        """See `Program`."""
        ours = ["--peer", run.addresses, "--via=", "--report", str(run.folder / "report.json")]
        if run.is_held:
            ours += ["--task-timeout", NO_LIMIT_S, "--max-runtime", NO_LIMIT_S]
        if run.is_held and self.has_timeout:
            ours += ["--timeout", NO_LIMIT_S]
        if self.before[0] == "submit":
            ours += ["--bad-records", str(run.folder / "bad-records")]
        return [
            str(run.folder / "out") if word == OUTPUT else word for word in (*self.before, *ours, *self.after)
        ]

    @property
    def directory(self) -> Path:
        """See `Program`."""
        return Path.cwd()

    def answer(self, run: Run, exit_code: int) -> Answer:
        """Return the job's parts and counters."""
        output = run.folder / "out"
        parts = {str(path.relative_to(output)): path for path in output.rglob("*") if path.is_file()}
        answer = run.answer(exit_code, parts)
        if exit_code or not (report := run.folder / "report.json").exists():
            return answer
        return replace(answer, counters=json.loads(report.read_bytes())["counters"])


@dataclass(frozen=True, slots=True, kw_only=True)
class ScriptProgram:
    """`ringreduce python`, in a copy of the project.

    Attributes:
        options, script: They are the arguments of `ringreduce python` and of Python itself.
        limits: The user has set these flags for time limits. A held run overrides them.
        ignores: It tells whether a file is left out of the comparison.
    """

    project: Project
    options: Sequence[str]
    script: Sequence[str]
    limits: Sequence[str]
    ignores: Callable[[str], bool]
    noun: str = "script"

    def prepare(self) -> None:
        """Make a fresh copy."""
        self.project.check(self.ignores)
        self.project.make_copy()

    def words(self, run: Run) -> list[str]:
        """See `Program`."""
        ours = [word for flag in self.limits for word in (flag, NO_LIMIT_S)] if run.is_held else []
        return ["python", *map(self.project.in_copy, (*self.options, *ours, "--", *self.script))]

    @property
    def directory(self) -> Path:
        """See `Program`."""
        return self.project.copy

    def answer(self, run: Run, exit_code: int) -> Answer:
        """Return what the script has printed, and changed in its copy."""
        return run.answer(exit_code, self.project.take_changes(run.folder))


# -- ring files -----------------------------------------------------------------------------------------
#
# Fetches the files that a run has left on its ring, which are part of its answer.

# Uploads, kept results, checkpoints and the like. Their names differ from run to run.
_OF_THE_ENGINE = (INPUTS, CACHES, CONFLICTS, ".launches/")


def fetch_ring_files(client: FileClient, folder: Path) -> dict[str, Path]:
    """Copy the user's files into a folder, and return the copies by their `ring:` names."""
    rows = [row for row in client.files() if not row.name.startswith(_OF_THE_ENGINE)]
    copies = {}
    for number, (row, entry) in enumerate(zip(rows, client.listed(rows), strict=True)):
        copy = folder / f"ring-file-{number}"
        with copy.open("wb") as file:
            client.get(entry, file.write)
        copies[RING + row.name] = copy
    return copies
