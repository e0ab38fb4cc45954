"""A digest of everything that some functions can reach, and so of what they compute.

Theory
------
The walk begins at a value and follows what Python would follow when the value is called:

=====================  ====================================================================================
a function             its instructions and constants, defaults, closure and attributes. Of the user's own
                       also each global that it loads, and what it imports.
a class                of the user's own: its bases and all its attributes
a module               of the user's own: the attributes that the code names, or all if it passes the module
                       on; its top-level statements that act on other modules; its package's data files
installed code         its name, and the files of its distribution (`mapreduce.kept.packages`)
any other object       what pickle would store of it
=====================  ====================================================================================

File names and line numbers are left out, so moving a function changes nothing. Equal digests mean equal
behaviour; the opposite need not hold. What cannot be followed is a *doubt*, and its step is not reused.

Functions of `__main__` travel by value, so tasks see what this process sees. The user's other modules are
imported again by each task's process, from the files as they are then. Their fingerprint is therefore taken
in a new process, too (`mapreduce.kept.probing`).

Shell: imports modules, reads their files and the environment.
"""

from __future__ import annotations

import builtins
import copyreg
import marshal
import os
import sys
import types
from collections.abc import Collection, Iterable, Mapping
from dataclasses import fields, is_dataclass
from functools import cached_property, lru_cache
from hashlib import blake2b
from importlib import import_module
from importlib.util import find_spec, resolve_name
from pickle import PickleBuffer
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary

from xxhash import xxh3_128_digest

from mapreduce.context import task
from mapreduce.kept import packages
from mapreduce.kept.bytecode import Import, settings_of, uses_of
from mapreduce.kept.files import Watched
from mapreduce.loading.code import MAIN, OUR_PACKAGES, carried_module, is_installed

__all__ = ["Fingerprint", "fingerprint", "own_definitions"]

_PLAIN = frozenset({type(None), bool, int, float, complex, str, bytes})
_SEQUENCES = frozenset({tuple, list})
# With these a function finds any global of its module, or code that no walk can find.
_READ_ALL_GLOBALS = frozenset({"globals", "eval", "exec"})
_FIND_ANY_CODE = frozenset({"__import__", "import_module", "spec_from_file_location", "__subclasses__"})
_OF_CLASS_ONLY = frozenset(
    {"__dict__", "__weakref__", "__module__", "__firstlineno__", "__slotnames__", "_abc_impl"}
)
_DESCRIPTORS = (types.MemberDescriptorType, types.GetSetDescriptorType)
_STATELESS = ("lock", "RLock")
_is_installed = lru_cache(4096)(is_installed)


class Fingerprint(NamedTuple):
    """What a walk has found.

    Attributes:
        doubt: the first thing that it could not follow; "" if there is none.
        names: the names and strings that were asked for, as far as the code has them.
        needs_probe: it has met a module that tasks import again; then nothing else counts.
        absent: top-level modules that the code imports and this machine lacks.
    """

    digest: str = ""
    doubt: str = ""
    names: frozenset[str] = frozenset()
    needs_probe: bool = False
    absent: frozenset[str] = frozenset()


class _NeedsProbe(Exception):
    pass


def fingerprint(
    values: Mapping[str, Any], asked: Collection[str], watched: Watched, *, sees_tasks_view: bool
) -> Fingerprint:
    """Walk some values.

    Args:
        values: by what a message calls them.
        asked: names of attributes, strings and ringreduce's packages, of which the caller wants to know.
        watched: takes the files that were read.
        sees_tasks_view: this process has the modules as tasks have them, and may import more.
    """
    walk = _Walk(asked, watched, may_import=sees_tasks_view)
    try:
        for name, value in values.items():
            walk.add_named(name, value)
    except _NeedsProbe:
        return Fingerprint(needs_probe=True)
    except RecursionError:
        walk.doubt("it is nested too deeply")
    if not walk.names.isdisjoint(("environ", "getenv")):
        walk.add([(name, os.environ.get(name)) for name in sorted(walk.texts & os.environ.keys())])
    installed, absent = packages.digests(walk.installed)
    walk.add(installed)
    names = (walk.names | walk.texts).intersection(asked)
    return Fingerprint(walk.state.hexdigest(), next(iter(walk.doubts), ""), frozenset(names), False, absent)


