"""Decides between a module in the shared folder and one that has come with the job.

The job's comes first, since the shared file may have been edited since. A worker also finds a shared module
that has not come with its job, such as one that a pickle file names.

A worker that has rewritten a module's file means the new one. If its module path leads into the folder, it
gets that. Otherwise only the script knows whether it has imported the old one, so that is a difference.

Shell: changes the import system.
"""

from __future__ import annotations

import filecmp
import os
import posix
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType

from mapreduce.system.difference_rule import Difference, report


@contextmanager
def importing_from(folder: str) -> Iterator[None]:
    """Search a folder after all others. Then forget its modules, since the next job may bring newer ones."""
    finder = _Finder(folder)
    sys.meta_path.append(finder)
    try:
        yield
    finally:
        sys.meta_path.remove(finder)
        for name in list(sys.modules):
            if name.partition(".")[0] in finder.found:
                del sys.modules[name]


class JobFilesFirst:
    """A finder for a module path that leads into the folder, as after `sys.path.insert(0, HERE)`.

    Args:
        directory: It holds the job's files.
        place_of: It returns the path that one of those files has in the shared folder.

    Attributes:
        written: This process has written, moved or removed the sources with these real paths.
    """

    def __init__(self, directory: str, place_of: Callable[[str], str]) -> None:
        self.written: set[str] = set()
        self._directory = directory
        self._place_of = place_of

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return the job's module, if Python would take it from its path in the folder."""
        *packages, _ = name.split(".")
        if packages and PathFinder.find_spec(packages[0], [self._directory]) is None:
            return None
        own = PathFinder.find_spec(name, [os.path.join(self._directory, *packages)], target)
        if own is None or own.origin is None:
            return None
        usual = PathFinder.find_spec(name, path, target)
        if self._is_rewritten(own.origin):
            if usual is not None and usual.origin == own.origin:
                finding = f"a call has rewritten the module {name}, but its worker imports the earlier one"
                report(Difference(finding, "load it by its path, as with runpy.run_path"))
            return None
        if usual is None or usual.origin in (None, own.origin):
            return None
        folders = _holder_of(str(usual.origin)), _holder_of(self._place_of(own.origin))
        with suppress(OSError):  # `os.stat` would count as a look of the user's code
            if os.path.samestat(*map(posix.stat, folders)):
                return own
        return None

    def _is_rewritten(self, file: str) -> bool:
        if not self.written:
            return False
        place = os.path.realpath(self._place_of(file))
        try:
            return place in self.written and not filecmp.cmp(file, place, shallow=False)
        except OSError:
            return True


def _holder_of(file: str) -> str:
    """Return the folder in which Python has found a module or package."""
    return os.path.dirname(file.removesuffix("/__init__.py"))


class _Finder:
    def __init__(self, folder: str) -> None:
        self.found: set[str] = set()
        self._folder = folder

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name, [self._folder], target) if path is None else None
        if spec is not None:
            self.found.add(name)
        return spec
