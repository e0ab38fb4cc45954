"""The objects that an executor shares, and how each is pickled.

=========================  ===================  ===================  =======================================
object                     on this machine      on a ring            if calls run as jobs
=========================  ===================  ===================  =======================================
lock, queue, event, value  a handle             a handle             refused
a Manager's proxy          itself, with a key   a handle             itself, if workers can reach its Manager
named shared memory        itself               refused              itself, on this machine
=========================  ===================  ===================  =======================================

A worker may keep a handle for its later calls, so an object is held until the executor or its Manager ends.

Shell: looks at the objects of this process.
"""

from __future__ import annotations

import gc
import os
import pickle
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from types import FunctionType, ModuleType, SimpleNamespace
from typing import Any
from weakref import WeakValueDictionary

from mapreduce.extensions.calls.objects.object_kinds import PACKAGES, Kind, behaviour_of, kind_of, name_of

MAX_SEARCHED = 256  # objects within a module's global
_NEVER_SHARED = (None, Kind.MEMORY, Kind.PIPE, Kind.PROGRESS_LOCK)


class NotShareable(TypeError):
    """Workers cannot use an object. The message has the remedy."""


@dataclass(slots=True, eq=False)
class Shared:
    """An object of the script. `holders` are the agents that have acquired it, once for each time."""

    number: int
    value: Any
    behaviour: Kind
    is_proxy: bool
    holders: list[object] = field(default_factory=list)


class Registry:
    """The objects that one executor shares with its calls. Any thread may use it.

    Args:
        is_local: workers run on this machine.
        is_direct: calls do not run as jobs, so they have a channel to the script.

    Attributes:
        objects: by their numbers.
        is_used: a call has got an object, perhaps one that it reaches by itself.
        is_on_trial: one worker runs the initializer ahead of the others. If that asks a queue for an item, or
            waits long for an object, all calls fail.
        changed_by_initializers, changed_by_calls: the numbers of those objects.
        on_initializers_change: is called when an initializer has changed an object, before it goes on.
    """

    def __init__(self, *, is_local: bool, is_direct: bool) -> None:
        self.objects: dict[int, Shared] = {}
        self.baselines = Baselines()
        self.is_used = False
        self.is_on_trial = False
        self.changed_by_initializers: set[int] = set()
        self.changed_by_calls: set[int] = set()
        self.on_initializers_change: Callable[[], None] = lambda: None
        self._by_identity: dict[object, Shared] = {}
        self._proxies: dict[object, Any] = {}  # one of each Manager that this process runs, by its address
        self._of_modules = WeakValueDictionary[int, Any]()  # what `is_within` has found, by id
        self._is_local = is_local
        self._is_direct = is_direct

    def reduction(self, value: Any) -> tuple[Any, ...] | None:
        """Return how to pickle a shared object; None for all else.

        Raises:
            NotShareable: these workers cannot use it.
        """
        cls: type = type(value)
        kind = kind_of(cls)
        if kind is None or (kind is Kind.MEMORY and self._is_local):
            return None
        if kind is Kind.PROGRESS_LOCK:  # it guards the terminal, to which only the script writes
            return cls, ()
        if kind is Kind.PROXY and "_token" not in vars(value):  # a handle, in a pool within a call
            return None
        from mapreduce.extensions.calls.objects.handles import handle_reduction, proxy_reduction

        self.is_used = True
        if kind is Kind.PROXY and self._connects_itself(value):
            return proxy_reduction(value)
        self._check(value, kind)
        is_of_module = id(value) in self._of_modules
        return handle_reduction(self._add(value, kind).number, value, kind, is_of_module=is_of_module)

    def is_within(self, value: object) -> bool:
        """Whether a module's global is an object that calls can share, or a small holder of one."""
        modules = (f"{package}.{name}" for package in PACKAGES for name in ("synchronize", "managers"))
        if not self._is_direct or not any(module in sys.modules for module in modules):
            return False
        found = [value]
        for member in found:  # which grows
            cls: type = type(member)
            if kind_of(cls) not in _NEVER_SHARED:
                self._of_modules[id(member)] = member
            is_code = issubclass(cls, type | FunctionType | ModuleType)
            if not is_code and kind_of(cls) is None and cls.__module__ != "logging":
                found += gc.get_referents(member)[: MAX_SEARCHED - len(found)]
        return any(id(member) in self._of_modules for member in found)

    def close(self) -> None:
        """Let go of all objects."""
        self.objects.clear()
        self.baselines = Baselines()
        self._by_identity.clear()
        self._proxies.clear()

    def _connects_itself(self, proxy: Any) -> bool:
        has_network_address = isinstance(proxy._token.address, tuple)
        return self._is_local or (has_network_address and not self._is_direct)

    def _check(self, value: Any, kind: Kind) -> None:
        name = name_of(value, kind)
        if kind is Kind.MEMORY:
            raise NotShareable(f"a {name} is shared memory, which other machines lack: pass its content")
        if kind is Kind.PIPE:
            raise NotShareable("workers cannot use the end of a Pipe: use a Queue")
        if kind in (Kind.VALUE, Kind.ARRAY) and not _is_flat(type(value.get_obj()), kind):
            raise NotShareable(f"this {name} holds structures in shared memory: use one for each field")
        if kind is not Kind.PROXY and type(value).__module__.partition(".")[0] not in PACKAGES:
            # An agent waits in turns, so it would run the subclass's method many times.
            raise NotShareable(f"workers cannot use the subclass {name}: hold the standard object instead")
        if not self._is_direct:
            remedy = "take it from a multiprocessing.Manager()" if self._is_local else "return values instead"
            raise NotShareable(
                f"calls that run as jobs, as with `keep` or on Dask, Ray or Spark, share no {name}: {remedy}"
            )

    def _add(self, value: Any, kind: Kind) -> Shared:
        is_proxy = kind is Kind.PROXY
        # Each read of a nested object gives a new proxy.
        identity = (value._token.address, value._token.id) if is_proxy else id(value)
        shared = self._by_identity.get(identity)
        if shared is None:
            if is_proxy:
                self._note_manager(value)
            elif kind is Kind.QUEUE:
                value = _second_end(value)
            number = int.from_bytes(os.urandom(8))  # a handle of another executor must find nothing
            new = Shared(number, value, behaviour_of(value, kind), is_proxy)
            shared = self._by_identity.setdefault(identity, new)
        self.objects[shared.number] = shared
        return shared

    def _note_manager(self, proxy: Any) -> None:
        """Forget ended Managers when another comes. Each agent has a socket to each, and joblib's stay."""
        if proxy._manager is None or proxy._token.address in self._proxies:
            return
        for address, other in self._proxies.copy().items():
            state = other._manager._state
            if state.value != state.SHUTDOWN:
                continue
            self._proxies.pop(address, None)
            other._address_to_local.pop(address, None)  # where multiprocessing keeps those sockets
            for identity, shared in self._by_identity.copy().items():
                if shared.is_proxy and shared.value._token.address == address:
                    self._by_identity.pop(identity, None)
                    self.objects.pop(shared.number, None)
        self._proxies[proxy._token.address] = proxy


