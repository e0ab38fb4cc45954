"""Keeps what a job's tasks add to the script's classes from the next job of a warm worker (G12).

Those classes travel by value. If cloudpickle has met one before, it reuses that class and assigns the pickled
attributes, so an attribute that a task has added would stay. Then the next job gets new classes. Deleting the
attribute would break a library that prepares each class once.

Unchanged classes are reused, since caches by type may hold every earlier one, with its methods' globals.

Shell: changes cloudpickle's tables.
"""

from __future__ import annotations

from mapreduce.packing.user_code import class_table
from mapreduce.records.values.kinds import forget_kinds
from mapreduce.system.annotations import LAZY_ATTRIBUTES

_ADDED_BY_PYTHON = frozenset({"__annotations__", "__slotnames__", *LAZY_ATTRIBUTES})


class CopiedClasses:
    """The names that each class had when the latest job was loaded."""

    def __init__(self) -> None:
        self._names: dict[str, frozenset[str]] = {}

    def note(self) -> None:
        """A job has been loaded."""
        self._names = {
            class_id: _ADDED_BY_PYTHON.union(vars(kind)) for class_id, kind in class_table.classes().items()
        }

    def forget_changed(self) -> None:
        """Have the next pickle make those classes anew that tasks may have extended."""
        classes = class_table.classes()
        noted = classes.keys() & self._names.keys()  # the others have come with rows
        is_any_extended = any(vars(classes[class_id]).keys() - self._names[class_id] for class_id in noted)
        reused = set() if is_any_extended else noted  # any of them may inherit from the extended one
        for class_id in classes.keys() - reused:
            class_table.forget(class_id)
        if len(reused) < len(classes):
            forget_kinds()
