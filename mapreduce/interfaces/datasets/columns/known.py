"""The columns and types of a node, as far as they are known without a job.

A source knows them from its reader or a sample. Verbs that pick or move rows pass them on, and `select`,
`aggregate` and `join` derive theirs. Behind a user's function nothing is known. Files are looked at only when
somebody asks.

Shell: sources may read files.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from typing import TYPE_CHECKING, Any

from mapreduce.interfaces.datasets.logical.nodes import Kept, Node, United, in_order
from mapreduce.records.columns.plain_rows import Names
from mapreduce.records.readers.rows import columns_like

if TYPE_CHECKING:
    from mapreduce.records.readers.field_samples import FieldSample


UNKNOWN = "?"
ANY_NUMBER = "number"


class Sampled(str):
    """The name of a type that nobody has declared, with the samples of its fields. Verbs pass it on."""

    __slots__ = ("samples",)
    samples: tuple[FieldSample, ...]

    @staticmethod
    def of(kind: str, samples: Iterable[FieldSample]) -> Sampled:
        """Return a type's name with these samples."""
        named = Sampled(kind)
        named.samples = tuple(dict.fromkeys(samples))
        return named


@dataclass(frozen=True, slots=True)
class Columns:
    """The columns of some rows.

    Attributes:
        types: It gives each column's type in words, such as "int" or "int | str".
        is_complete: No row has further columns. A sample of JSON may miss some.
        layouts: In a sample of JSON, each holds the fields of some object.
    """

    types: Mapping[str, str]
    is_complete: bool = True
    layouts: frozenset[frozenset[str]] = field(default=frozenset(), compare=False)

    def with_samples(self, samples: Mapping[str, FieldSample]) -> Columns:
        """Return the same columns, of which some have the samples of their fields."""
        marked = {
            name: Sampled.of(kind, [samples[name]]) for name, kind in self.types.items() if name in samples
        }
        return Columns({**self.types, **marked}, self.is_complete)

    def type_of(self, name: str) -> str:
        """Return the type of a column, however a header spells it."""
        if name in self.types:
            return self.types[name]
        alike = columns_like(tuple(self.types), name)
        return self.types[alike[0]] if len(alike) == 1 else UNKNOWN


def origins_of(node: Node) -> list[Node]:
    """Return the nodes that have made a node's rows, which later verbs have only picked or moved."""
    return [one for one in in_order([node], _picked_from) if not _picked_from(one)]


def _picked_from(node: Node) -> tuple[Node, ...]:
    return node.parents if isinstance(node, Kept | United) else node.picked_from


def columns_of(node: Node) -> Columns | None:
    """Return the columns of a node; None if they are not known, or its rows are no dicts."""
    found = []
    for origin in origins_of(node):
        try:
            columns = origin.find_columns and origin.find_columns()
        except RecursionError:  # behind hundreds of rounds of a loop
            return None
        if columns is None:
            return None
        found.append(columns)
    if len(found) == 1:
        return found[0]
    types = _merged(pair for columns in found for pair in columns.types.items())
    return Columns(types, all(columns.is_complete for columns in found))


def columns_of_rows(rows: Iterable[Mapping[Any, Any]], *, is_complete: bool) -> Columns:
    """Return the fields of some dicts, with the types of their values."""
    pairs = ((str(name), _type_name(value)) for row in rows for name, value in row.items())
    return Columns(_merged(pairs), is_complete)


def _type_name(value: object) -> str:
    if value is None:
        return "None"
    return "list" if isinstance(value, list) else type(value).__name__


def _merged(pairs: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Any column may have gaps, so None is named only if it is the only type."""
    kinds: dict[str, dict[str, None]] = {}
    samples: dict[str, list[FieldSample]] = {}
    with_text: set[str] = set()  # samples show text for these, or may have missed some
    for name, kind in pairs:
        kinds.setdefault(name, {}).update(dict.fromkeys(kind.split(" | ")))
        if isinstance(kind, Sampled):
            samples.setdefault(name, []).extend(kind.samples)
            if "str" in kind and any(one.shapes or not one.is_whole for one in kind.samples):
                with_text.add(name)
    types = {name: " | ".join(one for one in seen if one != "None") or "None" for name, seen in kinds.items()}
    for name in samples.keys() - with_text:
        # The sample of CSV's numbers is their text, which must not pass for that of another file.
        if "str" in types[name] or any(one.is_json for one in samples[name]):
            samples[name] = [one for one in samples[name] if one.is_json]
    return types | {name: Sampled.of(types[name], own) for name, own in samples.items()}


def derived(node: Node, derive: Callable[..., Columns | None], *sources: Node) -> Node:
    """Tell a node how its columns follow from those of its sources, and return it."""
    node.find_columns = cache(lambda: derive(*map(columns_of, sources)))
    return node


def selected(names: Names, source: Columns | None) -> Columns:
    """Return the columns behind `select`."""
    return Columns({name: source.type_of(name) if source else UNKNOWN for name in names})


def aggregated(results: Mapping[str, str | Sequence[str]], by: Names, source: Columns | None) -> Columns:
    """Return the columns behind `aggregate`."""
    source = source or Columns({})
    types = {name: source.type_of(name) for name in by}
    for name, how in results.items():
        function = how if isinstance(how, str) else how[0]
        if function in ("count", "count_distinct"):
            types[name] = "int"
        elif function == "mean":
            types[name] = "float"
        elif function == "sum":  # Arrow widens it, and undeclared CSV fields become floats
            summed = source.type_of(how[1])
            types[name] = summed if summed in ("int", "float", "Decimal") else ANY_NUMBER
        else:
            types[name] = source.type_of(how[1])
    return Columns(types)


def joined(
    on: Names, right_on: Names, how: str, left: Columns | None, right: Columns | None
) -> Columns | None:
    """Return the columns behind a join of dicts."""
    if how in ("anti", "semi"):
        return left
    if left is None or right is None:
        return None
    types = {name: left.type_of(name) for name in on} | dict(left.types)
    if how in ("right", "outer"):  # its key may be another kind of number
        types |= _merged(
            [*((name, types[name]) for name in on), *zip(on, map(right.type_of, right_on), strict=True)]
        )
    for name, kind in right.types.items():
        if name not in right_on:
            while name in types:
                name += "_right"
            types[name] = kind
    return Columns(types, left.is_complete and right.is_complete)
