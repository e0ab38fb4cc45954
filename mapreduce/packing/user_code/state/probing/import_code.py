"""Observes which of the user's code an import runs, so that an edit of other code keeps its record valid.

Theory
------
Most edits change the body of a function that no import calls. The import then runs the same instructions as
before, and gives the same values. So the *state* of a source has three parts: the digest of its content, the
names of the pieces of code that have run, and the digest of its *outline*. That is all the code that has run,
and the signature and docstring of each other function. Line numbers are left out. Only if the content differs
is the source compiled, and its outline compared.

A value that holds an edited function has another mark, so it is compared with a new import in any case.

Tracing would double the time of a large library's import, so it pauses while one is imported.

Shell: traces the calls of this process, and reads sources.
"""

from __future__ import annotations

import sys
import threading
from collections import defaultdict
from collections.abc import Callable, Collection
from functools import cache
from importlib.machinery import SourceFileLoader
from inspect import CO_VARARGS, CO_VARKEYWORDS
from types import CodeType, FrameType, ModuleType
from typing import NamedTuple

from xxhash import xxh3_128_hexdigest

from mapreduce.packing.user_code.state.bytecode import constant_text, program_of
from mapreduce.packing.user_code.whose_code import OUR_FOLDERS
from mapreduce.system.optional_files import bytes_in


class ExecutedCode(NamedTuple):
    """A source's top level, and all its pieces of code that have run."""

    top_level: CodeType
    parts: list[CodeType]

    def state(self) -> str:
        """Return what `present_state` needs."""
        names = sorted({part.co_qualname for part in self.parts})
        content = xxh3_128_hexdigest(bytes_in(self.top_level.co_filename))
        return "\n".join([content, _outline_digest(self.top_level, names), *names])


class CodeWatch:
    """Notes the code that this process runs from now on, of the modules whose file `is_users`."""

    def __init__(self, is_users: Callable[[str], bool]) -> None:
        self._is_users = cache(lambda file: not file.startswith(OUR_FOLDERS) and is_users(file))
        self._codes: dict[int, CodeType] = {}  # by id, since hashing code is slow
        execute = SourceFileLoader.exec_module

        def exec_module(loader: SourceFileLoader, module: ModuleType) -> None:
            before = sys.gettrace()
            sys.settrace(self._on_call if self._is_users(loader.path) else None)
            try:
                execute(loader, module)
            finally:
                sys.settrace(before)

        SourceFileLoader.exec_module = exec_module  # type: ignore[method-assign, assignment]
        threading.settrace(self._on_call)
        sys.settrace(self._on_call)

    def _on_call(self, frame: FrameType, _event: str, _argument: object) -> None:
        file = frame.f_globals.get("__file__")  # unlike taking the code, this raises no audit event
        if type(file) is str and self._is_users(file):
            code = frame.f_code
            self._codes[id(code)] = code

    def finish(self) -> dict[str, ExecutedCode]:
        """Stop, and return the user's sources that have run once."""
        sys.settrace(None)
        by_file = defaultdict(list)
        for code in list(self._codes.values()):
            by_file[code.co_filename].append(code)
        executed = {}
        for file, parts in by_file.items():
            top_levels = [part for part in parts if part.co_name == "<module>"]
            if file.endswith(".py") and len(top_levels) == 1:
                executed[file] = ExecutedCode(top_levels[0], parts)
        return executed


def present_state(file: str, recorded: str) -> str | None:
    """Return the state of a source; None if an import would now run other code than the recorded one."""
    content, outline, *names = recorded.split("\n")
    source = bytes_in(file)
    present = xxh3_128_hexdigest(source)
    if present == content:
        return recorded
    try:
        top_level = compile(source, file, "exec", dont_inherit=True)
    except (SyntaxError, ValueError, RecursionError):
        return None
    return "\n".join([present, outline, *names]) if _outline_digest(top_level, names) == outline else None


def _outline_digest(code: CodeType, executed: Collection[str]) -> str:
    parameter_counts = code.co_argcount, code.co_posonlyargcount, code.co_kwonlyargcount
    starred_count = (code.co_flags & (CO_VARARGS | CO_VARKEYWORDS)).bit_count()
    parameters = code.co_varnames[: code.co_argcount + code.co_kwonlyargcount + starred_count]
    outline: list[object] = [code.co_qualname, code.co_flags, parameter_counts, parameters, code.co_freevars]

    def describe(constant: object) -> str:
        return (
            _outline_digest(constant, executed) if isinstance(constant, CodeType) else constant_text(constant)
        )

    if code.co_qualname not in executed:
        outline += [docstring for docstring in code.co_consts[:1] if isinstance(docstring, str)]
    else:
        outline += [code.co_exceptiontable, code.co_names, code.co_varnames, code.co_cellvars]
        if "__firstlineno__" in code.co_names:  # since Python 3.13 a class body stores its line number
            outline.append(program_of(code, describe))
        else:  # which is much quicker
            outline += [code.co_code, *map(describe, code.co_consts)]
    return xxh3_128_hexdigest(ascii(outline).encode())
