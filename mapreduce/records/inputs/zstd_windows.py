"""Narrows the window of a zstd frame to what the frame can use.

From a pipe, `zstd --long=31` asks for a window of 2 GiB however short the text is. The decoder allocates it
at once, which counts against a task's limit. But no match reaches before its frame's start, so a window that
holds the whole frame gives the same bytes. The format is that of RFC 8878, section 3.1.1.
"""

from __future__ import annotations

from typing import BinaryIO

import zstandard

_WINDOW_AT = 5
_SINGLE_SEGMENT = 0x20  # such a frame has its size instead of a window
_BLOCK_HEADER_BYTES = 3
_REPEATED_BYTE = 1  # a type of block


def with_least_window(data: bytes, file: BinaryIO) -> bytes:
    """Return the beginning of a frame, whose valid header ends within `data`, with a window that suffices.

    Args:
        data: These bytes were the last to be read from the file.
        file: Its position stays.
    """
    if data[_WINDOW_AT - 1] & _SINGLE_SEGMENT or not file.seekable():
        return data
    position = file.tell()
    own_code = data[_WINDOW_AT]
    first_block = position - len(data) + zstandard.frame_header_size(data)
    most_bytes = _most_bytes(file, first_block, _window_bytes(own_code))
    file.seek(position)
    code = next((code for code in range(own_code) if _window_bytes(code) >= most_bytes), own_code)
    return data[:_WINDOW_AT] + bytes([code]) + data[_WINDOW_AT + 1 :]


def _window_bytes(code: int) -> int:
    exponent, eighths = divmod(code, 8)
    return (8 + eighths) << (exponent + 7)


def _most_bytes(file: BinaryIO, first_block: int, limit_bytes: int) -> int:
    """Return how much a frame's blocks can hold, counting no further than the limit."""
    at = first_block
    for most_bytes in range(zstandard.BLOCKSIZE_MAX, limit_bytes, zstandard.BLOCKSIZE_MAX):
        file.seek(at)
        header = file.read(_BLOCK_HEADER_BYTES)
        bits = int.from_bytes(header, "little")
        is_last, kind, size_bytes = bits & 1, bits >> 1 & 3, bits >> 3
        if len(header) < _BLOCK_HEADER_BYTES:  # the file may still grow
            break
        if is_last:
            return most_bytes
        at += _BLOCK_HEADER_BYTES + (1 if kind == _REPEATED_BYTE else size_bytes)
    return limit_bytes
