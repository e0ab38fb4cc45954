"""Cuts a release's tests down to those that use only its public names.

A top-level statement is *private* if it imports an internal name, names an internal module in a string, reads
an attribute like `._x`, or uses what another private statement defines. That includes fixtures, and helpers
of other test modules. Private statements become blank lines, so the others keep their line numbers.

Without a private `autouse` fixture, tests could run unprotected. So all tests in its scope are left out.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

__all__ = ["PublicTests", "bound_name", "defined_by", "is_autouse", "used_by"]

_PACKAGES = ("mapreduce", "membership", "p2p", "tools")
_WITH_EXPORTS = ("mapreduce", "mapreduce.steps", "membership", "p2p")  # `__all__` has their public names
_WHOLLY_PUBLIC = re.compile(r"(mapreduce|membership|p2p)\.errors\b|mapreduce\.examples\b")
_COMMAND_LINE = ("p2p.cli", "p2p.cli.cli", "p2p.cli.main")
_DOTTED_NAME = re.compile(rf"\b(?:{'|'.join(_PACKAGES)})(?:\.\w+)+")
_PRIVATE_ATTRIBUTE = re.compile(r"_(?!_|asdict$|exit$|fields$|replace$)")


@dataclass(slots=True)
class _Module:
    """A file of the tests, with its private statements taken out."""

    lines: list[str]
    private_names: set[str] = field(default_factory=set)
    lacks_autouse: bool = False

    def replace(self, statement: ast.stmt, text: str = "") -> None:
        first = min(node.lineno for node in (statement, *getattr(statement, "decorator_list", ())))
        last = statement.end_lineno or first
        self.lines[first - 1 : last] = [text, *[""] * (last - first)]


class PublicTests:
    """The tests of a release whose files are in `root`."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._modules: dict[Path, _Module] = {}
        self._public = {*_WITH_EXPORTS, *_COMMAND_LINE}
        for module in _WITH_EXPORTS:
            if path := self._file_of(module):
                self._public.update(f"{module}.{name}" for name in _exports(path))

    def source(self, path: Path) -> str:
        """Return what remains of a Python file below `tests/`."""
        module = self._pruned(path)
        if module.lacks_autouse and path.name.startswith("test_"):
            return "\n".join([*module.lines, "__test__ = False", ""])
        return "\n".join(module.lines)

    def _pruned(self, path: Path) -> _Module:
        if path in self._modules:
            return self._modules[path]
        text = path.read_text("utf-8")
        module = self._modules[path] = _Module(text.split("\n"))
        body = ast.parse(text).body
        if path.name.startswith(("test_", "conftest")):
            own_names = {name for statement in body for name in defined_by(statement)}
            for conftest in self._conftests_above(path):
                module.private_names |= conftest.private_names - own_names
                module.lacks_autouse |= conftest.lacks_autouse

        uses: dict[ast.stmt, set[str]] = {}
        for statement in body:
            if isinstance(statement, ast.Import | ast.ImportFrom):
                self._prune_import(module, statement)
            elif self._is_internal(statement):
                _remove(module, statement)
            else:
                uses[statement] = set(used_by(statement))
        while dependents := [statement for statement in uses if uses[statement] & module.private_names]:
            for statement in dependents:
                _remove(module, statement)
                del uses[statement]
        return module

    def _conftests_above(self, path: Path) -> Iterator[_Module]:
        """Leave out `tests/conftest.py`, which comes with the code under test."""
        for folder in path.parents:
            if folder == self._root / "tests":
                return
            conftest = folder / "conftest.py"
            if conftest.exists() and conftest != path:
                yield self._pruned(conftest)

    def _prune_import(self, module: _Module, statement: ast.Import | ast.ImportFrom) -> None:
        private = self._private_aliases(statement)
        if not private:
            return
        module.private_names.update(map(bound_name, private))
        statement.names = [alias for alias in statement.names if alias not in private]
        module.replace(statement, ast.unparse(statement) if statement.names else "")

    def _private_aliases(self, statement: ast.Import | ast.ImportFrom) -> list[ast.alias]:
        prefix = f"{statement.module}." if isinstance(statement, ast.ImportFrom) else ""
        return [alias for alias in statement.names if not self._is_public(prefix + alias.name)]

    def _is_internal(self, node: ast.AST) -> bool:
        match node:
            case ast.Import() | ast.ImportFrom():
                return bool(self._private_aliases(node))
            case ast.Attribute(value=ast.Name(id="self")):
                return False
            case ast.keyword(arg="reason"):  # of a skip, which must stay whatever tool it recommends
                return False
            case ast.Attribute(attr=name) if _PRIVATE_ATTRIBUTE.match(name):
                return True
            case ast.Constant(value=str(text)):
                return not all(map(self._is_public, _DOTTED_NAME.findall(text)))
        return any(map(self._is_internal, ast.iter_child_nodes(node)))

    def _is_public(self, dotted: str) -> bool:
        package = dotted.partition(".")[0]
        if package in _PACKAGES:
            return dotted in self._public or bool(_WHOLLY_PUBLIC.match(dotted))
        if package != "tests":
            return True
        if whole_module := self._file_of(dotted):
            return not self._pruned(whole_module).private_names
        module, _, name = dotted.rpartition(".")
        path = self._file_of(module)
        return path is not None and name not in self._pruned(path).private_names

    def _file_of(self, module: str) -> Path | None:
        stem = self._root.joinpath(*module.split("."))
        return next(filter(Path.is_file, (stem.with_suffix(".py"), stem / "__init__.py")), None)


def _remove(module: _Module, statement: ast.stmt) -> None:
    module.replace(statement)
    names = set(defined_by(statement))
    module.private_names |= names
    if is_autouse(statement) or "pytestmark" in names:
        module.lacks_autouse = True


def is_autouse(statement: ast.stmt) -> bool:
    """Return whether a statement defines a fixture that tests get without asking."""
    return any(isinstance(node, ast.keyword) and node.arg == "autouse" for node in ast.walk(statement))


def _exports(path: Path) -> Iterator[str]:
    for statement in ast.parse(path.read_bytes()).body:
        if isinstance(statement, ast.Assign) and "__all__" in defined_by(statement):
            yield from ast.literal_eval(statement.value)


def bound_name(alias: ast.alias) -> str:
    """Return the global that an import defines."""
    return alias.asname or alias.name.partition(".")[0]


def defined_by(node: ast.AST) -> Iterator[str]:
    """Yield the globals that a top-level statement binds."""
    match node:
        case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef():
            yield node.name
        case ast.alias():
            yield bound_name(node)
        case ast.Name(ctx=ast.Store()):
            yield node.id
        case ast.comprehension():
            pass  # its variables are local
        case _:
            for child in ast.iter_child_nodes(node):
                yield from defined_by(child)


def used_by(statement: ast.stmt) -> Iterator[str]:
    """Yield the names of the globals and fixtures that a statement may use."""
    for node in ast.walk(statement):
        match node:
            case ast.Name(id=name) | ast.arg(arg=name):
                yield name
            case ast.Call(func=ast.Attribute(attr="usefixtures" | "getfixturevalue")):
                yield from (str(given.value) for given in node.args if isinstance(given, ast.Constant))
