"""Digests of values: equal in every process for equal content, and kept apart by the names that lead to them.

The walk is that of `mapreduce.packing.user_code.state.reach`. Code counts by its instructions, without file
names and line numbers, and without docstrings and annotations unless it may read some. Any other object
counts by what pickle would store of it, less what is no content: addresses, ids and padding. Equal digests
mean equal content; the opposite need not hold.

Shell: runs the `__reduce__` of objects, and looks at the modules of this process.
"""

from __future__ import annotations

import copyreg
import gc
import marshal
import os
import re
import sys
import types
from collections import ChainMap, defaultdict
from collections.abc import Collection, MutableMapping
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import fields, is_dataclass
from functools import cached_property
from itertools import chain, count, repeat
from pickle import PickleBuffer
from threading import local
from typing import Any, ForwardRef
from weakref import WeakKeyDictionary

from xxhash import xxh3_128

from mapreduce.context import task
from mapreduce.packing.user_code.state.bytecode import uses_of
from mapreduce.packing.user_code.state.definitions import is_own, module_of, under_its_name
from mapreduce.packing.user_code.state.generators import is_shared
from mapreduce.packing.user_code.state.heap import PLAIN
from mapreduce.packing.user_code.state.reach import Walk, may_read_descriptions
from mapreduce.packing.user_code.whose_code import OUR_PACKAGES
from mapreduce.records.values.count_pickles import count_arguments
from mapreduce.system.annotations import (
    annotations_of,
    is_alias,
    is_type_parameter,
    lazy_parts,
)

_DESCRIPTORS = (types.MemberDescriptorType, types.GetSetDescriptorType)
_STATELESS = ("lock", "RLock")
_FEW = 100  # more objects of one class are digested as a table
_ADDRESS = re.compile(r" at 0x\w+")
_ID_IN_REFERENCE = re.compile(r":\d{6,}")


def digest_of(value: Any, doubts: list[str] | None = None) -> str:
    """Return a digest of a value, in which importable functions, classes and modules count by their names.

    `doubts` gets what it leaves out.
    """
    walk = _Shallow({})
    walk.found.doubts = [] if doubts is None else doubts
    return walk.of(value)


