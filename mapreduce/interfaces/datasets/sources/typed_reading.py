"""`read_csv`, `read_json` and `read_parquet`: datasets of dicts with typed values.

Shell: samples files.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import fields, replace
from functools import cache, partial
from typing import TYPE_CHECKING, Any

from mapreduce.engines.kept.changed_rows import RowChange
from mapreduce.errors import InputError, JobDefinitionError
from mapreduce.interfaces.datasets.api.dataset import Dataset, Row, read
from mapreduce.interfaces.datasets.api.other_keywords import check_keywords
from mapreduce.interfaces.datasets.chain_stages import Stage
from mapreduce.interfaces.datasets.columns.guessed import with_guesses
from mapreduce.interfaces.datasets.columns.in_folders import FolderColumns
from mapreduce.interfaces.datasets.columns.known import UNKNOWN, Columns, columns_of
from mapreduce.interfaces.datasets.columns.spellings import check_spellings
from mapreduce.interfaces.datasets.functions import Call
from mapreduce.interfaces.datasets.logical.nodes import Read
from mapreduce.interfaces.datasets.sources.json_sampling import (
    JsonSample,
    fields_of_dates,
    has_lines,
    is_output_on_ring,
    sampled_json,
)
from mapreduce.interfaces.datasets.sources.sample_positions import needs_peers
from mapreduce.interfaces.datasets.sources.sample_reading import readable_files
from mapreduce.interfaces.datasets.sources.sampling import folder_examples, settled_csv
from mapreduce.interfaces.datasets.sources.source_nodes import format_ending
from mapreduce.interfaces.datasets.sources.table_files import file_sizes, types_recorded_in
from mapreduce.interfaces.sessions.remedies import respell_remedies
from mapreduce.interfaces.sessions.session import Session, current_session
from mapreduce.records.inputs.names import is_on_peers
from mapreduce.records.inputs.split_planning import InputSource, paths_of
from mapreduce.records.outputs.styles import is_part
from mapreduce.records.readers import Csv, Json, JsonLines, Parquet
from mapreduce.records.readers.documents import SelectedJson
from mapreduce.records.readers.folders import agreed_types, folder_type

if TYPE_CHECKING:
    from mapreduce.interfaces.datasets.api.dataset import Paths


_SAMPLED_FIELDS = (
    "all_columns",
    "dates",
    "doubts_header",
    "inferred",
    "opens_cut_files",
    "optional_columns",
    "sampled_schemas",
    "separators",
)


def read_csv(
    inputs: Paths,
    *,
    columns: Sequence[str] | None = None,
    types: Mapping[str, type] | None = None,
    split_bytes: int | None = None,
    whole_files: bool | None = None,
    folder_columns: bool | None = None,
    **options: Any,
) -> Dataset[Row]:
    """Return a dataset of the rows of CSV files, as dicts.

    This call reads a sample to choose each column's type: int, float, bool or str. A missing value is None. A
    later value that does not fit its column fails the action.

    >>> rr.items(["code,price", "007,1.5", "008,"], per_task=3).write("prices")
    >>> rr.read_csv("prices").collect()
    [{'code': '007', 'price': 1.5}, {'code': '008', 'price': None}]

    Args:
        inputs, split_bytes, whole_files: As in `read`.
        folder_columns: False adds the columns of folder names, such as `year=2026/`, only if you name them.
        columns: A list of the only columns to read, in their order. The default is every column that any file
            has.
        types: `{column: type}`, which replaces the guess. It may also be date, datetime or Decimal.
        options: Those of `Csv`. `empty_rows` defaults to None, and `delimiter` to the files' comma, semicolon
            or tab.

    Raises:
        InputError: the files are missing, or need other options.
        JobDefinitionError: an option is wrong.
    """
    _check_options("read_csv", Csv, options)
    if options.get("header", True) is not True:
        options["header"] = _column_names(options["header"])
    paths = paths_of(inputs)
    finds_delimiter = "delimiter" not in options
    finds_separators = options.keys().isdisjoint(("decimal", "thousands"))
    if all(format_ending(path) == ".tsv" for path in paths):
        options.setdefault("delimiter", "\t")
    options.setdefault("empty_rows", None)
    reader = Csv(columns=columns, types=types, **options)
    reader = replace(reader, nulls=("", *reader.nulls))
    session = current_session()
    with _in_words_of_datasets(uses_read_csv=True):
        settled = settled_csv(
            session, paths, reader, finds_delimiter=finds_delimiter, finds_separators=finds_separators
        )
    if settled.totals and "footer_lines" not in options:
        raise InputError(settled.totals)
    node = _typed(paths, settled.reader, split_bytes, whole_files)
    if typed := columns_of(node):
        sampled = typed.with_samples(settled.fields)
        node.find_columns = lambda: sampled
    if settled.folders:
        recorded = types_recorded_in(session, paths)
        node.folder_types = {name: kind for name, kind in recorded.items() if name in settled.folders}
        is_declared = not settled.folders.keys().isdisjoint(_named_by(reader))
        node = _in_folders(node, settled.folders, is_declared or folder_columns)
    return Dataset(with_guesses(node, settled.guessed))


def read_json(
    inputs: Paths,
    *,
    lines: bool | None = None,
    split_bytes: int | None = None,
    whole_files: bool | None = None,
    folder_columns: bool | None = None,
    **options: Any,
) -> Dataset[Row]:
    """Return each line of JSON Lines, or each element of a JSON array. Values keep their JSON types.

    >>> rr.items([{"id": 1, "tags": ["new"]}]).write_json("posts")
    >>> rr.read_json("posts", columns=["tags"]).collect()
    [{'tags': ['new']}]

    Args:
        inputs, split_bytes, whole_files: As in `read`.
        folder_columns: As in `read_csv`.
        lines: True reads each line as one row, which lets several tasks share a large file. False reads JSON
            documents. By default, the files' names and first lines decide; `ring:` and `peers:` inputs are
            read as lines unless a file's name ends in .json.
        options: Those of `JsonLines`.
    """
    _check_options("read_json", JsonLines, options)
    paths = paths_of(inputs)
    reader = JsonLines(**options)
    on_peers = list(filter(needs_peers, paths))
    session = current_session()
    files, lines = _files_of_json(session, paths, reader, lines)
    decoding = {name: getattr(reader, name) for name in ("encoding", "errors", "max_record_bytes")}
    unselected = JsonLines(**decoding) if lines else Json(**decoding)
    sample = cache(lambda: sampled_json(current_session(), files, on_peers, unselected, reader.nulls))
    unopened = file_sizes(session, on_peers)
    names = [*(file.name for file in files), *unopened]
    # What a job has written comes back as it was.
    is_ours = bool(names) and all(is_part(os.path.basename(name)) for name in names)
    if "nulls" not in options and not is_ours:
        needs_job = unopened or any(map(is_on_peers, on_peers))
        dates = sample().dates if needs_job else fields_of_dates(files, unselected, sample)
        reader = replace(reader, dates=_undeclared(reader, dates))
    node = _typed(paths, reader if lines else _of_documents(reader, decoding), split_bytes, whole_files)
    node.has_optional_fields = reader.columns is None
    node.find_columns = cache(lambda: _json_columns(reader, sample()))
    named = _named_by(reader)
    if named and (len(names) > 1 or on_peers or not lines):  # the job checks one file of lines by itself
        check_spellings(sample().columns, named, named)
    node.folder_types = agreed_types(names)
    folders = folder_examples(names)
    if folders or (on_peers and not unopened):  # only a job lists `peers:`
        declared = folders.keys() & set(named)
        is_declared = bool(declared) and not declared <= (sample().columns or Columns({})).types.keys()
        node = _in_folders(node, folders, is_declared or folder_columns)
    return Dataset(node)


def _files_of_json(
    session: Session, paths: Sequence[str], reader: JsonLines, lines: bool | None
) -> tuple[list[InputSource], bool]:
    """Return the files that this process can open, and whether the input is read as lines."""
    named_json = [path for path in paths if needs_peers(path) and format_ending(path) == ".json"]
    if lines is None and not all(is_output_on_ring(session, path) for path in named_json):
        lines = False
    if lines is None:
        files = readable_files(session, paths)
        with _in_words_of_datasets(uses_read_csv=False):
            return files, has_lines(session, files, reader)
    try:
        return readable_files(session, paths), lines
    except InputError:  # the action reports it, or reads standard input
        return [], lines


def _named_by(reader: Csv | JsonLines) -> list[str]:
    return [*(reader.columns or ()), *(reader.types or ())]


def _undeclared(reader: JsonLines, names: Sequence[str]) -> tuple[str, ...]:
    """Return those of some fields that a reader gives without a declared type."""
    given = reader.columns or names
    return tuple(name for name in names if name in given and name not in (reader.types or ()))


def _of_documents(reader: JsonLines, decoding: Mapping[str, Any]) -> Json:
    selection = {name: getattr(reader, name) for name in ("columns", "types", "nulls", "dates")}
    return SelectedJson(**decoding, **selection) if any(selection.values()) else Json(**decoding)


def _give_unasked(node: Read, names: tuple[str, ...]) -> None:
    """Prepare a node for folder columns that the user has not asked for, and that 0.14 left out."""
    # Recorded ones come innermost first to those who ask, and the keys of their caches have that order.
    node.folder_types = {name: node.folder_types[name] for name in names if name in node.folder_types}
    if getattr(node.reader, "columns", None) is None:
        what = f"rows get the columns of their folders, such as {names[0]!r}"
        node.row_changes += (lambda: [RowChange(what, "folder_columns=False", names)],)


@contextmanager
def _in_words_of_datasets(*, uses_read_csv: bool) -> Iterator[None]:
    try:
        yield
    except InputError as error:
        respell_remedies(error, uses_read_csv=uses_read_csv)
        raise error.with_traceback(None) from None


def _json_columns(reader: JsonLines, sample: JsonSample) -> Columns | None:
    seen = sample.columns
    if seen is None and reader.columns is None:
        return None
    undeclared = dict(seen.with_samples(sample.fields).types if seen else {})
    types = undeclared | {name: kind.__name__ for name, kind in (reader.types or {}).items()}
    if reader.columns is not None:
        return Columns({name: types.get(name, UNKNOWN) for name in reader.columns})
    return replace(seen, types=types) if seen else Columns(types, is_complete=False)


def read_parquet(
    inputs: Paths, *, split_bytes: int | None = None, whole_files: bool | None = None, **options: Any
) -> Dataset[Row]:
    """Return the rows of Parquet files as dicts. Needs the `arrow` extra.

    >>> rr.items([{"id": 1, "price": 1.5}]).write_parquet("sales")
    >>> rr.read_parquet("sales", columns=["price"]).collect()
    [{'price': 1.5}]

    Args:
        inputs, split_bytes, whole_files: As in `read`.
        options: Those of `Parquet`.
    """
    _check_options("read_parquet", Parquet, options)
    return Dataset(_typed(inputs, Parquet(**options), split_bytes, whole_files))


def _typed(
    inputs: Paths, reader: Csv | Json | JsonLines | Parquet, split_bytes: int | None, whole_files: bool | None
) -> Read:
    """Like `read`, but the verbs that pick or move rows keep the types of columns."""
    node = read(inputs, reader, split_bytes=split_bytes, whole_files=whole_files)._node
    assert isinstance(node, Read)
    return replace(node, keeps_types=True)


def _in_folders(node: Read, examples: Mapping[str, str], is_wanted: bool | None) -> Read:
    """Let a node add the columns that its folders name, given a value of each.

    `is_wanted` is None if the user has not said. With False, only a verb that names one adds them.
    """
    always = is_wanted is not False
    if not (examples or always):
        return node
    if examples and is_wanted is None:
        _give_unasked(node, tuple(examples))
    columns = getattr(node.reader, "columns", None)
    types = {**node.folder_types, **(getattr(node.reader, "types", None) or {})}
    adding = FolderColumns(tuple(examples), columns, types)
    call = Call("map", adding, label="read(folder columns)", is_ours=True)
    node.folder_stages = Stage(call), Stage(replace(call, method="map_tables", function=adding.of_table))
    node.folder_names = tuple(examples)
    node.adds_folder_columns = always
    if always:
        selected = [name for name in examples if columns is None or name in columns]
        added = {name: types.get(name, folder_type(examples[name])).__name__ for name in selected}
        node.find_columns = partial(_with_columns, node.find_columns, added)
    return node


def _with_columns(find: Callable[[], Columns | None] | None, added: Mapping[str, str]) -> Columns | None:
    own = find() if find else None
    return own and replace(own, types={**own.types, **added})


def _check_options(function: str, reader_class: type, options: Mapping[str, Any]) -> None:
    known = [field.name for field in fields(reader_class) if field.name not in _SAMPLED_FIELDS]
    check_keywords(function, options, [*known, "split_bytes", "whole_files"])


def _column_names(header: object) -> tuple[str, ...]:
    """Accept also a dict's keys or a frame's columns. A set has no order, and numbers are lines in pandas."""
    if isinstance(header, Iterable) and not isinstance(header, str | set | frozenset):
        names = tuple(header)
        if names and all(isinstance(name, str) for name in names):
            return names
    raise JobDefinitionError(
        f"read_csv: header={header!r}: name the columns of a file without a header, as in "
        "header=('id', 'name'); for lines above the header, pass skip_lines="
    )
