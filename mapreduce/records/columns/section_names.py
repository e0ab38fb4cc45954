"""The names under which tasks store the rows of each folder, until a table is published.

Only the names of a part's sections reach the publisher, who must know the types of the folders' values
(`typed_folders`). So a name has one more level than its folder, with a word for the type of each column::

    year=2026/zip=01/int-str!

The mark `!` says that the user has declared the type. A stored result of an earlier release may lack that
level, and its table then records no types.

Shell: takes the words for types from `readers.folders`.
"""

from __future__ import annotations

from typing import NamedTuple

from mapreduce.records.readers.folders import TYPE_OF_WORD, word_of

_DECLARED = "!"


class ValueType(NamedTuple):
    """The type of one folder's value. `kind` is None for a null whose type is not declared."""

    kind: type | None
    is_declared: bool


def section_word(kind: type | None, *, is_declared: bool) -> str:
    """Return what stands for a value's type in the name of its section."""
    return word_of(kind) + _DECLARED * is_declared


def folder_of(section: str) -> str:
    """Return the name of a section without its types, if it has any."""
    folder, _, last = section.rpartition("/")
    return section if "=" in last else folder


def value_types(section: str) -> tuple[ValueType, ...]:
    """Return the types in the name of a section that has them, from the outermost folder."""
    words = section.rpartition("/")[2].split("-")
    return tuple(ValueType(TYPE_OF_WORD.get(one.removesuffix(_DECLARED)), _DECLARED in one) for one in words)
