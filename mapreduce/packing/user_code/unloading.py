"""Removes the user's modules from a warm worker, so that its next job imports them again (G12).

Such a module may have cached a file that the script has rewritten since. Where it lies does not matter
(`mapreduce.packing.user_code.whose_code`). Libraries stay, and so do compiled modules, which cannot be loaded
twice.

A module that stays may refer to a removed one: an installed plugin to the editable package that it extends,
or a compiled module to its package. Old and new classes would then meet. Or the removed one has wrapped a
library's function, and would wrap it again. In both cases the job needs a new process.

Shell: changes `sys.modules`.
"""

from __future__ import annotations

import os
import sys
import typing
from collections.abc import Iterator
from functools import cache
from importlib.machinery import EXTENSION_SUFFIXES
from types import FunctionType, ModuleType

from mapreduce.packing.user_code import class_table
from mapreduce.packing.user_code.code import KEPT_NAMES, MAIN, carried_module
from mapreduce.packing.user_code.environment import packages_in_use
from mapreduce.packing.user_code.state.definitions import module_of
from mapreduce.packing.user_code.whose_code import OUR_PACKAGES, is_users_module, names_of, source_file

_SCRIPTS = (MAIN, "__mp_main__")
_WRAPPERS = (staticmethod, classmethod, type(cache(bool)))


def is_reimported(module: str) -> bool:
    """Whether each job imports a module again, which this process has imported."""
    if module.partition(".")[0] in KEPT_NAMES or not is_users_module(module):
        return False
    file = source_file(module) or ""
    is_sent_package = any(file.startswith(os.path.join(folder, "")) for folder in packages_in_use)
    return not is_sent_package and not file.endswith(tuple(EXTENSION_SUFFIXES))


class Unloader:
    """The modules of one worker. Make it before the first job is loaded.

    Attributes:
        is_entangled: A module that stays refers to one that was removed.
    """

    def __init__(self) -> None:
        self.is_entangled = False
        self._staying = {*sys.modules, *_SCRIPTS}
        self._removed: set[str] = set()

    def unload(self) -> bool:
        """Remove the user's modules that jobs have imported; return whether there were any."""
        script = carried_module()
        new = {name for name in sys.modules.keys() - self._staying if sys.modules.get(name) is not script}
        own = set(filter(is_reimported, new))
        self._staying |= new - own
        if not own:
            return False
        # A second import patches what the first one has patched, so old libraries are searched only once.
        searched = new - own if own <= self._removed else self._staying.difference(_SCRIPTS)
        self._removed |= own
        libraries = [name for name in searched if name.partition(".")[0] not in OUR_PACKAGES]
        self.is_entangled |= any(not own.isdisjoint(_referred_to_by(name)) for name in libraries)
        for name in own:
            sys.modules.pop(name, None)
        _forget_subclasses(own)
        # A cached `Optional[Model]` would keep the module of `Model` in memory, with all that it has loaded.
        for clear_cache in getattr(typing, "_cleanups", ()):
            clear_cache()
        return True


def _referred_to_by(module: str) -> Iterator[str]:
    """Yield a module's package, and the homes of its globals and of its classes' methods."""
    yield module.rpartition(".")[0]
    for value in list(names_of(module).values()):
        if type(value) is ModuleType:
            yield vars(value).get("__name__", "")
        elif issubclass(type(value), type):
            yield (home := module_of(value))
            for member in list(vars(value).values()) if home == module else ():
                yield from _homes_of(member)
        else:
            yield from _homes_of(value)


def _homes_of(value: object) -> tuple[str, ...]:
    """Return the module that a value claims. After `functools.wraps`, a function's code is in another one."""
    if issubclass(type(value), _WRAPPERS):
        value = getattr(value, "__wrapped__", None)
    if type(value) is FunctionType:
        return module_of(value), str(value.__globals__.get("__name__"))
    return (module_of(type(value)),)


def _forget_subclasses(modules: set[str]) -> None:
    """A class of the script is reused with its old bases, so it must be made anew if those are."""
    for class_id, kind in class_table.classes().items():
        if any(base.__module__ in modules for base in (*kind.__mro__, *type.mro(type(kind)))):
            class_table.forget(class_id)
