"""Pickles calls so that what they have in common gives equal pieces, which travel once.

Theory
------
A call is one stream of pickles with one memo: its shape, its function, and each argument. A big object
inside an argument would share its piece with whatever surrounds it, such as an item's number. So the call's
*bulk* (`mapreduce.extensions.calls.bulk`) is pickled *ahead*, each object as a piece of its own:

    shape | bulk of the function | function | common bulk | new bulk | arguments

The unpickler drops such an object at once, and finds it in its memo when an argument refers to it.

*A call gets what a plain pickle of it would give.* One memo spans the call, so two references to an object
stay references to one copy, in one item or in the items of a chunk. No memo spans two calls. Only the order
differs in which objects are built, and an object to which that matters is not moved
(see "delicate cycles"). After any failure the call is pickled in plain order.

*A call sees the script's changes.* Pieces are compared by content. Only a series reuses a piece without
pickling its object again, and none of the user's code runs within a series.

Shell: runs the `__reduce__` of objects, and writes files.
"""

from __future__ import annotations

import copyreg
import gc
import pickle
import sys
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from operator import is_
from typing import Any, NamedTuple, cast

from mapreduce.extensions.calls import call_mapper
from mapreduce.extensions.calls.bulk import BulkFinder, packages_defining
from mapreduce.extensions.calls.large_values import LargeValue, LargeValues
from mapreduce.extensions.calls.pickle_pieces import BULK_BYTES, LARGE_BYTES, PieceWriter
from mapreduce.extensions.calls.pickling import CallPickler, Reductions, Table, run_chunk

MAX_ATOM_LENGTH = 256
MAX_TRIES = 3  # each leaves out one more object that cannot be moved

_CHUNK_INDEX = 3  # among the parts of a chunk's call


class Pickled(NamedTuple):
    """A pickled call. `large` holds the values that its pieces name."""

    pieces: call_mapper.Pieces = ()
    large: tuple[LargeValue, ...] = ()
    size_bytes: int = 0


@dataclass(slots=True)
class Beginnings:
    """What the last call of a series began with, which is not pickled again.

    Attributes:
        function: its stream up to the function.
        common: the same, and the common bulk.
    """

    function: _Stream | None = None
    common: _Stream | None = None


class _NotMovable(Exception):
    """An object cannot be pickled ahead."""

    def __init__(self, value: object) -> None:
        self.value = value


