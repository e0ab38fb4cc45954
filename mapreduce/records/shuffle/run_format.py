"""Runs: the one form in which records are stored on disk and cross the network.

A run is a header, blocks, and a footer:

    header  magic "RRUN", version, flags, length of the label, label (job, task, attempt, partition)
    block   length, codec, xxh3-128 of the rest (its seed is the codec)  |  lengths and forms of three
            columns, then the columns: keys, number of values of each key (left out when it is one for
            all), values
    footer  a block of length 0 whose checksum is that of the header and all block checksums

Blocks hold about 1 MiB.  A key's values may go on in the next block.  Checksums stand before the bytes,
are taken over the bytes as they are stored, and are verified before anything is decompressed or
decoded, so damaged bytes reach neither zstd nor msgpack.  A run is written once and never changed.
In a shuffle, one stored block may hold several (`mapreduce.records.shuffle.block_compression`).

Whether a run's keys are sorted is its writer's business: map outputs and spills are, a step's output
(pairs in the order the reducer gave them) need not be.
"""

from __future__ import annotations

import struct
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator, Sequence
from itertools import accumulate, chain, islice, repeat
from operator import itemgetter
from typing import TYPE_CHECKING, Any, BinaryIO, Final, NoReturn

import msgpack
from xxhash import xxh3_128, xxh3_128_digest

from mapreduce.context import task
from mapreduce.errors import BadValue
from mapreduce.records import compiled
from mapreduce.records.shuffle.block_compression import BUNDLE_BYTES, BlockCompressor, Payload, unbundled
from mapreduce.records.values.columns import MARKED, TUPLES, is_constant, pack_column, unpack_column
from mapreduce.records.values.kinds import ATOMS
from mapreduce.records.values.memory_sizes import large_bytes, next_chunk

if TYPE_CHECKING:
    from mapreduce.records.values.keys import Pair

MAGIC: Final = b"RRUN"
VERSION: Final = 1
BLOCK_BYTES: Final = 1 << 20
# More would not fit the length field with room for a codec's overhead.
MAX_BLOCK_BYTES: Final = (1 << 31) - 1
MAX_LABEL_BYTES: Final = 1024
FIRST_BLOCK_VALUES: Final = 8_192
MAX_BLOCK_VALUES: Final = 1 << 18

PLAIN_CODEC: Final = 0
# Blocks of rows with named columns: `mapreduce.records.columns.blocks` and
# `mapreduce.records.columns.plain_rows`.
ARROW_CODEC: Final = 2
ROWS_CODEC: Final = 3
# Readers never see these: one compressed block of pairs, which is no longer written, and a bundle.
_ZSTD_CODEC: Final = 1
_BUNDLE_CODEC: Final = 4
_FRAME_HEADER_BYTES: Final = 18  # at most (RFC 8878, 3.1.1)
# A peer holds the digest of each of millions of runs in memory, so it is cut short.
RUN_DIGEST_BYTES: Final = 8

_HEADER = struct.Struct("<4sBBH")
_BLOCK = struct.Struct("<IB16s")
_COLUMNS = struct.Struct("<IIIBBB")

Block = tuple[list[Any], list[int] | None, list[Any]]


class DamagedRun(Exception):
    """The bytes are not those that were written; another copy has to serve."""


class UnknownRun(DamagedRun):
    """The bytes are whole, and a later release wrote them: of no use here, but nothing to be deleted."""


