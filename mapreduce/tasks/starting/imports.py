"""Which installed modules a peer's child has imported, and importing them ahead of time in another one.

A job's own modules are never reported: they are replaced with the job.  Nothing is reported for a job that
sets environment variables, because a library may read its settings from there when it is imported.

Shell: imports modules.
"""

from __future__ import annotations

import importlib
import os
import sys
from collections.abc import Iterable
from contextlib import suppress

from mapreduce.loading.code import Code, own_modules

__all__ = ["MAX_MODULES", "Imports"]

MAX_MODULES = 4096


class Imports:
    """The imports of this process; made before it loads a job.

    Attributes:
        has_preloaded: it holds modules that no job of its own has asked for.
    """

    def __init__(self) -> None:
        self._path = sys.path[:]
        self._environment = dict(os.environ)
        self._seen = set(sys.modules)
        self._count = 0
        self._counted_for: Code | None = None
        self.has_preloaded = False

    def take_new(self, code: Code) -> list[str]:
        """Return the installed modules that were imported since the last call; `code` is the loaded job."""
        if len(sys.modules) == self._count and code is self._counted_for:
            return []
        self._count, self._counted_for = len(sys.modules), code
        new = [name for name in list(sys.modules) if name not in self._seen]
        self._seen.update(new)
        installed = [name for name in new if self._is_installed(name)]
        own = own_modules() if installed else []
        if not installed or self._sets_variables(code, own):
            return []
        return [name for name in installed if name not in own][:MAX_MODULES]

    def preload(self, names: Iterable[str]) -> None:
        """Import modules; one that fails is left to the job that needs it, which then gets the error."""
        self.has_preloaded = True
        with_job, sys.path[:] = sys.path[:], self._path
        try:
            for name in names:
                with suppress(Exception):
                    importlib.import_module(name)
        finally:
            sys.path[:] = with_job
        self._seen.update(sys.modules)

    def _sets_variables(self, code: Code, own: list[str]) -> bool:
        """Whether the job's code names a variable that has changed; libraries set some for themselves."""
        changed = [os.fsencode(name) for name, _ in os.environ.items() ^ self._environment.items()]
        if not changed:
            return False
        sources = [code.job]
        for path in filter(None, (code.file, *(sys.modules[name].__file__ for name in own))):
            with suppress(OSError), open(path, "rb") as file:
                sources.append(file.read())
        return any(name in source for name in changed for source in sources)

    def _is_installed(self, name: str) -> bool:
        try:
            # Not getattr, which would make a lazy module load itself.
            spec = object.__getattribute__(sys.modules[name], "__spec__")
            package = name.partition(".")[0]
            places = tuple(os.path.join(entry, package) for entry in self._path)
            return bool(spec.name == name and spec.origin.startswith(places))
        except (AttributeError, KeyError):  # not a module, or one without a file
            return False
