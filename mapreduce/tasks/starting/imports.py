"""Which installed modules a peer's child has imported, so that a template can import them for later jobs.

Shell: looks at the imported modules.
"""

from __future__ import annotations

import os
import sys

from mapreduce.packing.user_code.code import own_modules
from mapreduce.packing.user_code.environment import packages_in_use

MAX_MODULES = 4096


class Imports:
    """The imports of this process; made before it loads its job."""

    def __init__(self) -> None:
        self._path = sys.path[:]
        self._seen = set(sys.modules)
        self._count = len(sys.modules)

    def take_new(self) -> list[str]:
        """Return the installed modules that were imported since the last call, without the job's own."""
        if len(sys.modules) == self._count:
            return []
        self._count = len(sys.modules)
        new = [name for name in list(sys.modules) if name not in self._seen]
        self._seen.update(new)
        installed = [name for name in new if self._is_installed(name)]
        own = own_modules() if installed else []
        return [name for name in installed if name not in own][:MAX_MODULES]

    def _is_installed(self, name: str) -> bool:
        try:
            # Not getattr, which would make a lazy module load itself.
            spec = object.__getattribute__(sys.modules[name], "__spec__")
            package = name.partition(".")[0]
            places = tuple(os.path.join(entry, package) for entry in (*packages_in_use, *self._path))
            return bool(spec.name == name and spec.origin.startswith(places))
        except (AttributeError, KeyError):  # not a module, or one without a file
            return False
