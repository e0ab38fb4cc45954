"""Compresses single chunks for slow links, and bounds what they expand to.

Each chunk is one zstd frame that states its size, so chunks can be resent or relayed independently. Digests
cover the plain bytes. zstandard is imported on first use, since clients on loopback never need it.
"""

from __future__ import annotations


def compress(data: bytes) -> bytes:
    """Return a chunk compressed, or b"" if that saves less than a tenth."""
    import zstandard

    compressed = zstandard.compress(data, 1)
    return compressed if 10 * len(compressed) < 9 * len(data) else b""


def plain_size(compressed: bytes | memoryview, most_bytes: int) -> int:
    """Return the size that a chunk states; 0 if it states none, or more than `most_bytes`."""
    import zstandard

    try:
        size = zstandard.frame_content_size(compressed)
    except zstandard.ZstdError:
        return 0
    return size if 0 < size <= most_bytes else 0


def decompress(compressed: bytes | memoryview, most_bytes: int) -> bytes:
    """Return the plain bytes of a chunk; b"" if it is malformed or states more than `most_bytes`."""
    import zstandard

    # `max_output_size` would not do: the library ignores it for a frame that states its size.
    if not plain_size(compressed, most_bytes):
        return b""
    try:
        return zstandard.ZstdDecompressor().decompress(compressed)
    except zstandard.ZstdError:
        return b""
