"""Writes the edits that turn a script's unpicklable variables into *getters*, for the user to paste.

A getter is the variable's statement in a function with `functools.cache`. It travels without its result, so
each worker builds its own. The variable stays, for the rest of the script. Only text of the source is shown,
never a value: that may be a secret.

An edit that could change what the script computes is worse than none. So there are no edits unless every
variable is bound by plain assignments, which own their lines and read nothing that the script changes later.

Shell: reads the script, or the cells of a notebook.
"""

from __future__ import annotations

import ast
import dis
import linecache
import re
import warnings
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from copy import deepcopy
from itertools import chain
from textwrap import indent
from types import FunctionType
from typing import Any, NamedTuple

from mapreduce.packing.user_code.code import MAIN
from mapreduce.packing.user_code.state.bytecode import CHANGING_METHODS, SETTER, nested, uses_of
from mapreduce.packing.user_code.state.definitions import closed_values
from mapreduce.packing.user_code.state.reach import reach
from mapreduce.packing.user_code.user_frames import near_path, users_frames

__all__ = ["Getters", "root_of", "sets_up"]

_SCOPES = (ast.FunctionDef, ast.AsyncFunctionDef, ast.Lambda, ast.ClassDef)
_COMPREHENSIONS = (ast.ListComp, ast.SetComp, ast.DictComp, ast.GeneratorExp)


class _Source(NamedTuple):
    """A file or a cell, under the name by which the user knows it."""

    label: str
    text: str

    @property
    def tree(self) -> ast.Module:
        with warnings.catch_warnings(action="ignore"), suppress(SyntaxError, ValueError):
            return ast.parse(self.text)
        return ast.Module([], [])

    def line(self, number: int) -> str:
        return "".join(self.text.split("\n")[number - 1 : number])


class _Statement(NamedTuple):
    """A statement, and the list of statements that it stands in."""

    source: _Source
    node: ast.stmt
    block: list[ast.stmt]

    @property
    def place(self) -> str:
        return f"{self.source.label}, line {self.node.lineno}"

    @property
    def margin(self) -> str:
        return self.source.line(self.node.lineno)[: self.node.col_offset]

    @property
    def owns_its_lines(self) -> bool:
        rest = self.source.line(self.node.end_lineno or 0).encode()[self.node.end_col_offset :]
        return not self.margin.strip() and rest.strip(b"; \t\r")[:1] in (b"", b"#")


