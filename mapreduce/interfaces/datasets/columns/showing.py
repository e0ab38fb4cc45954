"""A dataset's columns and first rows, for people.

Names and values are the user's text. So they never reach a terminal or a page without `plain` or `escape`.

Shell: asks for the width of the terminal.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Sequence
from html import escape
from itertools import islice
from typing import Any

from mapreduce.interfaces.datasets.columns.known import ANY_NUMBER, UNKNOWN, Columns, columns_of_rows
from mapreduce.records.columns.plain_rows import row_of
from mapreduce.system.plain_text import counted, plain

LISTED_COLUMNS = 40
CELL_WIDTH = 40
LAST_CELL_WIDTH = 100
_GAP = "  "
# Such a string is quoted, or it could not be told from a number, a gap or the space between cells.
_MISLEADING = re.compile(r"[-+]?[\d.]+(e[-+]?\d+)?|None|True|False|nan|inf|['\"\s].*|.*\s|", re.DOTALL)


def columns_text(columns: Columns) -> str:
    """Return the names and types in one line."""
    listed = [f"{_name(name)}: {kind}" for name, kind in _listed(columns)]
    return ", ".join(filter(None, [*listed, _rest(columns)])) or "none"


def columns_html(columns: Columns) -> str:
    """Return the names and types as a table for a notebook."""
    rows = "".join(
        f"<tr><td><code>{escape(_name(name))}</code></td><td><code>{escape(kind)}</code></td></tr>"
        for name, kind in _listed(columns)
    )
    if rest := _rest(columns):
        rows += f'<tr><td colspan="2">{rest}</td></tr>'
    caption = f"Dataset of {counted(len(columns.types), 'column')}; <code>show()</code> prints its first rows"
    head = "<thead><tr><th>column</th><th>type</th></tr></thead>"
    return f"<p>{caption}</p><table>{head}<tbody>{rows}</tbody></table>"


def _listed(columns: Columns) -> list[tuple[str, str]]:
    return [
        (name, _cut(kind, LAST_CELL_WIDTH)) for name, kind in islice(columns.types.items(), LISTED_COLUMNS)
    ]


def _name(name: str) -> str:
    return _cut(name if name.isidentifier() else repr(name), LAST_CELL_WIDTH)


def _rest(columns: Columns) -> str:
    if (more := len(columns.types) - LISTED_COLUMNS) > 0:
        return f"and {more:,} more"
    return "" if columns.is_complete else "and perhaps more"


def rows_text(records: Sequence[Any], known: Columns | None) -> str:
    """Return rows as a table with the name and type above each column. It ends at the terminal's width."""
    rows = [{str(name): value for name, value in row_of(record).items()} for record in records]
    types = dict(columns_of_rows(rows, is_complete=True).types)
    if known is not None:
        settled = {name: kind for name, kind in known.types.items() if kind not in (UNKNOWN, ANY_NUMBER)}
        types = {name: settled.get(name, kind) for name, kind in types.items()} or dict(known.types)
    if not types:
        return counted(len(rows), "row")
    room = shutil.get_terminal_size((120, 24)).columns
    cell_width = LAST_CELL_WIDTH if len(types) == 1 else CELL_WIDTH
    columns: list[list[str]] = []
    for name, kind in types.items():
        cells = _column(name, kind, [row.get(name) for row in rows], cell_width)
        room -= _width(cells[0]) + len(_GAP)
        if columns and room < -len(_GAP):
            break
        columns.append(cells)
    lines = [_GAP.join(cells).rstrip(" ") for cells in zip(*columns, strict=True)]
    if hidden := dict(islice(types.items(), len(columns), None)):
        lines.append(f"{counted(len(hidden), 'more column')}: {columns_text(Columns(hidden))}")
    if not rows:
        lines.append("no rows")
    return "\n".join(lines)


def _column(name: str, kind: str, values: Sequence[object], max_width: int) -> list[str]:
    """Return the cells of a column, all of one width. Numbers stand on the right."""
    cells = [_cut(text, max_width) for text in (name, kind, *map(_cell, values))]
    width = max(1, *map(_width, cells))
    cells.insert(2, "-" * width)
    is_numeric = all(value is None or type(value) in (int, float) for value in values)
    paddings = [" " * (width - _width(cell)) for cell in cells]
    return [pad + cell if is_numeric else cell + pad for cell, pad in zip(cells, paddings, strict=True)]


def _cell(value: object) -> str:
    if isinstance(value, str | bytes):
        value = value[: 2 * LAST_CELL_WIDTH]
    if isinstance(value, str) and _MISLEADING.fullmatch(value):
        return repr(value)
    return str(value)


def _cut(text: str, max_width: int) -> str:
    """Return text that no terminal obeys, of at most so many cells."""
    from rich.cells import set_cell_size

    text = plain(text[: 4 * max_width])
    return text if _width(text) <= max_width else set_cell_size(text, max_width - 1) + "…"


def _width(text: str) -> int:
    from rich.cells import cell_len

    return cell_len(text)