class RunWriter:
    """Writes one run to a binary file, from its current position on.

    Args:
        file: The caller closes it.
        label: It names the run for people and for checks, as "job/task/attempt/partition".
        compressor: Every block is offered to it. `bytes_written` then lags until `finish`.
        is_digested: The writer computes `stored_digest`.
        are_small: The caller has weighed all keys and values, and none is large.
    """

    def __init__(
        self,
        file: BinaryIO,
        label: str = "",
        *,
        compressor: BlockCompressor | None = None,
        is_digested: bool = False,
        are_small: bool = False,
    ) -> None:
        self._file = file
        self._are_small = are_small
        self._block_values = FIRST_BLOCK_VALUES
        self._compressor = compressor
        self._stored = xxh3_128() if is_digested else None
        encoded = label.encode()[:MAX_LABEL_BYTES]
        header = _HEADER.pack(MAGIC, VERSION, 0, len(encoded)) + encoded
        self._digested = [header]
        self.bytes_written = 0
        self.saved_bytes = 0  # by compression
        self._waiting: list[Payload] = []  # for the rest of their bundle
        self._waiting_bytes = 0
        self._write(header)
        self.keys_written = 0
        self.values_written = 0
        # Offsets at which a reader may enter: the start of each block, relative to the run's start.
        self.block_offsets: list[int] = []

    def write_groups(self, keys: Sequence[Any], columns: Sequence[Sequence[Any]]) -> None:
        """Write keys, each with its list of values, in the order given."""
        counts = list(map(len, columns))
        values = list(chain.from_iterable(columns))
        if len(values) <= self._block_values:
            self._write_block(list(keys), counts if len(values) > len(keys) or 0 in counts else None, values)
            return
        if len(values) == len(keys) and 0 not in counts:
            self.write_pairs(keys, values)
            return
        ends = list(accumulate(counts))
        key = 0
        value = 0
        while value < len(values):
            # Take keys until their values fill a block; a key with more values than that is cut.
            stop = min(value + self._block_values, len(values))
            last = bisect_left(ends, stop, key)
            some = [ends[key] - value, *counts[key + 1 : last + 1]]
            some[-1] -= ends[last] - stop
            self._write_block(_listed(keys[key : last + 1]), some, values[value:stop])
            key = last + 1 if ends[last] == stop else last
            value = stop

    def write_pairs(self, keys: Sequence[Any], values: Sequence[Any]) -> None:
        """Write pairs in the order given."""
        if len(keys) <= self._block_values:
            self._write_block(_listed(keys), None, _listed(values))
            return
        start = 0
        while start < len(keys):
            stop = min(start + self._block_values, len(keys))
            self._write_block(_listed(keys[start:stop]), None, _listed(values[start:stop]))
            start = stop

    def write_stream(self, pairs: Iterator[Pair], begun: int = 0) -> None:
        """Write pairs as they come, in chunks. So many pairs of the first chunk are written already."""
        rest = iter(pairs)
        were_small = self._are_small
        while True:
            chunk = next_chunk(rest, FIRST_BLOCK_VALUES - begun)
            begun = 0
            taken = list(chunk)
            if not taken:
                return
            self._are_small = were_small or not chunk.large_bytes  # they need not be weighed again
            self.write_pairs(list(map(itemgetter(0), taken)), list(map(itemgetter(1), taken)))
            self._are_small = were_small

    def write_mapped(self, pairs: Iterator[Pair], checked: Callable[[Iterator[Pair]], Iterator[Pair]]) -> int:
        """Like `write_stream(checked(pairs))`, but leading small dicts are encoded instead of copied.

        The blocks are the same, since their bytes decide the partitions of the next step.

        Returns:
            The number of pairs that `checked` has not seen.
        """
        written = 0
        while compiled.core:
            wanted = min(self._block_values, FIRST_BLOCK_VALUES - written % FIRST_BLOCK_VALUES)
            items, count, declined = compiled.core.next_rows(pairs, wanted, ATOMS)
            column = msgpack.Packer().pack_array_header(count) + items
            # `_write_block` may halve such a block.
            if declined or not count or len(column) > 3 * BLOCK_BYTES:
                pairs = chain(zip(repeat(None), unpack_column(MARKED, column)), declined, pairs)
                break
            key_form, keys = pack_column([None] * count)
            self.write_payload(PLAIN_CODEC, payload_of(key_form, keys, b"", MARKED, column), count)
            self._note_block(count, count, len(column) + (len(keys) if count > 1 else 0))
            written += count
        self.write_stream(checked(pairs), written % FIRST_BLOCK_VALUES)
        return written

    def write_payload(self, codec: int, payload: bytes | memoryview, values: int) -> None:
        """Write one encoded block that holds so many values. It must not change afterwards."""
        self.values_written += values
        if self._compressor is None:
            self._store(codec, payload)
            return
        self._waiting.append((codec, payload))
        self._waiting_bytes += _BLOCK.size + len(payload)
        if self._waiting_bytes >= BUNDLE_BYTES:
            self._store_waiting()

    def _store_waiting(self) -> None:
        assert self._compressor is not None
        if frame := self._compressor.compressed(self._waiting):
            self.saved_bytes += self._waiting_bytes - _BLOCK.size - len(frame)
            self._store(_BUNDLE_CODEC, frame)
        else:
            for codec, payload in self._waiting:
                self._store(codec, payload)
        self._waiting.clear()
        self._waiting_bytes = 0

    def _store(self, codec: int, payload: bytes | memoryview) -> None:
        checksum = xxh3_128_digest(payload, codec)
        self._digested.append(checksum)
        self.block_offsets.append(self.bytes_written)
        self._write(_BLOCK.pack(len(payload), codec, checksum))
        self._write(payload)

    def finish(self) -> int:
        """Write the footer.

        Returns:
            The run's length in bytes.
        """
        if self._waiting:
            self._store_waiting()
        self._write(_BLOCK.pack(0, 0, self.digest))
        return self.bytes_written

    @property
    def digest(self) -> bytes:
        """The digest of everything written, as the footer holds it."""
        return xxh3_128_digest(b"".join(self._digested))

    @property
    def stored_digest(self) -> bytes:
        """The beginning of the xxh3-128 of the run's bytes, by which peers verify copies; b"" if unwanted."""
        return b"" if self._stored is None else self._stored.digest()[:RUN_DIGEST_BYTES]

    @property
    def plain_bytes(self) -> int:
        """What `bytes_written` would be without compression."""
        return self.bytes_written + self.saved_bytes + self._waiting_bytes

    def _write(self, data: bytes | memoryview) -> None:
        if self._stored is not None:
            self._stored.update(data)
        self._file.write(data)
        self.bytes_written += len(data)

    def _write_block(self, keys: list[Any], counts: list[int] | None, values: list[Any]) -> None:
        if not self._are_small and len(values) > 1 and (_is_too_large(values) or _is_too_large(keys)):
            self._write_halves(keys, counts, values)  # before anything is encoded, which copies it
            return
        key_form, key_bytes = pack_column(keys)
        count_bytes = b"" if counts is None else msgpack.packb(counts)
        try:
            value_form, value_bytes = pack_column(values)
        except BadValue:
            _refuse_value(keys, counts, values)
        size = len(key_bytes) + len(count_bytes) + len(value_bytes)
        # Each half of a block with one key would repeat that key.
        divisible_bytes = size if len(keys) > 1 else len(value_bytes)
        if divisible_bytes > 4 * BLOCK_BYTES and len(values) > 1:
            # Values grew: halve the block until it is of a good size.
            self._block_values = max(1, len(values) // 2)
            self._write_halves(keys, counts, values)
            return
        if size > MAX_BLOCK_BYTES - _COLUMNS.size:
            raise BadValue(f"one value takes {size:,} bytes; more than {MAX_BLOCK_BYTES:,} cannot be sent")
        payload = payload_of(key_form, key_bytes, count_bytes, value_form, value_bytes)
        self.write_payload(PLAIN_CODEC, payload, len(values))
        self._note_block(len(keys), len(values), divisible_bytes)

    def _note_block(self, keys: int, values: int, divisible_bytes: int) -> None:
        """Count a block's keys, and choose the length of the next one."""
        self.keys_written += keys
        wanted = values * BLOCK_BYTES // max(1, divisible_bytes)
        self._block_values = max(16, min(MAX_BLOCK_VALUES, wanted))

    def _write_halves(self, keys: list[Any], counts: list[int] | None, values: list[Any]) -> None:
        middle = len(values) // 2
        if counts is None:
            self._write_block(keys[:middle], None, values[:middle])
            self._write_block(keys[middle:], None, values[middle:])
            return
        ends = list(accumulate(counts))
        left = bisect_right(ends, middle)
        cut = middle - (ends[left] - counts[left])  # how many values of key `left` go into the first half
        head_keys = keys[: left + (1 if cut else 0)]
        head_counts = counts[:left] + ([cut] if cut else [])
        self._write_block(head_keys, head_counts, values[:middle])
        self._write_block(keys[left:], [counts[left] - cut, *counts[left + 1 :]], values[middle:])


def _is_too_large(column: list[Any]) -> bool:
    """Whether a column has so many large items that it should be cut. Equal items are written only once."""
    limit_bytes = 2 * BLOCK_BYTES
    return len(column) > 1 and large_bytes(column, limit_bytes) >= limit_bytes and not is_constant(column)


def _listed(items: Sequence[Any]) -> list[Any]:
    # Copying a list touches each of its objects, twice.
    return items if type(items) is list else list(items)


def _refuse_value(keys: list[Any], counts: list[int] | None, values: list[Any]) -> NoReturn:
    """Name the key of the first value that cannot be sent."""
    owners = keys if counts is None else chain.from_iterable(map(repeat, keys, counts))
    for key, value in zip(owners, values, strict=True):
        try:
            pack_column([value])
        except BadValue as error:
            from mapreduce.records.values.coroutines import refuse_held_coroutine
            from mapreduce.records.values.shown_keys import shown_key

            refuse_held_coroutine(value)
            raise BadValue(f"under key {shown_key(key)}: {error}") from None
    raise AssertionError("a column is refused for one of its values")


def read_blocks(file: BinaryIO, offset: int, length: int, *, whole: bool = True) -> Iterator[Block]:
    """Read a run's blocks, verified.

    Args:
        file: It must be seekable. Its position matters only while one block is read, so several readers may
            share it.
        offset: The run begins at this byte of the file. With `whole=False`, a block begins there.
        length: This many bytes are read.
        whole: The range must have a header and a footer, and the digest over all blocks is checked. False
            reads just the blocks in the range.

    Yields:
        (keys, counts or None, values), see the module's docstring.

    Raises:
        DamagedRun: anything is not as it was written.
        UnknownRun: a later release wrote it.
    """
    for codec, payload in read_payloads(file, offset, length, whole=whole):
        yield decode_block(codec, payload)


def read_payloads(
    file: BinaryIO, offset: int, length: int, *, whole: bool = True
) -> Iterator[tuple[int, bytes]]:
    """Like `read_blocks`, but yield (codec, payload): verified and decompressed, not decoded."""
    try:
        yield from _payloads(file, offset, length, whole)
    except (DamagedRun, OSError, MemoryError) as error:
        note_failed_read(error)
        raise


def note_failed_read(error: Exception) -> None:
    """Have the attempt fail. A reducer's values are read while it runs, and it may catch the error."""
    if task._note_failed_read is not None:
        task._note_failed_read(error)


def _payloads(file: BinaryIO, offset: int, length: int, whole: bool) -> Iterator[tuple[int, bytes]]:
    end = offset + length
    digested: list[bytes] = []
    if whole:
        digested.append(_read_header(file, offset, end))
        offset += len(digested[0])
    while offset < end:
        file.seek(offset)
        head = file.read(_BLOCK.size)
        if len(head) < _BLOCK.size or offset + _BLOCK.size > end:
            raise DamagedRun(f"run ends within a block's head at byte {offset}")
        size, codec, checksum = _BLOCK.unpack(head)
        if size == 0:
            if codec or offset + _BLOCK.size != end:
                raise DamagedRun(f"a footer at byte {offset}, where none belongs")
            if whole and xxh3_128_digest(b"".join(digested)) != checksum:
                raise DamagedRun("the run's digest is not that of its header and blocks")
            return
        if offset + _BLOCK.size + size > end:
            raise DamagedRun(f"block at byte {offset} reaches behind the run's end")
        payload = file.read(size)
        if len(payload) != size or xxh3_128_digest(payload, codec) != checksum:
            raise DamagedRun(f"checksum mismatch in the block at byte {offset}")
        digested.append(checksum)
        offset += _BLOCK.size + size
        for block in unbundled(payload) if codec == _BUNDLE_CODEC else [(codec, payload)]:
            yield _plain(*block)
    if whole:
        raise DamagedRun("the run has no footer")


def _plain(codec: int, payload: bytes) -> tuple[int, bytes]:
    if codec == _ZSTD_CODEC:
        import zstandard

        return PLAIN_CODEC, zstandard.decompress(payload)
    if codec not in (PLAIN_CODEC, ARROW_CODEC, ROWS_CODEC):
        raise UnknownRun(f"a run is compressed by codec {codec}, which this release does not know")
    return codec, payload


def largest_block(file: BinaryIO, offset: int, length: int) -> int:
    """Return the plain bytes of a run's largest block, from the heads of its blocks. Nothing is verified.

    Raises:
        DamagedRun, UnknownRun: as `read_blocks` does, for the run's header.
    """
    end = offset + length
    largest = 0
    offset += len(_read_header(file, offset, end))
    while offset + _BLOCK.size < end:
        file.seek(offset)
        head = file.read(_BLOCK.size + _FRAME_HEADER_BYTES).ljust(_BLOCK.size, b"\0")
        size, codec, _ = _BLOCK.unpack_from(head)
        if not size:
            break
        largest = max(largest, _stated_size(head[_BLOCK.size :]) if codec == _BUNDLE_CODEC else size)
        offset += _BLOCK.size + size
    return largest


def _stated_size(frame: bytes) -> int:
    import zstandard

    try:
        return zstandard.frame_content_size(frame)
    except zstandard.ZstdError:
        return 0  # the block's reader will report the damage


def _read_header(file: BinaryIO, offset: int, end: int) -> bytes:
    file.seek(offset)
    head = file.read(_HEADER.size)
    if len(head) < _HEADER.size:
        raise DamagedRun("too short for a run")
    magic, version, _flags, label_bytes = _HEADER.unpack(head)
    if magic != MAGIC:
        raise DamagedRun("not a run: wrong magic")
    if version != VERSION:
        raise UnknownRun(f"a run has version {version}, and this release reads version {VERSION}")
    if offset + _HEADER.size + label_bytes > end:
        raise DamagedRun("header reaches behind the run's end")
    return head + file.read(label_bytes)


def decode_block(codec: int, payload: bytes) -> Block:
    """Decode what `read_payloads` yields. Rows with named columns become pairs."""
    if codec in (ARROW_CODEC, ROWS_CODEC):
        from mapreduce.records.columns.plain_rows import rows_of_block

        rows = rows_of_block(codec, payload)
        return rows.keys(), None, rows.values()
    _, _, values_at, end, _, value_form = layout_of(payload)
    return *decode_keys(codec, payload), unpack_column(value_form, memoryview(payload)[values_at:end])


def decode_keys(codec: int, payload: bytes) -> tuple[list[Any], list[int] | None]:
    """Return the keys and counts of `decode_block`."""
    if codec in (ARROW_CODEC, ROWS_CODEC):
        return decode_block(codec, payload)[:2]
    keys_at, counts_at, values_at, _, key_form, _ = layout_of(payload)
    view = memoryview(payload)
    # Keys are never lists, so arrays among them come back as tuples.
    keys = unpack_column(key_form | TUPLES, view[keys_at:counts_at])
    counts = msgpack.unpackb(view[counts_at:values_at]) if values_at > counts_at else None
    return keys, counts


def payload_of(key_form: int, keys: bytes, counts: bytes, value_form: int, values: bytes) -> bytes:
    """Return a block of pairs, given its encoded columns."""
    head = _COLUMNS.pack(len(keys), len(counts), len(values), key_form, 0, value_form)
    return b"".join((head, keys, counts, values))


def layout_of(payload: bytes) -> tuple[int, int, int, int, int, int]:
    """Return where a block's keys, counts and values begin, where they end, and the two columns' forms."""
    key_bytes, count_bytes, value_bytes, key_form, _, value_form = _COLUMNS.unpack_from(payload)
    counts_at = _COLUMNS.size + key_bytes
    values_at = counts_at + count_bytes
    return _COLUMNS.size, counts_at, values_at, values_at + value_bytes, key_form, value_form


def columns_of(counts: list[int] | None, values: list[Any]) -> list[list[Any]] | None:
    """Cut a block's values into one list a key; None when each key has one value."""
    if counts is None:
        return None
    rest = iter(values)
    return [list(islice(rest, count)) for count in counts]
