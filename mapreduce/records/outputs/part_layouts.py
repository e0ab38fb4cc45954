"""The digest by which a publisher tells whether parts have equal columns and types, without reading them.

It ends in a mark if a part of CSV has an escaped formula, which the part's name must record.

Shell: reads parts.
"""

from __future__ import annotations

import os
from typing import BinaryIO

from xxhash import xxh3_128_digest

from mapreduce.records.outputs.styles import PARQUET, Style, style_of

# Parquet has no struct without fields. A task that has seen only {} adds this one, and publishing removes it.
PLACEHOLDER_FIELD = b"#ringreduce.none"
UNFINISHED = PLACEHOLDER_FIELD
"""In place of a digest: the part must be rewritten, even if all others are like it."""
_SCHEMA_KEY = b"ARROW:schema"
_ESCAPES = b"'esc"
SEARCHED_BYTES = 256 << 10


def layout_of(path: str, out_format: str) -> bytes:
    """Return 16 bytes for a part's layout; none if it is empty, or its style has no need of them."""
    style = style_of(out_format or "text")
    if not style.has_layout or not os.path.getsize(path):
        return b""
    with open(path, "rb") as file:
        return layout_in(file, style)


def layout_in(file: BinaryIO, style: Style) -> bytes:
    """Like `layout_of`, for an open part that is not empty."""
    if not style.has_layout:
        return b""
    if style.format == PARQUET:
        schema = _final_schema(file)
        return UNFINISHED if schema is None else xxh3_128_digest(schema)
    from mapreduce.records.inputs.compression import decompressed

    # It must last until the header is read, since it closes the file.
    text = decompressed(file, style.compress, "a part of the output") if style.compress else file
    is_escaped = bool(style.delimiter_if_escaping) and _finds_escapes(text, style.delimiter_if_escaping)
    header: bytes | None = b""
    if style.dialect:
        from mapreduce.records.columns.csv_drafts import final_header

        file.seek(0)
        header = final_header(style, file)
    if header is None:
        return UNFINISHED
    digest = xxh3_128_digest(header)
    return columns_in(digest) + _ESCAPES if is_escaped else digest


def has_escapes(layout: bytes) -> bool:
    """Whether a finished part with this layout may have an escaped formula."""
    return layout.endswith(_ESCAPES)


def columns_in(layout: bytes) -> bytes:
    """Return what is equal in the layouts of parts that have equal columns and types."""
    return layout if layout == UNFINISHED else layout[: -len(_ESCAPES)]


def _finds_escapes(text: BinaryIO, delimiter: str) -> bool:
    from mapreduce.records.outputs.cells import may_have_escapes

    end = b"\n"
    while block := text.read(SEARCHED_BYTES):
        if may_have_escapes(end + block[:2], delimiter) or may_have_escapes(block, delimiter):
            return True
        end = (end + block[-2:])[-2:]
    return False


def _final_schema(file: BinaryIO) -> bytes | None:
    """Return the end of a Parquet footer, where pyarrow puts the schema. It needs no pyarrow."""
    file.seek(-8, os.SEEK_END)
    length = int.from_bytes(file.read(4), "little")
    file.seek(-8 - length, os.SEEK_END)
    footer = file.read(length)
    return None if PLACEHOLDER_FIELD in footer else footer.rpartition(_SCHEMA_KEY)[2]
