"""Compresses single chunks for slow links, and bounds what they expand to.

Each chunk is one zstd frame that states its size, so chunks can be resent or relayed independently. Digests
cover the plain bytes. zstandard is imported on first use, since clients on loopback never need it.
"""

from __future__ import annotations

__all__ = ["pack", "unpack"]


def pack(data: bytes) -> bytes:
    """Return a chunk compressed, or b"" if that saves less than a tenth."""
    import zstandard

    packed = zstandard.compress(data, 1)
    return packed if 10 * len(packed) < 9 * len(data) else b""


def unpack(packed: bytes | memoryview, most_bytes: int) -> bytes:
    """Return the plain bytes of a chunk; b"" if it is malformed or states more than `most_bytes`."""
    import zstandard

    try:
        # `max_output_size` would not do: the library ignores it for a frame that states its size.
        if not 0 < zstandard.frame_content_size(packed) <= most_bytes:
            return b""
        return zstandard.ZstdDecompressor().decompress(packed)
    except zstandard.ZstdError:
        return b""
