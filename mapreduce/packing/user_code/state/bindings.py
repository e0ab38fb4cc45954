"""Reads from a module's syntax tree how each global gets its value.

A name that is bound once, to a constant, a definition or an import, can be checked for changes without
importing the module again. Attributes of classes have names like `Config.rate`. The defaults of a
function are constant too if they name such constants, as in `def read(limit=LIMIT)`.

Shell: evaluates constant expressions.
"""

from __future__ import annotations

import ast
import re
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field
from importlib.util import resolve_name
from types import ModuleType, NoneType
from typing import Any

from mapreduce.packing.user_code.state.bytecode import CHANGING_METHODS
from mapreduce.packing.user_code.state.kept_analyses import analyses
from mapreduce.packing.user_code.whose_code import names_of

_CONSTANT_NODES = (
    *(ast.Constant, ast.Tuple, ast.List, ast.Set, ast.Dict, ast.BinOp, ast.UnaryOp, ast.Call, ast.Attribute),
    *(ast.operator, ast.unaryop, ast.expr_context, ast.keyword),
)
# What a constant expression may name, and the attributes that it may take.
_PURE = {maker.__name__: maker for maker in (dict, frozenset, list, set, tuple, re)}
_PURE_ATTRIBUTES = frozenset({"compile", "split", *re.RegexFlag.__members__})
_SCALARS = (bool, bytes, float, int, str, NoneType)  # a default shares any other value with its global


@dataclass(frozen=True, slots=True, kw_only=True)
class Bindings:
    """The names of a module, by how they are bound.

    Attributes:
        declared: A function declares these names `global`.
        constants: It has the value of each name that gets one constant, which the module's top level does not
            change.
        overridden: It maps each constant that a later `from … import` may replace to the modules of those
            imports.
        imported: It maps each name that is only imported to its module and its name there.
        made: These names get the result of one call without arguments, as a sentinel does.
        decorators: It counts the decorators of each `def` and `class`.
    """

    declared: set[str] = field(default_factory=set)
    constants: dict[str, Any] = field(default_factory=dict)
    overridden: dict[str, list[str]] = field(default_factory=dict)
    imported: dict[str, tuple[str, str]] = field(default_factory=dict)
    made: set[str] = field(default_factory=set)
    decorators: dict[str, int] = field(default_factory=dict)


def outline_of(source: bytes) -> ast.Module | None:
    """Return as much of a source's tree as `bindings_of` needs; None if it does not parse.

    Most of a tree is the bodies of functions, of which only the `global` statements count.
    """
    try:
        return ast.parse(analyses.result(_without_bodies, source))
    except (SyntaxError, ValueError, RecursionError):
        return None


def _without_bodies(source: bytes) -> str | bytes:
    tree = ast.parse(source)
    definitions = list(tree.body)
    for definition in definitions:  # it grows
        if isinstance(definition, ast.ClassDef):
            definitions += definition.body
        elif isinstance(definition, ast.FunctionDef | ast.AsyncFunctionDef):
            nodes = ast.walk(definition) if b"global" in source else ()
            definition.body = [*(node for node in nodes if isinstance(node, ast.Global)), ast.Pass()]
    try:
        return ast.unparse(tree)
    except (ValueError, RecursionError):  # as for a number with too many digits
        return source


def bindings_of(tree: ast.Module, module: ModuleType) -> Bindings:
    """Return the bindings in a module's source that no other statement overwrites."""
    reader = _Reader(module)
    reader.read_body(tree.body, "")
    reader.count_stores(tree)
    found = reader.found
    stores = reader.stores
    constants = {name: value for name, value in found.constants.items() if stores[name] <= 1}
    certain = constants.keys() - found.declared - found.overridden.keys() - found.imported.keys()
    for defaults, names in reader.named_in_defaults.items():
        if not names <= certain:
            constants.pop(defaults, None)
    return Bindings(
        declared=found.declared,
        constants=constants,
        overridden=found.overridden,
        imported={name: origin for name, origin in found.imported.items() if not stores[name]},
        made={name for name in found.made - found.declared if stores[name] == 1},
        decorators={name: count for name, count in found.decorators.items() if not stores[name]},
    )


