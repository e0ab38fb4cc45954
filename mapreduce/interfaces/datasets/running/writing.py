"""Writes datasets: as parts, and as files that the rows name.

`mapreduce.interfaces.datasets.running.csv_layouts` gives all parts of a CSV output the same columns.

Shell: runs jobs, and writes files.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import asdict, dataclass, replace
from typing import Any

from mapreduce.errors import InputError, JobDefinitionError, OutputError, RingreduceError, UsageError
from mapreduce.interfaces.datasets.api.verbs import own
from mapreduce.interfaces.datasets.columns.guessed import guessed_in
from mapreduce.interfaces.datasets.columns.known import columns_of, origins_of
from mapreduce.interfaces.datasets.compiling.compiler import Compiler
from mapreduce.interfaces.datasets.compiling.flows import Flow
from mapreduce.interfaces.datasets.logical.left_columns import may_rename, outline_of
from mapreduce.interfaces.datasets.logical.nodes import (
    Either,
    Joined,
    Lease,
    Mapped,
    Node,
    Read,
    in_order,
    kept,
)
from mapreduce.interfaces.datasets.partition_by import FolderOfRow, declared_types, partition_columns
from mapreduce.interfaces.datasets.running import actions, table_readings
from mapreduce.interfaces.datasets.running.groundwork import Groundwork
from mapreduce.interfaces.datasets.running.job_nodes import find_layouts, needing_jobs
from mapreduce.interfaces.datasets.running.rechecking import freeze_overwritten_keeps
from mapreduce.interfaces.datasets.sources.source_nodes import format_ending
from mapreduce.interfaces.datasets.sources.table_files import warn_of_slips
from mapreduce.interfaces.datasets.verb_functions import OnlyLines, with_path
from mapreduce.interfaces.sessions.session import Session
from mapreduce.packing.specs.folder_guard import check_no_column_is_lost, omits_folder_columns
from mapreduce.packing.specs.options import checked
from mapreduce.planned import Keep
from mapreduce.records.columns.plain_rows import Names
from mapreduce.records.inputs.local_files import with_home
from mapreduce.records.inputs.names import (
    codec_of,
    is_remote,
    is_ring,
    is_shared_url,
    is_url,
    shown,
    without_secrets,
)
from mapreduce.records.inputs.remarks import hidden_in
from mapreduce.records.outputs.changed_folders import check_not_outdated, note_outdated, one_write
from mapreduce.records.outputs.destinations import destination_of
from mapreduce.records.outputs.repeats import already_written, may_read
from mapreduce.records.outputs.styles import (
    COMPRESSIONS,
    CSV_HEADER,
    OBJECTS,
    PARQUET,
    REPLACING,
    UPDATING,
    Dialect,
    Style,
    style_of,
)

_FORMAT_OF_ENDING = {".parquet": "parquet", ".csv": CSV_HEADER}


@dataclass(frozen=True, slots=True, kw_only=True)
class _WriteOptions:
    """How an output is written. With `keeps_dtypes`, NumPy arrays keep their dtype in columns."""

    out_format: str
    compress: str | None
    overwrite: bool
    by_key: bool
    keeps_dtypes: bool

    def of_run(self) -> dict[str, Any]:
        """Return those that are options of `Job.run`."""
        return {name: value for name, value in asdict(self).items() if name != "keeps_dtypes"}


class _NoTables(Exception):
    """The rows of an output are not in columns, so its tasks cannot agree on a header."""


@one_write()
def write(
    session: Session,
    outputs: Sequence[tuple[str, Node]],
    *,
    out_format: str,
    compress: str | None,
    overwrite: bool,
    by_key: bool = False,
    keeps_dtypes: bool = False,
    escape_formulas: bool = True,
    quotes_lone_gaps: bool = False,
    delimiter: str = ",",
    partition_by: Names = (),
    replace_partitions: bool = False,
    folder_types: Mapping[str, Any] | None = None,
) -> None:
    """See `ringreduce.write`."""
    options = _WriteOptions(
        out_format=out_format,
        compress=compress,
        overwrite=overwrite,
        by_key=by_key,
        keeps_dtypes=keeps_dtypes,
    )
    checked(options.of_run())
    paths = [with_home(path) for path, _ in outputs]
    datasets = [node for _, node in outputs]
    actions.check_gives_rows(*datasets)
    if not partition_by and (replace_partitions or folder_types is not None):
        option = "replace_partitions" if replace_partitions else "folder_types"
        raise UsageError(f"{option}= needs partition_by=: the columns that name the folders")
    inputs = _inputs_of(datasets)
    table_mode = _table_mode(paths[0], inputs, overwrite) if replace_partitions else ""
    files = style_of(out_format, compress)._replace(in_folders=bool(partition_by), table_mode=table_mode)
    _check_places(paths, inputs, files, overwrite)
    if table_mode == UPDATING and is_ring(paths[0]):
        session.engine.note_folders(paths[0])
    if overwrite:
        for path, dataset in zip(paths, datasets, strict=True):
            check_folder_columns_are_read(session, dataset, path, partition_by)
    ends = [_fitting_name(path, node, files) for path, node in zip(paths, datasets, strict=True)]
    if len(paths) > 1:
        _announce_detour(session, paths, "write one dataset at a time")

    style = Dialect(
        has_header=out_format == CSV_HEADER,
        escape_formulas=escape_formulas,
        quotes_lone_gaps=quotes_lone_gaps,
        delimiter=delimiter,
    )
    if partition_by:
        part_format = {PARQUET: PARQUET, "jsonl": OBJECTS}.get(out_format, str(style))
        options = replace(options, out_format=str(Style(part_format, in_folders=True, table_mode=table_mode)))
        types = declared_types(partition_by, {} if folder_types is None else folder_types)
        naming = FolderOfRow(partition_by, as_pair=out_format != PARQUET, types=types)
        ends = [_with_folders(end, naming) for end in ends]
    replaces_input = overwrite or table_mode == UPDATING
    with ExitStack() as guards:
        if overwrite and is_ring(paths[0]):
            guards.enter_context(session.engine.overwriting(paths[0], in_folders=bool(partition_by)))
        if replaces_input:
            _check_kept_rows(session, paths, datasets, overwrite)
        if out_format == PARQUET:
            find_layouts(session, ends, writes_parquet=True)
        _run_jobs(session, ends, paths, options, style)
    freeze_overwritten_keeps(paths, datasets)
    for path, dataset in zip(paths, datasets, strict=True):
        with already_written(path):
            if replaces_input:
                with suppress(RingreduceError):  # an error would invite a repeat of a finished job
                    table_readings.after_write(session, dataset, path, is_whole=overwrite)
            warn_of_slips(session, dataset, path, partition_by)


def _run_jobs(
    session: Session, ends: list[Node], paths: list[str], options: _WriteOptions, style: Dialect
) -> None:
    lease = Lease(())  # holds intermediate rows until this function returns
    if options.out_format in ("csv", CSV_HEADER) and not options.by_key:
        from mapreduce.interfaces.datasets.running.csv_layouts import (
            agree_on_columns,
            takes_drafts,
            with_one_layout,
        )

        if len(ends) == 1 and _wrote_shuffled_tables(session, ends[0], paths[0], options, style):
            return
        if not agree_on_columns(ends, style):
            if len(ends) == 1 and takes_drafts(session, ends[0], paths[0], style):
                options = replace(options, out_format=str(style))
            else:
                ends = with_one_layout(session, ends, lease, style)

    may_run_twice = _may_run_twice(session, ends)
    is_local = not any(is_remote(path) or is_ring(path) for path in paths)
    if len(ends) > 1 or (may_run_twice and is_local):
        _write_by_copying(session, ends, paths, options)
    elif may_run_twice:
        # A copy to a URL or the ring would pass through this machine, so a second job writes the parts.
        stored = kept(ends[0], lease, is_whole=True)
        actions.counters(session, stored)
        _write_directly(session, stored, paths[0], options)
    else:
        _write_directly(session, ends[0], paths[0], options)


def _check_kept_rows(session: Session, paths: list[str], datasets: list[Node], overwrite: bool) -> None:
    """See to it that kept rows replace no folder that has changed since they were read."""
    for path, dataset in zip(paths, datasets, strict=True):
        outdated = table_readings.outdated_folders(session, dataset, path)
        if overwrite:
            check_not_outdated(shown(without_secrets(path)), outdated)
        else:  # only the job learns which folders get rows
            note_outdated(outdated)


def write_as(
    session: Session,
    out_format: str,
    node: Node,
    path: str | os.PathLike[str],
    compress: str | None,
    overwrite: bool,
    *,
    escape_formulas: bool = True,
    delimiter: str | None = None,
    partition_by: str | Sequence[str] | None = None,
    replace_partitions: bool = False,
    folder_types: Mapping[str, Any] | None = None,
) -> None:
    """Write one dataset, compressed and delimited as the ending of its path says. See `Dataset.write_csv`."""
    path = os.fspath(path)
    if delimiter is None:
        delimiter = "\t" if format_ending(path) == ".tsv" else ","
    if not isinstance(delimiter, str) or len(delimiter) != 1 or delimiter in '"\r\n':
        raise JobDefinitionError(
            f"write_csv: delimiter={delimiter!r}: expected one character, and no quote or line end"
        )
    write(
        session,
        [(path, node)],
        out_format=out_format,
        compress=compress or codec_of(path.rstrip("/")),
        overwrite=overwrite,
        keeps_dtypes=out_format == "parquet",
        escape_formulas=escape_formulas,
        quotes_lone_gaps=True,
        delimiter=delimiter,
        partition_by=partition_columns(partition_by),
        replace_partitions=replace_partitions,
        folder_types=folder_types,
    )


def _table_mode(path: str, inputs: Sequence[str], overwrite: bool) -> str:
    if overwrite:
        raise UsageError(
            "replace_partitions=True keeps the folders that get no rows, and overwrite=True deletes them; "
            "leave out overwrite="
        )
    return UPDATING if any(may_read(given, path) for given in inputs) else REPLACING


def _with_folders(end: Node, naming: FolderOfRow) -> Node:
    from mapreduce.interfaces.datasets.columns.by_name import with_folder_columns, with_keys

    node = own(with_keys(end, naming.names), "map", naming, "partition_by", naming.of_table)
    node.guessed_columns = frozenset(guessed_in(end))
    return with_folder_columns(node, end, naming.names)


def _may_run_twice(session: Session, ends: Sequence[Node]) -> bool:
    """Whether a join may find clashing columns and repeat the job, whose first output must not be seen."""
    joins = [node for node in needing_jobs(session, ends) if isinstance(node, Joined)]
    return any(may_rename(join) and not outline_of(join) for join in joins)


def _write_directly(
    session: Session, end: Node, path: str, options: _WriteOptions, *, needs_tables: bool = False
) -> None:
    """Run a job whose own output is `path`. With `needs_tables`, raise `_NoTables` if it has Python rows."""

    def close(compiler: Compiler, flows: list[Flow]) -> str:
        if needs_tables and not flows[0].has_tables:
            raise _NoTables
        [(_, part_format)] = _formatted(compiler, flows, options)
        return part_format

    def run_options(part_format: str) -> Mapping[str, object]:
        return {**options.of_run(), "output": path, "out_format": part_format}

    with Groundwork(session, [end], shows_parts=not style_of(options.out_format).in_folders) as work:
        has_types = options.out_format not in ("lines", "text", "jsonl", "objects")
        result, _ = work.run(close, options_for=run_options, takes_any_order=not has_types)
        result.close()


def _write_by_copying(
    session: Session, ends: Sequence[Node], paths: Sequence[str], options: _WriteOptions
) -> None:
    """Run one job that keeps the parts of all outputs, then copy them to their paths."""
    work = Groundwork(session, ends, shows_parts=True)

    def close(compiler: Compiler, flows: list[Flow]) -> list[Keep]:
        keeps = []
        for flow, part_format in _formatted(compiler, flows, options):
            style = style_of(part_format, options.compress, options.by_key)
            keep = work.temporary_keep(str(style))
            compiler.keeping(flow, keep)
            keeps.append(keep)
        return keeps

    with work:
        result, keeps = work.run(close)
        result.close()
        _copy_outputs(session, dict(zip(paths, keeps, strict=True)), _inputs_of(ends), options)


def _copy_outputs(
    session: Session, keeps: Mapping[str, Keep], inputs: Sequence[str], options: _WriteOptions
) -> None:
    """Copy each keep to its path. Inputs are replaced last, since until then the job can be repeated."""
    in_place = [path for path in keeps if options.overwrite and any(may_read(one, path) for one in inputs)]
    for path in sorted(keeps, key=lambda path: path in in_place):
        try:
            session.kept.write(keeps[path].id, path, overwrite=options.overwrite)
        except BaseException as error:
            if path in in_place[1:]:
                replaced = ", ".join(map(shown, in_place[: in_place.index(path)]))
                error.add_note(f"this job has already replaced its input {replaced}, so do not repeat it")
            raise


def _formatted(compiler: Compiler, flows: Sequence[Flow], options: _WriteOptions) -> list[tuple[Flow, str]]:
    """Prepare each flow for writing, and return it with the format of its parts."""
    flows = [replace(flow, keeps_dtypes=options.keeps_dtypes) for flow in flows]
    written = [compiler.written(flow, options.out_format, by_key=options.by_key) for flow in flows]
    for flow, _ in written:
        compiler.keep_part_count(flow)
    return written


def _fitting_name(path: str, rows: Node, style: Style) -> Node:
    """Return the rows for an output, unless its name promises another format or a compression."""
    ending = os.path.splitext(path.rstrip("/"))[1].lower()
    if ending in COMPRESSIONS.values() and not style.compress:
        codec = codec_of(path.rstrip("/"))
        raise UsageError(
            f"{shown(path)} would not be compressed; pass compress={codec!r}, or choose another name"
        )
    if style.format != "lines" or ending not in _FORMAT_OF_ENDING:
        return rows
    problem = (
        f"{shown(without_secrets(path))} would get lines of text, whatever its name; pass "
        f"out_format={_FORMAT_OF_ENDING[ending]!r}, or choose another name"
    )
    if ending != ".csv" or columns_of(rows) is not None:
        raise UsageError(problem)
    return own(rows, "map", OnlyLines(problem), "write()")  # a function may have made the lines of CSV


def _announce_detour(session: Session, paths: Sequence[str], remedy: str) -> None:
    """Warn of outputs that this machine must copy from a ring to URLs."""
    urls = ", ".join(shown(path) for path in paths if is_shared_url(path))
    if urls and session.engine.outlives_client:
        session.tell(f"warning: all output for {urls} passes through this machine; to avoid that, {remedy}")


def _inputs_of(ends: Sequence[Node]) -> list[str]:
    return [path for node in in_order(ends) if isinstance(node, Read) for path in node.inputs.paths]


def _check_places(paths: Sequence[str], inputs: Sequence[str], style: Style, overwrite: bool) -> None:
    """Refuse an output before any job has run."""
    places = [os.path.join(path if is_url(path) else os.path.realpath(path), "") for path in paths]
    for at, (path, place) in enumerate(zip(paths, places, strict=True)):
        if any(place.startswith(other) for other in places[:at] + places[at + 1 :]):
            raise UsageError(f"{path} is, or is inside, another output; give each a directory of its own")
        if not is_ring(path):
            destination_of(path, style, overwrite=overwrite, inputs=inputs).check()
        elif len(paths) > 1:
            raise OutputError(
                f"{shown(path)}: one job can write only one output on the ring; write one dataset at a time. "
                "For several folders of a table, use partition_by= with replace_partitions=True"
            )


# -- CSV -----------------------------------------------------------------------------------------------


def _wrote_shuffled_tables(
    session: Session, end: Node, path: str, options: _WriteOptions, style: Dialect
) -> bool:
    """Write the rows of a shuffle in its own job, if they stay in columns and the engine's CSV fits them."""
    if not (isinstance(end, Either) and end.picks_rows and style.fits_engine) or needing_jobs(session, [end]):
        return False
    # Behind a function no table may arrive at all, and such an output has no parts.
    if not all(isinstance(origin, Read | Joined) for origin in origins_of(end)):
        return False
    columns = columns_of(end)
    if columns is None or len(columns.types) < 2:  # a lone gap may need quotes
        return False
    try:
        _write_directly(session, end, path, options, needs_tables=True)
    except _NoTables:
        return False
    return True


