"""The user's modules that a function imports by itself count by their source.

This process may or may not have imported such a module, and perhaps cannot. All its statements count, except
plain functions that nothing names, and the block under `if __name__ == "__main__"`.

Shell: reads sources.
"""

from __future__ import annotations

import ast
from collections.abc import Iterable, Iterator
from contextlib import suppress
from importlib.util import decode_source, resolve_name

from mapreduce.engines.kept.versions.syntax_trees import parsed, tree_text
from mapreduce.packing.user_code.state.definitions import is_own, spec_of, with_packages
from mapreduce.packing.user_code.whose_code import is_users_file
from mapreduce.system.optional_files import bytes_in

_FIND_ANY_FUNCTION = frozenset({"__dict__", "eval", "exec", "getattr", "getmembers", "globals", "vars"})


class LaterImports:
    """What some imports lead to.

    Attributes:
        names: The importing code and the statements that count use these names.
    """

    def __init__(self, modules: Iterable[str], names: Iterable[str]) -> None:
        self.names = {"__getattr__", *names}
        self._statements: dict[str, list[ast.stmt]] = {}
        self._unused: dict[ast.stmt, str] = {}  # with the package of each
        self._compiled: dict[str, bytes] = {}
        for module in modules:
            self._read(module)
        while used := list(filter(self._is_used, self._unused)):
            for statement in used:
                self._follow(statement, self._unused.pop(statement))

    def contents(self) -> Iterator[tuple[str, str | bytes]]:
        """Yield each module's name, and what counts of it."""
        yield from sorted(self._compiled.items())
        for module, statements in sorted(self._statements.items()):
            if used := [one for one in statements if one not in self._unused]:
                yield module, tree_text(used)

    def _is_used(self, statement: ast.stmt) -> bool:
        match statement:
            case ast.FunctionDef(name, decorator_list=[]):
                return name in self.names or not self.names.isdisjoint(_FIND_ANY_FUNCTION)
            case ast.If(test, orelse=[]):
                return ast.unparse(test) != "__name__ == '__main__'"
            case ast.Expr(ast.Constant()):
                return "__doc__" in self.names
        return True

    def _follow(self, statement: ast.stmt, package: str) -> None:
        for node in ast.walk(statement):
            match node:
                case ast.Name(name) | ast.Attribute(attr=name) | ast.alias(name):
                    self.names.add(name)
                case ast.Import(aliases):
                    for alias in aliases:
                        self._read(alias.name)
                case ast.ImportFrom(module, aliases, level):
                    with suppress(ImportError):  # the task's import fails too
                        absolute = resolve_name("." * level + (module or ""), package)
                        for alias in aliases:
                            self._read(f"{absolute}.{alias.name}")  # it may be a submodule

    def _read(self, name: str) -> None:
        for module in with_packages(name):
            if module not in self._statements and is_own(module):
                self._statements[module] = []
                with suppress(ImportError, SyntaxError, ValueError):  # the task's import fails too
                    self._read_file(module)

    def _read_file(self, module: str) -> None:
        spec = spec_of(module)
        if spec is None or not spec.has_location or not spec.origin or not is_users_file(spec.origin):
            return
        content = bytes_in(spec.origin)
        if not spec.origin.endswith(".py"):
            self._compiled[module] = content
            return
        self._statements[module] = parsed(decode_source(content)).body
        self._unused |= dict.fromkeys(self._statements[module], spec.parent or "")
