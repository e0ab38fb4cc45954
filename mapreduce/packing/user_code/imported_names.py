"""Which modules some code may import, also inside functions: read from its source, or from its pickle.

Names are dotted, and a relative one begins with its dots. `from a import b` gives "a.b", since b may be a
module. `COMPUTED` stands for names that the code makes at run time.

A pickle holds the names in a function's import statements among all its other strings. So the pickler tells
this module of each piece of code that it takes (`note_code`).

Shell: looks at the imported modules, reads files of items.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterable, Iterator
from types import CodeType
from typing import TYPE_CHECKING

from mapreduce.packing.user_code.state.bytecode import uses_of
from mapreduce.packing.user_code.whose_code import OUR_FOLDERS, names_of
from mapreduce.system.optional_files import names_in

if TYPE_CHECKING:
    import ast


COMPUTED = "*"
_IMPORTERS = ("import_module", "__import__", "find_spec")
_CALL = re.compile(rb"\b(?:import_module|__import__)\(\s*(?:[\"']([\w.]+)[\"']\s*[,)])?")
_LOOKUP = re.compile(rb"\b(?:find_spec|files|get_data|version)\(\s*[\"']([\w.]+)[\"']")
# With these, code can turn any string into a module or one of its files.
_LOADERS = frozenset({*_IMPORTERS, "import_string", "pkgutil", "pydoc", "runpy", "spec_from_file_location"})
_LOADER_USE = re.compile(
    rf"\b(?:{'|'.join(sorted(_LOADERS))})\b(?!\(\s*[\"'][\w.]+[\"']\s*\))".encode()
    + rb"|(?<![\w.])exec\(|\bresources\.\w+\((?!\s*(?:__|[\"']))"
)
_LOADER_WORDS = [word.encode() for word in (*sorted(_LOADERS), "exec(", "resources.")]  # a match has one
_PICKLED_NAME = re.compile(rb"\x8c(.)([A-Za-z_][\w.]*)", re.DOTALL)
_NEVER_IN_TASKS = ("TYPE_CHECKING", "typing.TYPE_CHECKING", "__name__ == '__main__'")
# pickle names a class or function by two strings, then STACK_GLOBAL and MEMOIZE.
_GLOBAL = re.compile(rb"\x93\x94")
_NAMES_BYTES = 300
_READ_BYTES = 4 << 20
_MAX_SUBMODULE_CANDIDATES = 100_000
_BLOCKS = ("body", "handlers", "orelse", "finalbody", "cases")

_noted: set[str] = set()
_noted_loaders: set[str] = set()


def note_code(code: CodeType) -> None:
    """Remember the imports of code that is pickled by value."""
    _noted.update(statement.module for statement in uses_of(code).imports)
    if any(name in code.co_names for name in _IMPORTERS):
        _noted.update(constant for constant in code.co_consts if isinstance(constant, str))
    if not code.co_filename.startswith(OUR_FOLDERS):
        _noted_loaders.update(_LOADERS.union(["exec", "importlib"]).intersection(code.co_names))


def computes_imports(pickled: bytes, sources: Iterable[bytes]) -> bool:
    """Whether the functions of a pickle, or these sources, may import a module by a computed name."""
    strings = _short_strings(pickled)
    if "importlib.resources" in strings or strings & _noted_loaders:
        return True
    # The pattern takes a tenth of a second for each megabyte, and few sources have any of its words.
    candidates = (source for source in sources if any(word in source for word in _LOADER_WORDS))
    return any(map(_LOADER_USE.search, candidates))


def in_pickle(pickled: bytes) -> list[str]:
    """Return the modules that a pickle refers to, or that its functions import."""
    strings = _short_strings(pickled)
    imported_by_functions = strings & _noted
    if "to_pandas" in strings:  # pyarrow and Polars import pandas without requiring it
        imported_by_functions.add("pandas")
    modules = imported_by_functions | strings.intersection(sys.modules)
    # `from package import module` stores the two names apart, so any string may be the second.
    if len(imported_by_functions) * len(strings) < _MAX_SUBMODULE_CANDIDATES:
        modules.update(f"{package}.{name}" for package in imported_by_functions for name in strings)
    return sorted(modules)


def deciding_strings(pickled: bytes | bytearray) -> set[str]:
    """Return those strings of a large pickle that may decide which modules travel."""
    beside_script = (name.partition(".")[0] for name in names_in(sys.path[0] or os.curdir))
    imported = (name.partition(".")[0] for name in _noted)
    tops = {*sys.modules, *beside_script, *imported, *_noted_loaders, "to_pandas", "entry_points"}
    strings = set()
    for match in _PICKLED_NAME.finditer(pickled):
        name = match[2].decode()
        if name.partition(".")[0] in tops:
            strings.add(name)
    script = names_of("__main__").get("__file__")
    if script and os.fsencode(script) in pickled:
        strings.add(script)
    return strings


def _short_strings(pickled: bytes) -> set[str]:
    """Return the strings of a pickle that have the form of a dotted name."""
    matches = set(_PICKLED_NAME.findall(pickled))
    return {text.decode() for length, text in matches if length[0] == len(text)}


def in_items(path: str) -> set[str]:
    """Like `in_pickle` for a file of pickled items, which is mostly data."""
    modules: set[str] = set()
    with open(path, "rb") as file:
        overlap = b""
        while chunk := file.read(_READ_BYTES):
            chunk = overlap + chunk
            holds_code = b"cloudpickle" in chunk
            modules.update(in_pickle(chunk if holds_code else _references_in(chunk)))
            overlap = chunk[-_NAMES_BYTES:]
    return modules


def _references_in(pickled: bytes) -> bytes:
    """Return only those strings of a pickle that name a class or function and its module."""
    windows = set()
    for opcode in _GLOBAL.finditer(pickled):
        start = max(0, opcode.start() - _NAMES_BYTES)
        windows.add(pickled[start : opcode.end()])
    references = []
    for window in windows:
        strings = list(_PICKLED_NAME.finditer(window))
        references += [string[0] + b"\x94" for string in strings[-2:]]
    return b"".join(references)


def in_source(source: bytes, *, as_program: bool = False) -> list[str]:
    """Return what a source imports as a module, or `as_program`; nothing if it does not parse."""
    import ast

    try:
        tree = ast.parse(source)
    except (SyntaxError, ValueError, RecursionError):
        return []
    names = [name.decode() or COMPUTED for name in _CALL.findall(source)]
    names += [name.decode() for name in _LOOKUP.findall(source)]
    if b".to_pandas(" in source:  # pyarrow and Polars import pandas without requiring it
        names.append("pandas")
    may_have_guard = b"TYPE_CHECKING" in source or b"__main__" in source  # reading each condition is slow
    for statement in _statements(tree, skips_guarded=may_have_guard and not as_program):
        if isinstance(statement, ast.Import):
            names += [alias.name for alias in statement.names]
        elif isinstance(statement, ast.ImportFrom):
            prefix = "." * statement.level
            if statement.module:
                prefix += f"{statement.module}."
            names += [prefix + alias.name for alias in statement.names]
    return names


def _statements(tree: ast.AST, *, skips_guarded: bool) -> Iterator[ast.AST]:
    """Yield the statements that can run. Expressions are most of the tree and hold none, so skip them."""
    import ast

    nodes = [tree]
    for node in nodes:  # grows
        if skips_guarded and isinstance(node, ast.If) and ast.unparse(node.test) in _NEVER_IN_TASKS:
            nodes += node.orelse
            continue
        for block in _BLOCKS:
            nodes += getattr(node, block, ())
        yield node
