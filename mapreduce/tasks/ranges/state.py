"""A digest of all state that a reducer can reach, to tell whether it has changed any.

The walk begins at the reducer.  From a function it follows the globals and imports that its bytecode names,
its closure, defaults and attributes.  From an object it follows its class, attributes and items.  It stops at
the libraries of `mapreduce.tasks.ranges.safe_libraries`.  Anything else that cannot be examined, such as an
open file, an iterator or a C extension, is `Unverifiable`.

Pickle does the walking, because it handles large tables at the speed of C.  The pickle is only hashed, never
opened.  Equal states may have different digests, which costs speed but not correctness.

Shell: examines the modules of this process.
"""

from __future__ import annotations

import functools
import gc
import os
import pickle
import sys
from collections import OrderedDict, defaultdict, deque
from collections.abc import Iterator, Sequence
from contextlib import suppress
from math import inf
from time import process_time
from types import (
    BuiltinFunctionType,
    CellType,
    CodeType,
    FunctionType,
    GetSetDescriptorType,
    MappingProxyType,
    MemberDescriptorType,
    MethodType,
    MethodWrapperType,
    ModuleType,
)
from typing import Any, Generic, cast

from xxhash import xxh3_128

from mapreduce.context import TaskContext, task
from mapreduce.packing.user_code.decorated import held_by_cache
from mapreduce.packing.user_code.state.bytecode import LOG_METHODS, uses_of
from mapreduce.records.values.kinds import PLAIN_KINDS
from mapreduce.system.like_built_in import LikeBuiltIn
from mapreduce.tasks.drawing.generator_states import state_of
from mapreduce.tasks.drawing.global_generators import global_generators
from mapreduce.tasks.drawing.running_seeds import is_untouched
from mapreduce.tasks.ranges.safe_libraries import (
    DYNAMIC_NAMES,
    FILE_NAMES,
    IMPURE_NAMES,
    REFUSED_NAMES,
    has_global_state,
    is_known,
)

_CACHED_FUNCTION = type(functools.cache(len))
_IMMUTABLE_TYPE = 1 << 8  # Py_TPFLAGS_IMMUTABLETYPE: no class statement makes such a type
_MISSING = ("no such name",)
# The engine sets these attributes of `task` for each attempt or file. User code may change the rest.
_OF_ENGINE = frozenset(vars(TaskContext())) - {"params", "step"}
# Descriptions of a class, and caches that Python keeps in it.
_CLASS_NOTES = frozenset(
    [
        *("__annotations__", "__annotate_func__", "__annotations_cache__", "__orig_bases__", "_abc_impl"),
        *("__dataclass_fields__", "__dataclass_params__", "__parameters__", "__slotnames__"),
    ]
)
# Built-in bases of user classes, and how to read an instance without calling the user's methods.
_CONTENTS: dict[type, Any] = {
    OrderedDict: lambda value: list(OrderedDict.items(value)),
    dict: lambda value: list(dict.items(value)),
    **{
        base: lambda value, base=base: list(base.__iter__(value))
        for base in (list, tuple, set, frozenset, deque)
    },
    **{base: base.__repr__ for base in (str, bytes, int, float)},
}


class Unverifiable(Exception):
    """The reducer can reach something whose state or effects are unknown; the message names it."""


class State:
    """The state that some functions and classes can reach now.

    Args:
        limit_s: The digest may take this much processor time.

    Attributes:
        may_write_files: The reachable code names a function that could write a file.

    Raises:
        Unverifiable: there is no such digest.
    """

    def __init__(self, roots: Sequence[Any], limit_s: float = inf) -> None:
        self._roots = roots
        self._digest, names = _examine(roots, limit_s)
        self.may_write_files = not FILE_NAMES.isdisjoint(names)

    def is_unchanged(self) -> bool:
        """Whether the state is certainly as it was; also works in a forked copy."""
        try:
            return _examine(self._roots, inf)[0] == self._digest
        except Unverifiable:
            return False


def shared_digest(roots: Sequence[Any], limit_s: float) -> bytes:
    """Return a digest that processes with equal data have in common, or raise `Unverifiable`."""
    return _walked(_SharedWalk, roots, limit_s)[0]


