"""Finds the results in a `functools.cache` that the program has changed, as in `get_settings().tax = 0.2`.

A cache begins empty in a worker, since it usually holds what belongs to one process, such as a client. Its
content travels only if the program's own code shows a change: it assigns or fills a result, or hands one to a
method or helper that does so, and that the job does not use. A comparison would have to repeat the call.

Shell: looks at the frames of this process, and fills caches.
"""

from __future__ import annotations

import pickle
from collections.abc import Iterator
from functools import _lru_cache_wrapper
from inspect import getattr_static
from types import FunctionType
from typing import Any

from mapreduce.packing.user_code.decorated import table_of
from mapreduce.packing.user_code.state.bytecode import (
    ASSIGNS,
    CALLS,
    CHANGING_METHODS,
    FILLS,
    Path,
    changes_of,
    uses_of,
)
from mapreduce.packing.user_code.state.definitions import is_own, module_of
from mapreduce.packing.user_code.state.reach import GlobalName, Reach, held_at
from mapreduce.packing.user_code.state.script_code import Scope, script_scopes
from mapreduce.packing.user_code.state.variables import wrapped
from mapreduce.packing.user_code.trial_pickles import small_pickle

_Call = tuple[tuple[Any, ...], dict[str, Any]]
_MAY_WRAP = (_lru_cache_wrapper, FunctionType, staticmethod, classmethod)
_SETTING = ("setattr", "parse_args", "parse_known_args")  # these assign to an argument


class CacheContent:
    """The calls and results of a cached function. Opening its pickle puts them into that function's cache."""

    def __init__(self, cached: Any) -> None:
        self.cached = cached
        self.results = [(call, cached(*call[0], **call[1])) for call in _calls_of(cached)]

    def __reduce__(self) -> tuple[Any, ...]:
        if type(self.cached.__wrapped__) is not FunctionType:
            raise pickle.PicklingError("only the cache of a function can be filled")
        return _fill, (self.cached, self.results)


def changed_caches(found: Reach) -> dict[GlobalName, CacheContent]:
    """Return the content of the caches that the program changes, among what a walk has found."""
    functions = _cached_functions(found)
    scopes = script_scopes(found) if functions else []
    changed = {}
    for cached in functions:
        naming = [scope for scope in scopes if cached.__name__ in uses_of(scope.code).names]
        if not naming:
            continue
        content = CacheContent(cached)
        changes = {how for scope in naming for how in _changes_of_results(scope, content, found)}
        # What cannot be pickled, and is only filled, is a store outside this process.
        if ASSIGNS in changes or (changes and small_pickle(content.results)):
            changed[module_of(cached), f"{cached.__qualname__}()"] = content
    return changed


def _cached_functions(found: Reach) -> dict[Any, None]:
    wrappers = (one.value for one in found.named if any(type(one.value) is kind for kind in _MAY_WRAP))
    inner = (one for wrapper in wrappers for one in wrapped(wrapper) if type(one) is _lru_cache_wrapper)
    return dict.fromkeys(one for one in inner if is_own(module_of(one)))


def _changes_of_results(scope: Scope, content: CacheContent, found: Reach) -> Iterator[str]:
    """Yield `ASSIGNS` or `FILLS` for each statement of a scope that changes one of a cache's results."""
    from mapreduce.packing.user_code.state.data_flow import RESULT, data_flow_of

    flow = data_flow_of(scope.code)
    call = (content.cached.__name__, RESULT)
    rebound = {name for name, path in flow.assigned if path[-2:] != call}  # as by `table = table.copy()`
    holders = {name for name, _ in flow.assigned} - rebound

    def is_of_result(path: Path) -> bool:
        if RESULT not in path:
            return bool(path) and path[0] in holders
        return path.count(RESULT) == 1 and path[: path.index(RESULT) + 1][-2:] == call

    for path in filter(is_of_result, flow.changed):
        yield FILLS if path in flow.gathered else ASSIGNS
    for callee, arguments, _ in flow.calls:
        name = callee[-1] if callee else ""
        if is_of_result(callee[:-1]):
            methods = (getattr_static(result, name, None) for _, result in content.results[:1])
            if name in CHANGING_METHODS or any(_changes_argument(one, found, most=1) for one in methods):
                yield FILLS
        elif callee and any(map(is_of_result, arguments)):
            helper = held_at(callee, scope.namespace)[2]
            if name in _SETTING or _changes_argument(helper, found, most=len(arguments)):
                yield FILLS


def _changes_argument(function: object, found: Reach, *, most: int) -> bool:
    """Whether a function of the user's that the job does not call changes one of its first arguments."""
    if type(function) is not FunctionType or not is_own(module_of(function)):
        return False
    code = function.__code__
    if code.co_name in found.names:
        return False
    changed = (path[0] for how, path in changes_of(code) if how != CALLS)
    return "setattr" in code.co_names or not set(code.co_varnames[:most]).isdisjoint(changed)


def _calls_of(cached: Any) -> Iterator[_Call]:
    """Yield the arguments of the calls that a cache holds. In its keys, a bare object precedes the named."""
    for key in list(table_of(cached)):
        words = key if type(key) is tuple else (key,)
        mark = next((index for index, word in enumerate(words) if type(word) is object), None)
        if cached.cache_parameters()["typed"]:  # the type of each argument follows
            count = len(words) // 2 if mark is None else mark + (len(words) - 2 * mark - 1) // 3
            words = words[: len(words) - count]
        named = () if mark is None else words[mark + 1 :]
        yield words[:mark], dict(zip(named[::2], named[1::2], strict=True))


def _fill(cached: Any, results: list[tuple[_Call, object]]) -> None:
    """A cache takes results only from its function, so that has other code for a moment."""
    function = cached.__wrapped__
    own = function.__code__, function.__kwdefaults__
    cells = "".join(
        f"_{index}, " for index in range(len(function.__closure__ or ()))
    )  # their number is fixed
    giving = eval(f"lambda {cells}: lambda *_, _result, **__: (_result, {cells})[0]")(*cells.split())
    cached.cache_clear()
    try:
        function.__code__ = giving.__code__
        for (arguments, named), result in results:
            function.__kwdefaults__ = {"_result": result}
            cached(*arguments, **named)
    finally:
        function.__code__, function.__kwdefaults__ = own