class Digests(Walk):
    """A walk that digests what it meets."""

    def __init__(self) -> None:
        super().__init__()
        self._states: defaultdict[str, Any] = defaultdict(xxh3_128)
        self._counts: defaultdict[str, int] = defaultdict(int)
        self._met: MutableMapping[int, tuple[str, int, Any]] = {}  # holds each, so that its id stays its own

    def by_name(self) -> dict[str, str]:
        """Return the digest of what each name has led to, in the order in which they were met."""
        digests = {name: state.hexdigest() for name, state in self._states.items()}
        if may_read_descriptions(self.found.names | self.found.libraries, self.found.libraries):
            texts = [one.__doc__ for one in (*self.found.functions, *self.found.classes)]
            digests["a docstring"] = xxh3_128(ascii(texts).encode()).hexdigest()
            hints = _ADDRESS.sub("", ascii([annotations_of(one) for one in self.found.functions]))
            digests["an annotation"] = xxh3_128(hints.encode()).hexdigest()
        return digests

    def put(self, *plain: Any) -> None:
        """Digest plain values."""
        self._states[self._where].update(marshal.dumps(plain, 2))  # later versions note what is shared

    def plain(self, values: Collection[Any]) -> None:
        """Take note of plain values that have been digested."""

    def visit(self, value: Any) -> None:
        """Digest a value, or where it was met before."""
        if type(value) in PLAIN:
            self.put(value)
            self.plain((value,))
        elif type(value) is tuple:  # whether equal ones are shared is chance
            self._all("tuple", value)
        elif id(value) in self._met:
            self.put("again", *self._met[id(value)][:2])
        else:
            self._counts[self._where] += 1
            self._met[id(value)] = self._where, self._counts[self._where], value
            self.examine(value)

    def wanted_of(self, module: types.ModuleType) -> Collection[str]:
        """Return all attributes: a library that is given the module may take any."""
        return vars(module).keys()

    def attributes(self, kind: type) -> dict[str, Any]:
        """Return the attributes of a class that are content."""
        found = super().attributes(kind)
        if type(kind) is type and isinstance(found.get("__doc__"), str | None):  # a metaclass may read it
            found.pop("__doc__", None)
        if "__pydantic_core_schema__" in found:
            found["__pydantic_core_schema__"] = _without_ids(found["__pydantic_core_schema__"])
        # Parts name the classes of their values, and tasks know a script by the name of its file.
        file = getattr(sys.modules.get(module_of(kind)), "__file__", None)
        return found | {"__module__": (module_of(kind), os.path.basename(file or ""))}

    def _all(self, tag: str, values: Collection[Any]) -> None:
        self.put(tag, len(values))
        kinds = set(map(type, values))
        if kinds <= PLAIN:
            self.put(list(values))
            self.plain(values)
        elif kinds <= {tuple, list, dict} and (inner := _plain_members(values, kinds)) is not None:
            self.put(list(values))
            self.plain(inner)
        elif len(values) > _FEW and len(kinds) == 1 and self._are_new_records(values, *kinds):
            first = self._counts[self._where] + 1
            self._met.update(
                zip(map(id, values), zip(repeat(self._where), count(first), values), strict=False)
            )
            self._counts[self._where] += len(values)
            self.follow(*kinds)
            self._all("states", list(map(object.__getstate__, values)))
        else:
            self.follow(*values)

    def _are_new_records(self, values: Collection[Any], kind: type) -> bool:
        """Whether these objects of one class are all new, and consist of their attributes."""
        is_plain = all(is_own(module_of(base)) for base in kind.__mro__[:-1]) and kind is not object
        ids = set(map(id, values))
        return is_plain and len(ids) == len(values) and not any(map(self._met.__contains__, ids))

    def data(self, value: Any) -> None:
        """Digest what is neither code nor a module."""
        kind = type(value)
        if kind is list:
            self._all("list", value)
        elif kind in (dict, types.MappingProxyType, WeakKeyDictionary):
            self._all("keys", list(value))
            self._all("values", list(value.values()))
        elif kind in (set, frozenset):
            self._all(kind.__name__, sorted(value, key=self._rank))
        elif kind in (bytearray, memoryview, PickleBuffer):
            view = memoryview(value)
            self.put(view.format, view.shape, xxh3_128(view if view.c_contiguous else bytes(view)).digest())
        elif (parts := self._parts_of(value, kind)) is not None:
            self._all(kind.__name__, parts)
        else:
            self._pickled(value, kind)

    def _rank(self, member: Any) -> bytes:
        """Order the members of a set alike in every process."""
        if type(member) in PLAIN:
            return marshal.dumps(member, 2)
        return _Shallow(self._met).of(member).encode()

    def _parts_of(self, value: Any, kind: type) -> list[Any] | None:
        """Return what stands for an object that pickle refuses, or describes badly."""
        if value is task:
            self.found.names.add("task")
            return []
        if value is os.environ:
            return []
        if kind is types.MethodType:
            return [value.__func__, value.__self__]
        if kind in (staticmethod, classmethod):
            return [value.__func__]
        if kind is property:
            return [value.fget, value.fset, value.fdel]
        if kind is cached_property:
            return [value.func]
        if kind is count:
            return list(count_arguments(value))
        if is_alias(kind) or is_type_parameter(kind):
            return [value.__name__, getattr(value, "__type_params__", ()), lazy_parts(value)]
        if sys.version_info >= (3, 14) and kind is ForwardRef:  # without its scope
            return [value.__forward_arg__, value.__forward_module__, value.__extra_names__]
        if kind is ContextVar:
            with suppress(LookupError):
                return [value.get()]
            return []
        if kind is local:
            return [vars(value)]
        if kind in _DESCRIPTORS:
            return [value.__name__]
        if is_shared(value) or (module_of(kind) == "_thread" and kind.__name__ in _STATELESS):
            return []
        if any(value is stream for stream in (sys.stdout, sys.stderr, sys.__stdout__, sys.__stderr__)):
            return []
        library = module_of(kind).partition(".")[0]
        if library in OUR_PACKAGES and is_dataclass(kind):
            left_out = getattr(kind, "__not_fingerprinted__", ())
            names = [one.name for one in fields(kind) if one.compare and one.name not in left_out]
            return [kind, *(getattr(value, name) for name in names)]
        return _content_of(value, library)

    def _pickled(self, value: Any, kind: type) -> None:
        try:
            reducer = copyreg.dispatch_table.get(kind)
            reduced: Any = reducer(value) if reducer else value.__reduce_ex__(5)
            if not isinstance(reduced, str):
                reduced = [*reduced[:3], *(items and list(items) for items in reduced[3:5])]
        except Exception:  # whatever the object's own code raises
            self.doubt(f"a {kind.__qualname__} cannot be compared")
            self.follow(kind)
            return
        if isinstance(reduced, str):  # a compiled function, or a wrapper such as `lru_cache`
            module = module_of(value)
            if module and not is_own(module):
                self.library(module, reduced)
                return
            self.enter(module)
            self._all("named", (reduced, dict(getattr(value, "__dict__", ()))))
            return
        # A `__getstate__` of the user's may leave out what matters.
        own = dict(getattr(value, "__dict__", ())) if is_own(module_of(kind)) else None
        if module_of(kind).startswith("pydantic"):
            reduced = _without_ids(reduced)
        for state in (own, *reduced[2:3]):
            if type(state) is dict and "_stop_words_id" in state:  # scikit-learn's vectorizers
                content = {name: item for name, item in state.items() if name != "_stop_words_id"}
                own, reduced = (content, reduced) if state is own else (own, [*reduced[:2], content])
        self._all("pickled", (kind, *reduced, own))


