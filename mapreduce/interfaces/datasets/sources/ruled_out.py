"""Finds the Parquet files whose folders, such as `day=1/`, fail a condition of `where=`.

Shell: imports pyarrow.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from mapreduce.errors import JobError
from mapreduce.records.readers.folders import agreed_types, folder_columns, folder_values, recorded_types
from mapreduce.records.readers.parquet import Parquet

if TYPE_CHECKING:
    import pyarrow as pa


def ruled_out(reader: Parquet, names: Sequence[str]) -> dict[str, str]:
    """Return {file name: the column of a condition that its folders fail}. It opens no file."""
    if not reader.where:
        return {}
    from mapreduce.records.columns.conditions import check_condition, meeting
    from mapreduce.records.columns.conversion import table_of_values

    types = {**agreed_types(names), **(reader.folder_types or {})}
    tested = {column for column, _, _ in reader.where}
    found: dict[str, str] = {}
    try:
        values = {name: folder_values(name, tested, types) for name in names}
        for condition in reader.where:
            column = condition[0]
            having = [name for name in names if column in values[name]]
            table = table_of_values({column: [values[name][column] for name in having]})
            check_condition(condition, table[column].type)
            verdicts = zip(having, meeting(table, [condition]), strict=True)
            found |= {name: column for name, meets in verdicts if not meets}
    except JobError:  # the job reports it, unless the files store that column
        return {}
    return found


def skippable(reader: Parquet, names: Sequence[str]) -> dict[str, str]:
    """Like `ruled_out`, for the files that do not store that column, whose values would count instead.

    Either the user says so, or the file's name records the folder's type: `partition_by` has written it.
    """
    if reader.trust_folders is False:
        return {}
    found = ruled_out(reader, names).items()
    return {name: column for name, column in found if reader.trust_folders or column in recorded_types(name)}


def needless(unwanted: Mapping[str, str], schemas: Mapping[str, pa.Schema]) -> frozenset[str]:
    """Return the `skippable` files but the first of each kind, given the schemas of some or all files."""
    tested = set(unwanted.values())
    if not schemas or any(tested.intersection(schema.names) for schema in schemas.values()):
        return frozenset()
    firsts: dict[object, str] = {}
    for name, schema in schemas.items():
        folders = tuple((column, text is None) for column, text in folder_columns(name).items())
        firsts.setdefault((bytes(schema.remove_metadata().serialize()), folders), name)
    return frozenset(unwanted).difference(firsts.values())
