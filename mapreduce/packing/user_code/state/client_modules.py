"""Writes the edits that move a script's unpicklable variables into a new module, for the user to paste.

Workers then take them from that module, and a cache counts their settings. Only text of the source is shown,
never a value: that may be a secret.

The statements run as before, at the same point of the script. So they must stand together at its top level,
read only each other, imports and constants, and be the only ones that assign or set up their variables.

Shell: reads the script, and looks for a free name for the module.
"""

from __future__ import annotations

import ast
import builtins
import linecache
import os
from collections.abc import Collection, Iterable
from contextlib import suppress
from importlib.util import find_spec

from mapreduce.packing.user_code.code import MAIN
from mapreduce.packing.user_code.state.bytecode import CHANGING_METHODS, SETTER
from mapreduce.packing.user_code.user_frames import near_path
from mapreduce.packing.user_code.whose_code import names_of

_OF_SCRIPT_ONLY = frozenset({"eval", "globals", "input", "locals", "open", "vars"})
_DEFINITIONS = (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)


def edits_for_module(unpicklable: Collection[str], copied: Iterable[object]) -> str:
    """Return the module for some globals of the script, and its import; "" if that could change anything.

    Args:
        copied: The job holds these objects. Those from which the globals are built move with them.
    """
    file = names_of(MAIN).get("__file__") or ""
    lines = linecache.getlines(file)
    body: list[ast.stmt] = []
    with suppress(SyntaxError, ValueError):
        body = ast.parse("".join(lines)).body
    variables = _with_their_parts(unpicklable, copied, body)
    moved = [one for one in body if variables & _changed_by(one)]
    others = [one for one in body if one not in moved]
    if not moved or not all(_is_movable(one, variables) for one in moved):
        return ""
    first = moved[0].lineno
    last = moved[-1].end_lineno or 0
    if any(first <= (one.end_lineno or 0) and one.lineno <= last for one in others):
        return ""  # they do not stand together
    assigned = set().union(*map(_changed_by, moved))
    if not _can_be_imported(assigned, moved, others):
        return ""
    loaders = [one for one in others if one.lineno < first and _loads_variables(one)]
    read = set().union(*map(_names_in, [*loaders, *moved])) - assigned
    if not all(_module_can_have(name, others, first) for name in read):
        return ""

    module = _free_module_name()
    head = [ast.unparse(one) for one in others if read & _changed_by(one) or one in loaders]
    text = "\n".join([*head, "".join(lines[first - 1 : last]).rstrip()])
    place = f"line {first}" if first == last else f"lines {first} to {last}"
    return (
        f"# {near_path(os.path.join(os.path.dirname(file), module))}.py, a new file:\n{text}\n\n"
        f"# {near_path(file)}, in place of {place}:\nfrom {module} import {', '.join(sorted(assigned))}"
    )


def _with_their_parts(names: Collection[str], copied: Iterable[object], body: list[ast.stmt]) -> set[str]:
    """Return these variables, and those of the copied objects from which they are built."""
    ids = set(map(id, copied))
    parts = {name for name, value in names_of(MAIN).items() if id(value) in ids}
    parts -= set().union(*(_changed_by(one) for one in body if isinstance(one, ast.Import | ast.ImportFrom)))
    variables = set(names)
    for one in reversed(body):
        if variables & _changed_by(one):
            variables |= parts & _names_in(one)
    return variables


def _can_be_imported(names: set[str], moved: list[ast.stmt], others: list[ast.stmt]) -> bool:
    """Whether the moved statements assign these names in every branch, and no other changes them."""
    if not names <= names_of(MAIN).keys() or not names <= set().union(*map(_always_assigned, moved)):
        return False
    return not any(names & _changed_by(one) for one in others)


def _module_can_have(name: str, others: list[ast.stmt], before: int) -> bool:
    """Whether a name is a builtin, or the new module can repeat all statements that make it."""
    makers = [one for one in others if name in _changed_by(one) and not _loads_variables(one)]
    if not makers:
        return hasattr(builtins, name) and name not in names_of(MAIN)
    return all(_can_be_repeated(one, before) for one in makers)