class CallWriter:
    """Pickles the calls of one executor. Without `moves_bulk`, equal calls give equal pieces in every run."""

    def __init__(self, large: LargeValues, *, moves_bulk: bool) -> None:
        self._large = large
        self._finder = BulkFinder() if moves_bulk else None

    def pickled(
        self,
        values: Sequence[Any],
        keywords: Mapping[str, Any],
        table: Table,
        beginnings: Beginnings | None = None,
    ) -> Pickled:
        """Return a function with its arguments, and add their definitions to `table`."""
        parts = (len(values) - 1, tuple(keywords)), *values, *keywords.values()
        start = None if beginnings is None else beginnings.function
        if start is not None and not start.is_start_of(parts, table):
            start = None
        if start is not None and (call := start.completed_by_atom(parts)) is not None:
            return call
        finder = self._finder
        if finder is None or not finder.expects_bulk:
            call = self._in_plain_order(parts, table, beginnings, start)
            is_small = call.size_bytes < BULK_BYTES and not call.large
            if is_small or finder is None or finder.lets_pass(_added_bytes(call, start)):
                return call
            _disown(call.large)
        call = self._searched(parts, table, beginnings, start, finder)
        finder.note_searched(_added_bytes(call, start))
        return call

    def group(self, items: Sequence[Any], beginnings: Beginnings) -> list[Pickled]:
        """Return a call of the last function for each of the first few items.

        It stops before an item that fails or needs a new definition, and when the items have become large.
        """
        start = beginnings.function
        if start is None:
            return []
        begun = start.pickled()
        table = dict(start.table)
        known = len(table)
        writer = PieceWriter(self._large)
        pickler = CallPickler(writer.write, table)  # one for all items that are not searched
        memo = start.pickler.memo
        finder = self._finder
        searches = finder is not None and finder.expects_bulk
        calls = []
        group_bytes = 0
        for item in items:
            if _is_atom(item):
                data = pickle.dumps(item, 5)
                calls.append(Pickled((*begun.pieces, data), begun.large, begun.size_bytes + len(data)))
                continue
            try:
                if searches:
                    call = self.pickled((start.parts[1], item), {}, table, beginnings)
                    item_bytes = _added_bytes(call, beginnings.common or start)
                else:
                    pickler.memo = memo
                    pickler.dump(item)
                    writer.cut()
                    item_bytes = sum(map(len, writer.pieces))
                    pieces = (*begun.pieces, *writer.pieces)
                    call = Pickled(pieces, (*begun.large, *writer.large), begun.size_bytes + item_bytes)
                    writer.pieces.clear()
            except Exception:  # `pickled` will meet it too, and explain it
                break
            if len(table) > known:
                break
            if writer.large:
                item_bytes = LARGE_BYTES
            if finder is not None and (searches or item_bytes >= BULK_BYTES):
                if not searches and not finder.lets_pass(item_bytes):
                    _disown(writer.large)
                    break
                searches = finder.expects_bulk
            calls.append(call)
            group_bytes += item_bytes
            if group_bytes >= LARGE_BYTES:
                break
        return calls

    def _in_plain_order(
        self, parts: Sequence[Any], table: Table, beginnings: Beginnings | None, start: _Stream | None
    ) -> Pickled:
        """Go on from `start`, if there is one."""
        if beginnings is None:
            stream = _Stream(table, self._large)
        else:
            stream = (start or self._new_start(parts, table, beginnings, ())).branch(table)
        stream.write(parts)
        return stream.pickled()

    def _searched(
        self,
        parts: Sequence[Any],
        table: Table,
        beginnings: Beginnings | None,
        start: _Stream | None,
        finder: BulkFinder,
    ) -> Pickled:
        functions_end = _functions_end(parts)
        has_items = functions_end == _CHUNK_INDEX and type(parts[_CHUNK_INDEX]) in (list, tuple, range)
        for _ in range(MAX_TRIES):
            try:
                stream = start
                if stream is None:
                    of_functions = finder.of_arguments(parts[1:functions_end]).whole
                    stream = self._new_start(parts, table, beginnings, of_functions)
                arguments = parts[functions_end:]
                bulk = finder.of_chunk(arguments[0]) if has_items else finder.of_arguments(arguments)
                if beginnings is None:
                    stream.write_ahead(bulk.common)
                else:
                    stream = _with_common(stream, bulk.common, table, beginnings).branch(table)
                stream.write_ahead(bulk.new)
                stream.write(parts)
                return stream.pickled()
            except _NotMovable as refusal:
                finder.exclude(refusal.value)
            except Exception:  # in plain order it gets the error that the standard pool would raise, or none
                break
        return self._in_plain_order(parts, table, beginnings, None)

    def _new_start(
        self, parts: Sequence[Any], table: Table, beginnings: Beginnings | None, bulk: Sequence[object]
    ) -> _Stream:
        """Return the stream up to the function, whose `bulk` goes ahead."""
        start = _Stream(table, self._large)
        start.write(parts[:1])
        start.write_ahead(bulk)
        start.write(parts[: _functions_end(parts)])
        if beginnings is not None:
            beginnings.function = start
            beginnings.common = None
        return start


def _functions_end(parts: Sequence[Any]) -> int:
    """Return where the arguments begin. The function of a chunk follows `run_chunk`."""
    return _CHUNK_INDEX if parts[1] is run_chunk and len(parts) > _CHUNK_INDEX else 2


def _with_common(start: _Stream, common: Sequence[object], table: Table, beginnings: Beginnings) -> _Stream:
    """Return the stream up to the common bulk: that of the last call, if it has the same."""
    last = beginnings.common
    if not common:
        beginnings.common = None
        return start
    if last is not None and last.has_ahead(common, table):
        return last
    stream = start.branch(table)
    stream.write_ahead(common)
    beginnings.common = stream
    return stream


def _added_bytes(call: Pickled, start: _Stream | None) -> int:
    """Return what a call adds to the stream that it has reused; any large value counts as `LARGE_BYTES`."""
    if start is None:
        return LARGE_BYTES if call.large else call.size_bytes
    return LARGE_BYTES if len(call.large) > len(start.writer.large) else call.size_bytes - start.size_bytes


def _disown(values: Sequence[LargeValue]) -> None:
    """Take back the uses of a pickle that is not sent."""
    for value in values:
        value.uses -= 1


