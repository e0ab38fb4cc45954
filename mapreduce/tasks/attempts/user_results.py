"""Checks what the functions of a job return, and turns it into pairs.

They may return a list, a generator, nothing, or for a batch a dict. Anything else is refused with a message
that shows the value.
"""

from __future__ import annotations

import operator
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from functools import cache
from itertools import chain, pairwise
from types import CodeType, GeneratorType
from typing import TYPE_CHECKING, Any

from mapreduce.context import MAX_COUNTER_CHARS, MAX_COUNTERS, can_name_a_counter
from mapreduce.errors import BadKey, BadValue, JobDefinitionError
from mapreduce.job import PARTITION, Step, batch_kind
from mapreduce.values.columns import short_repr
from mapreduce.values.keys import Pair, normal_key, order_key

if TYPE_CHECKING:
    from dis import Instruction

# What most functions return needs no closer look, which would cost as much as the call.
_SURELY_PAIRS = frozenset({list, GeneratorType, zip, map, type({}.items())})
# Opcodes between a result and its `return` inside a loop or an `except`.
_LEAVES_A_BLOCK = ("SWAP", "POP_TOP", "POP_ITER", "POP_EXCEPT")
# Python 3.14 compiles `tuple(… for …)` to a loop and an intrinsic.
_ENDS_A_CALL = ("CALL", "CALL_INTRINSIC_1")


def iterable_results(function: Callable[..., Any]) -> Callable[..., Iterable[Pair]]:
    """Return a function whose result can be iterated: a plain function may also return None for nothing."""
    code = getattr(function, "__code__", None)
    if code is not None and code.co_flags & 0x20:  # CO_GENERATOR: calling it gives an iterator
        return function
    takes_dict = batch_kind(function) not in (None, PARTITION)

    def call(*arguments: Any) -> Iterable[Pair]:
        try:
            result = function(*arguments)
        except StopIteration as error:
            # The iterators that call us would take it for their end, and what follows would be lost.
            raise RuntimeError(f"{getattr(function, '__name__', function)} raised StopIteration") from error
        if result is None:
            return ()
        if type(result) not in _SURELY_PAIRS and (type(result) is not tuple or len(result) == 2):
            _check_returned(function, result, takes_dict)
        pairs: Iterable[Pair] = result
        return pairs

    return call


def _check_returned(function: Callable[..., Any], result: Any, takes_dict: bool) -> None:
    """Refuse what is no collection of pairs, also where its parts could be taken for pairs."""
    if isinstance(result, tuple) and len(result) == 2:
        if _collects_in_tuple(getattr(function, "__code__", None)):
            return
        remedy = (
            "a tuple of two may be one pair or two: yield the pair, or return a list, as in [(key, value)]"
        )
    elif isinstance(result, Mapping) and result and not (takes_dict and isinstance(result, dict)):
        remedy = "it must yield pairs, (key, value), or return a list of them, or a dict's .items()"
    elif not hasattr(result, "__iter__"):
        remedy = "it must yield pairs, (key, value), or return a list of them"
    else:
        return
    name = getattr(function, "__name__", repr(function))
    raise JobDefinitionError(f"{name} returned {short_repr(result)} (a {type(result).__name__}); {remedy}")


@cache
def _collects_in_tuple(code: CodeType | None) -> bool:
    """Whether each result that a function returns is written as `tuple(…)`, `()`, `[…]` or None.

    Such a tuple is a collection of pairs that happens to hold two. Of `(a, b), (c, d)` that cannot be known.
    """
    if code is None or "tuple" not in code.co_names:
        return False
    import dis

    instructions = [
        one for one in dis.get_instructions(code) if one.is_jump_target or one.opname not in _LEAVES_A_BLOCK
    ]
    # The place in the source of each use of the name; a call of it begins at the same place.
    starts = {_start(one) for one in instructions if one.opname == "LOAD_GLOBAL" and one.argval == "tuple"}
    returns = {one.offset for one in instructions if one.opname == "RETURN_VALUE"}
    results = [one for one in instructions if one.opname == "RETURN_CONST"] + [
        before
        for before, one in pairwise(instructions)
        if one.offset in returns or (one.opcode in dis.hasjrel and one.argval in returns)
    ]
    return all(
        one.opname == "BUILD_LIST"
        or ("CONST" in one.opname and one.argval in (None, ()))
        or (one.opname in _ENDS_A_CALL and _start(one) in starts)
        for one in results
    )