class Getters:
    """The unpicklable variables of some functions of the script, and those from which these are built.

    Attributes:
        culprits: It describes each variable that the given functions use themselves.
    """

    def __init__(self, functions: Iterable[FunctionType], is_unpicklable: Callable[[object], bool]) -> None:
        self.culprits: list[str] = []
        self._is_unpicklable = is_unpicklable
        self._is_complete = True
        self._getters: dict[str, str | None] = {}  # by variable; None if that can be pickled
        self._edits: dict[tuple[_Source, int, int], str] = {}  # by the first and the last line
        self._uses: defaultdict[tuple[_Source, int], set[tuple[int, str]]] = defaultdict(set)
        self._notes: list[str] = []
        self._functions = list(functions)
        given = len(self._functions)
        for index, function in enumerate(self._functions):  # it grows
            if function.__globals__.get("__name__") == MAIN:
                self._follow(function, is_given=index < given)

    def edits(self) -> str:
        """Return the new lines, each group below a comment that says what it replaces; "" if unsure."""
        edits = dict(self._edits)
        for (source, number), uses in self._uses.items():
            if not any(one == source and first <= number <= last for one, first, last in self._edits):
                edits[source, number, number] = self._with_calls(source.line(number), uses)
        if not self._is_complete or not edits:
            return ""
        groups = []
        for (source, first, last), text in sorted(edits.items()):
            lines = f"line {first}" if first == last else f"lines {first} to {last}"
            action = f"in place of {lines}:\n{text}" if text else f"delete {lines}"
            groups.append(f"# {source.label}, {action}")
        return "\n\n".join([*groups, *self._notes])

    def _follow(self, function: FunctionType, *, is_given: bool) -> None:
        closed = closed_values(function)
        names = [path[0] for path in uses_of(function.__code__).paths if path[0] in function.__globals__]
        for name in dict.fromkeys([*names, *closed]):
            is_new = name not in self._getters
            if self._getter_of(name, function) is None:
                continue
            self._note_uses(name, function)
            if is_new and is_given:
                statements = _statements_for(name, function)
                place = next((f" ({one.place})" for one in statements if _binds(one.node, name)), "")
                self.culprits.append(f"the variable {name!r}{place} that {function.__qualname__} uses")

    def _getter_of(self, name: str, user: FunctionType) -> str | None:
        """Return the name of a variable's getter, if it needs one, and write that."""
        if name not in self._getters:
            variables = _variables_of(user)
            self._getters[name] = None
            if name in variables and self._is_unpicklable(variables[name]):
                getter = f"get_{name.lower().lstrip('_')}"
                while getter in variables or getter in self._getters.values():
                    getter += "_"
                self._getters[name] = getter
                self._rewrite(name, user)
            elif name in variables:
                reached = reach([variables[name]], through_data=False).functions
                self._functions += [one for one in reached if one not in self._functions]
        return self._getters[name]

    def _rewrite(self, name: str, user: FunctionType) -> None:
        """Write a getter for each assignment, with the statements that go on building its value."""
        statements = _statements_for(name, user)
        groups = self._grouped(name, statements)
        if not groups or _is_assigned_by_functions(name, user):
            self._is_complete = False
        for one in chain.from_iterable(groups):
            # A worker runs the getter with the last values of the script's variables.
            later = statements[statements.index(one) + 1 :]
            if _change_any(later, _names_behind(one.node, user) - {name}):
                self._is_complete = False
        for group in groups:
            self._replace_group(name, group, statements, user)

    def _grouped(self, name: str, statements: list[_Statement]) -> list[list[_Statement]]:
        """Return each assignment with its later setup; none if a setup depends on a condition."""
        groups: list[list[_Statement]] = []
        for one in statements:
            if _assigns(one.node, name) and not _reads(one.node, name):
                groups.append([one])
            elif _assigns(one.node, name) or sets_up(one.node, name):
                if not groups or one.margin != groups[-1][0].margin or not _is_beside(one, groups[-1][0]):
                    return []
                groups[-1].append(one)
            elif _binds(one.node, name):
                self._is_complete = False
            elif isinstance(one.node, ast.Expr) and root_of(getattr(one.node.value, "func", None)) == name:
                self._notes.append(f"# If {one.place} sets {name} up, move it into {self._getters[name]}.")
        return groups

    def _replace_group(
        self, name: str, group: list[_Statement], statements: list[_Statement], user: FunctionType
    ) -> None:
        """Put the getter in place of a group's last statement, and delete the others."""
        *earlier, last = group
        self._replace(last, self._getter_text(name, group, user))
        between = statements[statements.index(group[0]) : statements.index(last)]
        if any(_reads(one.node, name) for one in between if one not in earlier):
            return  # the script uses the value before the getter builds it
        for one in earlier:
            self._replace(one, "")

    def _replace(self, statement: _Statement, text: str) -> None:
        self._is_complete &= statement.owns_its_lines
        self._edits[statement.source, statement.node.lineno, statement.node.end_lineno or 0] = text

    def _getter_text(self, name: str, statements: list[_Statement], user: FunctionType) -> str:
        body = [deepcopy(one.node) for one in statements]
        nodes = [node for one in body for node in ast.walk(one)]
        self._is_complete &= not any(isinstance(node, ast.Await | ast.NamedExpr) for node in nodes)
        parameters = {node.arg for node in nodes if isinstance(node, ast.arg)}
        variables = [node for node in nodes if isinstance(node, ast.Name) and node.id != name]
        inner = parameters | {node.id for node in variables if isinstance(node.ctx, ast.Store)}
        for node in variables:
            if node.id not in inner and (getter := self._getter_of(node.id, user)):
                node.id = f"{getter}()"
        lines = list(map(ast.unparse, body))
        if isinstance(body[-1], ast.Assign | ast.AnnAssign) and _assigns(body[-1], name) and body[-1].value:
            lines[-1] = f"return {ast.unparse(body[-1].value)}"
        else:
            lines.append(f"return {name}")
        getter = self._getters[name]
        head = [] if "functools" in user.__globals__ else ["import functools"]
        head += ["@functools.cache", f"def {getter}():"]
        text = "\n".join([*head, *(f"    {line}" for line in lines), f"{name} = {getter}()"])
        return indent(text, statements[-1].margin)

    def _note_uses(self, name: str, function: FunctionType) -> None:
        source = _source_of(function)
        loads = ("LOAD_DEREF",) if name in function.__code__.co_freevars else ("LOAD_GLOBAL", "LOAD_NAME")
        for code in nested(function.__code__):
            for step in dis.get_instructions(code) if name not in code.co_cellvars else ():
                if step.opname in loads and step.argval == name:
                    number, _, column, _ = step.positions or dis.Positions()
                    # The file may have been edited, and Python 3.11 misplaces names in some f-strings.
                    there = source.line(number or 0).encode()[column:].decode(errors="replace")
                    self._is_complete &= column is not None and bool(re.match(rf"{name}\b", there))
                    self._uses[source, number or 0].add((column or 0, name))

    def _with_calls(self, line: str, uses: set[tuple[int, str]]) -> str:
        text = line.encode()  # columns count bytes
        for column, name in sorted(uses, reverse=True):
            text = text[:column] + f"{self._getters[name]}()".encode() + text[column + len(name.encode()) :]
        return text.decode(errors="replace")


