"""Records the files that imports depend on, and tells whether they may depend on anything else.

The record holds each path that Python code has read, listed or looked for, with its state at that time.
Compiled code, subprocesses, the network and the clock cannot be watched. So the record is *complete* only if
what own modules run at import uses no libraries but those in `_WATCHABLE`, and of some only a part. Merely
importing another one is fine: its files are in the record.

Of an own module's source, only the part that has run counts
(see "import code").

Shell: looks at files, and hooks into the file functions of this process for good.
"""

from __future__ import annotations

import os
import stat
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping
from functools import cache
from importlib.machinery import SourceFileLoader
from inspect import CO_VARARGS, CO_VARKEYWORDS
from types import CodeType, FrameType, ModuleType
from typing import Any, NamedTuple

from xxhash import xxh3_128_hexdigest

from mapreduce.packing.user_code.state.bytecode import bound_by_own_imports, constant_text, program_of
from mapreduce.packing.user_code.state.definitions import is_imported, is_own, module_of
from mapreduce.packing.user_code.state.executed_lines import loaded_names
from mapreduce.packing.user_code.state.script_code import packages_of
from mapreduce.packing.user_code.whose_code import OUR_FOLDERS, is_users_file, names_of
from mapreduce.system.changes.stamps import is_recent, is_settled, stamp_of
from mapreduce.system.optional_files import bytes_in, names_in

# How a path was used.
READ = "read"
LOOKED_UP = "looked up"
LISTED = "listed"
SEARCHED = "searched for modules"
EXECUTED = "executed"

Input = tuple[str, str, str]
"""How a path was used, the path, and its `state_of`."""

# Their results follow from arguments, environment variables and files that Python opens …
_WATCHABLE = frozenset(
    {"__future__", "_collections", "_csv", "_functools", "_io", "_operator", "abc", "builtins", "collections"}
    | {"configparser", "contextlib", "csv", "dataclasses", "decimal", "enum", "fractions", "functools"}
    | {"genericpath", "gzip", "io", "itertools", "json", "logging", "math", "numpy", "operator", "os"}
    | {"pathlib", "posixpath", "re", "scipy", "sklearn", "string", "tomllib", "types", "typing", "yaml"}
    | {"copy", "datetime", "pandas", "sys", "textwrap", "warnings"}
)
# … except under these names, which run code that no name leads to, or ask the system in other ways.
_UNWATCHABLE_NAMES = frozenset(
    {"__builtins__", "__dict__", "__import__", "attrgetter", "eval", "exec", "getattr", "globals", "locals"}
    | {"methodcaller", "vars", "ctypeslib", "datetime64", "getatime", "getctime", "getmtime", "glob"}
    | {"hash", "id", "input", "lstat", "random", "rglob", "rvs", "stat", "__code__"}
)
# Of these libraries' own names, only the given ones are watchable.
_WATCHABLE_IN = {
    "os": frozenset(
        {"PathLike", "close", "environ", "error", "fspath", "getcwd", "getenv", "linesep", "listdir"}
        | {"makedirs", "mkdir", "name", "open", "pardir", "path", "pathsep", "read", "remove", "replace"}
        | {"sep", "write"}
    ),
    "pandas": frozenset(
        {"Categorical", "CategoricalDtype", "DataFrame", "Index", "MultiIndex", "NA", "Series", "Timedelta"}
        | {"array", "concat", "isna", "merge", "notna", "options", "read_csv", "read_json", "read_table"}
        | {"set_option", "to_numeric", "unique"}
    ),
    "sys": frozenset(
        {"byteorder", "executable", "exit", "float_info", "maxsize", "path", "platform", "prefix"}
        | {"setrecursionlimit", "stderr", "stdout", "version", "version_info"}
        | {"__doc__", "__name__", "__package__", "__spec__"}  # every module has its own
    ),
}
# These methods ask for the time or the local zone, draw numbers, or evaluate a text.
_UNWATCHABLE_METHODS = {
    "datetime": frozenset({"astimezone", "fromtimestamp", "now", "timestamp", "today", "utcnow"}),
    "pandas": frozenset({"now", "query", "sample", "today", "utcnow"}),
}
_OF_THE_KERNEL = ("/dev/", "/proc/", "/sys/")


