"""Runs in files: where one is stored, and how rows and merged groups become one.

A map task's file holds a run for each partition, one behind the other; spills and intermediate merges are
files of runs as well.  A `RunRange` says where a run is stored and how much it holds, so that whoever reads
it can choose between gathering it in memory and cutting it before a byte is read.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, nullcontext
from contextvars import ContextVar
from math import inf
from typing import TYPE_CHECKING, Any, BinaryIO, NamedTuple, Protocol

from mapreduce.records.shuffle.block_compression import BlockCompressor
from mapreduce.records.shuffle.run_format import RunWriter, read_payloads
from mapreduce.records.values.memory_sizes import CHUNK_BYTES, LARGE_BYTES, large_bytes, next_chunk

if TYPE_CHECKING:
    from mapreduce.records.shuffle.groups import Rows


# What Python needs to keep a new key with its list, beside the key's own bytes; and a value's object.
KEY_OVERHEAD_BYTES = 200
VALUE_OVERHEAD_BYTES = 40
# Of merged groups so many values are held before they are written.
HELD_VALUES = 4096

_encoding = ContextVar[tuple[BlockCompressor | None, bool]]("encoding", default=(None, False))


class RunRange(NamedTuple):
    """Where a run is stored: one partition's share of a map task's file.

    Attributes:
        offset, length: The run takes this byte range of the file.
        keys, values: These counts let a reader estimate how much memory the run needs.
        is_sorted: The keys are in key order, and each key's values in the job's value order if it has one.
        saved_bytes: Without compression, the run would be this much longer.
        digest: Peers verify copies by it; see `RunWriter.stored_digest`.
    """

    path: str
    offset: int
    length: int
    keys: int
    values: int
    is_sorted: bool
    saved_bytes: int = 0
    digest: bytes = b""

    @property
    def plain_bytes(self) -> int:
        """The length without compression, which decides about memory and time."""
        return self.length + self.saved_bytes


class OpenFiles(Protocol):
    """Gives files to write to and to read from; the shell behind it owns paths and clean-up."""

    def create(self) -> tuple[str, BinaryIO]:
        """Open a new temporary file for writing."""

    def open(self, path: str) -> BinaryIO:
        """Open a file for reading; kept open and given again until closed by the owner."""

    def remove(self, path: str) -> None:
        """Remove a temporary file that nothing reads any more."""


class Spills:
    """The runs that a map task writes before its end.

    Args:
        files: It creates files for spills, which are copied into each partition's last run at the end.
        output: It returns the task's output file, and spills go straight there. It is None unless that file
            may hold several runs of a partition.
        most: At most this many runs of a partition go straight to the output. Later ones are copied.

    Attributes:
        runs: It is indexed by spill, then by partition.
        in_output: This many spills, counted from the first, are stored in the output file.
    """

    def __init__(
        self, files: OpenFiles, output: Callable[[], tuple[str, BinaryIO]] | None = None, most: float = inf
    ) -> None:
        self.files = files
        self._output = output
        self._most = most
        self.runs: list[list[RunRange | None]] = []
        self.in_output = self.size_bytes = 0

    def has_room(self, runs: int = 1) -> bool:
        """Whether a spill of so many runs for each partition would go to the output file."""
        return self._output is not None and self.in_output == len(self.runs) <= self._most - runs

    def add(self, *writers: Callable[[BinaryIO, str], list[RunRange | None]]) -> None:
        """Call functions that each write a run for each partition into a file with a path."""
        output = self._output if self.has_room(len(writers)) else None
        path, file = (output or self.files.create)()
        with nullcontext() if output else file:
            before = file.tell()
            self.runs += filter(any, [write(file, path) for write in writers])
            self.size_bytes += file.tell() - before
        if output:
            self.in_output = len(self.runs)

    def to_copy(self, partition: int) -> list[RunRange]:
        """Return the runs of a partition that are not in the output yet."""
        return [run for runs in self.runs[self.in_output :] if (run := runs[partition])]


@contextmanager
def encoding_runs(*, compresses: bool, digests: bool) -> Iterator[None]:
    """Set how `shuffle_writer` encodes the runs of one attempt."""
    token = _encoding.set((BlockCompressor() if compresses else None, digests))
    try:
        yield
    finally:
        _encoding.reset(token)


def shuffle_writer(file: BinaryIO, label: str, *, are_small: bool = False) -> RunWriter:
    """Begin a run of a shuffle. A part is never compressed: its offsets decide the next step's splits."""
    compressor, is_digested = _encoding.get()
    return RunWriter(file, label, compressor=compressor, is_digested=is_digested, are_small=are_small)


