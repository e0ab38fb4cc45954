"""Readers that yield a mapper's input as blocks of lines.

Lines end as Hadoop's do, with a newline, a carriage return or both, and reach the process with a newline.
The first record of a split tells which part of which file it is (`SplitInfo`); all others are blocks of whole
lines.

A compressed file is recognised by its first bytes, and read by one task.  Any other bytes reach the program
as they are, as in Hadoop, unless they are compressed with a codec that is not supported.

Shell: reads records of files.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from itertools import islice, starmap
from typing import BinaryIO, ClassVar, NamedTuple

from mapreduce.errors import InputError
from mapreduce.plan import Split
from mapreduce.records.inputs.compression import HEAD_BYTES, decompressed
from mapreduce.records.inputs.input_errors import read_from, reading
from mapreduce.records.inputs.names import codec_of, is_remote, shown
from mapreduce.records.inputs.sniffing import Packed, Refused, sniff
from mapreduce.records.inputs.streams import first_bytes, is_plain_text, open_stored
from mapreduce.records.readers.batches import Batch, FromStart, ListBatch
from mapreduce.records.readers.lines import MAX_RECORD_BYTES, line_chunks
from mapreduce.records.values.memory_sizes import next_chunk

BYTE_ORDER_MARK = b"\xef\xbb\xbf"
SEARCH_BYTES = 1 << 20
BLOCK_LINES = 4096
# A match of a regular expression is accepted once so many bytes behind it are known.
LOOKAHEAD_BYTES = 64 << 10
# Hadoop's own framing of these codecs has no signature.
_UNSUPPORTED_ENDINGS = (".br", ".lz4", ".lzo", ".lzo_deflate", ".snappy")


class SplitInfo(NamedTuple):
    """A part of a file, as the engine names it.

    Attributes:
        name: It names the file.
        start: It is the offset of the part's first byte.
        length: It counts the bytes as they are stored, before any decompression.
    """

    name: str
    start: int
    length: int


def _codec(head: bytes, name: str) -> str | None:
    """Return the codec of a file that begins with these bytes; None if it is not compressed.

    Raises:
        InputError: the codec is not supported.
    """
    ending = os.path.splitext(name)[1].lower()
    if is_plain_text(head):
        return codec_of(name)
    found = sniff(head)
    # A line of a Hive table, whose fields end with \x01, may begin as a zlib stream does.
    if isinstance(found, Packed) and not head.startswith((b"x\x01", b"x^")):
        return found.codec
    is_unsupported = isinstance(found, Refused) and found.kind.endswith(" data")
    if is_unsupported or ending in _UNSUPPORTED_ENDINGS:
        kind = found.kind if isinstance(found, Refused) else f"{ending[1:]} data"
        raise InputError(
            f"{shown(name)}: {kind} cannot be read; decompress the file first (as with hadoop fs -text), or "
            "compress it with gzip, bzip2, xz, zstd or deflate"
        )
    return "zlib" if ending == ".deflate" else codec_of(name)


@contextmanager
def _opened(split: Split) -> Iterator[tuple[BinaryIO, Split]]:
    """Open a split's file, decompressed; gives it with the range of it that this task reads."""
    with open_stored(split.path, split.name) as file:
        # Planning has looked at the head, except on servers.  On a ring it may be on another peer.
        if split.start and not is_remote(split.path):
            yield file, split
            return
        with reading(split.name):
            head = file.peek(HEAD_BYTES)[:HEAD_BYTES]  # type: ignore[attr-defined]
        codec = _codec(head, split.name)
        if codec is None:
            yield file, split
        elif split.start:
            yield file, replace(split, start=0, end=0)  # the first split has all of it
        else:
            with decompressed(file, codec, split.name, is_sure=codec != codec_of(split.name)) as plain:
                yield plain, replace(split, end=-1)


class _OfBytes:
    """The base of readers that can begin a split at any byte of a plain file."""

    gives_pairs: ClassVar[bool] = False
    splittable: ClassVar[bool] = True
    batch_kinds: ClassVar[tuple[str, ...]] = ("records",)

    def alignment_bytes(self, path: str) -> int:
        """Return 1 if a split can begin at any byte, 0 if the file is compressed."""
        # Asking a server about each of ten thousand files would take longer than reading them.
        if is_remote(path):
            return int(not path.endswith((".deflate", *_UNSUPPORTED_ENDINGS)))
        try:
            return int(_codec(first_bytes(path), path) is None)
        except InputError:
            return 0  # the task reports it, under the name that the user knows


