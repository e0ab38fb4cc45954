"""Recognises the tests that several releases have in common, so that each runs once.

A test's *fingerprint* covers its code and all that it uses: globals, fixtures, helpers of other test modules,
and examples. It leaves out the file's name, comments, docstrings, and the markers `slow` and `gate`.

A test that may read the files of its release, such as the manual, matches no test of another release.
"""

from __future__ import annotations

import ast
import hashlib
import re
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from tools.release.compat.public_tests import bound_name, defined_by, is_autouse, used_by

__all__ = ["Fingerprints"]

_FOLLOWED = ("tests", "mapreduce.examples", "released_examples")
_SPEED_MARKER = re.compile(r"@?pytest\.mark\.(?:slow|gate)\b[,\s]*")
_READS_THE_RELEASE = re.compile(
    r"__file__\)(?!\.parents\[\d\]$)|ROOT(?: /|\.)|rootpath|'(?:docs|tests|README)\b", re.MULTILINE
)  # a bare ROOT only serves as PYTHONPATH
_ALWAYS = "*"  # stands for the statements that affect every test of their module


@dataclass(frozen=True, slots=True)
class _Statement:
    text: str
    needs: frozenset[tuple[Path, str | None]]  # globals by file and name; None means the whole file


class Fingerprints:
    """The fingerprints of the tests of a checkout, or of a suite that was cut from a release."""

    def __init__(self, suite: Path) -> None:
        self._suite = suite
        self._files: dict[Path, dict[str, list[_Statement]]] = {}

    def of_tests_in(self, path: Path) -> dict[str, bytes]:
        """Return the fingerprint of each test function and test class of a file, by its name."""
        names = self._statements(path)
        if "__test__" in names:
            return {}
        return {name: self._fingerprint(path, name) for name in names if name.startswith(("test", "Test"))}

    def _fingerprint(self, path: Path, test: str) -> bytes:
        conftests = [folder / "conftest.py" for folder in path.parents if self._suite in folder.parents[1:]]
        scope = [path, *filter(Path.exists, conftests)]
        waiting: set[tuple[Path, str | None]] = {(path, test), *((file, _ALWAYS) for file in scope)}
        seen = set()
        texts = set()
        while waiting:
            file, name = need = waiting.pop()
            seen.add(need)
            statements = self._statements(file)
            if name is None:
                waiting.update((file, other) for other in statements)
            elif name not in statements:  # it may be a fixture
                waiting.update((other, name) for other in scope)
            else:
                waiting.add((file, _ALWAYS))
                for statement in statements[name]:
                    texts.add(statement.text)
                    waiting |= statement.needs
            waiting = waiting - seen
        text = "\n".join(sorted(texts))
        if _READS_THE_RELEASE.search(text):
            text += str(self._suite)
        return hashlib.sha256(text.encode(errors="backslashreplace")).digest()

    def _statements(self, path: Path) -> dict[str, list[_Statement]]:
        """Return the top-level statements of a file, by the names that they define."""
        if path not in self._files:
            statements = defaultdict(list)
            for node in _without_docstrings(ast.parse(path.read_bytes())).body:
                for name, statement in self._read(path, node):
                    statements[name].append(statement)
            self._files[path] = dict(statements)
        return self._files[path]

    def _read(self, path: Path, node: ast.stmt) -> Iterator[tuple[str, _Statement]]:
        if isinstance(node, ast.Import | ast.ImportFrom):
            yield from self._imports(node)
            return
        needs: set[tuple[Path, str | None]] = {(path, name) for name in used_by(node)}
        for _, inner_import in self._imports(node):
            needs |= inner_import.needs
        text = _SPEED_MARKER.sub("", ast.unparse(node))
        if text in ("pytestmark = ", "pytestmark = []"):
            return
        names = set(defined_by(node))
        may_change_others = not names or isinstance(node, ast.For | ast.While | ast.With | ast.If | ast.Try)
        if may_change_others or "pytestmark" in names or is_autouse(node):
            names.add(_ALWAYS)
        for name in names:
            yield name, _Statement(text, frozenset(needs))

    def _imports(self, statement: ast.stmt) -> Iterator[tuple[str, _Statement]]:
        for node in ast.walk(statement):
            if isinstance(node, ast.Import | ast.ImportFrom):
                prefix = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
                for alias in node.names:
                    yield bound_name(alias), self._import_of(prefix + alias.name)

    def _import_of(self, dotted: str) -> _Statement:
        """Describe a helper by its code, since helpers move, and anything else by its name."""
        if dotted.startswith(_FOLLOWED):
            stem = self._suite.joinpath(*dotted.split("."))
            for module, name in ((stem, None), (stem.parent, stem.name)):
                for file in filter(Path.is_file, (module.with_suffix(".py"), module / "__init__.py")):
                    return _Statement("", frozenset({(file, name)}))
        return _Statement(dotted, frozenset())


def _without_docstrings(module: ast.Module) -> ast.Module:
    for node in ast.walk(module):
        if isinstance(node, ast.Module | ast.ClassDef | ast.FunctionDef) and ast.get_docstring(node):
            del node.body[0]
    return module
