"""The *style* of a job's output: its format, its compression, and how it is divided into files.

A style travels as one word with its job, "csv+gzip": each attempt writes its part in that form, wherever it
runs, so a result has the same bytes from one machine and from a ring.

Of `by-key` the attempts write plain runs of pairs (`mapreduce.records.shuffle.run_format`); the publisher
divides them (`mapreduce.records.outputs.by_key`). For `in-folders`, see
`mapreduce.records.columns.partitioned`."""

from __future__ import annotations

import re
from itertools import product, starmap
from typing import Final, NamedTuple

from mapreduce.errors import UsageError

PARQUET: Final = "parquet"
CSV_HEADER: Final = "csv-header"
OBJECTS: Final = "objects"
OUT_FORMATS: Final = ("text", "lines", "csv", CSV_HEADER, "jsonl", OBJECTS, "msgpack", PARQUET)
# These keep the names of columns, which the pairs of `by-key` have lost.
_WITH_NAMES: Final = (CSV_HEADER, OBJECTS, PARQUET)
# The endings of names that say how a file is compressed.
COMPRESSIONS: Final = {"gzip": ".gz", "zstd": ".zst"}
_BY_KEY: Final = "by-key"
_IN_FOLDERS: Final = "in-folders"
REPLACING: Final = "replacing"
UPDATING: Final = "updating"
FOLDER_COLUMN: Final = "#ringreduce.folder"
ESCAPED: Final = ".escaped"
"""In the name of a part of CSV, it records that formulas have got an apostrophe."""
_PART: Final = r"part-\d{5,}(\.by(-[a-z]+)+)?(\.escaped)?(\.gz|\.zst|\.parquet)?"
_CODE_POINT: Final = "(10[0-9a-f]{4}|[0-9a-f]{1,5})"
_DRAFT: Final = rf"(draft-([01])([01])([01])-{_CODE_POINT})(?:\+(gzip|zstd))?"
_LINES_OF_CELLS: Final = rf"lines(?:\+(gzip|zstd))?\+cells-{_CODE_POINT}"


class Dialect(NamedTuple):
    """How a dataset is written as CSV; `str()` of it is the format of `mapreduce.records.columns.csv_drafts`.

    With `quotes_lone_gaps`, a row whose only cell is None becomes `""`, because readers skip a blank line.
    """

    has_header: bool
    escape_formulas: bool
    quotes_lone_gaps: bool
    delimiter: str

    def __str__(self) -> str:
        flags = "".join("1" if flag else "0" for flag in self[:3])
        return f"draft-{flags}-{ord(self.delimiter):x}"

    @property
    def separator(self) -> bytes:
        """The delimiter as it is written."""
        return self.delimiter.encode(errors="surrogateescape")

    @property
    def fits_engine(self) -> bool:
        """The engine's own CSV format always has commas, and escapes formulas."""
        return self.escape_formulas and self.delimiter == ","


