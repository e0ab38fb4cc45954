"""Arrays in memory that other processes or a file share. A copy would lose what is written to it.

Forked workers write through to such memory, so programs for `ProcessPoolExecutor` collect results in it.

Shell: remembers the copies that this process has got.
"""

from __future__ import annotations

import sys
from collections.abc import Container
from contextvars import ContextVar
from io import TextIOWrapper
from mmap import mmap
from typing import Any, Protocol
from weakref import WeakValueDictionary

from xxhash import xxh3_64_digest

from mapreduce.packing.user_code.state.memmaps import memmap_reduction
from mapreduce.system.difference_rule import Difference, report


class SharedObjects(Protocol):
    """The locks, queues and the like that a pool's calls share with their script."""

    def reduction(self, value: Any) -> tuple[Any, ...] | None:
        """Return how to pickle one of them; None for all else."""

    def is_within(self, value: object) -> bool:
        """Whether a value is or holds one of them."""


shared_objects = ContextVar[SharedObjects | None]("of the pool whose call is being packed", default=None)
is_guarding = ContextVar("the job that is being packed gets read-only copies", default=False)
shares_memmaps = ContextVar("workers map the files of writable memory maps again", default=False)
copies = WeakValueDictionary[tuple[int, bytes], Any]()  # that this process has got, by id and digest


def object_reduction(value: Any) -> tuple[Any, ...] | None:
    """Return how to pickle one of the `shared_objects`; None for all else."""
    objects = shared_objects.get()
    return None if objects is None else objects.reduction(value)


def is_shared_array(value: Any) -> bool:
    """Whether it is a writable array of numpy's in mapped memory, or in foreign memory behind ctypes."""
    if not issubclass(type(value), getattr(sys.modules.get("numpy"), "ndarray", ())):
        return False
    owner = value
    while (base := getattr(owner, "obj" if type(owner) is memoryview else "base", None)) is not None:
        owner = base
    is_shared = "COPY" not in repr(owner) if type(owner) is mmap else not getattr(owner, "_b_needsfree_", 1)
    return bool(is_shared and value.flags.writeable)


def read_only_reduction(value: Any) -> tuple[Any, ...] | None:
    """Return how to pickle a shared array, so that a write to the copy raises; None for all else.

    With `shares_memmaps`, an array in a named file is not copied.

    Raises:
        TypeError: its copy would be plain bytes instead of numbers, or writable.
    """
    is_view = type(value) is memoryview and (value.format, value.ndim) != ("B", 1)
    if is_view or (hasattr(type(value), "_b_base_") and not value._b_needsfree_ and value._b_base_ is None):
        raise TypeError(
            f"cannot pickle a {type(value).__name__} that views other memory, such as shared memory"
        )
    if type(value) is TextIOWrapper and value not in (sys.stdout, sys.stderr) and value.writable():
        raise TypeError("cannot pickle a file that is open for writing")  # cloudpickle would copy "w+"
    if not is_shared_array(value):
        return None
    by_name = memmap_reduction(value) if shares_memmaps.get() else None
    return by_name or (_frozen, (value.copy("A"),))


def _frozen(array: Any) -> Any:
    array.setflags(write=False)
    copies[id(array), _digest(array)] = array
    return array


def warn_of_writes(apart_from: Container[object] = ()) -> None:
    """Compare the `copies` with their digests: `numpy.add.at` and compiled code write to read-only arrays."""
    if not copies:
        return
    if any(_digest(array) != key[1] for key, array in list(copies.items()) if key not in apart_from):
        report(Difference("a call's write to an array in shared memory is lost", "return the values instead"))


def _digest(array: Any) -> bytes:
    return xxh3_64_digest(array.__array__().ravel("K").view("B"))
