"""Send a job's class to the processes that run its tasks.

A class in an importable module is sent by name.  For a class in the running script, the script's source is
sent and executed as a module.  Code under the `__main__` guard does not run again, so the plain data that it
has set in the class and the module (`Count.WORDS = 5`) is sent too.

Shell: reads and executes the job's file.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property, reduce
from types import ModuleType
from typing import Any, ClassVar

from mapreduce.extensions.mrjobs import provide
from mapreduce.packing.user_code.code import MAIN, module_name
from mapreduce.packing.user_code.made_modules import spec_without_file
from mapreduce.records.inputs.local_files import absolute

_ATOMS = (bool, bytes, float, int, str, type(None))
_COLLECTIONS = (dict, frozenset, list, set, tuple)
# A longer collection was probably read from a file at the top of the script, and is read again.
MAX_ITEMS = 1000


class ScriptLoaded(BaseException):
    """A task is loading a script without a `__main__` guard, and the script is about to start its job."""


@dataclass(frozen=True)
class JobClass:
    """A subclass of MRJob.

    Attributes:
        remote: The tasks run on other machines.
    """

    value: Any
    remote: bool = False

    def __reduce__(self) -> tuple[Any, ...]:
        path = getattr(sys.modules.get(self.value.__module__), "__file__", None)
        name = self.value.__qualname__
        if self.value.__module__ != MAIN or not path or not os.path.isfile(path) or "<locals>" in name:
            return JobClass, (self.value,)
        data = plain_data(vars(sys.modules[MAIN])), plain_data(vars(self.value))
        with open(path, "rb") as file:
            # A script may open files as it loads.  On a peer they exist only in a task's directory.
            return Script if self.remote else _load_now, (file.read(), absolute(path), name, *data)


@dataclass
class Script:
    """A `JobClass` whose script is executed when the class is first used."""

    source: bytes
    path: str
    name: str
    in_module: Mapping[str, Any]
    in_class: Mapping[str, Any]

    is_loading: ClassVar[bool] = False

    @cached_property
    def value(self) -> Any:
        """The class."""
        module = sys.modules[module_name(self.path)] = ModuleType(module_name(self.path))
        module.__file__ = self.path if os.path.exists(self.path) else os.path.basename(self.path)
        module.__spec__ = spec_without_file(module.__name__)
        Script.is_loading = True
        try:
            with suppress(ScriptLoaded):
                exec(compile(self.source, self.path, "exec", dont_inherit=True), vars(module))
        finally:
            Script.is_loading = False
        found = reduce(getattr, self.name.split("."), module)
        vars(module).update(self.in_module)
        for attribute, value in self.in_class.items():
            setattr(found, attribute, value)
        return found


def _load_now(*fields: Any) -> JobClass:
    return JobClass(Script(*fields).value)


def plain_data(names: Mapping[str, Any]) -> dict[str, Any]:
    """Return the entries whose values are numbers, strings, or short collections of them."""

    def is_plain(value: Any) -> bool:
        if type(value) in _COLLECTIONS:
            items = value.values() if type(value) is dict else value
            return len(value) <= MAX_ITEMS and all(type(item) in _ATOMS for item in (*value, *items))
        return type(value) in _ATOMS

    return {name: value for name, value in names.items() if not name.startswith("__") and is_plain(value)}


# Unpickling a job imports this module first, and what follows in the pickle imports `mrjob`.
provide()
