"""Names the script's variables that keep a job from being sent, each with the line that assigns it.

Shell: reads the script, or the cells of a notebook.
"""

from __future__ import annotations

import ast
import linecache
import warnings
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from types import FunctionType

from mapreduce.packing.user_code.code import MAIN
from mapreduce.packing.user_code.state.bytecode import uses_of
from mapreduce.packing.user_code.state.definitions import closed_values
from mapreduce.packing.user_code.user_frames import near_path


def culprits_in(functions: Iterable[FunctionType], is_culprit: Callable[[object], bool]) -> list[str]:
    """Describe each variable of the script that these functions use, if its value is a culprit."""
    found: dict[str, str] = {}
    for function in functions:
        if function.__globals__.get("__name__") != MAIN:
            continue
        names = [path[0] for path in uses_of(function.__code__).paths if path[0] in function.__globals__]
        variables = {name: function.__globals__[name] for name in names} | closed_values(function)
        for name, value in variables.items():
            if name not in found and is_culprit(value):
                place = next(_places_of(name, function), "")
                found[name] = f"the variable {name!r}{place} that {function.__qualname__} uses"
    return list(found.values())


def _places_of(name: str, user: FunctionType) -> Iterator[str]:
    """Yield the first line that binds a name, in each cell that does, the latest first; or in the file."""
    file = user.__code__.co_filename
    cells = [(f"In[{number}]", text) for number, text in enumerate(user.__globals__.get("_ih", ()))]
    for label, text in cells[::-1] or [(near_path(file), "".join(linecache.getlines(file)))]:
        bindings = []
        with warnings.catch_warnings(action="ignore"), suppress(SyntaxError, ValueError):
            # A function's own variable of that name comes after all globals.
            bindings = [(node.col_offset > 0, node.lineno) for node in _bindings(name, ast.parse(text))]
        yield from (f" ({label}, line {line})" for _, line in sorted(bindings)[:1])


def _bindings(name: str, tree: ast.Module) -> Iterator[ast.Name | ast.alias]:
    for node in ast.walk(tree):
        match node:
            case ast.Name(bound, ast.Store()) if bound == name:
                yield node
            case ast.alias(imported, alias) if (alias or imported) == name:
                yield node
