"""Decompressing an input, with one rule for all codecs.

The standard library's gzip, bz2 and lzma files, and zstandard's reader, disagree on what follows a
stream: some go on with a concatenated stream, some skip padding, some drop the rest of the file without a
word.  A dropped rest is a wrong answer, so decompression is driven here, by one loop over the four
libraries' decompressor objects, with one rule: a file is any number of complete streams, with zero
bytes between them where the format allows padding (gzip from tapes, xz), and nothing else.  A file of
no bytes is a file of no streams.

Positions of a compressed file are counted in uncompressed bytes, here and in all messages.

Shell: reads compressed files.
"""

from __future__ import annotations

import io
from contextlib import suppress
from functools import cached_property
from typing import Any, BinaryIO, cast

from mapreduce.errors import InputError
from mapreduce.records.inputs.damage import InputNeedsMemory, damaged, raise_if_out_of_memory
from mapreduce.records.inputs.input_errors import read_from, reading
from mapreduce.records.inputs.names import one_line, shown
from mapreduce.records.inputs.stored_position import stored_position

MAY_BE_PADDED = ("gzip", "xz")
# A file's format is detected from this many bytes.  tar's signature ends at byte 263.
HEAD_BYTES = 4 << 10
READ_BYTES = 128 << 10
# zstandard's decompressor objects know no limit of output, and 4 bytes of input can stand for 128 KiB:
# this bounds what one call can return to 128 MiB, at no measurable cost for ordinary data.
ZSTD_FEED_BYTES = 4 << 10
# zstd --long=31 writes frames that need such a window.
ZSTD_WINDOW_BYTES = 1 << 31
# These decoders do not tell how much of their input they hold back. That matters at the start of a file,
# so there a sample is decompressed once more, in small steps.
HOLD_INPUT = ("bz2", "xz")
HELD_INPUT_MATTERS_BYTES = 16 * READ_BYTES
SAMPLE_STEP_BYTES = 256
SAMPLE_BYTES = 1 << 19
MAX_STEP_OUTPUT_BYTES = 8 << 20


def decompressed(file: BinaryIO, codec: str, name: str, *, is_sure: bool = True) -> BinaryIO:
    """Return the uncompressed bytes of a file; the arguments are those of `_Decompressed`."""
    stream = _Decompressed(file, codec, name, is_sure)
    stored_position.opened(name, stream)
    return io.BufferedReader(stream, READ_BYTES)