def _examine(roots: Sequence[Any], limit_s: float) -> tuple[bytes, set[str]]:
    return _walked(_Walk, [*roots, random_states()], limit_s)


def _walked(kind: type[_Walk], roots: Sequence[Any], limit_s: float) -> tuple[bytes, set[str]]:
    if sys.stdout is not sys.__stdout__ or sys.stderr is not sys.__stderr__:
        raise Unverifiable("redirected standard streams")
    sink = _Sink(process_time() + limit_s)
    walk = kind(sink)
    try:
        walk.visit(roots)
    except Unverifiable:
        raise
    except Exception as error:  # each class refuses pickle in its own way; memory or stack may run out
        raise Unverifiable(f"data that cannot be compared ({type(error).__name__}: {error})") from None
    return sink.hash.digest(), walk.names


def random_states() -> dict[int, bytes]:
    """Return the states of the global random generators, which known libraries use behind the scenes.

    One that each task seeds anew has b"" until the task draws from it.
    """
    return {id(one): b"" if is_untouched(one) else state_of(one) for one in global_generators()}


class _Sink:
    """A file that only hashes."""

    def __init__(self, deadline_s: float) -> None:
        self.hash = xxh3_128()
        self.deadline_s = deadline_s

    def write(self, data: Any) -> None:
        """Take the next piece of the pickle."""
        if process_time() > self.deadline_s:
            raise Unverifiable("more data than can be compared in time")
        self.hash.update(data.raw() if isinstance(data, pickle.PickleBuffer) else data)


def _described() -> None:
    """Stand in the pickle where the constructor of an object would."""


