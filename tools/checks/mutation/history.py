"""Asks git which lines have changed since a commit, and which tests changed together with them.

Uncommitted edits and untracked files count as changes. A file or a passage that was only moved does not.
"""

from __future__ import annotations

import re
import subprocess
from collections import defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path

from tools.checks.mutation.bugs import BugError
from tools.checks.mutation.reach import PACKAGES

_MAX_RELATED_FILES = 4  # for each module; every one costs a traced run
_MOVED_LINES = 3  # a shorter passage may equal a removed one by chance
_HUNK = re.compile(r"^@@ \S+ \+(\d+)(?:,(\d+))? @@", re.MULTILINE)
_NEW_PATH = re.compile(r"^\+\+\+ (.+\.py)$", re.MULTILINE)
_TEST_FILE = re.compile(rf"tests/({'|'.join(PACKAGES)})/(.+/)?test_\w+\.py")


def changed_lines(root: Path, commit: str) -> dict[str, set[int]]:
    """Return the numbers of the new or edited lines of each changed module of the product.

    Raises:
        BugError: git does not know the commit.
    """
    options = ("--unified=0", "--find-renames", "--no-prefix", "--no-color", "--no-ext-diff")
    lines: dict[str, set[int]] = defaultdict(set)
    diff = _git(root, "diff", *options, commit, "--", *PACKAGES)
    removed = {tuple(passage.values()) for passage in _passages(re.findall(r"(?m)^-(.*)", diff))}
    for section in diff.split("\ndiff --git "):
        if header := _NEW_PATH.search(section):
            for first, count in _HUNK.findall(section):
                lines[header[1]].update(range(int(first), int(first) + int(count or 1)))
            for passage in _passages((root / header[1]).read_text("utf-8").split("\n")):
                if tuple(passage.values()) in removed:
                    lines[header[1]].difference_update(passage)
    for path in _untracked(root, *PACKAGES):
        if path.endswith(".py"):
            lines[path].update(range(1, len((root / path).read_bytes().splitlines()) + 1))
    return {path: numbers for path, numbers in lines.items() if numbers}


def _passages(lines: Iterable[str]) -> Iterator[dict[int, str]]:
    """Yield each run of `_MOVED_LINES` lines by their numbers, without the blank ones."""
    filled = [(number, line) for number, line in enumerate(lines, 1) if line.strip()]
    for first in range(len(filled) - _MOVED_LINES + 1):
        yield dict(filled[first : first + _MOVED_LINES])


def related_tests(root: Path, commit: str, modules: Iterable[str]) -> set[str]:
    """Return the test files that changed most often with one of these modules, and all uncommitted ones.

    That finds tests which reach a module through public names, without importing it.

    Raises:
        BugError: git does not know the commit.
    """
    log = _git(root, "log", "--name-only", "--format=%x00", f"{commit}..HEAD", "--")
    commits = [entry.split() for entry in log.split("\0")]
    uncommitted = _git(root, "diff", "--name-only", "HEAD", "--").splitlines() + _untracked(root, "tests")
    related = set(_test_files(root, uncommitted))
    for module in modules:
        weights: dict[str, float] = defaultdict(float)
        for paths in commits:
            if module in paths:
                for file in _test_files(root, paths):
                    weights[file] += 1 / len(paths)  # a sweeping commit says little about any two files
        related.update(sorted(weights, key=weights.__getitem__, reverse=True)[:_MAX_RELATED_FILES])
    return related


def changed_tests(root: Path, commit: str) -> set[str]:
    """Return the test files that are new or edited since a commit."""
    edited = _git(root, "diff", "--name-only", commit, "--", "tests").splitlines()
    return set(_test_files(root, edited + _untracked(root, "tests")))


def tests_of_line(root: Path, commit: str, module: str, line: int) -> list[str]:
    """Return the test files that were committed together with a line, if that was after `commit`."""
    if _untracked(root, module):
        return []
    blamed = _git(root, "blame", "-l", "-s", f"-L{line},{line}", f"^{commit}", "--", module).split()[0]
    if blamed.startswith("^") or not blamed.strip("0"):  # older, or uncommitted
        return []
    return _test_files(root, _git(root, "show", "--name-only", "--format=", blamed).splitlines())


def _test_files(root: Path, paths: Iterable[str]) -> list[str]:
    return [path for path in paths if _TEST_FILE.fullmatch(path) and (root / path).is_file()]


def _untracked(root: Path, *folders: str) -> list[str]:
    return _git(root, "ls-files", "--others", "--exclude-standard", "--", *folders).splitlines()


def _git(root: Path, *arguments: str) -> str:
    done = subprocess.run(["git", *arguments], cwd=root, capture_output=True, check=False)
    if done.returncode:
        raise BugError(f"--since: git {arguments[0]}: {done.stderr.decode(errors='replace').strip()}")
    return done.stdout.decode(errors="replace")
