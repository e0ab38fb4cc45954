"""Tells whether one of the script's classes has lost an attribute since it was sent to warm workers (G12).

A worker reuses its copy of such a class, and assigns the attributes in the next job's pickle. So an attribute
that is missing there would keep its old value. `mapreduce.tasks.child.copied_classes` covers what tasks add.

Shell: reads cloudpickle's table of the classes that have travelled by value.
"""

from __future__ import annotations

from mapreduce.packing.user_code import class_table


class SentClasses:
    """The names that each class had when the latest job was packed."""

    def __init__(self) -> None:
        self._names: dict[str, set[str]] = {}

    def have_lost_attributes(self) -> bool:
        """Compare the classes with those of the previous call."""
        before = self._names
        self._names = now = {class_id: _own_names(kind) for class_id, kind in class_table.classes().items()}
        return any(before[class_id] - now[class_id] for class_id in before.keys() & now.keys())


def _own_names(kind: type) -> set[str]:
    """Leave out each attribute that a base has with the same value, as cloudpickle does."""
    inherited: dict[str, object] = {}
    for base in reversed(kind.__bases__):
        inherited |= vars(base).copy()
    own = vars(kind).copy()
    return {name for name, value in own.items() if name not in inherited or inherited[name] is not value}
