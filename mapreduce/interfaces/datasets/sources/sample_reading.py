"""Reads the rows of a sample: in this process, or by a job if only peers can open the files.

Shell: reads files, and runs jobs.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from itertools import groupby
from operator import itemgetter
from typing import Any

from mapreduce.context import task
from mapreduce.errors import InputError
from mapreduce.interfaces.datasets.chains import Chain
from mapreduce.interfaces.datasets.sources.sample_positions import BATCH_BYTES, STRETCH_BYTES, needs_peers
from mapreduce.interfaces.sessions.session import Session
from mapreduce.own_inputs import OwnInputs
from mapreduce.plan import Split
from mapreduce.planned import PlannedJob, PlannedStep
from mapreduce.records.inputs.input_errors import reading
from mapreduce.records.inputs.remarks import hidden_in
from mapreduce.records.inputs.split_planning import InputSource, expand
from mapreduce.records.inputs.streams import open_stored
from mapreduce.records.readers import Csv
from mapreduce.records.readers.batches import Batch, ListBatch
from mapreduce.records.readers.tables import row_batches

# A job samples every file, so it takes fewer rows of each.
ROWS_PER_FILE_ON_PEERS = 1_000
_WHOLE_FILE_BYTES = 1 << 50


def readable_files(session: Session, paths: Sequence[str]) -> list[InputSource]:
    """Return the files that this process can open."""
    readable = [path for path in paths if not needs_peers(path)]
    return expand(readable, hidden=hidden_in(session.options))


def skips_bad_rows(session: Session) -> bool:
    """Whether the session's jobs go on behind a bad row."""
    return session.options.get("on_bad_record") not in (None, "fail")


def decoding_of(session: Session) -> dict[str, Any]:
    """Return the options of a session that replace those of its readers."""
    return {name: session.options[name] for name in ("encoding", "errors") if session.options.get(name)}


def untyped(reader: Csv) -> Csv:
    """Return a reader of all fields as they stand in the file."""
    return replace(
        reader,
        columns=None,
        types=None,
        nulls=(),
        decimal=".",
        thousands="",
        inferred=None,
        dates=(),
        separators=None,
    )


@contextmanager
def uncounted() -> Iterator[None]:
    """Within the block, readers count nothing: the user's job will count the same rows."""
    counters = task.counters
    task.counters = counters.copy()
    try:
        yield
    finally:
        task.counters = counters


@contextmanager
def opened_batches(
    reader: Csv, source: InputSource | Split, batch_bytes: int = BATCH_BYTES
) -> Iterator[Iterator[Batch]]:
    """Give the batches of a file, or of a part of it."""
    split = source if isinstance(source, Split) else Split(path=source.path, name=source.name)
    with uncounted(), closing(row_batches(reader, split, batch_bytes)) as batches:
        yield batches


def first_rows_on_peers(
    session: Session, paths: tuple[str, ...], reader: Any, *, may_skip: bool
) -> Iterator[tuple[str, list[Any]]]:
    """Run a job that samples files, and yield the name and the first rows of each.

    With `may_skip`, it skips bad rows if the session does.
    """
    step = PlannedStep(
        mapper=Chain(gives="located", limit=ROWS_PER_FILE_ON_PEERS),
        reader=reader,
        inputs=OwnInputs(paths=paths, split_bytes=_WHOLE_FILE_BYTES, is_sample=True),
    )
    job = PlannedJob(steps={"sample": step})
    try:
        # A job that skips bad rows maps them one by one, and so cannot stop early.
        result = session.run(job, on_bad_record="fail")
    except InputError:
        if not (may_skip and skips_bad_rows(session)):
            raise
        result = session.run(job)
    with result:
        for file_name, located in groupby(result, itemgetter(0)):
            yield file_name, [row for _, row in located]


def good_and_bad(batch: Batch) -> tuple[list[Any], list[InputError]]:
    """Return a batch's rows, and the errors of its bad ones."""
    with suppress(InputError):
        return batch.records, []  # far quicker than one by one
    each = list(batch.each())
    bad = [row for row in each if isinstance(row, InputError)]
    return [row for row in each if not isinstance(row, InputError)], bad


def last_rows(reader: Csv, path: str, name: str) -> list[dict[str, str]]:
    """Return the rows in the last lines of a file; none if it can only be read from its start."""
    by_lines = replace(reader, multiline=False, footer_lines=0)
    with suppress(InputError):  # the job reports it
        if not by_lines.alignment_bytes(path):
            return []
        with open_stored(path, name) as stored, reading(name):
            size_bytes = stored.seek(0, os.SEEK_END)
        end = Split(path=path, name=name, start=max(0, size_bytes - STRETCH_BYTES), end=size_bytes)
        with opened_batches(by_lines, end) as batches:
            # Pieces of long rows are bad here, and `records` would count all lines before them.
            return [row for batch in batches for row in batch.each() if not isinstance(row, InputError)]
    return []


class LastRowsFirst(Csv):
    """Gives the list of a file's `last_rows` as its first record, since a job that samples stops early."""

    __slots__ = ()

    def batches(self, split: Split, batch_bytes: int) -> Iterator[Batch]:
        """Yield that record, and then the rows."""
        yield ListBatch(split.name, 0, [last_rows(self, split.path, split.name)], lambda _: split.name)
        yield from Csv.batches(self, split, batch_bytes)
