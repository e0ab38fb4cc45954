"""Recognises the answers that a shared object would already have given when their call was submitted.

Theory
------
Such an answer tells of no file that the submit has not sent. So a stop event or a table for lookups need not
spread the files that other calls have written meanwhile (`mapreduce.extensions.calls.objects.ledger`).

The script changes its objects unobserved, so their content is compared. An object's *baseline* is a copy that
was taken while no call was unfinished. It is dropped for good if a later submit finds other content, if a
worker changes the object, or if comparing becomes costly. Files are sent after the copy or the comparison.

Shell: reads the script's shared objects.
"""

from __future__ import annotations

import pickle
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from mapreduce.extensions.calls.objects.object_kinds import Kind

if TYPE_CHECKING:
    from mapreduce.extensions.calls.objects.registry import Shared


MAX_OBJECTS = 16  # each costs a submit one question to its Manager
MAX_ITEMS = 100_000
MAX_COMPARED_BYTES = 32 << 20  # of one object, in all submits together


@dataclass(slots=True)
class _Baseline:
    shared: Shared
    content: object
    pickled: bytes
    compared_bytes: int = 0


class Baselines:
    """The baselines of one executor's objects. Submits take turns, and any thread may ask or `drop`."""

    def __init__(self) -> None:
        self._baselines: dict[int, _Baseline] = {}
        self._seen: set[int] = set()

    def add_new(self, objects: Mapping[int, Shared]) -> bool:
        """Copy the objects that are new, and return whether there are any. No call may be unfinished."""
        new = objects.keys() - self._seen
        self._seen = set(objects)
        for number in new:
            if len(self._baselines) < MAX_OBJECTS and (baseline := _baseline_of(objects[number])):
                self._baselines[number] = baseline
        return not new.isdisjoint(self._baselines.copy())

    def compare(self) -> None:
        """Drop those that do not hold for a call which is submitted now."""
        for number, baseline in self._baselines.copy().items():
            baseline.compared_bytes += len(baseline.pickled)
            now = None if baseline.compared_bytes > MAX_COMPARED_BYTES else _baseline_of(baseline.shared)
            if now is None or now.pickled != baseline.pickled:
                self.drop(number)

    def drop(self, number: int) -> None:
        """Note that an object has changed."""
        self._baselines.pop(number, None)

    def gives(self, number: int, method: str, args: tuple[Any, ...], result: object) -> bool:
        """Return whether a method that only reads has the same result on an object's baseline."""
        baseline = self._baselines.get(number)
        if baseline is None:
            return False
        if baseline.shared.behaviour is Kind.EVENT:
            return method == "is_set" and result == baseline.content
        with suppress(Exception):  # as for a key that is new
            return pickle.dumps(getattr(baseline.content, method)(*args)) == pickle.dumps(result)
        return False


def _baseline_of(shared: Shared) -> _Baseline | None:
    with suppress(Exception):  # its Manager has ended, or pickling has run code that raises
        content = _content_of(shared)
        if content is not None and len(pickled := pickle.dumps(content)) <= MAX_COMPARED_BYTES:
            return _Baseline(shared, content, pickled)
    return None


def _content_of(shared: Shared) -> object:
    value = shared.value
    match shared.behaviour:
        case Kind.EVENT:
            return value.is_set()
        case Kind.VALUE:
            return SimpleNamespace(value=value.get_obj().value)  # the script may hold its lock
        case Kind.CONTAINER if not hasattr(type(value), "__len__") or len(value) <= MAX_ITEMS:
            return value._getvalue()
    return None