def finished(writer: RunWriter, file: BinaryIO, path: str, *, is_sorted: bool = False) -> RunRange:
    """End the run that a writer is writing into a file, and return where it is stored."""
    length = writer.finish()
    return range_of(writer, path, file.tell() - length, is_sorted=is_sorted)


def range_of(writer: RunWriter, path: str, offset: int, *, is_sorted: bool = False) -> RunRange:
    """Describe a finished run that begins at this offset of a file."""
    sizes = writer.bytes_written, writer.keys_written, writer.values_written
    return RunRange(path, offset, *sizes, is_sorted, writer.saved_bytes, writer.stored_digest)


def memory_needed(runs: Iterable[RunRange]) -> int:
    """Return about how many bytes it takes to hold all groups of some runs in memory."""
    return sum(
        run.keys * KEY_OVERHEAD_BYTES + run.values * VALUE_OVERHEAD_BYTES + 2 * run.plain_bytes
        for run in runs
    )


def write_copies(
    runs: Iterable[RunRange], files: OpenFiles, file: BinaryIO, path: str, label: str
) -> RunRange:
    """Write the blocks of some runs as one unsorted run."""
    writer = shuffle_writer(file, label)
    for run in runs:
        for codec, payload in read_payloads(files.open(run.path), run.offset, run.length):
            writer.write_payload(codec, payload, 0)
        writer.keys_written += run.keys
        writer.values_written += run.values
    return finished(writer, file, path)


def write_rows(
    file: BinaryIO, path: str, label: str, rows: Rows, is_sorted: bool, are_small: bool = False
) -> RunRange:
    """Write rows as one run, from the file's position on.

    Args:
        path: It is the path of `file`.
        label: It names the run in its header.
        is_sorted: It is only recorded in the result. The rows are written in the order given.
        are_small: The caller has weighed all keys and values, and none is large.
    """
    writer = shuffle_writer(file, label, are_small=are_small)
    (writer.write_pairs if rows.is_single else writer.write_groups)(rows.keys, rows.rows)
    writer.keys_written = len(rows.keys)  # the writer counts a key in each of its blocks
    return finished(writer, file, path, is_sorted=is_sorted)


def write_merged(
    groups: Iterator[tuple[Any, Iterable[Any]]], file: BinaryIO, path: str, label: str
) -> RunRange | None:
    """Write a stream of groups as one run, holding no more than about a block of it.

    Args:
        groups: Each is (key, its values), and they come in key order.
        path: It is the path of `file`.
        label: It names the run in its header.

    Returns:
        Where it is stored; None when there was no group.
    """
    writer = shuffle_writer(file, label)
    keys: list[Any] = []
    columns: list[list[Any]] = []
    held = held_bytes = 0
    for key, values in groups:
        rest = iter(values)
        if type(key) is not int and (type(key) is not str or len(key) >= LARGE_BYTES):  # saves a call
            held_bytes += large_bytes([key])
        while True:
            chunk = next_chunk(rest, HELD_VALUES)
            taken = list(chunk)
            if not taken:
                break
            keys.append(key)
            columns.append(taken)
            held += len(taken)
            held_bytes += chunk.large_bytes
            if held >= HELD_VALUES or held_bytes >= CHUNK_BYTES:
                writer.write_groups(keys, columns)
                keys = []
                columns = []
                held = 0
                held_bytes = 0
            else:  # neither limit has ended the chunk, so the values have
                break
    if keys:
        writer.write_groups(keys, columns)
    run = finished(writer, file, path, is_sorted=True)
    return run if run.keys else None
