"""Warning filters as plain values.

A category travels as its name, and is matched by name. So a filter for a library's warning neither sends that
library to the workers nor makes them import it.

An "error" filter raises in a worker if the program's own code sets one (`inherit_errors`), or if the worker
has set the same filter itself: by importing a module, or through `PYTHONWARNINGS`. Otherwise the warning is
shown. A test runner sets such filters around any code, and a spawned process lacks those too. Inheriting them
would fail jobs that succeed in a standard pool.
"""

from __future__ import annotations

import builtins
import re
import warnings
from collections.abc import Sequence
from functools import cache, lru_cache
from typing import Any, Literal, NamedTuple


class Filter(NamedTuple):
    """The arguments of `warnings.filterwarnings`."""

    action: Literal["always", "default", "error", "ignore", "module", "once"]
    message: str
    category_module: str
    category_name: str
    module: str
    line: int


class _Process:
    inherits_errors = False


def inherit_errors() -> None:
    """Let the script's "error" filters raise in this worker."""
    _Process.inherits_errors = True


def present_filters() -> list[Filter]:
    """Return the filters of this process, in the order in which they are tried."""
    entries: tuple[Any, ...] = tuple(warnings.filters)
    try:
        return list(_filters_of(entries))
    except TypeError:  # a program may put any object there, also one without a hash
        return _filters_of.__wrapped__(entries)


@lru_cache(1)  # an idle executor asks before each call
def _filters_of(entries: tuple[Any, ...]) -> list[Filter]:
    filters = []
    for action, message, categories, module, line in entries:
        if not isinstance(categories, tuple):  # `simplefilter` also takes several
            categories = (categories,)
        for category in categories:
            if isinstance(category, type):
                name = category.__module__, category.__qualname__
                filters.append(Filter._make((action, _pattern(message), *name, _pattern(module), line)))
    return filters


def set_filters(filters: Sequence[Filter], script_name: str | None = None, *, is_loaded: bool = True) -> None:
    """Replace the filters of this process.

    Args:
        script_name: Filters for `__main__` also hold for this name, which that module has in a worker.
        is_loaded: The job's modules are imported. The script may have done that before it set its filters.
    """
    own_filters = present_filters()
    warnings.resetwarnings()
    for rule in filters:
        action = rule.action
        may_raise = is_loaded if _Process.inherits_errors else rule in own_filters
        if action == "error" and not may_raise:
            action = "default"
        category = _category(rule.category_module, rule.category_name)
        modules = [rule.module]
        if script_name and rule.module and re.match(rule.module, "__main__"):
            modules.append(_pattern(script_name))
        for module in modules:
            warnings.filterwarnings(action, rule.message, category, module, rule.line, append=True)


def _pattern(matcher: re.Pattern[str] | str | None) -> str:
    if isinstance(matcher, str):  # Python's default filters hold a plain name
        return re.escape(matcher) + r"\Z"
    return getattr(matcher, "pattern", "")


class _MatchedByName(type):
    def __subclasscheck__(cls, subclass: type) -> bool:
        modules = [base.__module__ for base in subclass.__mro__ if base.__qualname__ == cls.__qualname__]
        if cls.__module__ == "__main__":  # the script's module has another name in a worker
            return bool(modules)
        return cls.__module__ in modules


@cache
def _category(module: str, name: str) -> type:
    builtin = getattr(builtins, name, None)
    if module == "builtins" and isinstance(builtin, type) and issubclass(builtin, Warning):
        return builtin
    return _MatchedByName(name, (Warning,), {"__module__": module})
