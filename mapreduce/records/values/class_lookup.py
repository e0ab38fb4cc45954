"""Finds the classes of values by name, among the modules that this process has imported.

Nothing is imported for a name that stands in data, no attribute is computed, and nothing is called: the data
may come from a stranger.  Whoever asks checks in addition that the class is of the kind that he expects.
Only a task imports a missing module: its own job wrote the data, perhaps after an import inside a function.

A script is `__main__` in its own process and has a module of its own name in tasks, so a name that is found
nowhere else is looked up in `__main__`, too.

Shell: looks into `sys.modules`.
"""

from __future__ import annotations

import sys
from contextlib import suppress
from typing import Any

_MAIN = "__main__"
# Whether this process runs a job's tasks, which may import and call what the job's own data names.
in_task = False
# What the job's tasks have found by (module, name): code that a reducer can reach through its values.
looked_up: set[tuple[str, str]] = set()


def find(module: str, name: str) -> Any:
    """Return what has a qualified name in a module, or in `__main__`; else None."""
    for place in (module, _MAIN):
        found: Any = sys.modules.get(place)
        for part in name.split("."):
            # Not getattr: a module or a class may answer that by importing or computing something.
            found = getattr(found, "__dict__", {}).get(part)
        if found is not None:
            if in_task:
                looked_up.add((module, name))
            return found
    if in_task and module not in sys.modules:
        with suppress(ImportError):
            return __import__(module) and find(module, name)
    return None


def name_of(kind: type) -> str | None:
    """Return the name under which `find` gives a class of this process, None if there is none."""
    module = kind.__module__
    name = kind.__qualname__
    if "<locals>" not in name and find(module, name) is kind:
        return name
    # namedtuple("P", …) may stand under another name than P.
    names = getattr(sys.modules.get(module), "__dict__", {})
    return next((name for name, value in list(names.items()) if value is kind), None)


def imported(module: str) -> Any:
    """Return a module if it is imported, else None."""
    return sys.modules.get(module)
