"""Records that are bytes: whole files, records of one length, and whatever a user's function makes.

Shell: reads records of binary files.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from itertools import chain
from typing import Any, BinaryIO, ClassVar

from mapreduce.errors import InputError, JobDefinitionError
from mapreduce.plan import Split
from mapreduce.records.inputs.compression import HEAD_BYTES, decompressed
from mapreduce.records.inputs.damage import damaged
from mapreduce.records.inputs.input_errors import read_from, reading
from mapreduce.records.inputs.names import PIECES, codec_of, is_in_archive, is_url, shown
from mapreduce.records.inputs.streams import may_be_text, open_source, open_stored
from mapreduce.records.inputs.unmarked import check_beginning, check_whole_text
from mapreduce.records.readers.batches import Batch, FromStart, numbered_batch
from mapreduce.records.readers.file_checks import CHECK_BYTES
from mapreduce.records.readers.lines import MAX_RECORD_BYTES, check_positive, codec_name, not_decodable
from mapreduce.records.values.keeping import own_record
from mapreduce.records.values.kinds import ATOMS
from mapreduce.records.values.memory_sizes import large_bytes

# A reader function's batch ends after so many records, or `batch_bytes` of its file or of large records.
FUNCTION_BATCH_RECORDS = 1_000


@dataclass(frozen=True, slots=True)
class WholeFile(FromStart):
    """Each file is one record: bytes, or a string if an encoding is given.

    A string's line ends are all "\\n" and a byte order mark is taken off, as `open` and "utf-8-sig" do.

    Attributes:
        errors: As in `Text`.
        max_record_bytes: A longer file is an error.
    """

    encoding: str | None = None
    errors: str = "strict"
    max_record_bytes: int = MAX_RECORD_BYTES

    gives_pairs: ClassVar[bool] = False

    def __post_init__(self) -> None:
        if self.encoding is not None:
            codec_name(self.encoding, self.errors)
        check_positive("max_record_bytes", self.max_record_bytes)

    @property
    def batch_kinds(self) -> tuple[str, ...]:
        """Which kinds of `@batch` mappers it can feed."""
        return ("records", "bytes") if self.encoding is None else ("records", "text", "bytes")

    def batches(self, split: Split, batch_bytes: int) -> Iterator[Batch]:  # noqa: ARG002  # one record, one batch
        """Yield one batch of one record, the file.

        Raises:
            InputError: the file cannot be read, or is too large.
        """
        with open_source(split.path, split.name) as file, reading(split.name):
            data = file.read(self.max_record_bytes + 1)
        if len(data) > self.max_record_bytes:
            raise InputError(
                f"{shown(split.name)}: larger than {self.max_record_bytes:,} bytes, too large for one "
                "record; to allow it, raise WholeFile(max_record_bytes=…)"
            )
        yield _FileBatch(split.name, data, self.encoding, self.errors)


class _FileBatch(Batch):
    """One file as one record."""

    __slots__ = ("_data", "_encoding", "_errors")

    def __init__(self, name: str, data: bytes, encoding: str | None, errors: str) -> None:
        super().__init__(name, len(data))
        self._data = data
        self._encoding = encoding
        self._errors = errors

    @property
    def records(self) -> list[Any]:
        return [self._data if self._encoding is None else self.text]

    @property
    def text(self) -> str:
        if self._encoding is None:
            return super().text
        from mapreduce.records.inputs.sniffing import Encoded, Packed, Refused, sniff

        found = sniff(self._data[:HEAD_BYTES])
        # As other readers of text do: a wrong encoding would often give other text without an error.
        codec = found.codec if isinstance(found, Encoded) else codec_name(self._encoding, self._errors)
        if found is None:
            check_beginning(self._data[:HEAD_BYTES], self.name, codec)
        if not isinstance(found, Packed | Refused):
            check_whole_text(self._data, self.name, codec)
        try:
            text = self._data.decode(codec, self._errors)
        except UnicodeDecodeError as error:
            match found:
                case Packed(name):
                    problem = (
                        f"{name} data under another name; unpack it, or give the file its usual extension"
                    )
                case Refused(kind):
                    problem = f"{kind}, not text; WholeFile() without an encoding gives its bytes"
                case _:
                    problem = not_decodable(codec, error)
            raise InputError(f"{shown(self.name)}, byte {error.start:,}: {problem}") from None
        return text.removeprefix("\ufeff").replace("\r\n", "\n").replace("\r", "\n")

    @property
    def raw(self) -> bytes:
        return self._data

    def each(self) -> Iterator[Any]:
        try:
            yield from self.records
        except InputError as error:
            yield error

    def locate(self, index: int) -> str:  # noqa: ARG002  # there is one record
        return shown(self.name)


@dataclass(frozen=True, slots=True)
class FixedLength:
    """Records of `length` bytes each."""

    length: int

    gives_pairs: ClassVar[bool] = False
    splittable: ClassVar[bool] = True
    column_name: ClassVar[str] = "record"
    has_typed_columns: ClassVar[bool] = True
    batch_kinds: ClassVar[tuple[str, ...]] = ("records", "bytes")

    def __post_init__(self) -> None:
        check_positive("the length of a record", self.length)

    def alignment_bytes(self, path: str) -> int:  # noqa: ARG002  # all files are alike
        """Return the length of a record."""
        return self.length

    def check_for_damage(self, split: Split) -> None:
        """Raise `InputError` if the file is damaged."""
        with open_source(split.path, split.name) as file:
            if not file.seekable() or is_in_archive(split.path):
                for _ in self.batches(split, CHECK_BYTES):
                    pass
                return
            with reading(split.name):
                size_bytes = file.seek(0, os.SEEK_END)
            if size_bytes % self.length:
                raise self._uneven(split, size_bytes)

    def batches(self, split: Split, batch_bytes: int) -> Iterator[Batch]:
        """Yield a split's records, some `batch_bytes` at a time.

        Raises:
            InputError: the file cannot be read, or its size is no multiple of the length.
        """
        position = self._aligned(split.start)
        end = self._aligned(split.end) if split.end >= 0 else -1
        size = max(1, batch_bytes // self.length) * self.length
        if position == end:
            return
        with open_source(split.path, split.name) as file:
            if position:
                with reading(split.name):
                    file.seek(position)
            while position != end:
                data = read_from(file, split.name, size if end < 0 else min(size, end - position))
                if len(data) % self.length:
                    raise self._uneven(split, position + len(data))
                if not data:
                    if end < 0:
                        return
                    raise InputError(
                        f"{shown(split.name)}: has shrunk since the job began: it has no data from "
                        f"byte {position:,} on, but a split ends at byte {end:,}"
                    )
                yield _FixedBatch(split.name, position, data, self.length)
                position += len(data)

    def _uneven(self, split: Split, size_bytes: int) -> InputError:
        problem = (
            f"{shown(split.name)}: {size_bytes:,} bytes is not a multiple of the record length "
            f"{self.length:,}: the last record has {size_bytes % self.length:,} bytes"
        )
        with open_source(split.path, split.name) as file:
            head = read_from(file, split.name, min(self.length + 2, HEAD_BYTES))
        if b"\n" in head[self.length - 2 :] and may_be_text(head):
            return InputError(f"{problem}; these are fixed-width lines, read them with Text()")
        return damaged(problem)

    def _aligned(self, offset: int) -> int:
        return -(-offset // self.length) * self.length


class _FixedBatch(Batch):
    """Whole records of one length."""

    __slots__ = ("_data", "_length", "_offset")

    # One call cuts so many records: four times as fast as slicing, and the format stays small.
    CUT_AT_ONCE = 256

    def __init__(self, name: str, offset: int, data: bytes, length: int) -> None:
        super().__init__(name, len(data))
        self._offset = offset
        self._data = data
        self._length = length

    @property
    def records(self) -> list[Any]:
        many = struct.Struct(f"{self._length}s" * self.CUT_AT_ONCE)
        stop = len(self._data) // many.size * many.size
        rest = struct.Struct(f"{self._length}s").iter_unpack(memoryview(self._data)[stop:])
        cut = many.iter_unpack(memoryview(self._data)[:stop])
        return list(chain(chain.from_iterable(cut), chain.from_iterable(rest)))

    @property
    def raw(self) -> bytes:
        return self._data

    def record_bytes(self) -> float:
        return self._length

    def locate(self, index: int) -> str:
        offset = self._offset + index * self._length
        return f"{shown(self.name)}, record {offset // self._length + 1:,} (byte {offset:,})"


@dataclass(frozen=True, slots=True)
class FunctionReader(FromStart):
    """A reader made of a function; see `reader`."""

    function: Callable[[BinaryIO], Iterable[Any]]
    gives_pairs: bool = False

    batch_kinds: ClassVar[tuple[str, ...]] = ("records",)

    def __call__(self, file: BinaryIO) -> Iterable[Any]:
        """Call the function, as its own tests may want to."""
        return self.function(file)

    def batches(self, split: Split, batch_bytes: int) -> Iterator[Batch]:
        """Yield what the function makes of the file, some records at a time.

        Raises:
            InputError: the file cannot be read.
            JobDefinitionError: the function gives nothing that can be iterated, or no pairs.
            Exception: whatever the function raises.
        """
        name = getattr(self.function, "__name__", repr(self.function))
        with _watched_source(split.path, split.name) as file:
            records = self._records(file, name)
            try:
                yield from self._gathered(records, file, split, batch_bytes, name)
            finally:
                # A generator that still stands inside its own `with` leaves it before the file is closed.
                getattr(records, "close", lambda: None)()

    def _records(self, file: BinaryIO, name: str) -> Iterator[Any]:
        given = self.function(file)
        try:
            return iter(given)
        except TypeError:
            raise JobDefinitionError(
                f"the reader {name} returned {type(given).__name__}; it must yield records"
            ) from None

    def _gathered(
        self, records: Iterator[Any], file: BinaryIO, split: Split, batch_bytes: int, name: str
    ) -> Iterator[Batch]:
        begun = 0
        number = 0
        some: list[Any] = []
        held_bytes = 0
        for record in records:
            if self.gives_pairs and not (isinstance(record, (tuple, list)) and len(record) == 2):
                raise JobDefinitionError(
                    f"the reader {name} has pairs=True but gave a {type(record).__name__}; "
                    "it must yield (key, value)"
                )
            # The function may fill the same object again for the next record.
            some.append(record if type(record) in ATOMS else own_record(record))
            position = _position(file, begun)
            held_bytes += large_bytes([record])
            if len(some) >= FUNCTION_BATCH_RECORDS or max(position - begun, held_bytes) >= batch_bytes:
                yield numbered_batch(split.name, position - begun, some, "record", number)
                begun, number, some, held_bytes = position, number + len(some), [], 0
        if some:
            yield numbered_batch(split.name, max(0, _position(file, begun) - begun), some, "record", number)


@contextmanager
def _watched_source(path: str, name: str) -> Iterator[BinaryIO]:
    """Like `open_source`, but the block's end raises a failed read, whatever user code catches or closes."""
    from mapreduce.records.inputs.failed_reads import watching, watching_local

    watch: AbstractContextManager[BinaryIO]
    if path.startswith(PIECES):  # the peer ends a task whose block cannot be read
        watch = open_stored(path, name)
    elif is_url(path):
        watch = watching(open_stored(path, name), name)
    else:
        watch = watching_local(path, name)
    codec = codec_of(path)
    with watch as stored, decompressed(stored, codec, name, is_sure=False) if codec else stored as file:
        yield file


def _position(file: BinaryIO, before: int) -> int:
    try:
        return file.tell()
    except (OSError, ValueError):  # the function has closed the file, or reads ahead in its own way
        return before