class _Reader:
    """Collects the unconditional bindings, and counts the statements that may change each name."""

    def __init__(self, module: ModuleType) -> None:
        self.found = Bindings()
        self.stores: Counter[str] = Counter()
        self.named_in_defaults: dict[str, set[str]] = {}  # the constants whose values were assumed
        self._package = module.__package__
        self._pure = {name: maker for name, maker in _PURE.items() if vars(module).get(name, maker) is maker}

    def read_body(self, body: list[ast.stmt], prefix: str) -> None:
        for statement in body:
            if not prefix and isinstance(statement, ast.ImportFrom | ast.If | ast.Try | ast.With | ast.Match):
                self._read_overrides(statement)
            match statement:
                case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name):
                    self.found.decorators[prefix + name] = len(statement.decorator_list)
                    self._read_defaults(prefix, name, statement.args)
                case ast.ClassDef(name=name):
                    self.found.decorators[prefix + name] = len(statement.decorator_list)
                    self.read_body(statement.body, f"{prefix}{name}.")
                case ast.Assign(targets=[ast.Name(id=name)]) | ast.AnnAssign(target=ast.Name(id=name)):
                    self._read_value(prefix + name, statement.value)
                    if prefix:  # `count_stores` does not look into classes
                        self.stores[prefix + name] += 1
                case ast.ImportFrom() if not prefix:
                    self._read_import(statement)

    def count_stores(self, tree: ast.Module) -> None:
        for statement in tree.body:
            is_definition = isinstance(statement, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef)
            for node in ast.walk(statement):
                if isinstance(node, ast.Global):
                    self.found.declared.update(node.names)
                elif not is_definition and (name := _stored_name(node)):
                    self.stores[name] += 1

    def _read_defaults(self, prefix: str, function: str, parameters: ast.arguments) -> None:
        name = f"{prefix}{function}.__defaults__"
        values = [self._resolved(value, prefix, name) for value in parameters.defaults]
        self._read_value(name, ast.Tuple(values, ast.Load()))
        name = f"{prefix}{function}.__kwdefaults__"
        pairs = zip(parameters.kwonlyargs, parameters.kw_defaults, strict=True)
        given = {ast.Constant(one.arg): self._resolved(value, prefix, name) for one, value in pairs if value}
        self._read_value(name, ast.Dict(list(given), list(given.values())))

    def _resolved(self, default: ast.expr, prefix: str, defaults: str) -> ast.expr:
        """Return a default that names an earlier constant as that constant, and any other as it is."""
        if not isinstance(default, ast.Name):
            return default
        is_of_class = self.stores[prefix + default.id] > 0
        name = prefix + default.id if is_of_class else default.id
        value = self.found.constants.get(name, default)
        if not isinstance(value, _SCALARS):
            return default
        self.named_in_defaults.setdefault(defaults, set()).add(name)
        return ast.Constant(value)

    def _read_value(self, name: str, value: ast.expr | None) -> None:
        if isinstance(value, ast.Call) and not (value.args or value.keywords):
            self.found.made.add(name)
        if value is not None and all(_is_constant(node, self._pure) for node in ast.walk(value)):
            with suppress(Exception):  # then the import has failed there, or has not come there
                code = compile(ast.fix_missing_locations(ast.Expression(value)), "<constant>", "eval")
                self.found.constants[name] = eval(code, dict(self._pure))

    def _read_import(self, statement: ast.ImportFrom) -> None:
        with suppress(ImportError):
            origin = self._origin(statement)
            for alias in statement.names:
                self.found.imported[alias.asname or alias.name] = origin, alias.name

    def _read_overrides(self, statement: ast.stmt) -> None:
        imports = (node for node in ast.walk(statement) if isinstance(node, ast.ImportFrom))
        for node in imports:
            with suppress(ImportError):
                origin = self._origin(node)
                names = {alias.asname or alias.name for alias in node.names}
                if names == {"*"}:
                    names = set(names_of(origin))
                for name in names & self.found.constants.keys():
                    self.found.overridden.setdefault(name, []).append(origin)

    def _origin(self, statement: ast.ImportFrom) -> str:
        return resolve_name("." * statement.level + (statement.module or ""), self._package)


def _is_constant(node: ast.AST, pure: dict[str, Any]) -> bool:
    if isinstance(node, ast.Name):
        return node.id in pure
    if isinstance(node, ast.BinOp):  # `[0] * n` may be large
        return not any(isinstance(part, ast.List | ast.Tuple | ast.Call) for part in ast.walk(node))
    if isinstance(node, ast.Attribute):
        return node.attr in _PURE_ATTRIBUTES
    return isinstance(node, _CONSTANT_NODES)


def _stored_name(node: ast.AST) -> str:
    """Return the global, or the attribute of one, that a node may change."""
    match node:
        case ast.Name(id=name, ctx=ast.Store()) | ast.Subscript(value=ast.Name(id=name), ctx=ast.Store()):
            return name
        case ast.Attribute(value=ast.Name(id=name), attr=attribute):
            return name if attribute in CHANGING_METHODS else f"{name}.{attribute}"
    return ""
