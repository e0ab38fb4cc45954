"""The names in a folder of linked blocks (`p2p.storage.linked_blocks`). A block's name is its header.

This module works on paths, and opens nothing.
"""

from __future__ import annotations

import os
from typing import Final

import xxhash
from msgspec.structs import replace

from mapreduce.system.link_names import LINK, without_target
from p2p.blocks import AFTER, BEFORE, block_of
from p2p.storage.block_headers import header_in_order
from p2p.storage.entries import WHOLE
from p2p.storage.segments import DamagedSegment, Header, parse_header

FOLDER: Final = ".linked"
ANCHOR: Final = ".part"
BLOCK: Final = ".block"


def is_linked(path: str) -> bool:
    """Return whether a path is a linked block. Its `file_of` then begins with the part's header."""
    return path.endswith((ANCHOR + LINK, BLOCK))


def is_anchor(path: str) -> bool:
    """Return whether a path in the store is an anchor."""
    return path.endswith(ANCHOR)


def file_id_of(path: str) -> str:
    """Return the ring file to which a block or an anchor belongs."""
    return os.path.basename(os.path.dirname(path)).removesuffix(FOLDER)


def name_of(header: Header, offset: int, number: int) -> str:
    """Describe a block whose body begins at `offset`. The number tells equal blocks apart."""
    lengths = {entry.partition: entry.length for entry in header.entries}
    before, length, after = (lengths.get(partition, 0) for partition in (BEFORE, WHOLE, AFTER))
    block = block_of(header.covers.attempts[0])
    fields = f"{block}.{before}.{length}.{after}.{header.digest.hex()}.{offset}.{number}"
    return f"{fields}.{_sum_of(header.job, fields)}{BLOCK}"


def header_in_name(path: str, file_bytes: int) -> Header:
    """Describe the block at a path, whose anchor has this size; raises `DamagedSegment`."""
    file = file_id_of(path)
    fields, _, checksum = without_target(path).removesuffix(BLOCK).rpartition(".")
    if checksum != _sum_of(file, fields):
        raise DamagedSegment("its name is damaged")
    block, before, length, after, digest, offset, *_ = fields.split(".")
    packed = header_in_order(file, int(block), int(before), int(length), int(after), bytes.fromhex(digest))
    header = replace(parse_header(packed), bytes_before=int(offset), file_bytes=file_bytes)
    if header.bytes_before + header.size > file_bytes:
        raise DamagedSegment("its part is too short")
    return header


def _sum_of(file: str, fields: str) -> str:
    return xxhash.xxh3_64_hexdigest(os.fsencode(f"{file}/{fields}"))