class _Walk(pickle.Pickler):
    """Pickles a description of everything that is reachable.

    Attributes:
        names: It holds all names in the code that was seen, and those of the library functions that it uses.
    """

    def __init__(self, sink: _Sink, *, only_names: bool = False) -> None:
        super().__init__(sink, protocol=5)
        self._sink = sink
        self._only_names = only_names
        self.names: set[str] = set()
        self._modules: list[ModuleType] = []

    def visit(self, roots: Sequence[Any]) -> None:
        """Describe the roots, then each attribute that any code might take from a module it holds."""
        self.dump(roots)
        seen: set[tuple[ModuleType, str]] = set()
        while new := [
            (module, name)
            for module in self._modules
            for name in sorted(self.names.intersection(vars(module)))
            if (module, name) not in seen
        ]:
            seen.update(new)
            self.dump([(name, vars(module)[name]) for module, name in new])
        if self._modules and not DYNAMIC_NAMES.isdisjoint(self.names):
            raise Unverifiable(f"computed attributes of the module {self._modules[0].__name__}")

    def reducer_override(self, value: Any) -> Any:
        """Describe what is not plain data; as the object's state, so that it may refer to the object."""
        while issubclass(type(value), LikeBuiltIn):  # as `open` is on other machines than the client's
            value = value.__wrapped__
        description = NotImplemented if value is _described else self._describe(value)
        return description if description is NotImplemented else (_described, (), [description])

    def _describe(self, value: Any) -> Any:
        kind = type(value)
        if is_untouched(value):
            return "a generator with the seed of this task"
        if kind is FunctionType:
            return self._function(value)
        if issubclass(kind, type):
            return self._class(value)
        if issubclass(kind, ModuleType):
            return self._module(value)
        if kind is BuiltinFunctionType and isinstance(value.__self__, ModuleType | None):
            return self._library_name(value.__module__ or _owner_of_static(value), value.__name__)
        parts = self._cache(value) if kind is _CACHED_FUNCTION else _parts(value)
        if parts is not None:
            return parts
        return _library_object(value) if _is_known_class(kind) else _user_object(value)

    def _identity(self, value: Any) -> object:
        return id(value)

    def _cache(self, cached: Any) -> Any:
        """Each copy fills its own cache, so a miss is a change of state unless the function is pure."""
        misses = None
        if not self._only_names:
            inner = _Walk(_Sink(self._sink.deadline_s), only_names=True)
            inner.visit([cached.__wrapped__])
            if not IMPURE_NAMES.isdisjoint(inner.names):
                misses = cached.cache_info().misses
        # Remembering constants changes no result.
        return vars(cached), [one for one in held_by_cache(cached) if not _is_constant(one)], misses

    def _library_name(self, module: str, name: str) -> str:
        if name in REFUSED_NAMES or not is_known(module, name):
            raise Unverifiable(f"{module}.{name}")
        self.names.update((module.partition(".")[0], name))
        return f"{module}.{name}"

    def _class(self, kind: type) -> Any:
        if _is_known_class(kind) or kind.__flags__ & _IMMUTABLE_TYPE:
            return self._library_name(kind.__module__, kind.__name__)
        attributes = {name: value for name, value in vars(kind).items() if name not in _CLASS_NOTES}
        return self._identity(kind), type(kind), kind.__bases__, attributes

    def _module(self, module: ModuleType) -> Any:
        name = module.__name__
        if not is_known(name) or has_global_state(name):
            self._modules.append(module)
        self.names.add(name)
        return name, sys.modules.get("numpy.random") if name == "numpy" else None

    def _function(self, function: FunctionType) -> Any:
        # Not __module__, which decorators copy from the function that they wrap.
        home = function.__globals__.get("__name__", "")
        if is_known(home):
            return self._library_name(home, function.__code__.co_name), function.__closure__
        own = function.__closure__, function.__defaults__, function.__kwdefaults__, vars(function)
        return self._identity(function.__code__), own, list(self._named_by(function.__code__, function))

    def _named_by(self, code: CodeType, function: FunctionType) -> Iterator[Any]:
        """Yield the globals and modules that some code uses."""
        uses = uses_of(code)
        self.names.update(uses.names)
        if refused := sorted(
            REFUSED_NAMES.intersection(uses.names).difference(path[0] for path in uses.paths)
        ):
            raise Unverifiable(refused[0])
        if any(statement.level for statement in uses.imports):
            raise Unverifiable("a relative import inside a function")
        builtins = cast(Any, function).__builtins__
        for name, *attributes in (*uses.paths, *(path for path in uses.written if len(path) == 1)):
            value = function.__globals__.get(name, builtins.get(name, _MISSING))
            for attribute in attributes:
                if attribute in LOG_METHODS and _is_logger(value):
                    self.names.add("write")
                    value = self._identity(value)  # a copy exits before it emits a record
                if not isinstance(value, ModuleType):
                    break
                if "__getattr__" in vars(value) and attribute not in vars(value):
                    value = _lazy_attribute(value, attribute)
                else:
                    value = vars(value).get(attribute, _MISSING)
            yield value
        for name, *_ in uses.imports:
            if name not in sys.modules and not is_known(name):
                raise Unverifiable(f"the module {name}, which is not imported yet")
            yield sys.modules.get(name), sys.modules.get(name.partition(".")[0])


class _SharedWalk(_Walk):
    """Leaves out what every process has of its own: addresses, the task, variables and global generators."""

    def __init__(self, sink: _Sink) -> None:
        super().__init__(sink)
        self.fast = True  # no memo: whether equal strings are one object depends on how they were loaded
        self._seen: dict[int, tuple[int, Any]] = {}
        self._own = [task, os.environ, *global_generators()]

    def _describe(self, value: Any) -> Any:
        if id(value) in self._seen:
            return self._seen[id(value)][0]
        self._seen[id(value)] = len(self._seen), value  # holding it keeps its id unique
        return None if any(value is own for own in self._own) else super()._describe(value)

    def _identity(self, value: Any) -> object:
        return getattr(value, "co_qualname", None)

    def _cache(self, cached: Any) -> Any:
        """What a pure function remembers makes no difference, unlike a salt that was drawn on first use."""
        attributes, _, misses = super()._cache(cached)
        return attributes, list(held_by_cache(cached)) if misses else None

    def _module(self, module: ModuleType) -> Any:
        return module.__name__ if is_known(module.__name__) else super()._module(module)


def _is_logger(value: Any) -> bool:
    logging = sys.modules.get("logging")
    return logging is not None and (value is logging or type(value) in (logging.Logger, logging.RootLogger))


def _lazy_attribute(module: ModuleType, name: str) -> Any:
    if not is_known(module.__name__) and module.__name__ not in ("mapreduce", "ringreduce"):
        raise Unverifiable(f"{module.__name__}.{name}")
    return getattr(module, name, _MISSING)