class _Decompressed(io.RawIOBase):
    """The uncompressed bytes of a file of one or more concatenated streams.

    Args:
        source: Closing this object also closes this compressed file.
        codec: It is "gzip", "zlib", "bz2", "xz" or "zstd".
        name: Messages call the file by this name.
        is_sure: The codec was detected from the file's bytes, not only from its name.
    """

    def __init__(self, source: BinaryIO, codec: str, name: str, is_sure: bool) -> None:
        self._source = source
        self._is_sure = is_sure
        self._codec = codec
        self._name = shown(name)
        self._new_decoder, self._failures = _library(codec)
        self._decoder: Any = None  # None between two streams
        self._input = b""  # compressed, not yet given to the decoder
        self._head = b""  # of the latest stream, compressed
        self._ready = memoryview(b"")  # decompressed, not yet asked for
        self._position = 0
        self._decoded_bytes = 0
        self._streams_begun = 0
        self._read_bytes = 0
        self._stored_share = 1.0
        self._beginning = b""  # compressed, as far as the first output has needed it

    def readable(self) -> bool:
        return True

    def tell(self) -> int:
        return self._position

    def stored_share(self) -> float:
        """Estimate the stored bytes for each uncompressed one so far. Any thread may ask."""
        share = self._stored_share
        is_early = self._position > 0 and self._read_bytes < HELD_INPUT_MATTERS_BYTES
        if self._codec in HOLD_INPUT and is_early and self._decoder is not None:
            share = self._sampled_share
        outer = getattr(self._source, "raw", None)
        return share * outer.stored_share() if isinstance(outer, _Decompressed) else share

    @cached_property
    def _sampled_share(self) -> float:
        decoder = self._new_decoder()
        share = 1.0
        plain_bytes = 0
        with suppress(MemoryError, *self._failures):  # reading reports them
            for start in range(0, len(self._beginning), SAMPLE_STEP_BYTES):
                step = self._beginning[start : start + SAMPLE_STEP_BYTES]
                output = decoder.decompress(step, MAX_STEP_OUTPUT_BYTES)
                plain_bytes += len(output)
                if output:
                    share = (start + len(step)) / plain_bytes
                if decoder.eof or plain_bytes >= SAMPLE_BYTES:
                    break
        return share

    def close(self) -> None:
        super().close()
        self._source.close()

    def readinto(self, target: Any) -> int:
        if not self._ready:
            first = self._more(len(target))
            # Format detection needs a whole head, even if the first stream is short.
            while self._position == 0 and 0 < len(first) < HEAD_BYTES and (more := self._more(len(target))):
                first += more
            self._ready = memoryview(first)
        count = min(len(target), len(self._ready))
        target[:count] = self._ready[:count]
        self._ready = self._ready[count:]
        self._position += count
        return count

    def _more(self, limit: int) -> bytes:
        """Return some uncompressed bytes, of at most `limit` where the library can; b"" at the end."""
        while True:
            if not self._input and (self._decoder is None or getattr(self._decoder, "needs_input", True)):
                self._input = read_from(self._source, self._name, READ_BYTES)
                if not self._input:
                    return self._at_end_of_input(limit)
                self._read_bytes += len(self._input)
                if not self._decoded_bytes and self._read_bytes < HELD_INPUT_MATTERS_BYTES:
                    self._beginning += self._input
            if self._decoder is None:
                if self._streams_begun and self._codec in MAY_BE_PADDED:
                    self._input = self._input.lstrip(b"\0")
                    if not self._input:
                        continue
                self._decoder = self._new_decoder()
                self._streams_begun += 1
                self._head = self._input[:HEAD_BYTES]
            if output := self._decode(limit):
                self._decoded_bytes += len(output)
                self._stored_share = (self._read_bytes - len(self._input)) / self._decoded_bytes
                return output

    def _at_end_of_input(self, limit: int) -> bytes:
        if self._decoder is None:
            return b""
        output = self._decode(limit)  # zlib may still hold some that was over an earlier limit
        if not output and self._decoder is not None:
            raise damaged(
                f"{self._name}: truncated {self._codec} stream after {self._decoded_bytes:,} "
                "uncompressed bytes; download or create the file again"
            )
        self._decoded_bytes += len(output)
        return output

    def _decode(self, limit: int) -> bytes:
        decoder = self._decoder
        fed = self._input
        failures: tuple[type[Exception], ...] = (MemoryError, *self._failures)
        try:
            if self._codec == "zstd":
                output = decoder.decompress(fed[:ZSTD_FEED_BYTES])
                rest = fed[ZSTD_FEED_BYTES:]
            else:
                output = decoder.decompress(fed, limit)
                rest = decoder.unconsumed_tail if self._codec in ("gzip", "zlib") else b""
        except failures as error:
            try:
                raise self._classified(error) from None
            except InputNeedsMemory:
                if not self._narrow_window():
                    raise
                return b""
        if decoder.eof:
            rest = decoder.unused_data + (rest if self._codec == "zstd" else b"")
            self._decoder = None
        self._input = rest
        return cast(bytes, output)

    def _narrow_window(self) -> bool:
        """Begin a frame of zstd again, if it has just begun and a smaller window suffices."""
        if self._codec != "zstd" or not self._input.startswith(self._head) or not _zstd_needs(self._head)[0]:
            return False
        from mapreduce.records.inputs.zstd_windows import with_least_window

        with reading(self._name):
            self._input = with_least_window(self._input, self._source)
        if self._input.startswith(self._head):
            return False
        self._decoder, self._head = self._new_decoder(), self._input[:HEAD_BYTES]
        return True

    def _classified(self, error: Exception) -> InputError:
        """Return the error for damage or for another format, or raise that for a lack of memory."""
        window_bytes, dictionary = _zstd_needs(self._head) if self._codec == "zstd" else (0, 0)
        raise_if_out_of_memory(self._name, error, window_bytes)
        if dictionary and "ictionary" in str(error):
            remedy = "unpack it with zstd -d -D DICTIONARY"
            return InputError(f"{self._name}: zstd data that needs the dictionary {dictionary}; {remedy}")
        is_at_start = self._decoded_bytes == 0 and self._streams_begun == 1
        if is_at_start and (other := _other_format(self._head, self._codec)):
            remedy = "give the file its usual ending"
            return InputError(f"{self._name}: {other}, not {self._codec} data despite its name; {remedy}")
        reason = f"({one_line(error)}); download or create the file again"
        if is_at_start and not self._is_sure:
            return damaged(f"{self._name}: damaged, or not {self._codec} data despite its name {reason}")
        where = f"after {self._decoded_bytes:,} uncompressed bytes"
        return damaged(f"{self._name}: damaged {self._codec} stream {where} {reason}")


def _other_format(head: bytes, codec: str) -> str:
    """Name what a file holds instead of a codec's data; "" if that is nothing known."""
    from mapreduce.records.inputs.sniffing import Encoded, Packed, Refused, sniff
    from mapreduce.records.inputs.streams import is_plain_text

    match sniff(head):
        case Packed(found):
            return "" if found == codec else f"{found} data"
        case Refused(kind):
            return kind
        case Encoded():
            return "text"
        case _:
            return "text" if is_plain_text(head) else ""


def _zstd_needs(head: bytes) -> tuple[int, int]:
    """Return the bytes of a frame's window and the number of its dictionary; 0 where they do not show."""
    import zstandard

    try:
        frame = zstandard.get_frame_parameters(head)
    except zstandard.ZstdError:
        return 0, 0
    return frame.window_size, frame.dict_id


def _library(codec: str) -> tuple[Any, tuple[type[Exception], ...]]:
    """Return what makes a decompressor object for one stream, and what that raises on damage."""
    if codec in ("gzip", "zlib"):
        import zlib

        return lambda: zlib.decompressobj(zlib.MAX_WBITS | (16 if codec == "gzip" else 0)), (zlib.error,)
    if codec == "bz2":
        import bz2

        return bz2.BZ2Decompressor, (OSError, ValueError)
    if codec == "xz":
        import lzma

        return lzma.LZMADecompressor, (lzma.LZMAError,)
    import zstandard

    library = zstandard.ZstdDecompressor(max_window_size=ZSTD_WINDOW_BYTES)
    return library.decompressobj, (zstandard.ZstdError,)
