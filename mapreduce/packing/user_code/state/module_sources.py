"""What the source of one of the user's modules says about its globals, and whether it has been edited.

A source is read when a job first reaches its module, and again after it was reloaded. The module counts as
*edited* if its file has other statements later. An edit before that first reading shows in the module's
cached bytecode, or in functions whose code is not the file's. Without either, an edit of values cannot be
told from the program's assignments: workers then get the imported values, and compute as this process does.

Under `ringreduce python` the imported source is known, and a job that holds it meets no edit
(`mapreduce.packing.user_code.held_sources`).

Shell: reads the source of modules.
"""

from __future__ import annotations

import ast
import marshal
import os
import sys
import time
from collections import defaultdict
from contextlib import suppress
from functools import cache
from importlib.machinery import SourceFileLoader
from types import CodeType, ModuleType

from mapreduce.packing.user_code import held_sources
from mapreduce.packing.user_code.state.bindings import Bindings, bindings_of, outline_of
from mapreduce.packing.user_code.state.bytecode import nested, uses_of
from mapreduce.packing.user_code.state.reach import reach
from mapreduce.system.changes.stamps import stamp_of
from mapreduce.system.optional_files import bytes_in
from mapreduce.system.whole_files import read_bytes

_sources: dict[str, ImportedSource] = {}


class ImportedSource:
    """The source of a module as it was imported, and what is known of the module since.

    Attributes:
        is_known: The source could be read, and had not been edited by then. Otherwise `bindings` is empty.
        reassigned: These names have had another value than their constant.
        changed: These names have had another value than a new import gives.
        drawn: An import gives these names values that it draws at random.
        digests: They cover the values that an import gives, as far as those were asked for.
    """

    def __init__(self, module: ModuleType) -> None:
        self.reassigned: set[str] = set()
        self.changed: set[str] = set()
        self.drawn: set[str] = set()
        self.digests: dict[str, str] = {}
        self._module = module
        self._spec = vars(module).get("__spec__")
        self._file = vars(module).get("__file__") or ""
        noted = held_sources.imported(vars(module).get("__name__", ""))
        self._stamp = None if noted else stamp_of(self._file)
        self._source = noted.content if noted else _read(self._file)
        outline = None if self._source is None else outline_of(self._source)
        may_be_edited = outline is not None and not noted
        self._is_edited = may_be_edited and _has_other_code(module, self._file, self._source or b"")
        self.is_known = False
        self.bindings = Bindings()
        if outline is not None and not self._is_edited:
            self.is_known = True
            self.bindings = bindings_of(outline, module)

    def is_edited(self) -> bool:
        """Whether the file now has other statements than were imported."""
        stamp = stamp_of(self._file)
        if self.is_known and stamp != self._stamp:
            present = _read(self._file)
            self._is_edited = present != self._source and _statements(present) != _statements(self._source)
            self._stamp = stamp
        return self._is_edited

    def describes(self, module: ModuleType) -> bool:
        """Whether this is the source of a module that has not been reloaded since."""
        if module is not self._module or vars(module).get("__spec__") is not self._spec:
            return False
        return not (_is_autoreloaded(module) and self.is_edited())


def source_of(name: str) -> ImportedSource:
    """Return the source of an imported module."""
    module = sys.modules[name]
    if name not in _sources or not _sources[name].describes(module):
        _sources[name] = ImportedSource(module)
    return _sources[name]


def is_edited(name: str) -> bool:
    """Whether workers would get other statements of a module than were imported."""
    if name in held_sources.held():
        return False
    file = vars(sys.modules[name]).get("__file__") or ""
    return (name in _sources or _is_recent(file)) and source_of(name).is_edited()


def _is_autoreloaded(module: ModuleType) -> bool:
    """Whether IPython's `%autoreload` has applied the present file. It may do so without a reload."""
    with suppress(AttributeError, KeyError, OSError):
        reloader = sys.modules["IPython"].get_ipython().magics_manager.registry["AutoreloadMagics"]._reloader
        file = vars(module)["__file__"]
        is_applied = reloader.enabled and reloader.check_all and file not in reloader.failed
        return bool(is_applied and reloader.modules_mtimes[module.__name__] == os.stat(file).st_mtime)
    return False


def _read(file: str) -> bytes | None:
    with suppress(OSError, ValueError):
        if file.endswith(".py"):
            return read_bytes(file)
    return None


def _statements(source: bytes | None) -> str | None:
    with suppress(SyntaxError, ValueError, RecursionError):
        if source is not None:
            return ast.dump(ast.parse(source))
    return None


def _is_recent(file: str) -> bool:
    """Whether a file may have changed since this process has started."""
    return stamp_of(file).changed_ns / 1e9 >= _started_at() - 0.05  # both clocks advance in ticks


@cache
def _started_at() -> float:
    if not (status := bytes_in("/proc/self/stat")):
        return 0.0
    ticks = int(status.rpartition(b")")[2].split()[19])
    return time.time() - time.clock_gettime(time.CLOCK_BOOTTIME) + ticks / os.sysconf("SC_CLK_TCK")


def _cached_code(module: ModuleType) -> CodeType | None:
    """Return the code that the latest import of a module has left in `__pycache__`, if it could leave any."""
    path = getattr(vars(module).get("__spec__"), "cached", None)
    with suppress(OSError, EOFError, ValueError, TypeError):
        if path and not sys.dont_write_bytecode and os.access(os.path.dirname(path), os.W_OK):
            return marshal.loads(bytes_in(path)[16:])  # type: ignore[no-any-return]  # behind its header
    return None


def _has_other_code(module: ModuleType, file: str, source: bytes) -> bool:
    """Whether a module has other code than its source compiles to."""
    # Another loader may rewrite the code, as pytest's does.
    is_rewritten = type(vars(module).get("__loader__")) is not SourceFileLoader
    if is_rewritten or not _is_recent(file) or _is_autoreloaded(module):
        return False
    compiled = compile(source, file, "exec", dont_inherit=True)
    cached = _cached_code(module)
    if cached is not None and uses_of(cached).digest != uses_of(compiled).digest:
        return True
    written = defaultdict(set)
    for code in nested(compiled):
        written[code.co_qualname].add(uses_of(code).digest)
    names = vars(module)
    for function in reach(list(names.values())).functions:
        code = function.__code__
        is_from_file = function.__globals__ is names and code.co_filename == file
        digests = written.get(code.co_qualname)  # a reload leaves the functions that the file has lost
        if is_from_file and digests and uses_of(code).digest not in digests:
            return True
    return False
