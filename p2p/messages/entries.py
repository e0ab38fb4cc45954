"""What peers store and exchange about names: entries, and the list of the peers that vote on them.

An *entry* says which ring file a name stands for. `p2p.files.catalogue` keeps the entries.
"""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta, Struct

from mapreduce.packing.specs.bounds import Hex
from membership.bounds import Finite, Many, MemberId, Text, UInt
from p2p.blocks import BLOCK_BYTES, DIGEST_BYTES, block_count
from p2p.bounds import MAX_BLOCKS, FileId, FileName, Replicas, Version

MARK_BYTES = 8
MAX_EARLIER = 64
Earlier = Annotated[bytes, Meta(max_length=MARK_BYTES * MAX_EARLIER)]
"""Short hashes of put ids, concatenated, the latest first (`p2p.files.history`)."""

MAX_LISTED = 1 << 16


class OutputPart(Struct, frozen=True, kw_only=True, array_like=True, gc=False):
    """A file of an output, as in `Entry` but shorter: its name within the output, and 0 for `BLOCK_BYTES`."""

    name: FileName
    file: Annotated[bytes, Meta(min_length=20, max_length=20)]
    size_bytes: Annotated[int, Meta(ge=0, le=1 << 48)] = 0
    digests: Annotated[bytes, Meta(max_length=DIGEST_BYTES * MAX_BLOCKS)] = b""
    block_bytes: Annotated[int, Meta(ge=0, le=1 << 32)] = 0
    replicas: Replicas = 2

    def __post_init__(self) -> None:
        blocks = block_count(self.size_bytes, self.block_bytes or BLOCK_BYTES)
        if len(self.digests) != DIGEST_BYTES * blocks:
            raise ValueError(f"part {self.name!r}: its digests do not match its size")


class OutputParts(Struct, frozen=True, kw_only=True, array_like=True):
    """What an output's entry lists (`p2p.files.outputs`).

    Attributes:
        hides: The output has replaced plain files of these names, which are relative to its own.
        job, style: The output is this job's result in this format; "" once it is amended. After a job has
            replaced one folder, `style` names that job and the folder.
        changed: The latest amendment has put or removed this part.
        replaced: It holds short hashes of the plain files that the output has replaced, as in `Earlier`.
        promise: All publications of a job's own output share this text. It is "" once the output is amended.
    """

    parts: Annotated[tuple[OutputPart, ...], Meta(max_length=MAX_LISTED)]
    hides: Annotated[tuple[FileName, ...], Meta(max_length=MAX_LISTED)] = ()
    job: Hex = ""
    style: Text = ""
    changed: FileName = ""
    replaced: Annotated[bytes, Meta(max_length=MARK_BYTES * MAX_LISTED)] = b""
    promise: Text = ""


class Entry(Struct, frozen=True, kw_only=True, array_like=True):
    """Maps a name to a file, or to the files of an output.

    Attributes:
        name: Its components are separated by "/".
        version: Of two entries for one name, the one with the greater version wins.
        file: The blocks are stored under this id of 40 hexadecimal digits. A removal has an id too.
        is_removal: The name has been deleted.
        size_bytes, block_bytes: They are the sizes of the content, and of each block but the last.
        digests: The blocks' xxh3-128 digests are concatenated here.
        replicas: So many peers are to hold each block.
        made_at_s, expires_at_s: They are in ring time. An expiry of 0 means never.
        earlier: The entry replaces these puts and removals of its name.
        has_whole_history: The list in `earlier` goes back to the name's first entry.
        was_alone: A single voter accepted the entry.
        as_of_s, output: See `p2p.files.outputs`.
    """

    name: FileName
    version: Version
    file: FileId
    is_removal: bool = False
    size_bytes: Annotated[int, Meta(ge=0, le=1 << 48)] = 0
    block_bytes: Annotated[int, Meta(ge=1, le=1 << 32)] = 1
    digests: Annotated[bytes, Meta(max_length=DIGEST_BYTES * MAX_BLOCKS)] = b""
    replicas: Replicas = 1
    made_at_s: Finite = 0.0
    expires_at_s: Finite = 0.0
    earlier: Earlier = b""
    has_whole_history: bool = False
    was_alone: bool = False
    as_of_s: Finite = 0.0
    output: OutputParts | None = None

    def __post_init__(self) -> None:
        if self.block_bytes < 1 or len(self.digests) != DIGEST_BYTES * self.blocks:
            raise ValueError(f"entry {self.name!r}: its digests do not match its size")

    @property
    def blocks(self) -> int:
        """The number of blocks."""
        return block_count(self.size_bytes, self.block_bytes)

    @property
    def row(self) -> NameRow:
        """The entry in short."""
        return NameRow(name=self.name, version=self.version, file=self.file)

    def digest(self, block: int) -> bytes:
        """The digest of a block."""
        return self.digests[DIGEST_BYTES * block : DIGEST_BYTES * (block + 1)]


class NameRow(Struct, frozen=True, kw_only=True, array_like=True):
    """An entry in short, to compare catalogues."""

    name: FileName
    version: Version
    file: FileId


class VoterList(Struct, frozen=True, kw_only=True, array_like=True):
    """The peers whose majority decides about names, sorted; `epoch` grows with each change."""

    epoch: UInt = 0
    nodes: Many[MemberId] = ()


class Parting(Struct, frozen=True, kw_only=True, array_like=True):
    """Records that a voter was dropped. Times are ring time.

    Attributes:
        dropped_at_s: The remaining voters have every entry that it accepted with others until this time.
        shared_at_s: They have every entry that it accepted alone until this time.
        heard_at_s: The voter last answered at this time. It is 0 if that is not known.
        may_go_on: The voter was one of two and fell silent, so it may be taking puts alone.
    """

    node: MemberId
    dropped_at_s: Finite
    shared_at_s: Finite
    heard_at_s: Finite
    may_go_on: bool = False
