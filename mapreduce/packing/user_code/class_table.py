"""cloudpickle's table of the classes that have travelled by value, each with a random id.

By that id, two pickles that hold a class give one class. The table is private to cloudpickle, so only this
module names it. Type parameters are in it too.

Shell: reads and changes that table.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from importlib import import_module
from typing import Any

_HOME = "cloudpickle.cloudpickle"


def entries() -> dict[str, Any]:
    """Return the classes and type parameters by id, without importing cloudpickle."""
    if _HOME not in sys.modules:
        return {}
    pickler = import_module(_HOME)  # waits if another thread is importing it
    with pickler._DYNAMIC_CLASS_TRACKER_LOCK:  # another thread may be packing a job
        return dict(pickler._DYNAMIC_CLASS_TRACKER_BY_ID.items())


def classes() -> dict[str, type]:
    """Return only the classes among the `entries`."""
    return {class_id: kind for class_id, kind in entries().items() if isinstance(kind, type)}


def class_of(class_id: str) -> Any:
    """Return the class that has an id, or None."""
    return import_module(_HOME)._DYNAMIC_CLASS_TRACKER_BY_ID.get(class_id)


def id_of(kind: type) -> str:
    """Return the id of a class; "" if it has not travelled by value."""
    return str(import_module(_HOME)._DYNAMIC_CLASS_TRACKER_BY_CLASS.get(kind, ""))


def track(kind: object) -> str:
    """Return the id of a class that is being pickled, and give it one if it has none."""
    return str(import_module(_HOME)._get_or_create_tracker_id(kind))


def unifier() -> Callable[[str, Any], Any]:
    """Return the function that takes an id and a rebuilt class, and gives the first class with that id.

    It is cloudpickle's own, so that peers of every release open a pickle that names it.
    """
    unify: Callable[[str, Any], Any] = import_module(_HOME)._lookup_class_or_track
    return unify


def forget(class_id: str) -> None:
    """Have the next pickle with this id make a new class."""
    pickler = import_module(_HOME)
    kind = pickler._DYNAMIC_CLASS_TRACKER_BY_ID.pop(class_id)
    pickler._DYNAMIC_CLASS_TRACKER_BY_CLASS.pop(kind, None)
