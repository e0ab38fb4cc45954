"""Input from memory: `job.run(lines=…)` and `job.run(records=…)`, for tests and notebooks.

Lines are written to a file, which the job's own reader reads.  Records need no reader: they are pickled, in
groups, and opened in the processes that run user code.

Shell: writes and reads files.
"""

from __future__ import annotations

import os
import pickle
import struct
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import nullcontext, suppress
from dataclasses import dataclass, replace
from itertools import chain, islice
from typing import TYPE_CHECKING, Any, BinaryIO, ClassVar

from xxhash import xxh3_64_intdigest, xxh3_128

from mapreduce.errors import InputError
from mapreduce.job import batch_kind
from mapreduce.job_checks import takes_pairs
from mapreduce.packing.user_code import class_table
from mapreduce.packing.user_code.by_reference import packed_value
from mapreduce.packing.user_code.code import MAIN
from mapreduce.packing.user_code.pickles import opened
from mapreduce.plan import DEFAULT_SPLIT_BYTES, Split
from mapreduce.planned import PlannedJob
from mapreduce.records.inputs.split_planning import SMALL_FILE_TASKS, InputSource
from mapreduce.records.inputs.streams import open_source
from mapreduce.records.readers.batches import FromStart, ListBatch
from mapreduce.records.values.memory_sizes import next_chunk

if TYPE_CHECKING:
    from mapreduce.packing.specs.options import JobOptions


# Before each group: its length in bytes, and the number of its first record.
_HEAD = struct.Struct("<QQ")
GROUP_RECORDS = 1_000
# A list of at most so many small records is cut into about `SPREAD_TASKS` by count.
MAX_SPREAD_RECORDS = 100_000
SPREAD_TASKS = 16
# Before a named keep each of so many items is a task, and more are cut into about so many.
STABLE_TASKS = 512

watchers: list[Callable[..., None]] = []
"""Each sees the records before user code does."""


