"""Gives all parts of a dataset's CSV output the same columns.

All parts of a CSV output need the same columns, and a task knows only those of its own rows, except in a
summary, a shuffled join, or a sort, `distinct` or `repartition` of tables. So tasks write drafts
(`mapreduce.records.columns.csv_drafts`), and the rows are stored nowhere else. Where a ring sends its parts
to this machine, a first job stores the rows and reports their columns, and a second one writes them: this one
process would have to rewrite the drafts of all peers. Tables that are written row by row take two jobs
everywhere.

Shell: runs jobs.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from mapreduce.interfaces.datasets.api.verbs import own
from mapreduce.interfaces.datasets.columns.known import columns_of, origins_of
from mapreduce.interfaces.datasets.compiling.flows import RightTable
from mapreduce.interfaces.datasets.logical.nodes import (
    Form,
    Joined,
    Kept,
    Lease,
    Node,
    Read,
    Summary,
    United,
    kept,
)
from mapreduce.interfaces.datasets.running import actions
from mapreduce.interfaces.datasets.running.groundwork import Groundwork
from mapreduce.interfaces.datasets.running.job_nodes import needing_jobs
from mapreduce.interfaces.sessions.session import Session
from mapreduce.records.columns.csv_drafts import with_text_names
from mapreduce.records.columns.plain_rows import check_width, row_of
from mapreduce.records.inputs.names import (
    is_ring,
    is_shared_url,
    shown,
)
from mapreduce.records.outputs.cells import cell_of
from mapreduce.records.outputs.destinations import local_directory
from mapreduce.records.outputs.styles import (
    Dialect,
)
from mapreduce.records.readers.parquet import Parquet
from mapreduce.records.values.json_text import text_of


def agree_on_columns(ends: Sequence[Node], style: Dialect) -> bool:
    """Whether each task learns all columns, and the engine's own CSV format can write them."""
    return style.fits_engine and not _may_need_quotes(ends, style) and all(map(_knows_columns, ends))


def _may_need_quotes(ends: Sequence[Node], style: Dialect) -> bool:
    """The engine's own CSV format writes a lone gap as a blank line."""
    return style.quotes_lone_gaps and any(map(_may_have_lone_gaps, ends))


def takes_drafts(session: Session, end: Node, path: str, style: Dialect) -> bool:
    """Whether one job writes the output. One at a URL may not even fit where rows are kept."""
    is_at_url = not is_ring(path) and local_directory(path) is None
    is_other_cluster = not (session.engine.is_local or session.engine.outlives_client)
    if isinstance(end, Kept) or not (session.engine.is_local or is_at_url or is_other_cluster):
        return False
    if not _may_cut_parts(session, end, style):
        return True
    if is_other_cluster and is_shared_url(path):
        session.tell(
            f"warning: all rows for {shown(path)} pass through this machine; to avoid that, write Parquet, "
            "or put map(dict) before the write"
        )
    return False


def _may_cut_parts(session: Session, end: Node, style: Dialect) -> bool:
    """Whether `with_one_layout` may turn tables into rows, in a step that gives a part for each split.

    A draft is one part for each task, and scripts rely on the number of parts.
    """
    if not _may_have_tables(session, end):
        return False
    return not style.fits_engine or (_may_need_quotes([end], style) and _may_have_one_column(end))


def _may_have_one_column(end: Node) -> bool:
    """Behind a user's function, only the job learns the columns."""
    from mapreduce.interfaces.datasets.columns.of_parquet import begins_with_several_columns

    first = origins_of(end)[0]
    if (
        isinstance(first, Read)
        and type(first.reader) is Parquet
        and begins_with_several_columns(first.reader, first.inputs.paths)
    ):
        return False  # `columns_of` would read the sampled footers a second time
    columns = columns_of(end)
    return columns is None or len(columns.types) < 2


def _may_have_tables(session: Session, end: Node) -> bool:
    """Whether the rows may arrive in columns, whatever the jobs before theirs give. It runs none."""
    work = Groundwork(session, [end])
    waiting = [end]
    while waiting:
        for node in needing_jobs(session, [waiting.pop()]):
            if isinstance(node, Joined):
                work.rights[node] = RightTable("", Form.TABLES, fits_columns=True)
            elif node not in work.resolved:
                work.resolved[node] = node.source
                waiting.append(node.source)
    return work.compiler().flows([end])[0].has_tables