class Style(NamedTuple):
    """The form of a job's parts; `str()` of it is how it travels.

    Attributes:
        format: It is one of `OUT_FORMATS`, or the word of a `Dialect`.
        compress: It is "gzip", "zstd", or "" for no compression.
        by_key: Each key gets its own file.
        in_folders: Each row comes with the name of its folder, as its key or in the `FOLDER_COLUMN`.
        table_mode: With `REPLACING`, only the folders that get rows are replaced. `UPDATING` adds that the
            rows come from the same table, so the job must not be applied twice.
        cell_delimiter: The `lines` are CSV with this delimiter, and with escaped formulas.
    """

    format: str = "text"
    compress: str = ""
    by_key: bool = False
    in_folders: bool = False
    table_mode: str = ""
    cell_delimiter: str = ""

    def __str__(self) -> str:
        """Return the style as one word."""
        words = (self.format, self.compress, self.by_key * _BY_KEY, self.in_folders * _IN_FOLDERS)
        cells = self.cell_delimiter and f"cells-{ord(self.cell_delimiter):x}"
        return "+".join(filter(None, (*words, self.table_mode, cells)))

    @property
    def is_divided(self) -> bool:
        """Whether the output's files are not the parts; see `mapreduce.records.outputs.dividing`."""
        return self.by_key or self.in_folders

    @property
    def dialect(self) -> Dialect | None:
        """That of a dataset's CSV drafts; None for any other format."""
        if self.format in OUT_FORMATS or not (found := re.fullmatch(_DRAFT, self.format)):
            return None
        return Dialect(found[2] == "1", found[3] == "1", found[4] == "1", chr(int(found[5], 16)))

    @property
    def delimiter_if_escaping(self) -> str:
        """The delimiter, if the parts are CSV whose formulas are escaped; else ""."""
        if dialect := self.dialect:
            return dialect.delimiter if dialect.escape_formulas else ""
        return "," if self.format in ("csv", CSV_HEADER) else self.cell_delimiter

    @property
    def has_layout(self) -> bool:
        """Whether the publisher needs to know each part's `mapreduce.records.outputs.part_layouts`."""
        may_matter = self.format == PARQUET or self.dialect or self.delimiter_if_escaping
        return bool(may_matter) and not self.is_divided

    @property
    def ending(self) -> str:
        """What the names of files end in: "", ".gz", ".zst" or ".parquet", which is compressed inside."""
        return ".parquet" if self.format == PARQUET else COMPRESSIONS.get(self.compress, "")


_FORMS: Final = starmap(Style, product(OUT_FORMATS, ("", *COMPRESSIONS), (False, True)))
_STYLES: Final = {str(style): style for style in _FORMS if not (style.by_key and style.format in _WITH_NAMES)}
STYLES: Final = frozenset(_STYLES)


def style_of(word: str, compress: str | None = None, by_key: bool = False) -> Style:
    """Return the style that a word and options name.

    Args:
        word: It names a format, or a whole style as `str(Style(…))` does.
        compress, by_key: If set, they override what the word says.

    Raises:
        UsageError: there is no such format, or no such compression.
    """
    style = _parsed(word)
    if style is None:
        raise UsageError(f"no output format {word!r}; there are: {', '.join(OUT_FORMATS)}")
    if compress and compress not in COMPRESSIONS:
        raise UsageError(f"no compression {compress!r} for outputs; there are: {', '.join(COMPRESSIONS)}")
    if style.format in _WITH_NAMES and by_key:
        name = "Parquet" if style.format == PARQUET else style.format
        raise UsageError(
            f"{name} output cannot have a file for each key; leave out --by-key or by_key=. "
            "For a folder for each value, give write_parquet, write_csv or write_json partition_by="
        )
    return style._replace(compress=compress or style.compress, by_key=by_key or style.by_key)


def is_style(word: str) -> bool:
    """Tell whether `style_of` knows a word."""
    return _parsed(word) is not None


def _parsed(word: str) -> Style | None:
    if word.startswith("lines+") and (cells := re.fullmatch(_LINES_OF_CELLS, word)):
        return Style("lines", cells[1] or "", cell_delimiter=chr(int(cells[2], 16)))
    rest, _, mode = word.rpartition("+")
    if mode in (REPLACING, UPDATING) and rest.endswith(f"+{_IN_FOLDERS}"):
        whole = _parsed(rest)
        return whole and whole._replace(table_mode=mode)
    plain = word.removesuffix(f"+{_IN_FOLDERS}")
    style = _STYLES.get(plain)
    if style is None and (draft := re.fullmatch(_DRAFT, plain)):
        style = Style(draft[1], draft[6] or "")
    if style is None or plain == word:
        return style
    return style._replace(in_folders=True) if style.dialect or style.format in (OBJECTS, PARQUET) else None


def is_part(name: str) -> bool:
    """Tell whether a job gives this name to a part."""
    return re.fullmatch(_PART, name) is not None


def is_escaped_part(path: str) -> bool:
    """Tell whether a file's name records that its formulas are escaped."""
    if ESCAPED not in path:
        return False
    if path.startswith(("http://", "https://")):
        path = path.partition("?")[0]
    # Its user may have added an ending, such as `.csv`.
    return re.search(r"(^|[/:])part-\d{5,}[-.a-z]*\.escaped(\.\w+)*\Z", path) is not None
