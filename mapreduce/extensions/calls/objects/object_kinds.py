"""Recognises the objects of `multiprocessing` and of its fork `multiprocess`, without importing either."""

from __future__ import annotations

from enum import Enum, auto
from functools import lru_cache
from typing import Any

PACKAGES = ("multiprocessing", "multiprocess")


class Kind(Enum):
    """The kinds of shared objects. The classes of one kind are treated alike."""

    LOCK = auto()
    RLOCK = auto()
    SEMAPHORE = auto()
    CONDITION = auto()
    EVENT = auto()
    BARRIER = auto()
    QUEUE = auto()
    SIMPLE_QUEUE = auto()
    VALUE = auto()
    ARRAY = auto()
    PROXY = auto()
    CONTAINER = auto()  # only behind a proxy
    MEMORY = auto()
    PIPE = auto()
    PROGRESS_LOCK = auto()


LOCKS = frozenset({Kind.LOCK, Kind.RLOCK, Kind.SEMAPHORE, Kind.CONDITION})

_IN_PACKAGE = {
    "synchronize.Lock": Kind.LOCK,
    "synchronize.RLock": Kind.RLOCK,
    "synchronize.Semaphore": Kind.SEMAPHORE,
    "synchronize.BoundedSemaphore": Kind.SEMAPHORE,
    "synchronize.Condition": Kind.CONDITION,
    "synchronize.Event": Kind.EVENT,
    "synchronize.Barrier": Kind.BARRIER,
    "queues.Queue": Kind.QUEUE,
    "queues.JoinableQueue": Kind.QUEUE,
    "queues.SimpleQueue": Kind.SIMPLE_QUEUE,
    "sharedctypes.SynchronizedBase": Kind.VALUE,
    "sharedctypes.SynchronizedArray": Kind.ARRAY,
    "managers.BaseProxy": Kind.PROXY,
    "shared_memory.SharedMemory": Kind.MEMORY,
    "shared_memory.ShareableList": Kind.MEMORY,
    "connection.Connection": Kind.PIPE,
}
_BY_CLASS = {f"{package}.{name}": kind for package in PACKAGES for name, kind in _IN_PACKAGE.items()}
_BY_CLASS["tqdm.std.TqdmDefaultWriteLock"] = Kind.PROGRESS_LOCK
_OF_MANAGER = {
    "Lock": Kind.LOCK,
    "RLock": Kind.RLOCK,
    "Semaphore": Kind.SEMAPHORE,
    "BoundedSemaphore": Kind.SEMAPHORE,
    "Condition": Kind.CONDITION,
    "Event": Kind.EVENT,
    "Queue": Kind.QUEUE,
    "JoinableQueue": Kind.QUEUE,
    **dict.fromkeys(("dict", "list", "set", "Namespace", "Value", "Array"), Kind.CONTAINER),
}


@lru_cache(1024)  # a call may hold millions of objects of one class
def kind_of(cls: type) -> Kind | None:
    """Return None for an ordinary class."""
    names = (f"{getattr(base, '__module__', '')}.{base.__name__}" for base in cls.__mro__)
    return next((_BY_CLASS[name] for name in names if name in _BY_CLASS), None)


def behaviour_of(value: Any, kind: Kind) -> Kind:
    """Return the kind of what a proxy stands for, if that is known; else `kind`."""
    return _OF_MANAGER.get(value._token.typeid, kind) if kind is Kind.PROXY else kind


def name_of(value: Any, kind: Kind) -> str:
    """Return what the user has called to make an object."""
    if kind is Kind.PROXY:
        return f"Manager().{value._token.typeid}"
    return {Kind.VALUE: "Value", Kind.ARRAY: "Array", Kind.PIPE: "Pipe"}.get(kind, type(value).__name__)