@dataclass(frozen=True)
class Lines(_OfBytes):
    """Blocks of whole lines.

    Attributes:
        newline_only: As in mrjob, only a newline ends a line, and all bytes are passed on.
    """

    newline_only: bool = field(default=False, kw_only=True)

    def batches(self, split: Split, batch_bytes: int) -> Iterator[Batch]:
        """Yield the `SplitInfo`, then blocks of lines.

        Raises:
            InputError: the file cannot be read, or a line is too long.
        """
        yield _first_batch(split)
        with _opened(split) as (file, share):
            if self.newline_only:
                for offset, block in _newline_blocks(file, share, batch_bytes):
                    yield _batch(split, block if block.endswith(b"\n") else block + b"\n", len(block), offset)
                return
            for offset, data, stop in line_chunks(file, share, batch_bytes, MAX_RECORD_BYTES):
                block = data[:stop]
                if not offset:
                    block = block.removeprefix(BYTE_ORDER_MARK)
                if b"\r" in block:
                    block = block.replace(b"\r\n", b"\n").replace(b"\r", b"\n")
                if block:
                    yield _batch(split, block if block.endswith(b"\n") else block + b"\n", stop, offset)


def _newline_blocks(file: BinaryIO, split: Split, batch_bytes: int) -> Iterator[tuple[int, bytes]]:
    """Yield (offset, lines) for the lines that begin in a split, where only a newline ends a line."""

    def rest_of_line() -> bytes:
        rest = file.readline(MAX_RECORD_BYTES)
        if len(rest) == MAX_RECORD_BYTES:
            raise InputError(f"{shown(split.name)}: a line longer than {MAX_RECORD_BYTES:,} bytes")
        return rest

    offset = split.start
    if offset:
        with reading(split.name):
            file.seek(offset - 1)
            offset += len(rest_of_line()) - 1
    while split.end < 0 or offset < split.end:
        with reading(split.name):
            block = file.read(batch_bytes if split.end < 0 else min(batch_bytes, split.end - offset))
            block += b"" if block.endswith(b"\n") else rest_of_line()
        if not block:
            if split.end >= 0:
                raise InputError(f"{shown(split.name)}: has shrunk since the job began")
            return
        yield offset, block
        offset += len(block)


@dataclass(frozen=True)
class KeyedLines(Lines):
    """Lines as key and value, as Hadoop passes them for every input format except TextInputFormat.

    Attributes:
        separator: It is written between key and value. With None, only the value is passed.
        key_ends_at: The key is the text before this separator. With None, the key is the line's byte offset.
        group: Blocks have exactly this many lines, counted from the start of the file. With 0, they have any
            number.
        key_only: Only the key is passed.
        as_pairs: Each block is a list of (key, value), in which an offset stays a number.
    """

    separator: bytes | None = b"\t"
    key_ends_at: bytes | None = None
    group: int = 0
    key_only: bool = False
    as_pairs: bool = False

    def batches(self, split: Split, batch_bytes: int) -> Iterator[Batch]:
        """Yield the `SplitInfo`, then the blocks that begin in the split.

        Raises:
            InputError: the file cannot be read, or a line is too long.
        """
        yield _first_batch(split)
        with _opened(split) as (file, share):
            # Only counting from the start of the file tells where a group begins.
            scanned = replace(share, start=0, end=-1) if self.group > 1 and share.end else share
            lines = _lines_with_offsets(file, scanned, batch_bytes)
            while block := list(islice(lines, self.group) if self.group else next_chunk(lines, BLOCK_LINES)):
                start = block[0][0]
                if 0 <= share.end <= start:
                    return
                if start >= share.start:
                    pairs = list(starmap(self._pair, block))
                    record = pairs if self.as_pairs else b"".join(starmap(self._line, pairs))
                    yield _batch(split, record, sum(len(line) for _, line in block), start)

    def _pair(self, offset: int, line: bytes) -> tuple[int | bytes, bytes]:
        line = (line if offset else line.removeprefix(BYTE_ORDER_MARK)).rstrip(b"\r\n")
        if self.key_ends_at is None:
            return offset, line
        key, _, value = line.partition(self.key_ends_at)
        return key, value

    def _line(self, key: int | bytes, value: bytes) -> bytes:
        text = b"%d" % key if isinstance(key, int) else key
        if self.key_only:
            return text + b"\n"
        return (value if self.separator is None else text + self.separator + value) + b"\n"


def _lines_with_offsets(file: BinaryIO, split: Split, batch_bytes: int) -> Iterator[tuple[int, bytes]]:
    for offset, data, stop in line_chunks(file, split, batch_bytes, MAX_RECORD_BYTES):
        for line in data[:stop].splitlines(keepends=True):
            yield offset, line
            offset += len(line)


