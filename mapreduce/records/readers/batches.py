"""What readers hand to the executor: some records at a time, decoded only as far as a mapper asks.

A mapper sees its split as a sequence of batches.  One that takes single records costs `records`; a batch
mapper may ask for `text` or `raw` instead and then nothing is cut into lines.  Nothing is cached: each use
of `records`, `text` or `raw` does the work anew, so a caller uses one of them, once.

A record that ends the job is named by what `locate` says, with the number of its line, and so is the first
that `records` cannot decode.  That means to count the line ends before it, perhaps of the whole file, so
records that are merely left out (`each`) are named by their byte.

Shell: counts the lines of a file for a message.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Any, ClassVar, Generic, TypeVar

from mapreduce.errors import InputError, JobDefinitionError
from mapreduce.records.inputs.names import codec_of, is_url, shown
from mapreduce.records.inputs.streams import open_text

# How far into a file its lines are counted to name a record by line, plain and compressed.
COUNTED_BYTES = 1 << 30
COUNTED_COMPRESSED_BYTES = 128 << 20
COUNT_CHUNK_BYTES = 1 << 20

_Source = TypeVar("_Source", bound="Batch")


class Batch(ABC):
    """Some consecutive records of one split.

    Attributes:
        name: The user knows the records' input by this name.
        size_bytes: The records take this many uncompressed bytes of the input.
    """

    __slots__ = ("name", "size_bytes")

    def __init__(self, name: str, size_bytes: int) -> None:
        self.name = name
        self.size_bytes = size_bytes

    @property
    @abstractmethod
    def records(self) -> list[Any]:
        """The records.

        Raises:
            InputError: one cannot be decoded; the message says where and what to do.
        """

    @property
    def text(self) -> str:
        """Whole lines as one string, each ended by a newline character, whatever it was in the file."""
        raise self._lacks("text")

    @property
    def raw(self) -> bytes:
        """Whole records as they stand in the file."""
        raise self._lacks("bytes")

    def _lacks(self, kind: str) -> JobDefinitionError:
        remedy = "use @batch without an argument"
        return JobDefinitionError(f"{shown(self.name)}: this reader gives no {kind}; {remedy}")

    def each(self) -> Iterator[Any]:
        """Yield every record, or for a bad one the `InputError` that says what is wrong."""
        yield from self.records

    def each_for(self, wanted: range) -> Iterator[Any]:  # noqa: ARG002
        """Like `each`, but a record whose index is not wanted may be anything."""
        return self.each()

    def record_bytes(self) -> float:
        """Return about how many bytes a record takes, or 0 if unknown. It is quick, and decodes nothing."""
        return 0.0

    @abstractmethod
    def locate(self, index: int) -> str:
        """Say where record number `index` of this batch stands, e.g. "a.txt, line 12 (byte 345)"."""

    def record_places(self) -> list[str]:
        """Return the position of each record of `each`, without the cost of counting a file's lines."""
        return [self.locate(index) for index, _ in enumerate(self.each())]


class DerivedBatch(Batch, Generic[_Source]):
    """Other records made of a batch, whose text, bytes and positions it keeps."""

    def __init__(self, source: _Source) -> None:
        super().__init__(source.name, source.size_bytes)
        self.source = source

    @property
    def text(self) -> str:
        return self.source.text

    @property
    def raw(self) -> bytes:
        return self.source.raw

    def record_bytes(self) -> float:
        return self.source.record_bytes()

    def locate(self, index: int) -> str:
        return self.source.locate(index)


class ListBatch(Batch):
    """Records that exist already.

    Args:
        records: An `InputError` replaces each bad record, as in `each`.
        locate: It returns a record's location for messages, given its index.
    """

    __slots__ = ("_locate", "_records")

    def __init__(
        self, name: str, size_bytes: int, records: Sequence[Any], locate: Callable[[int], str]
    ) -> None:
        super().__init__(name, size_bytes)
        self._records = records
        self._locate = locate

    @property
    def records(self) -> list[Any]:
        return list(self._records)

    def record_bytes(self) -> float:
        return self.size_bytes / max(1, len(self._records))

    def locate(self, index: int) -> str:
        return self._locate(index)


def numbered_batch(name: str, size_bytes: int, records: Sequence[Any], noun: str, first: int) -> Batch:
    """Return records that are located by their number, of which so many came before."""
    return ListBatch(name, size_bytes, records, lambda index: f"{shown(name)}, {noun} {first + index + 1:,}")


class FromStart:
    """The base of readers that read each file from its start, in one task."""

    __slots__ = ()

    splittable: ClassVar[bool] = False

    def alignment_bytes(self, path: str) -> int:  # noqa: ARG002  # all files are alike
        """Return 0: no file can be entered midway."""
        return 0


def selected(batch: Batch, reader: Any) -> Batch:
    """Apply a reader's `columns`, `types`, `nulls` and `dates` to a batch."""
    if getattr(reader, "dates", ()) and not hasattr(reader, "header"):  # CSV does that along with its types
        from mapreduce.records.readers.selection import WithoutDateGaps

        batch = WithoutDateGaps(batch, reader.dates)
    if not (reader.columns or reader.types or reader.nulls):
        return batch
    from mapreduce.records.readers.selection import SelectedBatch

    return SelectedBatch(batch, reader)


def place(name: str, path: str, offset: int) -> str:
    """Name the line at a byte offset: "a.txt, line 12 (byte 345)", or without its number if that is far.

    Args:
        name, path: The input is shown as `name`, and opened at `path`.
        offset: The line begins here, counted in uncompressed bytes.
    """
    limit = COUNTED_BYTES if codec_of(path) is None else COUNTED_COMPRESSED_BYTES
    if not is_url(path) and offset <= limit:
        with suppress(InputError):  # it went away meanwhile: that is another message's subject
            return f"{shown(name)}, line {1 + line_ends(path, offset):,} (byte {offset:,})"
    return f"{shown(name)}, byte {offset:,}"


def line_ends(path: str, offset: int) -> int:
    """Count the line ends (\\n, \\r\\n, \\r) in the first `offset` bytes of a file."""
    count = 0
    left = offset
    after_return = False
    with open_text(path) as text:
        while left > 0 and (chunk := text.file.read(min(left, COUNT_CHUNK_BYTES))):
            count += chunk.count(b"\n") + chunk.count(b"\r") - chunk.count(b"\r\n")
            count -= after_return and chunk.startswith(b"\n")
            after_return = chunk.endswith(b"\r")
            left -= len(chunk)
    return count
