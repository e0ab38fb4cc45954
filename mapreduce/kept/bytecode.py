"""What a function's code is, apart from where it stands, and which globals and modules it names.

Shell: reads the source files of modules.
"""

from __future__ import annotations

import dis
from functools import lru_cache
from hashlib import blake2b
from itertools import takewhile
from types import CodeType
from typing import NamedTuple

__all__ = ["Import", "Uses", "settings_of", "uses_of"]

_GLOBAL_LOADS = frozenset({"LOAD_GLOBAL", "LOAD_NAME", "LOAD_FROM_DICT_OR_GLOBALS"})
_ATTRIBUTE_LOADS = frozenset({"LOAD_ATTR", "LOAD_METHOD"})


class Import(NamedTuple):
    """An import statement inside a function; `names` is empty for `import module`."""

    module: str
    level: int
    names: tuple[str, ...]


class Uses(NamedTuple):
    """A piece of code with all that is nested in it.

    Attributes:
        digest: of its instructions, constants and names; file and line numbers are left out.
        paths: each global that it loads, with the attributes that it then takes: ("os", "path", "join").
        names: of all globals and attributes.
        texts: its string constants.
    """

    digest: bytes
    paths: tuple[tuple[str, ...], ...]
    imports: tuple[Import, ...]
    names: frozenset[str]
    texts: frozenset[str]


@lru_cache(4096)
def uses_of(code: CodeType) -> Uses:
    """Analyse a code object."""
    steps = [one for one in dis.get_instructions(code) if one.opname != "EXTENDED_ARG"]
    paths: list[tuple[str, ...]] = []
    imports: list[Import] = []
    for index, step in enumerate(steps):
        if step.opname in _GLOBAL_LOADS:
            following = (steps[later] for later in range(index + 1, len(steps)))
            taken = takewhile(lambda one: one.opname in _ATTRIBUTE_LOADS, following)
            paths.append((step.argval, *(one.argval for one in taken)))
        elif step.opname == "IMPORT_NAME":  # the compiler loads the level and the names just before
            imports.append(Import(step.argval, steps[index - 2].argval, steps[index - 1].argval or ()))
    names, texts = set(code.co_names), set[str]()

    def described(constant: object) -> str:
        if isinstance(constant, CodeType):
            inner = uses_of(constant)
            paths.extend(inner.paths)
            imports.extend(inner.imports)
            names.update(inner.names)
            texts.update(inner.texts)
            return f"<{inner.digest.hex()}>"
        if isinstance(constant, tuple):
            return f"({','.join(map(described, constant))})"
        if isinstance(constant, frozenset):
            return f"{{{','.join(sorted(map(described, constant)))}}}"
        if isinstance(constant, str):
            texts.add(constant)
        return hex(constant) if type(constant) is int else ascii(constant)  # decimal digits are limited

    shape = (
        *(code.co_name, code.co_code, code.co_exceptiontable, code.co_flags, described(code.co_consts)),
        *(code.co_argcount, code.co_posonlyargcount, code.co_kwonlyargcount),
        *(code.co_names, code.co_varnames, code.co_freevars, code.co_cellvars),
    )
    digest = blake2b(ascii(shape).encode(), digest_size=20).digest()
    return Uses(digest, tuple(dict.fromkeys(paths)), tuple(imports), frozenset(names), frozenset(texts))


def settings_of(path: str) -> list[tuple[str, CodeType]]:
    """Return the top-level statements of a file that may change another module, each with its first name.

    Such are `random.seed(1)` and `decimal.getcontext().prec = 5`: no global of the file shows their effect.

    Raises:
        OSError, SyntaxError, ValueError: the file cannot be read or parsed.
    """
    with open(path, "rb") as file:
        return _settings_in(file.read())


@lru_cache(64)
def _settings_in(source: bytes) -> list[tuple[str, CodeType]]:
    import ast

    def acted_on(node: ast.AST) -> list[str]:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            return []
        if isinstance(node, ast.If) and "__name__" in ast.unparse(node.test):
            return []  # tasks do not run it
        targets: list[ast.expr] = []
        if isinstance(node, ast.Expr | ast.Assign | ast.AugAssign):
            targets = getattr(node, "targets", None) or [getattr(node, "target", node.value)]
        found = []
        for target in (one for one in targets if not isinstance(one, ast.Name)):
            first = target
            while isinstance(first, ast.Attribute | ast.Subscript | ast.Call):
                first = first.func if isinstance(first, ast.Call) else first.value
            found += [first.id] if isinstance(first, ast.Name) else []
        blocks = (one for one in ast.iter_child_nodes(node) if isinstance(one, ast.stmt | ast.ExceptHandler))
        return found + [name for one in blocks for name in acted_on(one)]

    return [
        (name, compile(ast.Module([statement], []), "", "exec", dont_inherit=True))
        for statement in ast.parse(source).body
        for name in dict.fromkeys(acted_on(statement))
    ]