def from_memory(
    job: PlannedJob, directory: str, options: JobOptions, *, here: bool = False
) -> tuple[PlannedJob, list[InputSource]]:
    """Write input from memory to files.

    Args:
        options: They must have `lines` or `records`. One file of records holds about `split_bytes`.
        here: The records will be opened in this process, so plain pickle suffices.

    Returns:
        The job with a reader for them, and the files.

    Raises:
        InputError: one of the records cannot be pickled.
        TypeError: lines are no text, or records nothing to iterate over.
    """
    lines = options["lines"]
    records = options["records"]
    split_bytes = options["split_bytes"]
    if lines is not None:
        return job, [_written_lines(lines, os.path.join(directory, "lines"), _encoding_of(job))]
    if not isinstance(records, Iterable) or isinstance(records, str | bytes | Mapping):
        raise TypeError(f"records={records!r}: expected a list of records")
    steps = dict(job.steps)
    for name, step in job.steps.items():
        if not (step.after or (step.inputs and job.needs_inputs)):
            steps[name] = replace(step, reader=Records(gives_pairs=takes_pairs(step)))
    pack = pickle.dumps if here else packed_value
    left = iter(records)
    first = list(next_chunk(left, MAX_SPREAD_RECORDS))
    takes_batches = any(step.uses_tables or batch_kind(step.mapper) for step in steps.values())
    group_records = GROUP_RECORDS
    if split_bytes == 1:
        group_records = -(-len(first) // SMALL_FILE_TASKS) or 1
    elif len(first) >= 2 * SPREAD_TASKS and split_bytes == DEFAULT_SPLIT_BYTES and not takes_batches:
        if not (more := list(islice(left, 1))):  # few bytes may be much work, as in a sweep
            group_records = -(-len(first) // SPREAD_TASKS)
            split_bytes = 1
        first += more
    files = _written_records(chain(first, left), directory, split_bytes, group_records, pack)
    return replace(job, steps=steps), list(files)


def _encoding_of(job: PlannedJob) -> str:
    """Return the encoding that the job's reader expects."""
    encodings = [getattr(step.reader, "encoding", None) for step in job.steps.values() if not step.after]
    return next(filter(None, encodings), "utf-8")


def _written_lines(lines: Iterable[str], path: str, encoding: str) -> InputSource:
    given = lines.splitlines() if isinstance(lines, str) else lines
    with open(path, "w", encoding=encoding, errors="surrogateescape", newline="") as file:
        for line in given:
            if not isinstance(line, str):
                raise TypeError(f"lines: expected text, got {line!r}; records=… takes any values")
            file.write(line if line.endswith("\n") else f"{line}\n")
    return InputSource(path=path, name="lines", size_bytes=os.path.getsize(path), splittable=True)


def _written_records(
    records: Iterable[Any], directory: str, split_bytes: int, group_records: int, pack: Callable[[Any], bytes]
) -> Iterator[InputSource]:
    left = iter(records)
    count = 0
    group = list(next_chunk(left, group_records))
    for number in range(1 << 30):
        path = os.path.join(directory, f"records-{number:05d}")
        with open(path, "wb") as file:
            while group and file.tell() < split_bytes:
                file.write(_framed(group, count, pack))
                count += len(group)
                group = list(next_chunk(left, group_records))
        yield InputSource(path=path, name="records", size_bytes=os.path.getsize(path), splittable=False)
        if not group:
            return


def _framed(group: list[Any], first: int, pack: Callable[[Any], bytes]) -> bytes:
    try:
        data = pack(group)
    except Exception as error:  # whatever a user's own __reduce__ raises
        raise InputError(f"the records cannot be sent to another process: {error}") from None
    return _HEAD.pack(len(data), first) + data


def stable_starts(values: Sequence[Any], batch_rows: int) -> list[int]:
    """Return where tasks begin, such that a new or removed value changes only the task around it.

    A value begins a task if its hash is below a threshold, which falls smoothly as the list grows. Bounds on
    a task's length deal with equal values.
    """
    mean = max(len(values) / STABLE_TASKS, 1 if batch_rows == 1 else 2 * batch_rows)
    least = max(1 << int(mean).bit_length() >> 3, batch_rows)
    most = 4 << int(mean).bit_length()
    threshold = (1 << 64) / mean
    starts = [0]
    for at, value in enumerate(values):
        if (length := at - starts[-1]) >= least:
            try:
                data = pickle.dumps(value)
            except Exception:  # it travels by value, or is refused when it is written
                data = _framed([value], 0, packed_value)
            if length >= most or xxh3_64_intdigest(data) < threshold:
                starts.append(at)
    return starts


def written_items(
    values: Sequence[Any], start: int, stop: int, path: str, into: BinaryIO | None, *, here: bool
) -> InputSource:
    """Write a range of values as one task's file for `Records`, or append them to the file `into`.

    The source's version is a digest of its content. For tasks that run `here`, code goes by name: to open a
    copy of one of the script's classes would change the class itself.
    """
    left = iter(values[start:stop])
    first = start
    digest = xxh3_128()
    size_bytes = 0
    with nullcontext(into) if into else open(path, "wb") as file:
        while group := list(next_chunk(left, GROUP_RECORDS)):
            data = _framed(group, first, packed_value)
            digest.update(_without_class_ids(data[_HEAD.size :]))  # not its position
            if here and b"cloudpickle" in data:
                with suppress(InputError):  # a lambda has no name
                    data = _framed(group, first, pickle.dumps)
            size_bytes += file.write(data)
            first += len(group)
    version = digest.hexdigest()
    return InputSource(path=path, name="items", size_bytes=size_bytes, splittable=False, version=version)


def _without_class_ids(data: bytes) -> bytes:
    """Remove the random ids that cloudpickle gives classes, where a name in the script identifies one."""
    for class_id, kind in class_table.entries().items():
        if getattr(sys.modules[MAIN], kind.__name__, None) is kind:
            data = data.replace(class_id.encode(), b"")
    return data


@dataclass(frozen=True, slots=True, kw_only=True)
class Records(FromStart):
    """Reads what `from_memory` has written of records.

    Attributes:
        gives_pairs: Each record is a (key, value), and the mapper takes two arguments.
    """

    gives_pairs: bool = False

    batch_kinds: ClassVar[tuple[str, ...]] = ("records",)

    def batches(self, split: Split, batch_bytes: int) -> Iterator[ListBatch]:  # noqa: ARG002  # as it was written
        """Yield the records as they were grouped."""
        with open_source(split.path, split.name) as file:
            at = split.start and file.seek(split.start)  # on peers, a task may have a range of the file
            while at != split.end and (head := file.read(_HEAD.size)):
                length, first = _HEAD.unpack(head)
                at += _HEAD.size + length

                def locate(index: int, first: int = first) -> str:
                    return f"record {first + index + 1:,}"

                records = opened(file.read(length))
                for watcher in watchers:
                    watcher(records)
                yield ListBatch(split.name, length, records, locate)
