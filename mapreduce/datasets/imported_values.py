"""Tells whether a computed global still has the value that importing its module gives it.

The source cannot tell, so a new process imports the module and returns a digest of the value. That happens
once for each global and version of the module's file. If this process has another value, a second import
decides why:

=========================  ==========================================================================
the two imports agree      the program has changed the value
they differ                it depends on the process, as a random number does. Workers keep their own
                           until the program changes it further, and the user is warned.
=========================  ==========================================================================

The answer of the new process is JSON, never a pickle: user code has run there.

Shell: starts a process, and imports user code in it.
"""

from __future__ import annotations

import copyreg
import json
import os
import pickle
import subprocess
import sys
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from functools import reduce
from importlib import import_module
from types import FunctionType, ModuleType, SimpleNamespace
from typing import Any

from xxhash import xxh3_128

from mapreduce.loading.code import executing_user_code
from mapreduce.tasks.secret_settings import without_secrets
from mapreduce.tasks.starting.process import PACKAGE_ROOT

__all__ = ["changed_since_import"]

Place = tuple[str, str]
"""A module, and a name in it such as `RATE` or `Config.rate`."""

IMPORT_LIMIT_S = 120.0
_BOOT = f"import sys; sys.path.append({PACKAGE_ROOT!r}); from {__name__} import main; main()"
_PLAIN = frozenset({type(None), bool, int, float, bytes, tuple, list, dict})

_imported: dict[tuple[Place, int], str] = {}  # digests, by place and the time of the module's file


def changed_since_import(values: Mapping[Place, Any], warn: Callable[[Place, str], None]) -> list[Place]:
    """Return the places whose values here are not those that an import gives."""
    here = {place: _digest(value) for place, value in values.items()}
    keys = {place: (place, _version(place[0])) for place in values}
    new = [place for place in values if keys[place] not in _imported]
    first = _after_import(new)
    second = _after_import([place for place in first if first[place] != here[place]])
    for place in new:
        digest = first.get(place)
        if digest is None:
            warn(place, "cannot be compared with its value after an import, so workers may have another")
        elif second.get(place, digest) != digest:
            warn(place, "gets another value at each import, so each worker has its own")
            digest = None
        _imported[keys[place]] = digest or here[place]
    return [place for place in values if here[place] != _imported[keys[place]]]


def _version(module: str) -> int:
    with suppress(OSError):
        return os.stat(sys.modules[module].__file__ or "").st_mtime_ns
    return 0


def _after_import(places: Collection[Place]) -> dict[Place, str]:
    """Return the digests in a new process; none if the import fails there."""
    if not places:
        return {}
    try:
        done = subprocess.run(
            [sys.executable, "-P", "-c", _BOOT],
            input=json.dumps([list(map(str, sys.path)), list(places)]).encode(),
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            env=without_secrets(os.environ),
            timeout=IMPORT_LIMIT_S,
            check=False,
        )
        return dict(zip(places, json.loads(done.stdout), strict=True))
    except (OSError, ValueError, subprocess.TimeoutExpired):
        return {}


def main() -> None:
    """Be the new process."""
    sys.path[:], places = json.load(sys.stdin)
    with open(os.dup(1), "w", encoding="ascii") as answer:
        os.dup2(2, 1)  # for what the modules print
        with executing_user_code("a module"):  # so that it starts no job
            modules = {module: import_module(module) for module, _ in places}
        json.dump([_digest(_value(modules[module], name)) for module, name in places], answer)
    os._exit(0)  # without waiting for threads that the modules have started


def _value(module: Any, name: str) -> Any:
    return reduce(lambda holder, part: getattr(holder, part, NotImplemented), name.split("."), module)


def _digest(value: Any) -> str:
    state = xxh3_128()
    try:
        _Describer(SimpleNamespace(write=lambda data: state.update(_flat(data))), protocol=5).dump(value)
    except Exception:  # whatever a user's class raises; only a change of type is noticed then
        return type(value).__qualname__
    return state.hexdigest()


def _flat(data: Any) -> Any:
    return data.raw() if isinstance(data, pickle.PickleBuffer) else data


class _Describer(pickle.Pickler):
    """Writes equal values alike in every process, also those that hold a lock or a lambda."""

    def persistent_id(self, value: Any) -> Any:
        if type(value) in _PLAIN:
            return None
        if type(value) is str:  # a copy, since pickle notes which strings are shared
            return value.encode(errors="surrogatepass")
        if type(value) in (set, frozenset):
            is_text = all(type(member) in (str, int) for member in value)
            return sorted(map(repr if is_text else _digest, value))
        if isinstance(value, ModuleType):
            return value.__name__
        if isinstance(value, FunctionType) and "<" in value.__qualname__:
            cells = [cell.cell_contents for cell in value.__closure__ or ()]
            return value.__module__, value.__code__.co_firstlineno, value.__defaults__, cells
        if isinstance(value, FunctionType | type):
            return value.__module__, value.__qualname__
        return None

    def reducer_override(self, value: Any) -> Any:
        try:
            reducer = copyreg.dispatch_table.get(type(value))
            reduced = reducer(value) if reducer else value.__reduce_ex__(5)
        except Exception:  # whatever the object's own code raises
            reduced = type(value).__qualname__
        return (str, (reduced,)) if isinstance(reduced, str) else reduced