def _loads_variables(statement: ast.stmt) -> bool:
    """Whether it calls `load_dotenv`, without which the client would lack its key on a peer."""
    match statement:
        case ast.Expr(ast.Call(ast.Name("load_dotenv") | ast.Attribute(attr="load_dotenv"))):
            return True
    return False


def _free_module_name() -> str:
    module = "clients"
    while module in names_of(MAIN) or find_spec(module):
        module += "_"
    return module


def _names_in(statement: ast.stmt) -> set[str]:
    return {node.id for node in ast.walk(statement) if isinstance(node, ast.Name)}


def _changed_by(statement: ast.stmt, *, with_calls: bool = True) -> set[str]:
    """Return the names that a statement may bind or set up. A call whose result is dropped is a setup."""
    names = set()
    for node in ast.walk(statement):
        match node:
            case ast.Name(ctx=ast.Store() | ast.Del()) if not isinstance(statement, _DEFINITIONS):
                names.add(node.id)
            case ast.Attribute(ctx=ast.Store() | ast.Del()) | ast.Subscript(ctx=ast.Store() | ast.Del()):
                names.add(_root_of(node) if with_calls else "")
            case ast.Expr(ast.Call(ast.Attribute() as method)) if with_calls:
                names.add(_root_of(method))
            case ast.alias(name, alias):
                names.add(alias or name.partition(".")[0])
            case ast.Global(declared):
                names.update(declared)
            case ast.FunctionDef(name) | ast.AsyncFunctionDef(name) | ast.ClassDef(name):
                names.add(name)
    return names - {""}


def _always_assigned(statement: ast.stmt) -> set[str]:
    if isinstance(statement, ast.If):
        body, orelse = (
            set().union(*map(_always_assigned, one)) for one in (statement.body, statement.orelse)
        )
        return body & orelse
    return _changed_by(statement, with_calls=False)


def _is_movable(statement: ast.stmt, variables: Collection[str]) -> bool:
    """Whether it only builds these variables: workers must repeat no other call, which may cost money."""
    if _names_in(statement) & _OF_SCRIPT_ONLY:
        return False
    pairs: Iterable[tuple[ast.expr, ast.expr]]
    match statement:
        case ast.If(_, body, orelse):
            return all(_is_movable(one, variables) for one in (*body, *orelse))
        case ast.Assign([ast.Tuple(targets)], ast.Tuple(values)) if len(targets) == len(values):
            pairs = zip(targets, values, strict=True)
        case ast.Assign([target], value) | ast.AnnAssign(target, value=ast.expr() as value):
            pairs = [(target, value)]
        case _:
            return any(_sets_up(statement, name) for name in variables)
    return all(
        isinstance(value, ast.Constant)
        or any(_root_of(one) in variables for one in getattr(target, "elts", [target]))
        for target, value in pairs
    )


def _can_be_repeated(statement: ast.stmt, before: int) -> bool:
    match statement:
        case ast.Import() | ast.ImportFrom(level=0) | ast.Assign([ast.Name()], ast.Constant()):
            return statement.lineno < before
    return False


def _sets_up(node: ast.stmt, name: str) -> bool:
    """Whether a statement visibly changes a variable's value, as `client.headers.update(…)` does."""
    match node:
        case ast.Assign([target]) | ast.AugAssign(target):
            return not isinstance(target, ast.Name) and _root_of(target) == name
        case ast.Expr(ast.Call(ast.Attribute(holder, method))):
            return _root_of(holder) == name and (method in CHANGING_METHODS or bool(SETTER.fullmatch(method)))
    return False


def _root_of(node: ast.expr) -> str:
    """Return the variable with which a path of attributes and items begins, or ""."""
    while isinstance(node, ast.Attribute | ast.Subscript):
        node = node.value
    return node.id if isinstance(node, ast.Name) else ""
