"""Samples JSON files: whether they hold lines or documents, and which fields.

A file that begins with `[` may be one array of rows, or lines that are each an array. Its name and its first
lines decide:

==========================================  ==================================================================
the file                                    holds
==========================================  ==================================================================
has a bad first line, then whole objects    lines
has another first line that is no value     documents
is a part that a job has written            lines
has further lines, and a name of lines      lines
has further lines, and arrays of values     lines
has one array of values, a name of lines    lines
has one array, and another name             a document
has arrays of objects otherwise             either, so it is refused: pages of an API look like conversations
==========================================  ==================================================================

Shell: reads files.
"""

from __future__ import annotations

import json
import os
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from enum import Enum, auto
from itertools import filterfalse
from operator import itemgetter
from types import NoneType
from typing import Any, NamedTuple

from mapreduce.errors import InputError, JobError
from mapreduce.interfaces.datasets.columns.known import Columns, columns_of_rows
from mapreduce.interfaces.datasets.sources.sample_positions import (
    BATCH_BYTES,
    SAMPLE_FILES,
    beginnings,
    evenly_spaced,
    further_beginnings,
    stretches,
)
from mapreduce.interfaces.datasets.sources.sample_reading import ROWS_PER_FILE_ON_PEERS, first_rows_on_peers
from mapreduce.interfaces.datasets.sources.sampled_damage import SampledDamage
from mapreduce.interfaces.sessions.session import Session
from mapreduce.plan import Split
from mapreduce.records.inputs.input_errors import read_from
from mapreduce.records.inputs.names import is_remote, is_ring, shown
from mapreduce.records.inputs.split_planning import InputSource
from mapreduce.records.inputs.streams import open_text
from mapreduce.records.outputs.formats import format_by_ending
from mapreduce.records.outputs.styles import is_part
from mapreduce.records.readers import Json, JsonLines
from mapreduce.records.readers.documents import has_bad_first_line
from mapreduce.records.readers.field_samples import FieldSample

# Unless its name says lines, a file whose first line is longer is taken for one array.
LONG_LINE_BYTES = 1 << 20
GLANCED_FILES = 4


class _Layout(Enum):
    EITHER = auto()  # both readers give the same rows
    LINES = auto()
    DOCUMENTS = auto()
    UNCLEAR = auto()


def has_lines(session: Session, files: Sequence[InputSource], reader: JsonLines) -> bool:
    """Whether each line of these files is one row.

    Raises:
        InputError: some hold lines of arrays, and others documents; or one is damaged.
    """
    sampled = evenly_spaced(files)
    damage = SampledDamage(session, len(sampled))
    examples: dict[_Layout, str] = {}
    for file in sampled:
        if not damage.leaves_out(file):
            with damage.sampling(file):
                examples.setdefault(_layout_of(file, reader), shown(file.name))
    if _Layout.LINES in examples and _Layout.DOCUMENTS in examples:
        raise InputError(
            f"each line of {examples[_Layout.LINES]} is an array, but {examples[_Layout.DOCUMENTS]} is a "
            "document; read them apart and use union, or pass lines=False to make each element a row"
        )
    if _Layout.LINES in examples:
        return True
    if _Layout.UNCLEAR in examples and _Layout.DOCUMENTS not in examples:
        raise InputError(
            f"each line of {examples[_Layout.UNCLEAR]} is an array of objects; pass lines=True if each line "
            "is one row, or lines=False if each object is"
        )
    return examples.keys() <= {_Layout.EITHER}


def is_output_on_ring(session: Session, path: str) -> bool:
    """Whether a path names parts on the session's ring. They hold lines, whatever their folder is called."""
    if not is_ring(path):
        return False
    try:
        with session.engine.sources([path], hidden=False) as files:
            return all(is_part(os.path.basename(file.name)) for file in files)
    except JobError:  # the action reports it, or runs in another session
        return False


def _layout_of(file: InputSource, reader: JsonLines) -> _Layout:
    has_name_of_lines = format_by_ending(file.name) == "jsonl"
    is_ours = is_part(os.path.basename(file.name))
    limit_bytes = reader.max_record_bytes if has_name_of_lines or is_ours else LONG_LINE_BYTES
    head = _beginning(file, reader.encoding, limit_bytes)
    if has_bad_first_line(head):
        return _Layout.EITHER
    first_line, line_end, rest = head.partition("\n")
    if not first_line.startswith("["):
        is_open = bool(line_end) and first_line.rstrip().endswith(("{", "[", ",", ":"))
        return _Layout.DOCUMENTS if is_open else _Layout.EITHER
    has_more_lines = bool(rest.strip())
    if not (has_more_lines or has_name_of_lines or is_ours):
        return _Layout.DOCUMENTS
    try:
        elements = json.loads(first_line)
    except (ValueError, RecursionError):
        return _Layout.DOCUMENTS
    if is_ours or (has_more_lines and has_name_of_lines):
        return _Layout.LINES
    may_be_rows = all(isinstance(element, dict) for element in elements)
    return _Layout.UNCLEAR if may_be_rows else _Layout.LINES