def with_one_layout(session: Session, ends: list[Node], lease: Lease, style: Dialect) -> list[Node]:
    may_need_quotes = _may_need_quotes(ends, style)
    stored = [end if isinstance(end, Kept) else kept(end, lease, is_whole=True) for end in ends]
    layouts = []
    for output, node in enumerate(stored):
        layout = Layout(output)
        layouts.append(own(node, "fold", layout, "write()", layout.of_table))
    columns: list[dict[str, None]] = [{} for _ in ends]
    widest = 0
    for found in actions.rows(session, United(parents=tuple(layouts))):
        columns[found["output"]][found["column"]] = None
        widest = max(widest, found["widest"])
        check_width(len(columns[found["output"]]), widest)
    formatted: list[Node] = []
    for node, found_names in zip(stored, columns, strict=True):
        names = tuple(found_names)
        needs_quotes = may_need_quotes and len(names) == 1
        lines = CsvLines(names, style.has_header, style.escape_formulas, needs_quotes, style.delimiter)
        if style.fits_engine and not needs_quotes:
            formatted.append(own(node, "csv", lines, "write()", lines.of_table))
        else:
            rows = own(node, "fold", iter, "write()", lines.fit_for_rows)
            formatted.append(own(rows, "csv", lines, "write()"))
    return formatted


def _knows_columns(node: Node) -> bool:
    return isinstance(node, Summary) or (isinstance(node, Joined) and not node.broadcast)


def _may_have_lone_gaps(node: Node) -> bool:
    if isinstance(node, Summary):
        return node.min_columns == 1
    if isinstance(node, Joined):
        return len(node.on) == 1 and node.how not in ("inner", "semi")  # a null key matches nothing
    return True


@dataclass(frozen=True, slots=True)
class Layout:
    """Reports the columns of an output's rows, in the order in which they appear."""

    output: int

    def __call__(self, rows: Iterable[Any]) -> list[dict[str, Any]]:
        names: dict[Any, None] = {}
        widest = 0
        for row in map(row_of, rows):
            if not row.keys() <= names.keys():
                names.update(dict.fromkeys(row))
                widest = max(widest, len(row))
                check_width(len(names), widest)
        return self._rows(map(text_of, names), widest)

    def of_table(self, table: Any) -> list[dict[str, Any]]:
        """The same for a table."""
        return self._rows(table.column_names, len(table.column_names))

    def _rows(self, names: Iterable[str], widest: int) -> list[dict[str, Any]]:
        return [{"output": self.output, "column": name, "widest": widest} for name in names]


@dataclass(frozen=True, slots=True)
class CsvLines:
    """Turns the rows of a task into lines with these columns.

    With `quotes_lone_gaps`, a row whose only cell is None becomes `""`, because readers skip a blank line.
    """

    names: tuple[str, ...]
    has_header: bool
    escape_formulas: bool = True
    quotes_lone_gaps: bool = False
    delimiter: str = ","

    def __call__(self, rows: Iterable[Any]) -> Iterator[str]:
        if self.has_header and self.names:
            yield self._line(self.names)
        known = set(self.names)
        for row in map(row_of, rows):
            if not row.keys() <= known:  # names that are no strings
                row = with_text_names(row)
            yield self._line([dict.get(row, name) for name in self.names])

    def of_table(self, given: Any) -> Any:
        """Give a table these columns; the engine writes it."""
        import pyarrow as pa

        from mapreduce.records.columns.arrays import filled_up

        return filled_up(pa.table(given), self.names)

    def fit_for_rows(self, given: Any) -> Any:
        """Prepare a table that is written row by row: Python's times cannot hold nanoseconds."""
        from mapreduce.records.columns.conversion import with_nanoseconds_as_text

        return with_nanoseconds_as_text(self.of_table(given))

    def _line(self, values: Sequence[Any]) -> str:
        escapes, delimiter = self.escape_formulas, self.delimiter
        line = delimiter.join(
            [cell_of(value, text_of, escape_formulas=escapes, delimiter=delimiter) for value in values]
        )
        if self.quotes_lone_gaps and not line:
            return '""'
        return line
