"""Under `ringreduce python`, workers run the user's modules as the script has imported them.

Theory
------
Python reads a module once, so saving its file changes nothing in a running script. Workers import the module
again, perhaps hours later. So each import and reload in the script notes the source, and a packed job *holds*
these sources (`Code.sources`). All that would read such a module's file takes the held source instead:

=================================  ========================================================================
the analysis of the job            `held`, within `holding`
the files that go to a ring        `mapreduce.packing.specs.bundling`
a process on this machine          `serve`
=================================  ========================================================================

A module that only calls import is not held. A standard worker reads its file when it imports it, so a program
may write it just before.

Shell: changes the import system, and reads sources.
"""

from __future__ import annotations

import linecache
import os
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from functools import lru_cache
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import spec_from_file_location
from types import CodeType, FrameType, ModuleType
from typing import Any, NamedTuple

from mapreduce.packing.user_code.whose_code import OUR_FOLDERS, is_users_file, names_of
from mapreduce.system.optional_files import bytes_in
from mapreduce.system.whole_files import read_bytes

_LIBRARY = os.path.join(os.path.dirname(os.__file__), "")


class Source(NamedTuple):
    """The content that a module's file has had."""

    module: str
    path: str
    content: bytes

    @property
    def is_package(self) -> bool:
        """Whether it is an `__init__.py`."""
        return os.path.basename(self.path) == "__init__.py"

    @property
    def name(self) -> str:
        """Its path below the module path."""
        return self.module.replace(".", "/") + ("/__init__.py" if self.is_package else ".py")

    def is_edited(self) -> bool:
        """Whether the file has another content now, or is gone."""
        return bytes_in(self.path) != self.content or not os.path.isfile(self.path)

    def compiled(self) -> CodeType:
        """Return its code. Raises what `compile` does."""
        return _compiled(self)


@lru_cache(256)  # each packing walks the modules that only calls import
def _compiled(source: Source) -> CodeType:
    return compile(source.content, source.path, "exec", dont_inherit=True)


class _Process:
    script: Source | None = None  # None unless this process notes its imports


_imported: dict[str, Source] = {}
_held: ContextVar[dict[str, Source] | None] = ContextVar("held_sources", default=None)
is_reloading: ContextVar[bool] = ContextVar("calls_reload_modules", default=False)
"""Whether the calls of the pool that is packing reload modules, and so need the files."""


def watch() -> None:
    """Note the sources of this process's imports from now on. Call it once, before the script starts."""
    script = sys.argv[0] if os.path.isfile(sys.argv[0]) else ""  # a pipe can be read only once
    _Process.script = Source("__main__", os.path.abspath(script), bytes_in(script))
    standard = SourceFileLoader.path_stats

    # An import calls this just before it reads the file. Around `get_code`, we would show in tracebacks.
    def path_stats(loader: SourceFileLoader, path: str) -> Any:
        is_own = names_of(loader.name).get("__loader__") is loader and not _is_of_library(path)
        if is_own and _is_executing(sys._getframe(1)):
            _note(loader.name, path)
        return standard(loader, path)

    SourceFileLoader.path_stats = path_stats  # type: ignore[method-assign, assignment]


def _is_executing(get_code: FrameType) -> bool:
    """Others ask a module's loader for its code too, only to look at it."""
    return get_code.f_back is not None and get_code.f_back.f_code.co_name == "exec_module"


def _is_of_library(path: str) -> bool:
    """A quick test: `is_users_file` reads the metadata of all installed packages."""
    return path.startswith((_LIBRARY, *OUR_FOLDERS)) or "/site-packages/" in path or "/dist-packages/" in path


def _note(module: str, path: str) -> None:
    source = _source_at(module, path)
    if source is None:
        _imported.pop(module, None)
    elif module not in _imported or _compiles(source):  # a reload that fails leaves the module as it was
        _imported[module] = source


def _source_at(module: str, path: str) -> Source | None:
    """Return None for a file that cannot be read, or that workers would not find by the module's name."""
    try:
        source = Source(module, os.path.abspath(path), read_bytes(path))
    except OSError:
        return None
    return source if source.path.endswith(f"/{source.name}") else None


def _compiles(source: Source) -> bool:
    try:
        source.compiled()
    except (SyntaxError, ValueError, RecursionError):
        return False
    return True


def imported(module: str) -> Source | None:
    """Return the source of a module that this process has, if its import was noted."""
    source = _imported.get(module)
    if source is None or module not in sys.modules:
        return None
    file = names_of(module).get("__file__")  # another module may have taken its name
    return source if not isinstance(file, str) or os.path.abspath(file) == source.path else None


def current() -> dict[str, Source] | None:
    """Return what a job that is packed now holds; None if it takes the files as they are."""
    if _Process.script is None or is_reloading.get():
        return None
    sources = filter(None, map(imported, list(_imported)))
    return {source.module: source for source in sources if is_users_file(source.path)}


@contextmanager
def holding(sources: dict[str, Source] | None) -> Iterator[None]:
    """Surround the packing of a job."""
    token = _held.set(sources)
    try:
        yield
    finally:
        _held.reset(token)


def held() -> dict[str, Source]:
    """Return the sources of the job that this thread is packing, by module."""
    return _held.get() or {}


def script_content(path: str) -> bytes | None:
    """Return what a file held when Python began to run it as the script; None for any other."""
    script = _Process.script
    return script.content if script is not None and script.path == os.path.normpath(path) else None


def line_of_source(path: str, number: int) -> str:
    """Like `linecache.getline`, for a file that may have been edited since this process has run it."""
    noted = (source.content for source in list(_imported.values()) if source.path == path)
    content = script_content(path) or next(noted, None)
    if content is None:
        return linecache.getline(path, number)
    return b"".join(content.splitlines()[number - 1 : number]).decode(errors="replace")


def serve(sources: Iterable[Source]) -> None:
    """Let this worker import these sources instead of their files, until the next call."""
    if _Process.script is not None:  # the job runs inline
        return
    _Finder.sources = {source.module: source for source in sources}
    if _Finder.sources and _Finder not in sys.meta_path:
        sys.meta_path.insert(0, _Finder)


class _Finder:
    sources: dict[str, Source] = {}  # noqa: RUF012  # of this process

    @classmethod
    def find_spec(
        cls, name: str, _path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        source = cls.sources.get(name)
        if source is None or target is not None or not source.is_edited():  # a reload has a target
            return None
        return spec_from_file_location(name, source.path, loader=_Loader(source))


class _Loader(SourceFileLoader):
    def __init__(self, source: Source) -> None:
        super().__init__(source.module, source.path)
        self._source = source

    def get_code(self, fullname: str) -> CodeType:  # noqa: ARG002
        return self._source.compiled()  # `__pycache__` stands for the file