def _beginning(file: InputSource, encoding: str, limit_bytes: int) -> str:
    """Return a file's first text. If that opens an array, read on to its second line, or to the limit."""
    with open_text(file.path, file.name) as text:
        head = b""
        while True:
            more = read_from(text.file, file.name, max(BATCH_BYTES, len(head)))
            head += more
            start = head.decode(text.codec or encoding, "replace").lstrip("\ufeff \t\r\n").replace("\r", "\n")
            is_undecided = start.startswith("[") and not start.partition("\n")[2].strip()
            if not (more and is_undecided and len(head) < limit_bytes):
                return start


class JsonSample(NamedTuple):
    """The fields of the sampled objects, if any, and the values of those with text, numbers or null."""

    columns: Columns | None
    fields: Mapping[str, FieldSample]

    @property
    def dates(self) -> list[str]:
        """The fields whose values are all dates, times or gaps."""
        return [name for name, sample in self.fields.items() if sample.holds_dates]


class _Objects:
    """Collects a sample. The texts in `nulls` count as null."""

    def __init__(self, nulls: Sequence[str]) -> None:
        self._nulls = frozenset(nulls)
        self._examples: dict[tuple[object, ...], dict[str, Any]] = {}  # the first record of each layout
        self._fields: dict[str, FieldSample] = {}
        self._count = 0
        self._text_counts: Counter[str] = Counter()

    def add(self, records: Iterable[Any]) -> None:
        alike: defaultdict[tuple[object, ...], list[dict[str, Any]]] = defaultdict(list)
        for record in records:
            if isinstance(record, dict):
                alike[*record, *map(type, record.values())].append(record)
        texts: defaultdict[str, list[str]] = defaultdict(list)
        for layout, objects in alike.items():
            self._examples.setdefault(layout, objects[0])
            self._count += len(objects)
            for name, value in objects[0].items():
                if type(value) not in (str, int, float, NoneType):
                    continue
                if name not in self._fields:
                    self._fields[name] = FieldSample(is_json=True)
                if type(value) is str:
                    texts[name] += filterfalse(self._nulls.__contains__, map(itemgetter(name), objects))
                elif value is not None:
                    self._fields[name].number_count += len(objects)
        for name, own in texts.items():
            self._fields[name].add(own)
            self._text_counts[name] += len(own)

    def read(self, reader: Json | JsonLines, split: Split, bytes_left: int, batch_bytes: int) -> bool:
        """Add a split's first records, and return whether those were all."""
        with suppress(InputError):
            for batch in reader.batches(split, batch_bytes):
                if bytes_left <= 0:
                    return False
                bytes_left -= batch.size_bytes
                self.add(batch.records)
            return True
        return False

    def sample(self, *, is_complete: bool, is_whole: bool) -> JsonSample:
        for name, sample in self._fields.items():
            sample.is_whole = is_whole
            sample.has_nulls = self._text_counts[name] < self._count
        firsts = list(self._examples.values())
        columns = replace(
            columns_of_rows(firsts, is_complete=is_complete), layouts=frozenset(map(frozenset, firsts))
        )
        return JsonSample(columns if firsts else None, self._fields)


def sampled_json(
    session: Session,
    files: Sequence[InputSource],
    on_peers: Sequence[str],
    reader: Json | JsonLines,
    nulls: Sequence[str],
) -> JsonSample:
    """Sample the objects of some files, and of inputs that only peers can open.

    What cannot be read is left to the action.
    """
    objects = _Objects(nulls)
    chosen = [*beginnings(files), *further_beginnings(files)]
    unfinished = []
    for beginning in chosen:
        split = Split(path=beginning.file.path, name=beginning.file.name)
        if not objects.read(reader, split, beginning.size_bytes, beginning.batch_bytes):
            unfinished.append(beginning)
    if isinstance(reader, JsonLines):
        local = (one for one in unfinished if one.file.splittable and not is_remote(one.file.path))
        with suppress(InputError):
            for stretch in stretches([one for one in local if reader.alignment_bytes(one.file.path)]):
                objects.read(reader, stretch.split, len(stretch.lines), BATCH_BYTES)
    is_whole = len(chosen) == len(files) and not unfinished and bool(files or on_peers)
    if on_peers:
        try:
            for _, rows in first_rows_on_peers(session, tuple(on_peers), reader, may_skip=True):
                objects.add(rows)
                is_whole = is_whole and len(rows) < ROWS_PER_FILE_ON_PEERS
        except JobError:
            is_whole = False
    # A complete sample refuses other names. Among many files, programs rely on None for them.
    is_complete = not on_peers and len(files) <= SAMPLE_FILES and not unfinished
    return objects.sample(is_complete=is_complete, is_whole=is_whole)


def fields_of_dates(
    files: Sequence[InputSource], reader: Json | JsonLines, sample: Callable[[], JsonSample]
) -> list[str]:
    """Return the fields of dates. Few programs need the whole sample, so a glance comes first."""
    objects = _Objects(())
    for file in evenly_spaced([file for file in files if file.size_bytes], GLANCED_FILES):
        objects.read(reader, Split(path=file.path, name=file.name), BATCH_BYTES, BATCH_BYTES)
    glance = objects.sample(is_complete=False, is_whole=False)
    # Gaps alone may stand before dates, and before other text they would be no gaps.
    is_open = (
        not (one.number_count or one.first) or (one.holds_dates and one.gaps)
        for one in glance.fields.values()
    )
    return (sample() if any(is_open) else glance).dates