def _plain_members(containers: Collection[Any], kinds: set[type]) -> list[Any] | None:
    """Return what some containers hold if it is all plain, and no list or dict is there twice; else None."""
    if kinds != {tuple} and len(set(map(id, containers))) < len(containers):
        return None
    members = gc.get_referents(*containers)
    return members if PLAIN.issuperset(map(type, members)) else None


def _content_of(value: Any, library: str) -> list[Any] | None:
    """Return the content of an object whose pickle holds more than that, or that has none; else None."""
    kind = type(value)
    if library == "numpy" and kind.__name__ in ("ndarray", "recarray") and value.dtype.names:
        return [value.dtype, *(value[name].copy() for name in value.dtype.names)]  # without the padding
    if library == "torch" and kind.__name__ in ("Tensor", "Parameter") and _is_dense(value):
        data = value.detach().cpu().resolve_conj().resolve_neg().contiguous().view(-1)
        notes = map(str, (value.dtype, value.device, value.requires_grad, tuple(value.shape)))
        return [*notes, vars(value), data.view(sys.modules["torch"].uint8).numpy()]  # without its address
    if library == "numba" and hasattr(getattr(value, "_dispatcher", value), "py_func"):
        function = getattr(value, "_dispatcher", value)
        is_fixed = getattr(value, "_frozen", False) or not getattr(function, "_can_compile", True)
        signatures = (getattr(value, "types", None) or getattr(value, "signatures", ())) if is_fixed else ()
        options = sorted(map(repr, chain(function.targetoptions.items(), function.locals.items())))
        types_taken = list(map(str, signatures))
        return [kind, function.py_func, options, types_taken, getattr(value, "signature", None)]
    if library == "pydantic" and kind.__name__ == "Decorator":
        return [getattr(value, one.name) for one in fields(value) if one.name != "cls_ref"]
    if library == "sklearn" and kind.__name__ == "CallbackContext":  # a random id and the time of a fit
        return [value.task_name, value.task_id]
    if library == "msgspec" and kind.__name__ in ("StructConfig", "Factory"):
        return [(name, getattr(value, name)) for name in dir(value) if not name.startswith("_")]
    return None


def _is_dense(tensor: Any) -> bool:
    is_special = tensor.is_quantized or tensor.is_meta or tensor.is_nested
    return str(tensor.layout) == "torch.strided" and not is_special


def _without_ids(schema: Any) -> Any:
    """Return a copy of a schema of pydantic's, whose references hold the `id` of their class."""
    if type(schema) in (list, tuple):
        return type(schema)(map(_without_ids, schema))
    if type(schema) is not dict:
        return schema
    return {
        key: _ID_IN_REFERENCE.sub("", item)
        if key in ("ref", "schema_ref") and "type" in schema and type(item) is str
        else _without_ids(item)
        for key, item in schema.items()
    }


class _Shallow(Digests):
    """Stops at the names of code, and at what an outer walk has met."""

    def __init__(self, met: MutableMapping[int, tuple[str, int, Any]]) -> None:
        super().__init__()
        self._met = ChainMap({}, met) if met else {}

    def of(self, value: Any) -> str:
        self.run([("", value)])
        return xxh3_128(ascii(self.by_name()).encode()).hexdigest()

    def function(self, function: types.FunctionType) -> None:
        self.put(function.__globals__.get("__name__"), function.__code__.co_qualname)
        self.put(uses_of(function.__code__).digest if is_own(function.__globals__.get("__name__")) else None)
        if "<" in function.__code__.co_qualname or under_its_name(function) is not function:
            self.put(function.__code__.co_firstlineno)
            self.held_by(function)

    def kind(self, kind: type) -> None:
        self.put(module_of(kind), kind.__qualname__)

    def module(self, module: types.ModuleType) -> None:
        self.put(module.__name__)
