"""Keeps what a job's tasks add to the script's classes from the next job of a warm worker (G12).

Those classes travel by value. If cloudpickle has met one before, it reuses that class and assigns the pickled
attributes, so an attribute that a task has added would stay. New classes for each job would avoid that too,
but caches by type would then hold every earlier class, with the globals of its methods.

Shell: changes classes, and cloudpickle's tables.
"""

from __future__ import annotations

import sys
from collections.abc import MutableMapping
from typing import Any

__all__ = ["CopiedClasses"]


class CopiedClasses:
    """The names that each class had when the latest job was loaded."""

    def __init__(self) -> None:
        self._names: dict[str, set[str]] = {}

    def note(self) -> None:
        """A job has been loaded."""
        self._names = {class_id: set(vars(kind)) for class_id, kind in _classes()}

    def reset(self) -> None:
        """Delete the added attributes, or else have the next pickle make the class anew."""
        for class_id, kind in _classes():
            names = self._names.get(class_id)  # None if the class has come with rows
            if names is None or not _restrict(kind, names):
                del _tracked("ID")[class_id]
                _tracked("CLASS").pop(kind, None)


def _restrict(kind: type, names: set[str]) -> bool:
    """Delete a class's other attributes; return whether it has allowed that."""
    try:
        for name in vars(kind).keys() - names:
            delattr(kind, name)
    except Exception:  # a metaclass may raise anything
        return False
    return True


def _classes() -> list[tuple[str, type]]:
    """Leave out each `TypeVar`, which cloudpickle tracks too."""
    return [(class_id, kind) for class_id, kind in _tracked("ID").items() if isinstance(kind, type)]


def _tracked(by: str) -> MutableMapping[Any, Any]:
    return getattr(sys.modules.get("cloudpickle.cloudpickle"), f"_DYNAMIC_CLASS_TRACKER_BY_{by}", {})