def own_definitions(values: Iterable[Any]) -> list[Any]:
    """Return the user's classes and functions that some values reach, without importing anything."""
    walk = _Walk((), None, may_import=False)
    try:
        walk.add(list(values))
    except RecursionError:
        pass  # the fingerprint has the same limit, and reports it
    return walk.definitions


def _is_own(module: str | None) -> bool:
    """Whether a module is the user's. Code that `exec` has made belongs to no module, and counts as such."""
    top = (module or "").partition(".")[0]
    if top in OUR_PACKAGES or top in sys.stdlib_module_names:
        return False
    names = getattr(sys.modules.get(module or "") or sys.modules.get(top), "__dict__", None)
    if top == MAIN or names is None:
        return True
    place = names.get("__file__") or next(iter(names.get("__path__", ())), None)
    return not _is_installed(place) if isinstance(place, str) else module == top


def _by_name(value: Any) -> bool:
    """Whether a function or class is what its module has under its name."""
    found: Any = sys.modules.get(getattr(value, "__module__", None) or "")
    for part in getattr(value, "__qualname__", "?").split("."):
        found = getattr(found, "__dict__", {}).get(part)
    return found is value


class _Walk:
    """One walk. Without `watched` it only collects `definitions`."""

    def __init__(self, asked: Collection[str], watched: Watched | None, *, may_import: bool) -> None:
        self.state = blake2b(digest_size=20)
        self.doubts: list[str] = []
        self.names: set[str] = set()
        self.texts: set[str] = set()
        self.installed: set[str] = set()
        self.definitions: list[Any] = []
        self._wanted_texts = frozenset(asked).union(os.environ)
        self._watched = watched
        self._may_import = may_import
        self._seen: dict[int, tuple[int, Any]] = {}  # holds each object, so that its id stays its own
        self._entered: set[str] = set()
        self._where = ""

    def doubt(self, problem: str) -> None:
        self.doubts.append(f"{self._where}: {problem}")

    def _put(self, *plain: Any) -> None:
        self.state.update(marshal.dumps(plain, 2))  # later versions record which objects are shared

    def add_named(self, name: str, value: Any) -> None:
        outer, self._where = self._where, name
        self._put(name)
        self.add(value)
        self._where = outer

    def add(self, value: Any) -> None:
        kind = type(value)
        if kind in _PLAIN:
            self._add_all("", (value,))
        elif kind is tuple:
            self._add_all("tuple", value)
        elif id(value) in self._seen:
            self._put("again", self._seen[id(value)][0])
        else:
            self._seen[id(value)] = len(self._seen), value
            self._add_object(value, kind)

    def _add_all(self, tag: str, values: Collection[Any]) -> None:
        self._put(tag, len(values))
        if _PLAIN.issuperset(map(type, values)):
            if self._watched is not None:
                self.texts.update(self._wanted_texts.intersection(values))
                self._put(list(values))
            return
        for value in values:
            self.add(value)

    def _add_object(self, value: Any, kind: type) -> None:
        if kind in _SEQUENCES:
            self._add_all(kind.__name__, value)
        elif kind in (dict, types.MappingProxyType, WeakKeyDictionary):
            self._add_all("keys", list(value))
            self._add_all("values", list(value.values()))
        elif kind in (set, frozenset):
            self._add_all(kind.__name__, sorted(value, key=self._rank))
        elif kind in (bytearray, memoryview, PickleBuffer):
            view = memoryview(value)
            if self._watched is not None:
                self._put(
                    view.format, view.shape, xxh3_128_digest(view if view.c_contiguous else bytes(view))
                )
        elif kind is types.FunctionType:
            self._add_function(value)
        elif issubclass(kind, type):
            self._add_class(value)
        elif issubclass(kind, types.ModuleType):
            self._add_module(value)
        elif kind is types.CodeType:
            self._add_code(value, {})
        elif (parts := self._parts_of(value, kind)) is not None:
            self._add_all(kind.__name__, parts)
        else:
            self._add_pickled(value, kind)

    def _rank(self, member: Any) -> bytes:
        """Order the members of a set alike in every process."""
        if type(member) in _PLAIN:
            return marshal.dumps(member, 2)
        alone = _Walk((), self._watched, may_import=self._may_import)
        alone._seen, alone._entered = dict(self._seen), set(self._entered)
        alone.add(member)
        return alone.state.digest()

    def _parts_of(self, value: Any, kind: type) -> list[Any] | None:
        """Return what stands for an object that pickle refuses, or describes badly."""
        if value is task or value is os.environ:
            self.names.add("task" if value is task else "environ")
            return []
        if kind is types.MethodType:
            return [value.__func__, value.__self__]
        if kind in (staticmethod, classmethod):
            return [value.__func__]
        if kind is property:
            return [value.fget, value.fset, value.fdel]
        if kind is cached_property:
            return [value.func]
        if kind in _DESCRIPTORS:
            return [value.__name__]
        if kind.__module__ == "_thread" and kind.__name__ in _STATELESS:
            return []
        if any(value is stream for stream in (sys.stdout, sys.stderr, sys.__stdout__, sys.__stderr__)):
            return []
        if is_dataclass(kind) and kind.__module__.partition(".")[0] in OUR_PACKAGES:
            left_out = getattr(kind, "__not_fingerprinted__", ())
            names = [one.name for one in fields(kind) if one.compare and one.name not in left_out]
            return [kind, *(getattr(value, name) for name in names)]
        return None

    def _add_pickled(self, value: Any, kind: type) -> None:
        try:
            reducer = copyreg.dispatch_table.get(kind)
            reduced: Any = reducer(value) if reducer else value.__reduce_ex__(5)
            if not isinstance(reduced, str):
                reduced = [*reduced[:3], *(items and list(items) for items in reduced[3:5])]
        except Exception:  # whatever the object's own code raises
            self.doubt(f"a {kind.__qualname__} cannot be compared")
            self.add(kind)
            return
        module = getattr(value, "__module__", None) if isinstance(reduced, str) else None
        if isinstance(module, str) and not _is_own(module):
            self._add_installed(module, reduced)
            return
        self._add_all("pickled", (kind, reduced))
        # A name stands for a wrapper such as `lru_cache`; a `__getstate__` may leave out what matters.
        if isinstance(reduced, str) or _is_own(kind.__module__):
            self.add(dict(getattr(value, "__dict__", ())))

    def _add_installed(self, module: str, name: str = "") -> None:
        self._put("installed", module, name)
        self.installed.add(module.partition(".")[0])
        self.names.update((name, ".".join(module.split(".")[:2])))
        if name in _FIND_ANY_CODE:
            self.doubt(f"it finds code with {name}")

    # -- code ------------------------------------------------------------------------------------------

    def _add_function(self, function: types.FunctionType) -> None:
        module = function.__globals__.get("__name__")
        is_own = _is_own(module)
        if not is_own and _by_name(function) and not _is_own(function.__module__):
            self._add_installed(function.__module__, function.__qualname__)
            return
        if is_own:
            self.definitions.append(function)
            self._enter(module)
            self._add_code(function.__code__, function.__globals__)
        else:  # what a decorator or a factory has made
            self._add_installed(str(module))
            self._put(uses_of(function.__code__).digest)
        self._add_all("function", (function.__defaults__, function.__kwdefaults__, vars(function)))
        for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
            try:
                value = cell.cell_contents
            except ValueError:  # not yet assigned
                continue
            self.add_named(name, value)

    def _add_code(self, code: types.CodeType, namespace: Mapping[str, Any]) -> None:
        uses = uses_of(code)
        self._put(uses.digest)
        self.names |= uses.names
        self.texts |= uses.texts & self._wanted_texts
        for name in sorted(uses.names & _FIND_ANY_CODE):
            self.doubt(f"{code.co_name} finds code with {name}")
        for first, *attributes in uses.paths:
            if first in namespace:
                self._add_path(first, namespace[first], attributes)
            elif first in _READ_ALL_GLOBALS:
                self._add_namespace(namespace)
            elif not hasattr(builtins, first):
                self._put("undefined", first)
        for statement in uses.imports:
            self._add_import(statement, namespace.get("__package__"))

    def _add_path(self, name: str, value: Any, attributes: list[str]) -> None:
        """Add a global. Of one of the user's modules only the attribute that is taken counts."""
        for attribute in attributes:
            if value is sys and attribute == "modules":
                self.doubt("it finds code with sys.modules")
            if not isinstance(value, types.ModuleType) or not _is_own(value.__name__):
                break
            self._enter(value.__name__)
            if attribute.startswith("__") or attribute not in vars(value):
                break
            name, value = f"{name}.{attribute}", vars(value)[attribute]
        self.add_named(name, value)

    def _add_import(self, statement: Import, package: str | None) -> None:
        try:
            name = resolve_name("." * statement.level + statement.module, package)
            top = name.partition(".")[0]
            spec = None if top in sys.modules else find_spec(top)
            place = spec and (spec.origin or next(iter(spec.submodule_search_locations or ()), ""))
            is_own = _is_own(top) and (top in sys.modules or bool(place and not _is_installed(place)))
            if not is_own:  # also if it is missing
                self._add_installed(name)
                return
            self._require_tasks_view()
            module = import_module(name) if self._may_import else sys.modules[name]
            if self._may_import:
                __import__(name, fromlist=statement.names)  # they may be submodules
        except _NeedsProbe:
            raise
        except Exception as error:  # whatever the module raises
            self.doubt(f"{statement.module} cannot be imported here: {type(error).__name__}")
            return
        for attribute in statement.names:
            self._add_path(name, module, [attribute])
        if not statement.names:  # `import a.b` binds `a`, which may have been walked before it had `b`
            self._add_all("import", (sys.modules[top], module))

    def _add_class(self, kind: type) -> None:
        if not _is_own(kind.__module__) and (_by_name(kind) or not kind.__flags__ & 1 << 9):  # in C
            self._add_installed(kind.__module__, kind.__qualname__)
            return
        # Parts name the classes of their values, and tasks know a script by the name of its file.
        file = getattr(sys.modules.get(kind.__module__), "__file__", None)
        self._put("class", kind.__qualname__, kind.__module__, os.path.basename(file or ""))
        if _is_own(kind.__module__):
            self.definitions.append(kind)
            self._enter(kind.__module__)
        else:
            self._add_installed(kind.__module__)
        self._add_all("bases", (type(kind), *kind.__bases__))
        for name, value in list(vars(kind).items()):
            if name not in _OF_CLASS_ONLY:
                self.add_named(f"{kind.__name__}.{name}", value)

    # -- modules ---------------------------------------------------------------------------------------

    def _add_module(self, module: types.ModuleType) -> None:
        if _is_own(module.__name__):
            self._enter(module.__name__)
            self._add_namespace(vars(module))
        else:
            self._add_installed(module.__name__)

    def _add_namespace(self, namespace: Mapping[str, Any]) -> None:
        for name in sorted(namespace):
            if name == "__getattr__" or not name.startswith("__"):
                self.add_named(name, namespace[name])

    def _require_tasks_view(self) -> None:
        if self._watched is not None and not self._may_import:
            raise _NeedsProbe

    def _enter(self, name: str | None) -> None:
        """Add what importing one of the user's modules does, apart from setting its globals."""
        module = sys.modules.get(name or "")
        if module is None or name in self._entered or self._watched is None:
            return
        self._entered.add(module.__name__)
        if module in (sys.modules.get(MAIN), carried_module()):
            return
        self._require_tasks_view()
        self._enter(module.__name__.rpartition(".")[0])
        file = vars(module).get("__file__") or ""
        try:
            for directory in vars(module).get("__path__", ()):
                self._put([self._watched.identity(path) for path in packages.data_files(directory)])
            identity = self._watched.identity(file) if file else ""
            settings = settings_of(file) if file.endswith(".py") else []
        except (OSError, SyntaxError, ValueError) as error:
            self.doubt(f"the files of {name} cannot be read: {type(error).__name__}")
            return
        if not file.endswith(".py"):  # compiled
            self._put(identity)
        for first, code in settings:
            acted_on = vars(module).get(first)
            if isinstance(acted_on, types.ModuleType) or callable(acted_on) or acted_on is os.environ:
                self._add_code(code, vars(module))
