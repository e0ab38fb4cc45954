"""The examples of the pages on writing jobs do what they say: files are written, commands are run."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.transcripts import terminal_in

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[1]
PAGES = "".join(
    (ROOT / "docs" / name).read_text("utf-8") for name in ("jobs/writing-jobs.md", "datasets/tables.md")
)
# In the order of the page: files, which begin with their name, and what a terminal shows.
BLOCKS = re.findall(r"^```(python|console)\n(.*?)^```$", PAGES, flags=re.MULTILINE | re.DOTALL)


# Sends each `job.run` of a script to the swarm.
ON_SWARM = """
import os, ringreduce
run = ringreduce.Job.run
def on_swarm(job, *inputs, inline=False, **options):
    if "on" in options:  # a session, which follows RINGREDUCE_ON
        return run(job, *inputs, **options)
    options["partitions"] = 1 if inline else 7  # the page's own test expects the order of one part
    return run(job, *inputs, on=ringreduce.Swarm(os.environ["RINGREDUCE_PEER"]), **options)
ringreduce.Job.run = on_swarm
"""


@pytest.fixture
def home(tmp_path: Path) -> Path:
    """A directory in which `ringreduce` and `python` are those of this environment."""
    (tmp_path / "bin").mkdir()
    for name, command in (("ringreduce", "-m p2p"), ("python", "")):
        program = tmp_path / "bin" / name
        program.write_text(f'#!/bin/sh\nexec {sys.executable} {command} "$@"\n')
        program.chmod(0o755)
    return tmp_path


def commands(home: Path) -> Iterator[tuple[str, str]]:
    """Write the files and yield each command with its output; later ones use the files of earlier ones."""
    assert BLOCKS
    for kind, text in BLOCKS:
        if kind == "python":
            name = re.match(r"# (\w+\.py)\n", text)
            assert name is not None, "an example begins with the name of its file"
            (home / name[1]).write_text(text)
        else:
            yield from re.findall(r"^\$ (.*)\n((?:[^$].*\n)*)", text, flags=re.MULTILINE)


def shell(command: str, home: Path, **variables: str) -> tuple[str, str, int]:
    environment = {**os.environ, "PATH": f"{home / 'bin'}:{os.environ['PATH']}", "PYTHONPATH": str(ROOT)}
    done = subprocess.run(
        command,
        shell=True,
        cwd=home,
        env=environment | variables,
        capture_output=True,
        text=True,
        check=False,
        timeout=300,  # bare peers must first receive DuckDB, Polars and pyarrow
    )
    return done.stdout, done.stderr, done.returncode


def words_of(text: str) -> list[str]:
    return sorted(re.findall(r"[\w.]+", text))


def test_the_examples_give_what_the_page_shows(home: Path) -> None:
    for command, shown in commands(home):
        assert shell(command, home) == (shown, "", 0), command


def test_the_examples_give_the_same_on_a_swarm_with_more_partitions_than_keys(
    home: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    (home / "site").mkdir()
    (home / "site" / "sitecustomize.py").write_text(ON_SWARM)
    peers = tmp_path_factory.mktemp("ring")
    with terminal_in(peers, peers) as terminal:
        keys = peers / ".local/state/ringreduce/default"
        ring = {"RINGREDUCE_PEER": terminal.start_ring(), "RINGREDUCE_KEYS": str(keys)}
        for_scripts = {**ring, "RINGREDUCE_ON": "swarm", "PYTHONPATH": f"{home / 'site'}:{ROOT}"}
        for command, shown in commands(home):
            if command.startswith("ringreduce run"):
                command = command.partition(" | ")[0].replace(" -j 1", "") + " -r 7"
                command += " --overwrite" if " -o " in command else ""
                here = shell(command, home)
                assert here[2] == 0, (command, here)
                assert shell(command.replace(" run ", " submit ", 1), home, **ring) == here, command
            else:
                output, errors, code = shell(command, home, **for_scripts)
                assert (words_of(output), code) == (words_of(shown), 0), (command, errors)
