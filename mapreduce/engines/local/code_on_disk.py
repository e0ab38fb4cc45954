"""Notices when code changes on disk, of which running workers may have imported the old version.

Shell: looks at the files of modules and packages.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable

from mapreduce.packing.user_code import held_sources
from mapreduce.packing.user_code.whose_code import is_users_module, names_of
from mapreduce.system.changes.stamps import MISSING, Stamp, stamp_of


class CodeOnDisk:
    """Compares the files with what it saw when it last looked."""

    def __init__(self) -> None:
        self._files: dict[str, str | None] = {}  # of each imported module, if it is the user's
        self._stamps: dict[str, Stamp] = {}
        self._packages: set[tuple[str, tuple[int, ...]]] = set()
        self._specs: dict[str, object] = {}  # of the user's modules; a reload makes a new one
        self._sources: list[held_sources.Source] = []
        self._module_count = 0
        self._folder_stamps: dict[str, Stamp] = {}

    def has_imported(self) -> bool:
        """Whether a module was imported or reloaded since `have_modules_changed`. It reads no file."""
        if len(sys.modules) != self._module_count:
            return True
        return any(_spec_of(name) is not spec for name, spec in self._specs.items())

    def have_folders_changed(self) -> bool:
        """Whether a folder of the module path has gained or lost an entry, as in every installation."""
        before = self._folder_stamps
        self._folder_stamps = _stamps_of(sys.path)
        return self._folder_stamps != before

    def have_packages_changed(self) -> bool:
        """Whether a package was upgraded or removed. An added one outdates no worker."""
        from mapreduce.packing.user_code.installed import (
            Installation,  # slow to import; a single job does without it
        )

        before = self._packages
        self._packages = Installation().signatures()
        return not before <= self._packages

    def have_modules_changed(self) -> bool:
        """Whether one of the user's imported modules was edited, removed, or reloaded after an edit."""
        self._module_count = len(sys.modules)
        for name in set(sys.modules).difference(self._files):
            module = sys.modules.get(name)  # another thread's import may have failed meanwhile
            self._files[name] = getattr(module, "__file__", None) if is_users_module(name) else None
        self._specs = {name: _spec_of(name) for name, file in self._files.items() if file}
        before = self._stamps
        self._stamps = _stamps_of(self._files.values())
        was_reloaded = any(held_sources.imported(one.module) != one for one in self._sources)
        self._sources = list(filter(None, map(held_sources.imported, self._specs)))
        return was_reloaded or any(self._stamps.get(file) != stamp for file, stamp in before.items())


def _stamps_of(paths: Iterable[str | None]) -> dict[str, Stamp]:
    stamps = {path: stamp_of(path) for path in filter(None, paths)}
    return {path: stamp for path, stamp in stamps.items() if stamp != MISSING}


def _spec_of(module: str) -> object:
    return names_of(module).get("__spec__")