def _owner_of_static(function: BuiltinFunctionType) -> str:
    """Return the module of a static method of a C type, such as `str.maketrans`."""
    return next((held.__module__ for held in gc.get_referents(function) if isinstance(held, type)), "")


def _is_written_in_c(kind: type) -> bool:
    return bool(kind.__flags__ & _IMMUTABLE_TYPE) or type(vars(kind).get("__new__")) is BuiltinFunctionType


def _is_known_class(kind: type) -> bool:
    module = kind.__module__
    if not is_known(module, kind.__name__):
        return False
    # Classes that a library makes on request, and many of C extensions, claim a module that lacks them.
    is_there = getattr(sys.modules.get(module), "__dict__", {}).get(kind.__name__) is kind
    return is_there or bool(kind.__flags__ & _IMMUTABLE_TYPE)


def _parts(value: Any) -> Any:
    """Describe objects of the interpreter and of the task, which pickle refuses or only names; else None."""
    kind = type(value)
    if value is task:  # a copy has guards in place of the rest
        return {name: item for name, item in vars(task).items() if name not in _OF_ENGINE}
    if value is sys.stdout or value is sys.stderr:
        return "a standard stream"
    if value is os.environ:
        return dict(value)
    if kind is MethodWrapperType or issubclass(kind, BuiltinFunctionType):
        return value.__name__, value.__self__
    if kind in (MemberDescriptorType, GetSetDescriptorType):
        return value.__name__, value.__objclass__
    if kind in (CellType, MappingProxyType, MethodType, property, staticmethod, classmethod):
        return gc.get_referents(value)
    return value.func if kind is functools.cached_property else None


def _is_constant(value: Any) -> bool:
    kind = type(value)
    if kind is type:
        return bool(value.__flags__ & _IMMUTABLE_TYPE)
    if kind is object:  # marks keyword arguments in a cache's keys
        return True
    return kind in PLAIN_KINDS or (kind in (tuple, frozenset) and all(map(_is_constant, value)))


def _library_object(value: Any) -> Any:
    kind = type(value)
    if hasattr(kind, "__next__") or hasattr(kind, "fileno"):
        raise Unverifiable(f"an iterator or a file ({kind.__name__})")
    if hasattr(kind, "__array_finalize__") and value.flags.writeable:
        owner = value
        while hasattr(owner, "base") and owner.base is not None:
            owner = owner.base
        if not isinstance(owner, bytes | bytearray) and not hasattr(owner, "base"):
            raise Unverifiable("a writable array in a file or in shared memory")
    if kind.__name__ in ("Pattern", "Struct"):  # immutable
        return getattr(value, "pattern", None), repr(value)
    if callable(value) and kind.__name__ in ("ufunc", "_ArrayFunctionDispatcher"):
        # np.frompyfunc makes a ufunc of the user's function.
        return value.__name__, [held for held in gc.get_referents(value) if callable(held)]
    attributes = getattr(value, "__dict__", None)  # first: some objects make it when asked
    reduced = value.__reduce_ex__(5)
    if isinstance(reduced, str):  # a global name
        return kind, reduced
    items = [list(part) for part in reduced[3:5] if part is not None]
    return reduced[:3], items, attributes


def _user_object(value: Any) -> Any:
    """Describe an object without its `__getstate__` or `__reduce__`, which may leave state out."""
    kind = type(value)
    if kind.__name__ == "cython_function_or_method" and is_known(value.__module__):
        return value.__module__, value.__qualname__
    parts: list[Any] = [kind]
    with suppress(AttributeError):
        parts.append(object.__getattribute__(value, "__dict__"))
    for base in kind.__mro__[:-1]:
        if base in _CONTENTS:
            parts.append(_CONTENTS[base](value))
        elif base not in (defaultdict, Generic) and _is_written_in_c(base):
            raise Unverifiable(f"an object of type {kind.__module__}.{kind.__qualname__}")
        for name, slot in vars(base).items():
            if type(slot) is MemberDescriptorType:
                with suppress(AttributeError):  # not set
                    parts.append((name, slot.__get__(value)))
    return parts
