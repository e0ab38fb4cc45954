"""Which tests enter a function, and how near they are to it: `Reach`.

What each test enters is found out by a traced run of its file (`tools.checks.mutation.reach`), once for each
text of the file. The answers are kept in `.pytest_cache`, and used until a module with a bug is edited.
"""

from __future__ import annotations

import ast
import json
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from enum import IntEnum
from functools import cache
from hashlib import blake2b
from pathlib import Path
from typing import Any, Literal

from tools.checks.mutation.reach import PACKAGES, REACH_FILE
from tools.checks.mutation.trees import Tree

_CACHE = ".pytest_cache/reach"
_MARKS = {"quick": "not slow", "gate": "not slow or guarantee or pinned", "all": ""}
_FILES_AT_ONCE = 12
_TRACED_CPU_LIMIT_S = 600


class Distance(IntEnum):
    """How a test file comes by a module."""

    NEAR = 0  # it imports the module
    RELATED = 1  # it is one of `Selection.related`
    HELPED = 2  # its helpers import the module
    WIDE = 3  # at most through others of our modules


@dataclass(frozen=True, slots=True, kw_only=True)
class Selection:
    """Which tests may notice a bug.

    Args:
        suite: the quick tests, those that `.ci/run` runs, or all.
        farthest: test files beyond this distance are not run.
        only_below: only the tests in these files or folders, if any are given.
        related: test files that changed together with the modules.
    """

    suite: Literal["quick", "gate", "all"]
    farthest: Distance
    only_below: Sequence[Path] = ()
    related: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class Test:
    """One test that enters a function."""

    id: str
    cpu_s: float

    @property
    def file(self) -> str:
        """Return the file that it stands in."""
        return self.id.partition("::")[0]


class Reach:
    """What the tests of the project's packages enter.

    Args:
        root: the project's directory.
        selection: the tests to know.
        modules: those that will get bugs.
    """

    def __init__(self, root: Path, selection: Selection, modules: Iterable[str]) -> None:
        self._marks = _MARKS[selection.suite]
        self._related = selection.related
        self._cache = root / _CACHE / selection.suite
        paths = [
            path for package in PACKAGES for path in sorted((root / "tests" / package).rglob("test_*.py"))
        ]
        if only_below := selection.only_below:
            paths = [path for path in paths if any(path.is_relative_to(root / one) for one in only_below)]
        texts = {str(path.relative_to(root)): path.read_bytes() for path in paths}
        imported_by = cache(_imported_by)  # hundreds of files share their helpers
        self._own = {file: imported_by(root / file) for file in texts}
        self._all = {file: _with_helpers(root, names, imported_by) for file, names in self._own.items()}
        self._kept = {
            file: self._cache / f"{blake2b(file.encode() + text, digest_size=12).hexdigest()}.json"
            for file, text in texts.items()
        }
        self._known: dict[str, dict[str, Any]] = {}
        edited_at = max(((root / module).stat().st_mtime for module in modules), default=0.0)
        for file, kept in self._kept.items():
            if kept.exists() and kept.stat().st_mtime >= edited_at:  # an older trace lacks new functions
                self._known[file] = json.loads(kept.read_text(encoding="utf-8"))

    def files(self, paths: Iterable[str], distance: Distance) -> list[str]:
        """Return the test files that are so far from one of these modules, given as `membership/ring.py`."""
        modules = [frozenset([_module(path)]) for path in paths]
        return [file for file in self._kept if any(self._distance(file, one) is distance for one in modules)]

    def _distance(self, file: str, modules: frozenset[str]) -> Distance:
        if modules & self._own[file]:
            return Distance.NEAR
        if file in self._related:
            return Distance.RELATED
        return Distance.HELPED if modules & self._all[file] else Distance.WIDE

    def trace(self, tree: Tree, files: Sequence[str], said: Callable[[str], None]) -> None:
        """Run those of these files that were not yet, in a copy without a bug; remember what tests enter."""
        out = tree.path / "reach.json"
        files = [file for file in files if file not in self._known]
        for first in range(0, len(files), _FILES_AT_ONCE):
            some = files[first : first + _FILES_AT_ONCE]
            said(f"looking at what tests enter: {first} of {len(files)} files")
            plugins = ("-p", "no:cacheprovider", "-p", "tools.checks.mutation.reach")
            tree.run(
                ["-m", "pytest", "-q", "-m", self._marks, *plugins, *some],
                _TRACED_CPU_LIMIT_S,
                {REACH_FILE: str(out)},
            )
            found = json.loads(out.read_text(encoding="utf-8")) if out.exists() else {}
            out.unlink(missing_ok=True)
            for file in some:
                self.keep(file, found.get(file, {"shared": [], "unfit": [], "tests": {}}))

    def keep(self, file: str, found: dict[str, Any]) -> None:
        """Remember what the tests of a file enter."""
        self._known[file] = found
        self._cache.mkdir(parents=True, exist_ok=True)
        self._kept[file].write_text(json.dumps(found), encoding="utf-8")

    def tests(self, functions: frozenset[str], distance: Distance) -> list[Test]:
        """Return the tests so far away that enter one of these functions, the quickest first."""
        modules = frozenset(_module(function.partition(":")[0]) for function in functions)
        found = []
        for file, known in self._known.items():
            if self._distance(file, modules) is not distance:
                continue
            all_do = not functions.isdisjoint(known["shared"])
            for test, about in known["tests"].items():
                if test not in known["unfit"] and (all_do or not functions.isdisjoint(about["enters"])):
                    found.append(Test(test, about["cpu_s"]))
        return sorted(found, key=lambda test: (test.cpu_s, test.id))


def _module(path: str) -> str:
    return path.removesuffix(".py").replace("/", ".")


def _imported_by(file: Path) -> frozenset[str]:
    """Return the dotted names that a file imports; none if it does not exist."""
    if not file.is_file():
        return frozenset()
    names: set[str] = set()
    for node in ast.walk(ast.parse(file.read_bytes())):
        if isinstance(node, ast.ImportFrom) and node.module:
            names |= {node.module, *(f"{node.module}.{alias.name}" for alias in node.names)}
        elif isinstance(node, ast.Import):
            names |= {alias.name for alias in node.names}
    return frozenset(names)


def _with_helpers(
    root: Path, names: frozenset[str], imported_by: Callable[[Path], frozenset[str]]
) -> frozenset[str]:
    """Add what the tests' helpers among these names import, directly or through further helpers."""
    unread = list(names)
    while unread:
        name = unread.pop()
        if name.startswith("tests."):
            new = imported_by(root / f"{name.replace('.', '/')}.py") - names
            names |= new
            unread += new
    return names
