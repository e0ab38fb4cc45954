"""Remembers which parts of the release check have passed, and on which files.

A verdict names the commit, and the git tree of the working files when its part began. So uncommitted edits
count, and so does an edit during the run. Each part has its own file, which appears whole or not at all.
"""

from __future__ import annotations

import json
import os
import subprocess
import tempfile
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path


@dataclass(frozen=True, slots=True, kw_only=True)
class Verdict:
    """The end of one run of a part."""

    command: list[str]
    commit: str
    tree: str
    has_passed: bool
    seconds: float


class Verdicts:
    """The last verdict of each part in one checkout."""

    def __init__(self, root: Path, folder: Path) -> None:
        self._root = root
        self._folder = folder

    def present(self) -> tuple[str, str]:
        """Return the commit, and the tree of all files that git does not ignore."""
        with tempfile.TemporaryDirectory() as scratch:
            own_index = {"GIT_INDEX_FILE": f"{scratch}/index"}  # the user's stays as it is
            self._git("add", "--all", **own_index)
            return self._git("rev-parse", "HEAD"), self._git("write-tree", **own_index)

    def last(self, part: str) -> Verdict | None:
        """Return a part's verdict, unless it has none that can be read."""
        try:
            return Verdict(**json.loads(self.path(part, ".json").read_bytes()))
        except (FileNotFoundError, ValueError, TypeError):
            return None

    def record(self, part: str, verdict: Verdict) -> None:
        """Replace a part's verdict."""
        unfinished = self.path(part, ".new")
        unfinished.write_text(json.dumps(asdict(verdict)), "utf-8")
        unfinished.replace(self.path(part, ".json"))

    def forget(self, part: str) -> None:
        """Remove a part's verdict, so that a killed run leaves none."""
        self.path(part, ".json").unlink(missing_ok=True)

    def are_equal(self, tree: str, other_tree: str, paths: Sequence[str]) -> bool:
        """Whether two trees have the same files at these pathspecs. A tree that git has pruned differs."""
        command = ["git", "diff", "--quiet", tree, other_tree, "--", *paths]
        return subprocess.call(command, cwd=self._root, stderr=subprocess.DEVNULL) == 0

    def path(self, part: str, ending: str) -> Path:
        """Return the path of a part's verdict or log."""
        self._folder.mkdir(parents=True, exist_ok=True)
        return self._folder / (part.replace("/", ".") + ending)

    def _git(self, *words: str, **variables: str) -> str:
        environment = os.environ | variables
        return subprocess.check_output(["git", *words], cwd=self._root, env=environment, text=True).strip()
