"""Finds state that a standard pool's workers have, and those on a ring would lack.

A forked worker has all that the script had set when the pool was made. A spawned one runs the script's top
level again. A worker on a ring gets what the call's code leads to, as it is at the call.

Shell: looks at the modules and variables of this process.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable, Iterator, Mapping
from types import FunctionType, ModuleType

from mapreduce.extensions.calls.objects.object_kinds import kind_of
from mapreduce.extensions.stand_in.fork_marks import ForkMarks
from mapreduce.packing.user_code.state.bytecode import uses_of
from mapreduce.packing.user_code.state.reach import GlobalName, Reach, reach
from mapreduce.packing.user_code.state.script_code import script_scopes
from mapreduce.packing.user_code.whose_code import OUR_PACKAGES, is_users_module, names_of
from mapreduce.system.machine_variables import Exempt, is_exempt

_OF_THE_MACHINE = ("HOME", "PATH", "LD_LIBRARY_PATH", "PYTHONPATH", "TMPDIR", "CUDA_VISIBLE_DEVICES")


class SetByCalls:
    """The globals that a pool's calls set. Standard workers keep them; ours lose them with a new function."""

    def __init__(self, initializer: object) -> None:
        self._initializer = initializer
        self._earlier = Reach()

    def add(self, found: Reach) -> None:
        """Note the pool's present program."""
        self._earlier.functions = found.functions
        self._earlier.written = found.written

    def missed_by(self, found: Reach) -> list[str]:
        """Return those that a program's new functions read, and neither they nor the initializer set."""
        if not self._earlier.written:
            return []
        new = reach(function for function in found.functions if function not in self._earlier.functions)
        lost = self._earlier.written - new.written - reach([self._initializer]).written
        places = (place for place in _named_globals(new) if place in lost)
        return [name for module, name in places if _is_state(names_of(module).get(name))]


def _is_state(value: object) -> bool:
    """What calls do to a shared object lasts, and `os.remove(…)` only looks like a change."""
    cls: type = type(value)
    return kind_of(cls) is None and cls is not ModuleType


def changed_since_fork(found: Reach, marks: ForkMarks) -> Iterator[str]:
    """Yield the globals that the code names, and that forked workers have with an older value."""
    return (name for module, name in _named_globals(found) if marks.has_changed(module, name))


def _named_globals(found: Reach) -> list[GlobalName]:
    places = [(module, path.partition(".")[0]) for module, path in found.places]
    for function in found.functions:
        module = str(function.__globals__.get("__name__"))
        places += ((module, path[0]) for path in uses_of(function.__code__).paths)
    return places


def set_within_package(entries: Iterable[object]) -> Iterator[str]:
    """Yield the globals through which an installed package may hand data to its forked workers.

    Such a global is read by one of the `entries` or its helpers, and only other code of the module sets it.
    """
    in_workers = [entry for entry in entries if isinstance(entry, FunctionType) and _is_installed(entry)]
    for function in in_workers:  # it grows
        names = uses_of(function.__code__).names
        helpers = (one for one in _functions_beside(function) if one.__name__ in names)
        in_workers += [helper for helper in helpers if helper not in in_workers]
    set_in_workers = {name for function in in_workers for name in _set_by(function)}
    for function in {function.__module__: function for function in in_workers}.values():
        neighbours = _functions_beside(function)
        read = {path[0] for one in neighbours if one in in_workers for path in uses_of(one.__code__).paths}
        set_elsewhere = {name for neighbour in neighbours for name in _set_by(neighbour)} - set_in_workers
        for name in sorted(read & set_elsewhere):
            if function.__globals__.get(name) is not None:
                yield f"{function.__module__}.{name}"


def variables_to_send(values: Iterable[object], at_start: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that the script has set and that the code names. Others may be secrets."""
    changed = {name: value for name, value in os.environ.items() if at_start.get(name) != value}
    if not changed:
        return {}
    named = reach(filter(callable, values)).texts.difference(_OF_THE_MACHINE)
    return {name: value for name, value in changed.items() if name in named}


def new_variables(at_start: Mapping[str, str]) -> set[str]:
    """Return the names that the script has added, except those that describe a machine."""
    return {
        name for name in os.environ if name not in at_start and not is_exempt(name, Exempt.LIBRARY_WARNING)
    }


def named_by_script(variables: Iterable[str]) -> set[str]:
    """Return those of some new variables that the user's own code has set or loaded, unlike a library."""
    uses = [uses_of(scope.code) for scope in script_scopes(Reach())]
    if any("load_dotenv" in one.names for one in uses):
        return set(variables)
    return {name for name in variables if any(name in one.texts for one in uses)}


def _is_installed(function: FunctionType) -> bool:
    module = str(function.__globals__.get("__name__"))
    package = module.partition(".")[0]
    return not (package in sys.stdlib_module_names or package in OUR_PACKAGES or is_users_module(module))


def _functions_beside(function: FunctionType) -> list[FunctionType]:
    """Return the functions and methods of its module."""
    namespace = function.__globals__
    values = list(namespace.values())
    values += [member for kind in values if issubclass(type(kind), type) for member in vars(kind).values()]
    values += [value.__func__ for value in values if type(value) in (classmethod, staticmethod)]
    values += [vars(value).get("__wrapped__") for value in values if type(value) is FunctionType]
    return [value for value in values if type(value) is FunctionType and value.__globals__ is namespace]


def _set_by(function: FunctionType) -> set[str]:
    """Return the globals that it assigns or fills. `os.remove(…)` only looks like such a change."""
    written = {path[0] for path in uses_of(function.__code__).written}
    return {name for name in written if not isinstance(function.__globals__.get(name), ModuleType)}
