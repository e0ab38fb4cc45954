"""Finds the reads of a dataset that ignore folders such as `day=1/` in the output that it replaces.

`mapreduce.packing.specs.folder_guard` judges their files. A dataset may take several jobs, and the one that
writes need not be the one that reads.

Shell: lists inputs.
"""

from __future__ import annotations

from contextlib import suppress

from mapreduce.errors import InputError
from mapreduce.interfaces.datasets.logical.nodes import Mapped, Node, Read, in_order
from mapreduce.interfaces.datasets.verb_functions import with_path
from mapreduce.interfaces.sessions.session import Session
from mapreduce.packing.specs.folder_guard import check_no_column_is_lost, omits_folder_columns
from mapreduce.records.columns.plain_rows import Names
from mapreduce.records.inputs.remarks import hidden_in
from mapreduce.records.outputs.repeats import may_read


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