def renewed(recorded: Input) -> Input | None:
    """Return an input with its present state; None if an import may now give another result."""
    use, path, state = recorded
    if use == EXECUTED:
        present = present_state(path, state)
        return None if present is None else (use, path, present)
    return (use, path, state) if state_of(use, path) == state else None


def state_of(use: str, path: str) -> str:
    """Return a text that changes whenever this use of a path may give another result."""
    if use in (LISTED, SEARCHED) and os.path.isdir(path):
        names = names_in(path)
        if use == SEARCHED:  # a program's outputs beside its modules do not count
            names = [name for name in names if _may_be_module(name)]
        return xxh3_128_hexdigest(ascii(names).encode())
    try:
        status = os.stat(path)
    except (OSError, ValueError):
        return "missing"
    if stat.S_ISDIR(status.st_mode):
        return f"{status.st_ino} {status.st_mode}"
    return f"{status.st_ino} {status.st_size} {status.st_mtime_ns} {status.st_ctime_ns}"


def _may_be_module(name: str) -> bool:
    return name.endswith((".py", ".pyc", ".so")) or (name.isidentifier() and name != "__pycache__")


class InputWatch:
    """Records the paths that this process uses from now on.

    Attributes:
        is_complete: Equal inputs are known to give equal imports. Read it only after `finish`.
    """

    def __init__(self) -> None:
        self.is_complete = True
        self._began_at_ns = time.time_ns()
        self._states: dict[tuple[str, str], str] = {}
        self._is_paused = False
        self._imported_sources: set[str] = set()
        self._code = CodeWatch(self._is_users)
        sys.addaudithook(self._on_event)
        for name in ("stat", "lstat", "access"):  # they raise no audit event
            setattr(os, name, self._watched(getattr(os, name)))

    def finish(self, variables: set[str]) -> list[Input]:
        """Stop, and return the record. `variables` names the globals whose values were taken."""
        executed = self._code.finish()
        files = (names_of(module).get("__file__") for module in list(sys.modules))
        for file in self._imported_sources.union(file for file in files if isinstance(file, str)):
            if file not in executed:
                self._note(LOOKED_UP, file)
        for directory in list(sys.path_importer_cache):
            self._note(SEARCHED, directory)
        self._is_paused = True
        try:
            self._states.update(((EXECUTED, file), code.state()) for file, code in executed.items())
            has_unsettled_file = any(self._may_change_unseen(use, path) for use, path in self._states)
            if has_unsettled_file or not _uses_only_watchable(variables, executed):
                self.is_complete = False
        except Exception:  # any global may have a class that raises anything
            self.is_complete = False
        return [(use, path, state) for (use, path), state in self._states.items()]

    def _is_users(self, file: str) -> bool:
        was_paused, self._is_paused = self._is_paused, True  # it lists directories, but the imports do not
        try:
            return is_users_file(file)
        finally:
            self._is_paused = was_paused

    def _watched(self, look_up: Callable[..., object]) -> Callable[..., object]:
        def watched(path: object, *arguments: object, **options: object) -> object:
            self._note(LOOKED_UP, path)
            return look_up(path, *arguments, **options)

        for supporting in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):
            if look_up in supporting:
                supporting.add(watched)
        return watched

    def _on_event(self, event: str, arguments: tuple[Any, ...]) -> None:
        if event == "open":
            path, _, flags = arguments
            access = flags & os.O_ACCMODE
            if access != os.O_WRONLY and not str(path).endswith(".pyc"):  # its source counts instead
                is_source = str(path).endswith(".py")
                if is_source and _is_by_import():
                    self._imported_sources.add(path)
                else:
                    self._note(READ if access == os.O_RDONLY and not is_source else LOOKED_UP, path)
        elif event in ("os.listdir", "os.scandir"):
            self._note(SEARCHED if _is_by_import() else LISTED, arguments[0] or os.curdir)
        elif event == "socket.connect":
            self.is_complete = False

    def _note(self, use: str, given: object) -> None:
        if self._is_paused or not isinstance(given, str | bytes | os.PathLike):
            return
        self._is_paused = True  # `state_of` uses the watched functions
        try:
            path = os.path.join(os.getcwd(), os.fsdecode(given))  # `abspath` would misread `link/..`
            if path.startswith(_OF_THE_KERNEL) and not path.startswith("/dev/shm/"):
                # Libraries only learn about the machine there, when they are imported or start threads.
                if is_own(importing_module()) and not _is_counting_cores():
                    self.is_complete = False
            elif (use, path) not in self._states:
                self._states[use, path] = state_of(use, path)
        except OSError:
            self.is_complete = False
        finally:
            self._is_paused = False

    def _may_change_unseen(self, use: str, path: str) -> bool:
        """Whether a file could have changed since the beginning, or could do so later, and keep its stamp."""
        if os.path.isdir(path):
            return False
        stamp = stamp_of(path)
        if is_recent(stamp.changed_ns, self._began_at_ns):
            return True
        return use == READ and os.path.isfile(path) and is_settled(path, stamp) is False


