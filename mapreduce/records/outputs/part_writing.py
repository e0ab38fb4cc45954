"""Writes a *part*, the output file of one task, in the job's format and compression.

Compressed bytes depend on the pairs alone: headers have no name and no time, and libraries are fed pieces
that depend on the pairs.  A part of no pairs is one empty stream, as other programs refuse a file of no
bytes.

Shell: writes files.
"""

from __future__ import annotations

import errno
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any, BinaryIO

from mapreduce.errors import EnvironmentFailed
from mapreduce.records.inputs.names import shown

WRITE_BYTES = 1 << 20
# Without compression, smaller writes are cheaper: their bytes are still in the cache.
PLAIN_WRITE_BYTES = 256 << 10
PARQUET_CHUNK_PAIRS = 4096
# Where both libraries are at their best ratio for the time, as their own commands have it.
GZIP_LEVEL = 6
ZSTD_LEVEL = 3


def write_part(out_format: str, file: BinaryIO, pairs: Iterable[tuple[Any, Any]]) -> int:
    """Write pairs to a file and flush it.

    Args:
        out_format: It is a style as one word, such as "csv+gzip"; see `mapreduce.records.outputs.styles`.

    Returns:
        How many bytes were written.

    Raises:
        BadValue: a key or a value cannot be written; the message names the key.
        EnvironmentFailed: the disk is full, or fails.
    """
    from mapreduce.records.outputs.formats import encoded  # whoever only moves parts needs none of it
    from mapreduce.records.outputs.styles import CSV_HEADER, OBJECTS, PARQUET, style_of
    from mapreduce.records.values.memory_sizes import chunks

    style = style_of(out_format)
    if style.by_key:
        from mapreduce.records.shuffle.run_format import RunWriter

        writer = RunWriter(file, "by-key")
        writer.write_stream(iter(pairs))
        return writer.finish()
    if style.in_folders:
        from mapreduce.records.columns.partitioned import write_folder_pairs

        return write_folder_pairs(style, pairs, file)
    if style.format == PARQUET:
        before = file.tell()
        lists = chunks(pairs, PARQUET_CHUNK_PAIRS)
        columns = ({"key": [key for key, _ in some], "value": [one for _, one in some]} for some in lists)
        write_columns(columns, style.compress, file)
        return file.tell() - before
    if style.dialect:
        from mapreduce.records.columns.csv_drafts import Draft

        return Draft(style).write_rows((row for _, row in pairs), file)
    if style.format in (CSV_HEADER, OBJECTS):
        from mapreduce.records.outputs.named_rows import encoded_pairs

        return write_encoded(encoded_pairs(style.format, pairs), style.compress, file)
    return write_encoded(encoded(style.format, pairs), style.compress, file)


def write_columns(chunks: Iterable[dict[str, list[Any]]], compress: str, file: BinaryIO) -> None:
    """Write Python values, given as {column: values} for some rows at a time, as Parquet."""
    from mapreduce.records.columns import require_arrow

    require_arrow("Parquet output")
    from mapreduce.records.columns.conversion import table_of_values
    from mapreduce.records.columns.parquet_writing import write_parquet

    # Without rows the types are unknown.
    write_parquet(filter(len, map(table_of_values, chunks)), file, compress)


def write_encoded(pieces: Iterable[bytes], compress: str, file: BinaryIO) -> int:
    """Compress bytes, write them and flush the file. Return how many bytes were written."""
    name = str(getattr(file, "name", "the output"))
    packer = _packer_of(compress)
    held: list[bytes] = []
    held_bytes = written_bytes = 0
    for data in pieces:
        held.append(data)
        held_bytes += len(data)
        if held_bytes >= (WRITE_BYTES if compress else PLAIN_WRITE_BYTES):
            packed = packer.compress(b"".join(held))
            with writing(name):
                file.write(packed)
            written_bytes += len(packed)
            held = []
            held_bytes = 0
    packed = packer.compress(b"".join(held)) + packer.flush()
    with writing(name):
        file.write(packed)
        file.flush()
    return written_bytes + len(packed)


class _Plain:
    """Leaves bytes as they are."""

    def compress(self, data: bytes, /) -> bytes:
        return data

    def flush(self) -> bytes:
        return b""


def _packer_of(compress: str) -> Any:
    """Return what makes one compressed stream: "gzip", "zstd", or "" for plain bytes."""
    if compress == "gzip":
        import zlib

        return zlib.compressobj(GZIP_LEVEL, wbits=zlib.MAX_WBITS | 16)
    if compress == "zstd":
        import zstandard

        return zstandard.ZstdCompressor(level=ZSTD_LEVEL, write_checksum=True).compressobj()
    return _Plain()


@contextmanager
def writing(path: str) -> Iterator[None]:
    """Turn an OSError while writing `path` into an error that names it.

    Raises:
        EnvironmentFailed: with the reason; another attempt may go better.
    """
    try:
        yield
    except OSError as error:
        if error.errno in (errno.ENOSPC, errno.EDQUOT):
            raise EnvironmentFailed(
                f"{shown(path)}: no space left to write it; free some, or choose another place with -o "
                "or output= (without one: with --temp-dir or temp_dir=)"
            ) from error
        raise EnvironmentFailed(f"{shown(path)}: cannot be written: {error.strerror or error}") from error
