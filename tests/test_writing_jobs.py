"""The examples of the pages on writing jobs do what they say: files are written, commands are run."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
PAGES = "".join((ROOT / "docs" / name).read_text("utf-8") for name in ("writing-jobs.md", "columns.md"))
# In the order of the page: files, which begin with their name, and what a terminal shows.
BLOCKS = re.findall(r"^```(python|console)\n(.*?)^```$", PAGES, flags=re.MULTILINE | re.DOTALL)


@pytest.fixture(scope="module")
def home(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory in which `ringreduce` and `python` are those of this environment."""
    home = tmp_path_factory.mktemp("page")
    (home / "bin").mkdir()
    for name, command in (("ringreduce", "-m p2p"), ("python", "")):
        program = home / "bin" / name
        program.write_text(f'#!/bin/sh\nexec {sys.executable} {command} "$@"\n')
        program.chmod(0o755)
    return home


@pytest.mark.slow
def test_the_examples_give_what_the_page_shows(home: Path) -> None:
    assert BLOCKS
    for kind, text in BLOCKS:  # later ones use the files of earlier ones
        check_block(home, kind, text)


def check_block(home: Path, kind: str, text: str) -> None:
    if kind == "python":
        name = re.match(r"# (\w+\.py)\n", text)
        assert name is not None, "an example begins with the name of its file"
        (home / name[1]).write_text(text)
        return
    environment = {**os.environ, "PATH": f"{home / 'bin'}:{os.environ['PATH']}", "PYTHONPATH": str(ROOT)}
    for command, shown in re.findall(r"^\$ (.*)\n((?:[^$].*\n)*)", text, flags=re.MULTILINE):
        done = subprocess.run(
            command, shell=True, cwd=home, env=environment, capture_output=True, text=True, check=False
        )
        assert (done.stdout, done.stderr, done.returncode) == (shown, "", 0), command
