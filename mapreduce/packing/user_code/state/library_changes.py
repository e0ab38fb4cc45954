"""Finds the statements by which the program changes a library that its job uses.

No walk from the job finds such a change, so the program's code is read
(`mapreduce.packing.user_code.state.script_code`). After a plain assignment, such as `lib.LIMIT = 5`, workers
get the variable's present value. Other changes stay behind (`mapreduce.packing.user_code.state.left_behind`).

Shell: looks at the modules of this process.
"""

from __future__ import annotations

import sys
from abc import ABCMeta
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import reduce
from typing import NamedTuple

from mapreduce.packing.user_code.state.bytecode import (
    ASSIGNS,
    CALLS,
    Path,
    bound_by_imports,
    changes_by_line,
)
from mapreduce.packing.user_code.state.library_settings import LIBRARIES
from mapreduce.packing.user_code.state.plot_settings import is_plot_setting
from mapreduce.packing.user_code.state.reach import GlobalName, Reach, held_at
from mapreduce.packing.user_code.state.script_code import Scope, packages_of, plugin_scopes, script_scopes
from mapreduce.packing.user_code.whose_code import OUR_PACKAGES

_USED_BY_ALL_JOBS = frozenset({"builtins", "codecs", "locale", "warnings"})
# These describe the process, not its results.
_OF_A_PROCESS = frozenset({"atexit", "logging", "multiprocessing", "os", "signal", "sys", *OUR_PACKAGES})


class Change(NamedTuple):
    """A statement that may change a module.

    Attributes:
        how: It is `ASSIGNS`, `DELETES`, `FILLS` or `CALLS`.
        target: It is spelt as in the statement.
        module, path: They are the last module on the way to the target, and the names that lead on from
            there.
        value: The first name of `path` has this value.
    """

    scope: Scope
    line: int
    how: str
    target: str
    module: str
    path: Path
    value: object

    @property
    def package(self) -> str:
        """The top-level name of the changed module."""
        return self.module.partition(".")[0]

    @property
    def is_of_settings(self) -> bool:
        """Whether it counts as a change of the library's settings, which travel."""
        if self.package in ("matplotlib", "seaborn"):  # their registries of fonts and the like stay behind
            return is_plot_setting(".".join(self.place))
        return self.package in LIBRARIES

    @property
    def sets_error_filter(self) -> bool:
        """Whether it may turn warnings into exceptions."""
        sets_filter = self.package == "warnings" and self.path[-1] in ("filterwarnings", "simplefilter")
        return sets_filter and "error" in self.scope.code.co_consts

    @property
    def place(self) -> GlobalName:
        """The changed variable."""
        return self.module, ".".join(self.path)


def changes_in_libraries(found: Reach) -> list[Change]:
    """Return the program's statements that may change a library which the job uses."""
    used = _USED_BY_ALL_JOBS.union(packages_of(found.libraries)) - _OF_A_PROCESS
    changes = []
    for scope in script_scopes(found):
        for change in _changes_in(scope):
            # `Base.register(…)` changes the state of `abc`, even for a class of the user's.
            calls_abstract_class = change.how == CALLS and issubclass(type(change.value), ABCMeta)
            if change.package in used or (calls_abstract_class and change.module in found.modules):
                changes.append(change)
    installed = used.difference(sys.stdlib_module_names)
    for scope in plugin_scopes(found, installed):
        changes += (change for change in _changes_in(scope) if change.package in installed)
    return changes


def assigned_values(changes: Iterable[Change]) -> dict[GlobalName, object]:
    """Return the present values of the variables that some statements assign."""
    values: dict[GlobalName, object] = {}
    for change in changes:
        is_setting = change.is_of_settings and len(change.path) > 1  # as in `pd.options.mode.… = …`
        if change.how == ASSIGNS and not is_setting:
            with suppress(AttributeError):  # it has not come there yet, or the path leads through a call
                values[change.place] = reduce(getattr, change.path, sys.modules.get(change.module))
    return values


def _changes_in(scope: Scope) -> Iterator[Change]:
    for line, how, path in changes_by_line(scope.code):
        yield Change(scope, line, how, ".".join(path), *_resolved(path, scope))


def _resolved(path: Path, scope: Scope) -> tuple[str, Path, object]:
    """Follow a path that begins at a global, or at a variable that an import in a function has bound."""
    if path[0] in scope.namespace or path[0] not in bound_by_imports(scope.code):
        return held_at(path, scope.namespace)
    module, name = bound_by_imports(scope.code)[path[0]]
    start = (module,) if name == module else (module, name)
    return held_at((*start, *path[1:]), sys.modules)
