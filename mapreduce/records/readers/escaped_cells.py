"""Takes away the apostrophes that our CSV writer has put before formulas (`mapreduce.records.outputs.cells`).

Only a part's name tells ours from other people's: it is like `part-00000.escaped`. As with the types of
folders, that record appears together with the rows, survives any copy or glob, and costs no request.

The apostrophes leave the text before it is parsed, so every parser keeps its speed. No line end moves.

Shell: builds on the parser of rows, which counts in the running task.
"""

from __future__ import annotations

import re
from dataclasses import replace
from typing import TYPE_CHECKING

from mapreduce.records.readers.table_rows import Lines, LinesBehind, Parsed, Parser

if TYPE_CHECKING:
    from mapreduce.records.readers.headers import Beginning
    from mapreduce.records.readers.line_ends import Ends
    from mapreduce.records.readers.regular_rows import Regular


_ESCAPE = re.compile(r"'(?='*([=+\-@\t\r\n]))")


class UnescapingParser(Parser):
    """Gives another parser the text without the writer's apostrophes."""

    def __init__(self, parser: Parser) -> None:
        super().__init__(parser.dialect, parser.beginning)
        self._inner = parser

    def rows_in_batch(self, text: str, lines: Lines) -> Parsed | Regular:
        # Given the lines themselves, a parser may read their bytes instead of the text.
        return self._inner.rows_in_batch(self._unescaped(text), LinesBehind(lines, 0))

    def rows_across_lines(self, text: str, is_last: bool, ends: Ends = bytes) -> Parsed | Regular:
        return self._inner.rows_across_lines(self._unescaped(text), is_last, ends)

    def _unescaped(self, text: str) -> str:
        return unescaped_text(text, self.beginning.delimiter)


def with_unescaped_names(beginning: Beginning) -> Beginning:
    """Return a beginning whose header is as it was before it was written."""
    names = [name[1:] if _ESCAPE.match(name) else name for name in beginning.columns or ()]
    return replace(beginning, columns=tuple(names), header=names)


def unescaped_text(text: str, delimiter: str) -> str:
    """Remove the first apostrophe of each escaped cell. The text begins with a row."""
    pieces = []
    copied = counted = quotes = 0
    for found in _ESCAPE.finditer(text):
        at = found.start()
        quotes += text.count('"', counted, at)
        counted = at
        if quotes % 2:
            # After two quotes, the cell has begun earlier.
            is_escape = text[at - 1] == '"' and (at == 1 or text[at - 2] != '"')
        else:
            is_first = at == 0 or text[at - 1] in (delimiter, "\n")
            is_escape = is_first and found[1] not in (delimiter, "\n") and delimiter != "'"
        if is_escape:
            pieces.append(text[copied:at])
            copied = at + 1
    return "".join([*pieces, text[copied:]])