def _start(instruction: Instruction) -> object:
    return instruction.positions and (instruction.positions.lineno, instruction.positions.col_offset)


def items_of(pairs: Any) -> Iterable[Pair]:
    """Let a batch mapper return a dict where it means its items."""
    return pairs.items() if isinstance(pairs, dict) else pairs


def refuse_pairs(hook: str, result: Any) -> None:
    """Check what a hook of a step has returned.

    Raises:
        JobDefinitionError: it yields pairs, which nobody would take, and has not even run.
    """
    if isinstance(result, Generator):
        raise JobDefinitionError(
            f"the {hook} yields pairs, which nothing takes: yield them from a mapper marked "
            '@batch("split"), which has a whole split, or a reducer marked @batch("partition")'
        )


def one_at_a_time(groups: Iterable[tuple[Any, Iterable[Any]]]) -> Iterator[tuple[Any, Iterator[Any]]]:
    """Yield (key, its values) for a reducer of a whole partition, which holds one group at a time.

    Values can be had until the next group is asked for, whether or not all groups fit in memory.
    """
    current: list[Any] = []

    def values_of(key: Any, values: Iterable[Any]) -> Iterator[Iterable[Any]]:
        if current != [key] and current[0] is not key:
            raise RuntimeError(
                f"the values of key {short_repr(key)} are gone, as the next group was asked for: take them "
                "first, as in  [(key, list(values)) for key, values in groups]"
            )
        yield values

    for key, values in groups:
        current[:] = [key]
        yield key, chain.from_iterable(values_of(key, values))


def value_order_of(step: Step) -> Callable[[Any], Any] | None:
    """Return the function that makes a sort key of a value, None where a step does not sort values."""
    if step.sort_values is False:
        return None
    return value_order_key if step.sort_values is True else step.sort_values


def value_order_key(value: Any) -> Any:
    """Order values as keys are ordered; lists count as tuples."""
    try:
        return order_key(normal_key(tuple(value) if type(value) is list else value))
    except BadKey:
        raise BadValue(
            f"value {short_repr(value)} cannot be sorted: sort_values=True sorts what could be keys; "
            "give it a function that makes a sort key of a value"
        ) from None


def checked_counters(counters: Mapping[Any, Any]) -> dict[str, int]:
    """Return counters as a report carries them.

    Raises:
        JobDefinitionError: a count is no whole number (numpy's are), is too large, or its name is no text
            or too long; or there are too many.
    """
    if len(counters) > MAX_COUNTERS:
        raise JobDefinitionError(
            f"a task counts under {len(counters):,} names, at most {MAX_COUNTERS:,} are possible: what has "
            "more of them is output"
        )
    counted = {}
    for name, count in list(counters.items()):
        try:
            counted[name] = operator.index(count)
        except TypeError:
            raise JobDefinitionError(
                f"counter {short_repr(name)} is {short_repr(count)}: counters are whole numbers"
            ) from None
        if not isinstance(name, str) or not -(1 << 63) <= counted[name] < 1 << 63:
            raise JobDefinitionError(
                f"counter {short_repr(name)} is {short_repr(count)}: counters have text for a name and "
                "whole numbers of 64 bits"
            )
        if not can_name_a_counter(name):
            raise JobDefinitionError(
                f"counter {short_repr(name)}: the name of a counter is text of at most {MAX_COUNTER_CHARS} "
                "characters"
            )
    return counted


def is_pair(pair: Any) -> bool:
    """Whether something can be taken for (key, value)."""
    return isinstance(pair, (tuple, list)) and len(pair) == 2