class _Stream:
    """The pickles of one call so far. `parts` are its shape, function and arguments."""

    def __init__(self, table: Table, large: LargeValues) -> None:
        self.table = table
        self.writer = PieceWriter(large)
        self.pickler = CallPickler(self.writer.write, table)
        self.parts: list[Any] = []
        self._large = large
        self._ahead: Sequence[object] = ()

    @property
    def size_bytes(self) -> int:
        return sum(map(len, self.writer.pieces))

    def write(self, parts: Sequence[Any]) -> None:
        """Take a call's parts from the first on, and pickle those that are new."""
        for part in parts[len(self.parts) :]:
            try:
                self.pickler.dump(part)
            except Exception as error:  # it keeps its class, as in the standard library
                from mapreduce.extensions.calls.unsendable import note_on_unsendable

                count, keywords = parts[0]
                arguments = (f"argument {name!r}" for name in (*range(1, count + 1), *keywords))
                names = ["keywords", "function", *arguments]
                error.add_note(note_on_unsendable(f"the call's {names[len(self.parts)]}", part, error))
                raise
            self.writer.cut()
            self.parts.append(part)

    def write_ahead(self, bulk: Sequence[object]) -> None:
        """Pickle objects that later parts hold. After an exception the stream is useless."""
        for value in bulk:
            if has_delicate_cycle(self.pickler.dump_noting(value)):
                raise _NotMovable(value)
            self.writer.discard_last()
            self.writer.cut()
        self._ahead = bulk

    def is_start_of(self, parts: Sequence[Any], table: Table) -> bool:
        """Whether another call begins with the same objects, and gives definitions the same indexes."""
        has_same_parts = parts[0] == self.parts[0] and all(map(is_, parts[1:], self.parts[1:]))
        return has_same_parts and list(table) == list(self.table)

    def has_ahead(self, bulk: Sequence[object], table: Table) -> bool:
        """Whether it ends with these very objects, and gives definitions the same indexes."""
        has_same_bulk = len(bulk) == len(self._ahead) and all(map(is_, bulk, self._ahead))
        return has_same_bulk and list(table) == list(self.table)

    def branch(self, table: Table) -> _Stream:
        """Return a stream that goes on from here, and leaves this one as it is."""
        branch = _Stream(table, self._large)
        branch.parts += self.parts
        branch.writer.pieces += self.writer.pieces
        branch.writer.large += self.writer.large
        branch.pickler.memo = self.pickler.memo  # the assignment copies it
        return branch

    def completed_by_atom(self, parts: Sequence[Any]) -> Pickled | None:
        """Return the call if it lacks only an atom, which needs no `branch`."""
        if len(parts) != len(self.parts) + 1 or not _is_atom(parts[-1]):
            return None
        if self.writer.large:  # a branch counts their uses
            return None
        pieces = (*self.writer.pieces, pickle.dumps(parts[-1], 5))
        return Pickled(pieces, (), sum(map(len, pieces)))

    def pickled(self) -> Pickled:
        pieces = tuple(self.writer.pieces)
        return Pickled(pieces, tuple(self.writer.large), sum(map(len, pieces)))


def _is_atom(item: object) -> bool:
    """Whether its pickle is short, and refers neither to a definition nor to an earlier object."""
    if type(item) is int:
        return item.bit_length() <= MAX_ATOM_LENGTH
    return type(item) is float or (type(item) is str and len(item) <= MAX_ATOM_LENGTH)


# -- delicate cycles ------------------------------------------------------------------------------------
#
# Tells whether the order of unpickling matters to some objects.
#
# Outside a cycle, an object gets its parts complete, whatever was unpickled first. Inside one, it may get a
# part that is still empty, and which one depends on where the pickle has entered the cycle. Lists,
# dictionaries and plain instances only store such a part. But a class's own `__setstate__`, `__reduce__` or
# `__hash__` may read it. Such an object is *delicate*.

_CONTAINERS = frozenset({tuple, list, dict, set, frozenset})
_READING = ("__reduce__", "__reduce_ex__", "__setstate__", "__hash__", "__new__", "__setitem__")
_ONLY_STORING = frozenset({"numpy", "pandas", "pyarrow", *sys.stdlib_module_names})


def has_delicate_cycle(reductions: Reductions) -> bool:
    """Whether a delicate object of a pickle is on a cycle, or leads to one."""
    finished: set[int] = set()
    delicate = (one for one, _ in reductions.values() if _is_delicate(cast(type, type(one))))
    return any(_leads_to_cycle(one, reductions, finished) for one in delicate if id(one) not in finished)


@lru_cache(1024)
def _is_delicate(kind: type) -> bool:
    return kind in copyreg.dispatch_table or not _ONLY_STORING.issuperset(packages_defining(kind, _READING))


def _leads_to_cycle(start: object, reductions: Reductions, finished: set[int]) -> bool:
    path = [(id(start), _parts(start, reductions))]
    on_path = {id(start)}
    while path:
        holder, parts = path[-1]
        part = next(parts, None)
        if part is None:
            path.pop()
            on_path.remove(holder)
            finished.add(holder)
        elif id(part) in on_path:
            return True
        elif id(part) not in finished:
            on_path.add(id(part))
            path.append((id(part), _parts(part, reductions)))
    return False


def _parts(value: object, reductions: Reductions) -> Iterator[object]:
    """Return what the pickle of a value refers to, as far as that refers to anything."""
    if id(value) in reductions:
        reduction = reductions[id(value)][1]
        has_members = any(iterator is not None for iterator in reduction[3:5])  # those are used up
        parts = [*reduction[:3], *(gc.get_referents(value) if has_members else ())]
    else:
        parts = gc.get_referents(value)
    return iter([part for part in parts if type(part) in _CONTAINERS or id(part) in reductions])
