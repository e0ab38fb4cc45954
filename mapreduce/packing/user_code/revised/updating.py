"""Opens a pool's next program in a worker that has run the initializer.

Theory
------
Every program is complete, since any new worker must be able to load it. A worker that has run the initializer
keeps its modules and classes, and opens the next program into them. The pickle assigns every variable again,
so each assignment is decided by the two revisions (`mapreduce.packing.user_code.revised.revisions`):

========================================================  =================================================
the variable                                              the worker
========================================================  =================================================
was assigned by the initializer                           keeps its own
has the version that the worker has loaded                keeps its own, with all that has happened to it
has another, and the initializer has used it              is *outdated*: it exits, and a new one takes over
has another, or is new                                    takes the script's
========================================================  =================================================

Why it is safe
--------------
Variables that share an object share their version. So they are kept or taken together, and still share it.
The third row covers what the initializer has put into an object, and its own references to it: a new copy has
neither. It also covers what the initializer has computed from a value, in which old and new workers would
differ. No row runs the initializer again.

Shell: sets the variables of this process, and replaces functions of cloudpickle while it loads.
"""

from __future__ import annotations

import sys
import warnings
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from importlib import import_module
from typing import Any, NamedTuple

from mapreduce.packing.user_code import class_table
from mapreduce.packing.user_code.code import MAIN, carried_module, carried_namespace
from mapreduce.packing.user_code.revised.revisions import Revision, key_of
from mapreduce.packing.user_code.state.library_settings import Setting, apply_setting
from mapreduce.packing.user_code.whose_code import is_users_module, names_of

_CLOUDPICKLE = "cloudpickle.cloudpickle"
_MISSING = object()


class _Worker:
    """What this process holds of a pool.

    Attributes:
        versions: It has the version of each variable that a program has set here.
        taken: The program that is being loaded has set the variables with these keys.
        assigned, filters, levels: The initializer has set these variables, warning filters and logging
            levels.
    """

    def __init__(self) -> None:
        self.revision = Revision(0)
        self.is_initialized = False
        self.versions: dict[str, int | None] = {}
        self.taken: set[str] = set()
        self.settings: dict[Setting, object] = {}
        self.assigned: set[str] = set()
        self.filters: list[Any] = []
        self.levels: dict[Any, int] = {}

    def takes(self, key: str) -> bool:
        version = self.revision.versions.get(key)
        if key in self.assigned or (version is not None and version == self.versions.get(key)):
            return False
        self.taken.add(key)
        self.versions.pop(key, None)  # if the loading fails, its value is unknown
        return True


_worker = _Worker()


def is_initialized() -> bool:
    """Whether the initializer of the loaded program's pool has run in this process."""
    return _worker.is_initialized


def is_outdated(revision: Revision | None) -> bool:
    """Whether a program of this worker's pool needs a process in which the initializer has yet to run."""
    if revision is None or not _is_of_pool(revision):
        return False
    held = _worker.revision
    outdating = {*revision.outdating, *held.outdating} - _worker.assigned  # the program may be the older one
    return any(revision.versions.get(key) != held.versions.get(key) for key in outdating)


def can_update(revision: Revision | None) -> bool:
    """Whether a program is opened into the modules of the last one."""
    return revision is not None and _is_of_pool(revision) and not is_outdated(revision)


def _is_of_pool(revision: Revision) -> bool:
    return _worker.is_initialized and revision.pool == _worker.revision.pool


@contextmanager
def loading(revision: Revision | None) -> Iterator[None]:
    """Surround the opening of any job. Unless `can_update`, the process forgets its pool."""
    global _worker  # noqa: PLW0603  # a process holds one job at a time
    if not can_update(revision):
        _worker = _Worker()
    if revision is None or not revision.pool:
        yield
        return
    _worker.revision = revision
    _worker.taken.clear()
    with _deciding_assignments():
        yield
    _worker.versions |= {key: revision.versions.get(key) for key in _worker.taken}


def name_definitions(definitions: list[Any]) -> None:
    """While `loading`, make each named definition the same object as its global."""
    for name, index in _worker.revision.named.items():
        script_globals = carried_namespace(MAIN, {})
        key = key_of(MAIN, name)
        if _worker.takes(key) or name not in script_globals:
            script_globals[name] = definitions[index]
        else:
            definitions[index] = script_globals[name]


