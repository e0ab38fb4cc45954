"""Chooses the types that new parts record for their folder columns; see `mapreduce.records.readers.folders`.

The folder `zip=01` does not say whether it holds a number or text, so the names of its parts record that.
Tasks report the types of the values that they have met (`section_names`). For each column, the publisher then
decides:

====================================  ===================================================================
the table                             the new parts
====================================  ===================================================================
has no value in it yet                record the type of their values
records a type                        record it too; values of another type are refused
records none, as earlier releases'    record none if none is declared and readers guess the type of the
                                      values; else record it, if the other folders fit it. Readers then
                                      apply it to all
====================================  ===================================================================

`10` and `10.0` are one value, so they share a folder. Integers become floats among floats, and whole floats
become integers in a table of integers.

Shell: lists the table.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from functools import cache
from itertools import islice
from typing import TYPE_CHECKING, NamedTuple

from mapreduce.errors import BadValue, OutputError
from mapreduce.records.columns.section_names import folder_of, value_types
from mapreduce.records.inputs.names import shown
from mapreduce.records.inputs.value_folders import is_value_folder
from mapreduce.records.outputs.styles import is_part
from mapreduce.records.readers.field_types import NOT_CONVERTIBLE, converted
from mapreduce.records.readers.folders import (
    NULL_FOLDER,
    folder_columns,
    folder_type,
    recorded_types,
    twin_folders,
)
from mapreduce.records.values.json_text import text_of

if TYPE_CHECKING:
    from mapreduce.records.outputs.folder_tables import Table


# The work for one night must not grow with the table.
SAMPLED_FOLDERS = 8


def declaring(column: str, kind: type) -> str:
    """Return the option that gives a folder column this type."""
    return f"folder_types={{{column!r}: {kind.__name__}}}"


class StoredFolders:
    """The folders that a table has before a job replaces some. Each is listed at most once."""

    def __init__(self, table: Table | None) -> None:
        self._table = table
        self._listed: dict[str, list[str]] = {}

    def below(self, folder: str) -> list[str]:
        """Return the paths of the folders directly in one, from the greatest number or latest date."""
        return [f"{folder}/{name}".lstrip("/") for name in self._names(folder) if is_value_folder(name)]

    def parts(self, folder: str = "", *, skipped: Collection[str] = ()) -> Iterator[str]:
        """Yield the path of one part of each innermost folder, in that order."""
        for inner in self.below(folder):
            if inner in skipped:
                continue
            yield from self._first_part(inner)
            yield from self.parts(inner, skipped=skipped)

    def parts_in(self, folders: Iterable[str]) -> Iterator[str]:
        """Yield the path of one part of each of these folders that exists."""
        siblings = cache(lambda parent: set(self.below(parent)))
        for folder in folders:
            if folder in siblings(folder.rpartition("/")[0]):
                yield from self._first_part(folder)

    def _first_part(self, folder: str) -> list[str]:
        return [f"{folder}/{part}" for part in sorted(filter(is_part, self._names(folder)))[:1]]

    def _names(self, folder: str) -> list[str]:
        if folder not in self._listed:
            names = self._table.names(folder) if self._table else []
            self._listed[folder] = sorted(names, key=lambda name: (len(name), name), reverse=True)
        return self._listed[folder]


class NewFolders(NamedTuple):
    """Where the rows of a job go.

    Attributes:
        types: Each folder column has the type to record, from the outermost; None if readers are to guess it.
        of_section: Each section has its folder.
    """

    types: dict[str, type | None]
    of_section: dict[str, str]


def new_folders(sections: Collection[str], stored: StoredFolders) -> NewFolders:
    """Apply the table above to each column.

    Raises:
        BadValue: the new values of a column have several types.
        OutputError: they do not fit the table's folders.
    """
    if any(folder_of(section) == section for section in sections):
        return NewFolders({}, {section: section for section in sections})
    paths = {section: folder_of(section).split("/") for section in sorted(sections)}
    reported = set(map(value_types, sections))
    types = {}
    for level, column in enumerate(folder_columns(f"{folder_of(min(sections))}/")):
        values = [one[level] for one in reported]
        kinds = {value.kind for value in values if value.kind}
        is_declared = any(value.is_declared for value in values)
        recorded, _ = _recorded_type(column, stored)
        if {*kinds, recorded} - {None} == {int, float} and not is_declared:
            kind = recorded or float
            if names := _names_as(kind, {path[level] for path in paths.values()}):
                kinds = {kind}
                for path in paths.values():
                    path[level] = names[path[level]]
        new = {"/".join(path[: level + 1]) for path in paths.values()}
        written = _only_type(column, kinds)
        types[column] = _type_to_record(column, written, new, stored, is_declared=is_declared)
    return NewFolders(types, {section: "/".join(path) for section, path in paths.items()})


def _names_as(kind: type, folders: Iterable[str]) -> dict[str, str]:
    """Spell folders of numbers as this type, such as `p=10.0` for `p=10`. Return none if one would change."""
    names = {}
    for folder in folders:
        column, _, text = folder.partition("=")
        number = None if text == NULL_FOLDER else int(text) if text.lstrip("-").isdigit() else float(text)
        try:
            same = converted(number, kind)
        except NOT_CONVERTIBLE:
            return {}
        if type(number) is int and same != number:
            return {}
        names[folder] = folder if type(same) is type(number) else f"{column}={text_of(same)}"
    return names


def _type_to_record(
    column: str, written: type | None, new: set[str], stored: StoredFolders, *, is_declared: bool
) -> type | None:
    """Decide for one column, whose `new` folders have values of the type `written`."""
    recorded, sampled = _recorded_type(column, stored)
    if recorded and written and recorded is not written:
        raise OutputError(
            f"column {column!r} is {recorded.__name__} in the table's folders, but {written.__name__} in "
            f"the new rows; to convert them, write with {declaring(column, recorded)}"
        )
    parents = sorted({folder.rpartition("/")[0] for folder in new})
    beside = [folder for parent in parents for folder in stored.below(parent)]
    guessed = set(map(folder_type, [*sampled, *_texts(column, new)]))
    kind = recorded or (written if is_declared or not sampled or guessed != {written} else None)
    if kind and not recorded:
        _check_convertible(column, kind, [*sampled, *_texts(column, beside)])
    if kind is str and not (recorded or is_declared):  # so far, readers have taken `01` and `1` for one value
        _check_spellings(column, None, new, beside)
    elif (kind or written) and kind is not str:
        _check_spellings(column, kind, new, beside)
    return kind


def _only_type(column: str, kinds: set[type]) -> type | None:
    if len(kinds) > 1:
        names = " and ".join(sorted(kind.__name__ for kind in kinds))
        option = declaring(column, float if kinds == {int, float} else str)
        raise BadValue(f"partition_by: column {column!r} has both {names}; choose one, as in {option}")
    return next(iter(kinds), None)


def _recorded_type(column: str, stored: StoredFolders) -> tuple[type | None, list[str]]:
    """Return the type that the table records, or else some of the column's values."""
    texts = []
    with_values = (part for part in stored.parts() if folder_columns(part).get(column, "") is not None)
    for part in islice(with_values, SAMPLED_FOLDERS):
        if kind := recorded_types(part).get(column):
            return kind, []
        texts += _texts(column, [part.rpartition("/")[0]])
    return None, texts


def _texts(column: str, folders: Iterable[str]) -> list[str]:
    return [text for folder in folders if (text := folder_columns(f"{folder}/").get(column)) is not None]


def _check_convertible(column: str, kind: type, texts: Iterable[str]) -> None:
    for text in texts:
        try:
            converted(text, kind)
        except NOT_CONVERTIBLE:
            raise OutputError(
                f"the table's folder {shown(f'{column}={text}')} has no valid {kind.__name__}; write with "
                f"{declaring(column, str)}"
            ) from None


def _check_spellings(column: str, kind: type | None, new: set[str], beside: list[str]) -> None:
    for old, other in twin_folders([*(one for one in beside if one not in new), *sorted(new)], kind):
        if other in new and old not in new:
            raise OutputError(
                f"the new rows belong in {shown(other)}, but the table has that value in {shown(old)}, so "
                f"both would be read; rename that folder, or give {column!r} as text in its spelling"
            )