# -- files ---------------------------------------------------------------------------------------------


def write_files(session: Session, node: Node, directory: str, *, overwrite: bool) -> None:
    """See `Dataset.write_files`. The files pass through this machine, one block at a time."""
    from mapreduce.records.outputs.named_files import NamedFiles, checked_file

    actions.check_gives_rows(node)
    if is_ring(directory):
        raise OutputError(
            f"{shown(directory)}: write_files cannot write to the ring; write a local directory, and store "
            "it with 'ringreduce put'"
        )
    output = NamedFiles(directory, overwrite=overwrite, inputs=_inputs_of([node]))
    if overwrite:
        check_folder_columns_are_read(session, node, with_home(directory))
    _announce_detour(session, [directory], "write parts, or let your function upload each file")
    output.write(actions.rows(session, own(node, "map", checked_file, "write_files()")))
    freeze_overwritten_keeps([with_home(directory)], [node])


# -- in place -------------------------------------------------------------------------------------------
#
# Finds the reads of a dataset that ignore folders such as `day=1/` in the output that it replaces.
#
# `mapreduce.packing.specs.folder_guard` judges their files. A dataset may take several jobs, and the one that
# writes need not be the one that reads.


def check_folder_columns_are_read(session: Session, end: Node, output: str, partition_by: Names = ()) -> None:
    """Raise `OutputError` if replacing `output` with these rows would lose a column of its folders."""
    nodes = in_order([end])
    asked: set[Node] = {read for node in nodes for read in node.needs_folders_of}
    asked.update(in_order(list(filter(_reads_path, nodes))))
    hidden = hidden_in(session.options)
    for read in nodes:
        if not isinstance(read, Read) or read in asked or read.adds_folder_columns:
            continue
        paths = [path for path in read.inputs.paths if may_read(path, output)]
        if paths and omits_folder_columns(read.reader):
            # The job reports an `InputError`, if it needs these files.
            with suppress(InputError), session.engine.sources(paths, hidden=hidden) as files:
                check_no_column_is_lost(files, output, partition_by)


def _reads_path(node: Node) -> bool:
    if isinstance(node, Mapped) and node.stage.call.function is with_path:
        return True
    return any(definition.asks_for_path for definition in node.definitions)