def _variables_of(function: FunctionType) -> dict[str, Any]:
    """Return what the code around a function can name, with the locals of a `main` that is running."""
    outer = function.__code__.co_qualname.rpartition(".<locals>.")[0]
    running = (one.f_locals for one in users_frames() if outer and one.f_code.co_qualname == outer)
    return {**function.__globals__, **next(running, {}), **closed_values(function)}


def _names_behind(node: ast.stmt, user: FunctionType) -> set[str]:
    """Return the variables that a statement reads, itself or through functions of the script."""
    variables = _variables_of(user)
    names = {one.id for one in ast.walk(node) if isinstance(one, ast.Name)} & variables.keys()
    reached = reach([variables[name] for name in names], through_data=False).functions
    of_script = (one for one in reached if one.__globals__ is user.__globals__)
    return names | {path[0] for one in of_script for path in uses_of(one.__code__).paths}


def _cells(function: FunctionType) -> list[_Source]:
    """Return what IPython has run, the latest first."""
    cells = enumerate(function.__globals__.get("_ih", ()))
    return [_Source(f"In[{number}]", text) for number, text in cells][::-1]


def _source_of(function: FunctionType) -> _Source:
    file = function.__code__.co_filename
    text = "".join(linecache.getlines(file))
    cells = (cell for cell in _cells(function) if text and cell.text.rstrip() == text.rstrip())
    return next(cells, _Source(near_path(file), text))


def _statements_for(name: str, user: FunctionType) -> list[_Statement]:
    """Return the statements of the scope that binds a function's variable; of cells, since it last did."""
    source = _source_of(user)
    line = user.__code__.co_firstlineno
    around = [
        one
        for one in ast.walk(source.tree)
        if isinstance(one, ast.FunctionDef | ast.AsyncFunctionDef)
        and one.lineno < line <= (one.end_lineno or 0)
    ]
    for scope in reversed(around):
        statements = list(_statements_in(source, scope.body))
        if any(one.arg == name for one in ast.walk(scope.args) if isinstance(one, ast.arg)):
            return []
        if any(_binds(one.node, name) for one in statements):
            return statements
    statements = []
    for one in _cells(user) or [source]:
        statements[:0] = _statements_in(one, one.tree.body)
        if any(_binds(each.node, name) and not _reads(each.node, name) for each in statements):
            break
    return statements


def _statements_in(source: _Source, block: list[ast.stmt]) -> Iterator[_Statement]:
    for node in block:
        yield _Statement(source, node, block)
        if not isinstance(node, _SCOPES):
            for part in (node, *getattr(node, "handlers", ()), *getattr(node, "cases", ())):
                for field in ("body", "orelse", "finalbody"):
                    yield from _statements_in(source, getattr(part, field, []))


def _change_any(statements: list[_Statement], names: set[str]) -> bool:
    return any(_binds(one.node, name) or sets_up(one.node, name) for one in statements for name in names)


def _is_beside(one: _Statement, other: _Statement) -> bool:
    return one.block is other.block or not one.margin


def _is_assigned_by_functions(name: str, user: FunctionType) -> bool:
    nodes = (node for one in _cells(user) or [_source_of(user)] for node in ast.walk(one.tree))
    return any(isinstance(node, ast.Global | ast.Nonlocal) and name in node.names for node in nodes)


def _parts(node: ast.AST) -> Iterator[ast.AST]:
    """Yield what belongs to a statement itself, without inner statements and scopes."""
    for part in ast.iter_child_nodes(node):
        if not isinstance(part, (ast.stmt, ast.Lambda, *_COMPREHENSIONS)):
            yield part
            yield from _parts(part)


def _binds(node: ast.stmt, name: str) -> bool:
    return any(
        (isinstance(one, ast.Name) and one.id == name and isinstance(one.ctx, ast.Store))
        or (isinstance(one, ast.alias) and (one.asname or one.name) == name)
        for one in _parts(node)
    )


def _reads(node: ast.stmt, name: str) -> bool:
    nodes = _parts(node) if hasattr(node, "body") else ast.walk(node)
    return any(
        isinstance(one, ast.Name) and one.id == name and isinstance(one.ctx, ast.Load) for one in nodes
    )


def _assigns(node: ast.stmt, name: str) -> bool:
    match node:
        case ast.Assign([ast.Name(target)]) | ast.AnnAssign(ast.Name(target), value=ast.expr()):
            return target == name
    return False


def sets_up(node: ast.stmt, name: str) -> bool:
    """Whether a statement visibly changes a variable's value, as `client.headers.update(…)` does."""
    match node:
        case ast.Assign([target]) | ast.AugAssign(target):
            return not isinstance(target, ast.Name) and root_of(target) == name
        case ast.Expr(ast.Call(ast.Attribute(holder, method))):
            return root_of(holder) == name and (method in CHANGING_METHODS or bool(SETTER.fullmatch(method)))
    return False


def root_of(node: ast.expr | None) -> str:
    """Return the variable with which a path of attributes and items begins, or ""."""
    while isinstance(node, ast.Attribute | ast.Subscript):
        node = node.value
    return node.id if isinstance(node, ast.Name) else ""
