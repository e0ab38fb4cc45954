"""A bug to be noticed: sources before and after, drawn by a seed (`drawn`) or read from a patch."""

from __future__ import annotations

import ast
import difflib
import random
import shutil
import subprocess
import tempfile
from collections import defaultdict
from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from tools.checks.mutation.rules import Slip, slips


class BugError(Exception):
    """A bug cannot be made: a patch does not fit, or no module offers a place for a slip."""


@dataclass(frozen=True, slots=True)
class Change:
    """One file, before and after."""

    path: str
    before: str
    after: str


@dataclass(frozen=True, slots=True)
class Bug:
    """One bug, with a name for people and what it does to the sources."""

    name: str
    what: str
    changes: tuple[Change, ...]

    @property
    def diff(self) -> str:
        """Return the bug as a patch that `git apply` takes."""
        return "".join(
            line if line.endswith("\n") else f"{line}\n\\ No newline at end of file\n"
            for change in self.changes
            for line in difflib.unified_diff(
                change.before.splitlines(keepends=True),
                change.after.splitlines(keepends=True),
                f"a/{change.path}",
                f"b/{change.path}",
            )
        )

    @property
    def is_in_functions(self) -> bool:
        """Whether it changes nothing but what functions do."""
        return all(_frame(change.before) == _frame(change.after) for change in self.changes)

    @property
    def functions(self) -> frozenset[str]:
        """Return the functions that it changes, as `path:Class.method`; all of a file if it changes none."""
        found: set[str] = set()
        for change in self.changes:
            before, after = _functions(change.before), _functions(change.after)
            changed = {name for name in before if before[name] != after.get(name)}
            found |= {f"{change.path}:{name}" for name in changed or before}
        return frozenset(found)


def _frame(source: str) -> str:
    """What a module is without the bodies of its functions."""
    tree = ast.parse(source)
    for node in ast.walk(tree):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            node.body = []
    return ast.dump(tree)


def _functions(source: str) -> dict[str, str]:
    found: dict[str, str] = {}

    def visit(body: Sequence[ast.stmt], around: str) -> None:
        for node in body:
            if isinstance(node, ast.ClassDef):
                visit(node.body, f"{around}{node.name}.")
            elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                found[f"{around}{node.name}"] = ast.dump(node)

    visit(ast.parse(source).body, "")
    return found


def drawn(
    root: Path,
    modules: Sequence[str],
    count: int,
    seed: int,
    lines: Mapping[str, Container[int]] | None = None,
) -> list[Bug]:
    """Draw bugs: modules take turns, and in each the kinds of slips do, so that no kind or module prevails.

    Args:
        root: the project's directory.
        modules: files of it, as `membership/ring.py`.
        count: how many; fewer if the modules do not offer as many.
        seed: the same one draws the same bugs from the same sources.
        lines: if given, bugs are made only in these lines of each module.

    Raises:
        BugError: the rules find nothing in any of the modules.
    """
    rng = random.Random(seed)
    sources = {path: (root / path).read_text(encoding="utf-8") for path in modules}
    offers: dict[str, dict[str, list[Slip]]] = {}
    for path, source in sources.items():
        kinds: dict[str, list[Slip]] = defaultdict(list)
        for slip in slips(path, source):
            if lines is None or slip.line in lines[path]:
                kinds[slip.rule].append(slip)
        if kinds:
            offers[path] = kinds
    if not offers:
        where = ", ".join(modules) if lines is None else "the changed lines"
        raise BugError(f"the rules find no place for a slip in {where}")
    taken: list[Bug] = []
    order = list(offers)
    while offers and len(taken) < count:
        rng.shuffle(order)
        for path in order:
            if path not in offers or len(taken) == count:
                continue
            kinds = offers[path]
            rule = rng.choice(sorted(kinds))
            slip = kinds[rule].pop(rng.randrange(len(kinds[rule])))
            if after := slip.applied(sources[path]):
                change = Change(path, sources[path], after)
                taken.append(Bug(slip.name, f"{slip.function}: {slip.what}", (change,)))
            # One slip a line: two of one line are noticed by the same tests.
            offers[path] = {
                kind: left
                for kind, all_left in kinds.items()
                if (left := [other for other in all_left if other.line != slip.line])
            }
            if not offers[path]:
                del offers[path]
    return taken


def from_patch(root: Path, patch: Path) -> Bug:
    """Read a bug from a patch with paths below the project's directory, as `git diff` writes it.

    Raises:
        BugError: it cannot be read, does not fit the sources, or changes other files than Python's.
    """
    try:
        text = patch.read_text(encoding="utf-8")
    except (OSError, UnicodeDecodeError) as error:
        raise BugError(f"{patch}: {error}") from error
    paths = sorted(
        {line[6:].split("\t")[0].strip() for line in text.splitlines() if line.startswith("+++ b/")}
    )
    if not paths or not all(path.endswith(".py") and (root / path).is_file() for path in paths):
        raise BugError(f"{patch}: is no patch of this project's Python files, as `git diff` writes it")
    with tempfile.TemporaryDirectory(prefix="ringreduce-patch-") as scratch:
        for path in paths:
            (Path(scratch) / path).parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(root / path, Path(scratch) / path)
        done = subprocess.run(
            ["git", "apply", str(patch.resolve())], cwd=scratch, capture_output=True, text=True, check=False
        )
        if done.returncode:
            raise BugError(f"{patch}: {done.stderr.strip()}")
        changes = tuple(
            Change(path, (root / path).read_text(encoding="utf-8"), (Path(scratch) / path).read_text("utf-8"))
            for path in paths
        )
    try:
        for change in changes:
            ast.parse(change.after)
    except SyntaxError as error:
        raise BugError(f"{patch}: what it makes is no Python: {error}") from error
    return Bug(patch.stem, ", ".join(paths), changes)