def _second_end(queue: Any) -> Any:
    """Return an end of a queue for the calls, which stays open if the script closes its own.

    Both ends have one buffer and one thread that writes it to the pipe. So a sentinel that the script puts
    cannot overtake the items of finished calls.
    """
    with queue._notempty:
        if queue._closed:
            raise NotShareable("the script has closed this Queue: close it after the calls are submitted")
        if queue._thread is None:
            queue._start_thread()
        queue._close = None  # the thread and the pipe now end when the queue is collected
    queue.cancel_join_thread()  # or items that nobody reads would keep the script from exiting
    end = object.__new__(type(queue))
    vars(end).update(vars(queue), _closed=False, _first_end=queue)
    return end


def _is_flat(ctype: Any, kind: Kind) -> bool:
    """Whether reading gives plain values. A write to the copy of a structure would be lost."""
    item = ctype._type_ if kind is Kind.ARRAY else ctype
    return isinstance(getattr(item, "_type_", None), str)


# -- baselines ------------------------------------------------------------------------------------------
#
# Recognises the answers that a shared object would already have given when their call was submitted.
#
# Theory
# ------
# Such an answer tells of no file that the submit has not sent. So a stop event or a table for lookups need
# not spread the files that other calls have written meanwhile (`mapreduce.extensions.calls.objects.ledger`).
#
# The script changes its objects unobserved, so their content is compared. An object's *baseline* is a copy
# that was taken while no call was unfinished. It is dropped for good if a later submit finds other content,
# if a worker changes the object, or if comparing becomes costly. Files are sent after the copy or the
# comparison.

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
