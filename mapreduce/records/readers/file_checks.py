"""Finds out whether a file is damaged, before any of its records is used.

Theory of operation
-------------------
With `skip_damaged_files`, a damaged file gives no record at all. Those before the damage cannot be kept: gzip
and zstd have their checksum at the end, so a changed bit gives wrong text long before it gives an error. A
mapper cannot take back what it has seen, so the file is read twice.

Why it is safe
--------------
The verdict must not depend on the plan. So a check ignores which columns and rows the job needs, and a file
that has to be read whole for it gets a single task (`for_checks`). Uncompressed text has no structure beyond
its records, so it needs no check, and is split as ever.

A reader's method `check_for_damage(split)` raises what `batches` would. Without one, `check_bytes` is used.

Shell: reads files.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any, BinaryIO

from mapreduce.errors import InputError
from mapreduce.plan import Split
from mapreduce.records.inputs.damage import is_damage
from mapreduce.records.inputs.input_errors import read_from
from mapreduce.records.inputs.names import codec_of, is_in_archive
from mapreduce.records.inputs.split_planning import InputSource
from mapreduce.records.inputs.streams import open_source, open_text

CHECK_BYTES = 1 << 20


def for_checks(files: Sequence[InputSource], reader: Any) -> list[InputSource]:
    """Return the files, of which those that are checked as a whole cannot be split."""

    def is_checked_whole(file: InputSource) -> bool:
        return is_in_archive(file.name) or getattr(_reader_of(file.name, reader), "is_columnar", False)

    return [replace(file, splittable=False) if is_checked_whole(file) else file for file in files]


def damage_in(split: Split, reader: Any) -> InputError | None:
    """Return what is wrong with a split's file, if it is damaged. All its splits get the same answer."""
    check = getattr(_reader_of(split.name, reader), "check_for_damage", check_bytes)
    try:
        check(split)
    except InputError as error:
        # The job reports any other problem, if it reads that part.
        return error if is_damage(error) else None
    return None


def damage_near_start(path: str, name: str, most_bytes: int) -> InputError | None:
    """Return what is wrong with about the first so many bytes of compressed text, if they are damaged."""
    try:
        with open_text(path, name) as text:
            while text.is_packed and (data := read_from(text.file, name, min(most_bytes, CHECK_BYTES))):
                most_bytes -= len(data)
    except InputError as error:
        return error if is_damage(error) else None
    return None


def check_bytes(split: Split) -> None:
    """Check a file that is compressed if its name says so."""
    if codec_of(split.path) or is_in_archive(split.path):
        with open_source(split.path, split.name) as file:
            _read_to_end(file, split.name)


def check_text(split: Split) -> None:
    """Check a file that is compressed if its first bytes say so."""
    if split.start:  # a compressed file is read by its first split alone
        return
    with open_text(split.path, split.name) as text:
        if text.is_packed or is_in_archive(split.path):
            _read_to_end(text.file, split.name)


def check_records(reader: Any, split: Split) -> None:
    """Check a file that one task reads, by reading its records."""
    try:
        for _ in reader.batches(split, CHECK_BYTES):
            pass
    except InputError as error:
        if not is_damage(error):  # damaged compression may first show as a wrong encoding
            check_text(split)
        raise


def _read_to_end(file: BinaryIO, name: str) -> None:
    while read_from(file, name, CHECK_BYTES):
        pass


def _reader_of(name: str, reader: Any) -> Any:
    """A join may have a reader for each of its tables."""
    return reader.sides[reader.join.side_of(name)] if getattr(reader, "sides", None) else reader
