"""Finds what depends on the order of a join's or an aggregate's rows, so that this order must stay.

Another order changes a result only as the manual allows, but for three uses:

- a function with state, which would get its rows in another order;
- a `sample`, which picks by position;
- a cache behind a verb that picks or groups rows, or before `take` or `limit`, which end its calls early.
  Other rows would have to be paid for.

It looks at the nodes, since such a use may be in a later job of the action. One use keeps all orders of it.

Shell: looks at the user's functions.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from enum import IntEnum, auto

from mapreduce.interfaces.datasets.logical.nodes import (
    Aggregate,
    Deferred,
    Either,
    Grouped,
    Joined,
    Kept,
    Mapped,
    Node,
    United,
    in_order,
)
from mapreduce.interfaces.datasets.verb_functions import Sampled
from mapreduce.packing.user_code.state.row_state import may_carry_state


class _Change(IntEnum):
    """What other partitions of the joins and aggregates would change in a node."""

    NOTHING = auto()
    ORDER = auto()
    ROWS = auto()


def first_order_user(ends: Sequence[Node], is_stored: Callable[[Node], bool], *, is_take: bool) -> str:
    """Name the first such use; "" if there is none. An earlier action has stored some nodes."""

    def parents_of(node: Node) -> tuple[Node, ...]:
        if is_stored(node):
            return ()
        return (node.of_rows,) if isinstance(node, Either) else node.parents

    nodes = in_order(ends, parents_of)
    ends_early = is_take or any(isinstance(node, Grouped) and node.label == "limit" for node in nodes)
    changes: dict[Node, _Change] = {}
    for node in nodes:
        before = max((changes[parent] for parent in parents_of(node)), default=_Change.NOTHING)
        if before is not _Change.NOTHING and (user := _user_in(node, before, ends_early)):
            return user
        changes[node] = _change_behind(node, before)
    return ""


def _user_in(node: Node, before: _Change, ends_early: bool) -> str:
    if isinstance(node, Mapped):
        call = node.stage.call
        if node.stage.cached and (ends_early or before is _Change.ROWS):
            return f"the cache of {call}"
        if not call.is_ours and may_carry_state([call.function], is_broad=True):
            return f"the state of {call}"
    if isinstance(node, Grouped):
        if isinstance(getattr(node.step.reducer, "__self__", None), Sampled):
            return "sample"
        if node.definitions and may_carry_state([node.step.reducer], is_broad=True):
            return f"the state of {node.label}'s function"
    return ""


def _change_behind(node: Node, before: _Change) -> _Change:
    if isinstance(node, Joined | Aggregate):
        return max(before, _Change.ORDER)
    keeps_rows = isinstance(node, Either | Deferred | Kept | United) or (
        isinstance(node, Mapped) and (node.stage.takes_single_rows or bool(node.stage.cached))
    )
    return before if keeps_rows or before is _Change.NOTHING else _Change.ROWS
