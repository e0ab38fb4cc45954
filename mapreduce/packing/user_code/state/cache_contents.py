"""Finds the results in a `functools.cache` that the program has changed, as in `get_settings().tax = 0.2`.

A cache begins empty in a worker, since it usually holds what belongs to one process, such as a client. Its
content travels only if the program itself names the function, and

- visibly assigns or fills a result, or
- the result of the call without arguments differs from what two new calls agree on. No other call is
  repeated, since it may be paid for.

Shell: looks at the frames of this process, and calls the user's functions.
"""

from __future__ import annotations

import pickle
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import _lru_cache_wrapper, lru_cache
from types import FunctionType
from typing import Any
from weakref import WeakKeyDictionary

from mapreduce.packing.user_code.decorated import table_of
from mapreduce.packing.user_code.state.bytecode import CHANGING_METHODS, Path, uses_of
from mapreduce.packing.user_code.state.definitions import is_own, module_of
from mapreduce.packing.user_code.state.heap import PLAIN
from mapreduce.packing.user_code.state.reach import GlobalName, Reach
from mapreduce.packing.user_code.state.script_code import Scope, script_scopes
from mapreduce.packing.user_code.state.variables import wrapped
from mapreduce.packing.user_code.trial_pickles import small_pickle

_Call = tuple[tuple[Any, ...], dict[str, Any]]
_MAY_WRAP = (_lru_cache_wrapper, FunctionType, staticmethod, classmethod)
_CHANGED = "changed"
_UNSTEADY = "differs in each call"
# The digest of what a call without arguments gives, or one of these two words.
_baselines: WeakKeyDictionary[Any, str] = WeakKeyDictionary()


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
    """Return the content of the changed caches among what a walk has found."""
    used = [one for one in _cached_functions(found) if one.cache_info().currsize]
    scopes = script_scopes(found) if used else []
    return {
        (module_of(cached), f"{cached.__qualname__}()"): CacheContent(cached)
        for cached in used
        if _is_changed(cached, scopes)
    }


def _cached_functions(found: Reach) -> dict[Any, None]:
    wrappers = (one.value for one in found.named if any(type(one.value) is kind for kind in _MAY_WRAP))
    inner = (one for wrapper in wrappers for one in wrapped(wrapper) if type(one) is _lru_cache_wrapper)
    return dict.fromkeys(one for one in inner if is_own(module_of(one)))


def _is_changed(cached: Any, scopes: Iterable[Scope]) -> bool:
    from mapreduce.packing.user_code.state.digests import digest_of

    if _baselines.get(cached) == _CHANGED:  # and so it stays: a warm worker may hold the other value
        return True
    naming = [scope for scope in scopes if cached.__name__ in uses_of(scope.code).names]
    if not naming:
        return False
    changes = {how for scope in naming for how in _changes_of_results(scope, cached.__name__)}
    # What cannot be pickled, and is only filled, is a store outside this process.
    is_changed = "assigns" in changes or bool(changes and small_pickle(CacheContent(cached).results))
    if not is_changed and () in table_of(cached) and _baselines.get(cached) != _UNSTEADY:
        result = cached()
        if type(result) in PLAIN or not small_pickle(result):
            return False
        present = digest_of(result)
        if cached not in _baselines:
            _baselines[cached] = _UNSTEADY
            with suppress(Exception):  # the user's function may raise anything
                new = digest_of(cached.__wrapped__())
                if new == present or new == digest_of(cached.__wrapped__()):
                    _baselines[cached] = new
        is_changed = _baselines[cached] not in (present, _UNSTEADY)
    if is_changed:
        _baselines[cached] = _CHANGED
    return is_changed


@lru_cache(256)  # each job asks
def _flow_of(code: Any) -> Any:
    from mapreduce.packing.user_code.state.data_flow import DataFlow

    return DataFlow(code)


def _changes_of_results(scope: Scope, function: str) -> Iterator[str]:
    """Yield "assigns" or "fills" for each statement that changes what a function of this name returns."""
    from mapreduce.packing.user_code.state.data_flow import RESULT

    flow = _flow_of(scope.code)

    def is_of_result(path: Path, holders: Iterable[str] = ()) -> bool:
        if RESULT not in path:
            return bool(path) and path[0] in holders
        return path.count(RESULT) == 1 and path[path.index(RESULT) - 1] == function

    holders = {name for name, path in flow.assigned if is_of_result(path) and path[-1] == RESULT}
    filled = [call.callee[:-1] for call in flow.calls if CHANGING_METHODS.intersection(call.callee[-1:])]
    for path in (*flow.changed, *filled):
        if is_of_result(path, holders):
            yield "fills" if path in (*flow.gathered, *filled) else "assigns"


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