def importing_module() -> str:
    """Return the innermost module whose top level is running."""
    frame = sys._getframe()
    while frame.f_code.co_name != "<module>" and frame.f_back is not None:
        frame = frame.f_back
    return str(frame.f_globals.get("__name__"))


def _is_counting_cores() -> bool:
    """Whether pandas is choosing a number of threads, as `read_csv` does."""
    frame: FrameType | None = sys._getframe()
    while frame is not None and frame.f_globals.get("__name__") != "pandas.compat._cpu":
        frame = frame.f_back
    return frame is not None


def _is_by_import() -> bool:
    """Whether the import system has raised the audit event that the caller handles."""
    frame = sys._getframe(2)
    if frame.f_code.co_name == "get_data" and frame.f_back is not None:  # `pkgutil` calls it too
        return frame.f_back.f_code.co_name == "get_code"
    return frame.f_code.co_filename.startswith("<frozen importlib")


def _uses_only_watchable(variables: set[str], executed: Mapping[str, ExecutedCode]) -> bool:
    """Whether the code that own modules have run names nothing but watchable libraries."""
    parts = {}
    failed = dict(executed)  # a module whose import has raised is not listed
    for module in list(sys.modules):
        file = names_of(module).get("__file__")
        failed.pop(str(file), None)
        if file and is_imported(module):
            if file not in executed:  # compiled, or loaded by other means
                return False
            parts[module] = executed[file].parts
    codes = [code for of_module in parts.values() for code in of_module]
    codes += [code for source in failed.values() for code in source.parts]
    names = variables.union(*map(loaded_names, codes))
    bound = [binding for code in codes for binding in bound_by_own_imports(code).items()]
    while originals := {name for alias, (_, name) in bound if alias in names} - names:
        names |= originals
    origins = {origin for alias, (origin, _) in bound if alias in names}
    origins.update(origin for module in parts for origin in _origins(names, module))
    libraries = {package for package in packages_of(origins) if not is_own(package)}
    libraries |= names & {"sys"}  # as in `os.sys`
    return names.isdisjoint(_UNWATCHABLE_NAMES) and all(_is_watchable(one, names) for one in libraries)


def _is_watchable(library: str, names: set[str]) -> bool:
    """Whether a library is watchable, if code takes any of these names from it."""
    if library in _WATCHABLE_IN:
        namespace = names_of(library)
        if not names.intersection(namespace.get("__all__", namespace)) <= _WATCHABLE_IN[library]:
            return False
    return library in _WATCHABLE and names.isdisjoint(_UNWATCHABLE_METHODS.get(library, ()))


def _origins(names: set[str], module: str) -> Iterator[str]:
    """Yield the modules from which a module's globals of these names come, also by `import *`."""
    for name in names & names_of(module).keys():
        value = names_of(module)[name]
        yield value.__name__ if isinstance(value, ModuleType) else module_of(value)


# -- import code ----------------------------------------------------------------------------------------
#
# Observes which of the user's code an import runs, so that an edit of other code keeps its record valid.
#
# Theory
# ------
# Most edits change the body of a function that no import calls. The import then runs the same instructions as
# before, and gives the same values. So the *state* of a source has three parts: the digest of its content,
# the names of the pieces of code that have run, and the digest of its *outline*. That is all the code that
# has run, and the signature and docstring of each other function. Line numbers are left out. Only if the
# content differs is the source compiled, and its outline compared.
#
# A value that holds an edited function has another mark, so it is compared with a new import in any case.
#
# Tracing would double the time of a large library's import, so it pauses while one is imported.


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