@contextmanager
def _deciding_assignments() -> Iterator[None]:
    """Threads of the initializer go on meanwhile, so no variable may be overwritten even for a moment."""
    pickler: Any = import_module(_CLOUDPICKLE)
    fill_function = pickler._function_setstate
    fill_class = pickler._class_setstate
    make_class = pickler._make_skeleton_class

    def filled_function(function: Any, state: tuple[dict[str, Any], dict[str, Any]]) -> None:
        _, special = state
        script = carried_module()
        if script is not None and function.__globals__ is vars(script):
            special["__globals__"] = _taken(MAIN, special["__globals__"], vars(script))
        fill_function(function, state)

    def filled_class(kind: type, state: tuple[dict[str, Any], Any]) -> None:
        attributes, special = state
        owner = class_table.id_of(kind)
        fill_class(kind, (_taken(owner, attributes, vars(kind)), special))

    def made_class(*arguments: Any) -> Any:
        """A class that is made only to be dropped would still register with its base."""
        tracked = class_table.class_of(arguments[4]) if _worker.is_initialized else None
        return make_class(*arguments) if tracked is None else tracked

    pickler._function_setstate = filled_function
    pickler._class_setstate = filled_class
    pickler._make_skeleton_class = made_class
    try:
        yield
    finally:
        pickler._function_setstate = fill_function
        pickler._class_setstate = fill_class
        pickler._make_skeleton_class = make_class


def _taken(owner: str, sent: Mapping[str, object], present: Mapping[str, object]) -> dict[str, object]:
    return {
        name: one for name, one in sent.items() if _worker.takes(key_of(owner, name)) or name not in present
    }


# -- what the pickles of programs call -----------------------------------------------------------------


def taken_values(values: list[tuple[tuple[str, str], object]]) -> list[tuple[tuple[str, str], object]]:
    """Return those globals of modules that this worker takes."""
    return [(place, value) for place, value in values if _worker.takes(key_of(*place))]


def apply_new_settings(settings: Mapping[Setting, object]) -> None:
    """Apply the settings of libraries that the last program did not have. The initializer's stay."""
    for setting, value in settings.items():
        if not _worker.is_initialized or repr(value) != _worker.settings.get(setting):
            _worker.settings[setting] = repr(value)
            apply_setting(setting, value)


# -- what the initializer does -------------------------------------------------------------------------


class _State(NamedTuple):
    variables: dict[str, object]
    filters: list[Any]
    levels: dict[Any, int]


def before_initializer() -> _State | None:
    """Return what `after_initializer` compares; None if the next program is loaded afresh anyway."""
    return _State(dict(_variables()), list(warnings.filters), _levels()) if _worker.revision.pool else None


def after_initializer(before: _State | None) -> None:
    """Note what an initializer has set."""
    if before is None:
        return
    _worker.assigned = {key for key, one in _variables() if before.variables.get(key, _MISSING) is not one}
    _worker.filters = [one for one in warnings.filters if one not in before.filters]
    _worker.levels = {one: level for one, level in _levels().items() if level != before.levels.get(one, 0)}
    _worker.is_initialized = True


def variables_of_worker() -> Iterator[tuple[str, object, bool]]:
    """Yield the key and value of each of the program's variables, and whether the initializer has set it."""
    return ((key, value, key in _worker.assigned) for key, value in _variables())


def restore_initializers_setup() -> None:
    """Put its warning filters and logging levels on top of the script's."""
    for action, message, category, module, line in reversed(_worker.filters):
        patterns = [getattr(one, "pattern", one) or "" for one in (message, module)]
        warnings.filterwarnings(action, patterns[0], category, patterns[1], line)
    for logger, level in _worker.levels.items():
        logger.setLevel(level)


def _variables() -> Iterator[tuple[str, object]]:
    """Yield the keys and values of the variables in the program's modules and classes."""
    named = {key.partition(":")[0] for key in _worker.revision.versions}
    modules = {name: names_of(name) for name in list(sys.modules) if name in named or is_users_module(name)}
    modules[MAIN] = getattr(carried_module(), "__dict__", {})
    for module, names in modules.items():
        for name, value in list(names.items()):
            yield key_of(module, name), value
            if issubclass(type(value), type):
                yield from ((key_of(module, f"{name}.{one}"), held) for one, held in vars(value).items())
    for owner, kind in class_table.classes().items():
        yield from ((key_of(owner, name), value) for name, value in vars(kind).items())


def _levels() -> dict[Any, int]:
    logging = sys.modules.get("logging")
    if logging is None:
        return {}
    loggers = [logging.root, *logging.root.manager.loggerDict.values()]
    return {logger: logger.level for logger in loggers if isinstance(logger, logging.Logger)}