@dataclass(frozen=True)
class WholeFiles(FromStart):
    """Paths of files, for programs that open them themselves."""

    gives_pairs: ClassVar[bool] = False
    batch_kinds: ClassVar[tuple[str, ...]] = ("records",)

    def batches(self, split: Split, batch_bytes: int) -> Iterator[Batch]:  # noqa: ARG002
        """Yield the `SplitInfo`, then the file's path and name."""
        yield _first_batch(split)
        yield _batch(split, (split.path, split.name), split.size_bytes, 0)


@dataclass(frozen=True)
class BetweenMarks(_OfBytes):
    """Records that run from a begin mark through an end mark, such as XML elements.

    A record belongs to the split of its first mark.
    """

    begin: bytes
    end: bytes

    def batches(self, split: Split, batch_bytes: int) -> Iterator[Batch]:  # noqa: ARG002
        """Yield the `SplitInfo`, then each record with a newline.

        Raises:
            InputError: the file cannot be read.
        """
        yield _first_batch(split)
        with _opened(split) as (file, share):
            if share.start:
                with reading(split.name):
                    file.seek(share.start)
            for offset, record in self._records(file, share):
                yield _batch(split, record + b"\n", len(record), offset)

    def _records(self, file: BinaryIO, split: Split) -> Iterator[tuple[int, bytes]]:
        offset = split.start
        data = b""
        searched = 0
        while True:
            begin = data.find(self.begin, searched)
            end = data.find(self.end, begin + len(self.begin)) if begin >= 0 else -1
            if 0 <= split.end <= offset + max(begin, 0):
                return
            if end >= 0:
                stop = end + len(self.end)
                yield offset + begin, data[begin:stop]
                searched = stop
                continue
            # Drop the bytes that cannot belong to a record.
            keep = begin if begin >= 0 else max(searched, len(data) - len(self.begin) + 1)
            offset, data, searched = offset + keep, data[keep:], 0
            more = read_from(file, split.name, max(SEARCH_BYTES, len(data)))
            if not more:
                return
            data += more


@dataclass(frozen=True)
class BetweenPatterns(BetweenMarks):
    """Records between matches of two regular expressions, for `slowmatch=true`.

    Matches in CDATA sections do not count.  Only reading from the start tells where those are, so each file
    is read by one task.
    """

    splittable: ClassVar[bool] = False

    def _records(self, file: BinaryIO, split: Split) -> Iterator[tuple[int, bytes]]:
        begin, end = (re.compile(mark) for mark in (self.begin, self.end))
        offset = 0
        data = b""
        has_ended = False
        searched = 0
        while True:
            known = len(data) if has_ended else len(data) - LOOKAHEAD_BYTES
            first, keep = _search_outside_cdata(begin, data, searched, known)
            if first is not None:
                last = _search_outside_cdata(end, data, first.start(), known)[0]
                keep = first.start()
                if last is not None:
                    yield offset + first.start(), data[first.start() : last.end()]
                    searched = max(last.end(), first.start() + 1)
                    continue
            if has_ended:
                return
            offset, data, searched = offset + keep, data[keep:], 0
            if len(data) > MAX_RECORD_BYTES:
                raise InputError(f"{shown(split.name)}, byte {offset:,}: a record without an end mark")
            more = read_from(file, split.name, max(SEARCH_BYTES, len(data)))
            data, has_ended = data + more, not more


def _search_outside_cdata(
    pattern: re.Pattern[bytes], data: bytes, start: int, stop: int
) -> tuple[re.Match[bytes] | None, int]:
    """Return the first match that ends by `stop`; without one, also where to search again in more data."""
    while start <= stop:
        found = pattern.search(data, start)
        section = data.find(b"CDATA[", start, found.start() if found else len(data))
        if section < 0:
            if found is not None and found.end() <= stop:
                return found, start
            return None, min(stop, found.start()) if found else stop
        closed = data.find(b"]]>", section)
        if closed < 0 or closed > stop:
            return None, min(stop, section)
        start = closed + len(b"]]>")
    return None, start


def _first_batch(split: Split) -> Batch:
    return _batch(split, SplitInfo(split.name, split.start, split.size_bytes), 0, split.start)


def _batch(split: Split, record: object, size_bytes: int, offset: int) -> Batch:
    return ListBatch(split.name, size_bytes, [record], lambda _: f"{shown(split.name)}, byte {offset:,}")
