"""What clients ask about ring files. The messages between peers are in `p2p.messages.file_upkeep`.

=============  ==========================================================  ==========================
question       answer                                                      who may ask
=============  ==========================================================  ==========================
BeginPut       PutBegun: the name is free, or why not                      submit
AskTargets     TargetsAre: addresses of each block's intended holders      observe
PutBlock       BlockPut: so much is here; in the end, how many copies      submit
NameFile       FileNamed: all peers will know it, or why not               submit
AskFiles       FilesAre: some names, in order                              observe
AskFile        FileIs: what a name stands for                              observe
AskMany        ManyAre: what each of some names stands for                 observe
NameMany       ManyNamed: the outcome of a `NameFile` for each entry       submit
AskHolders     HoldersAre: addresses of each block's real holders          observe
AskExcerpt     Excerpt: some pages of a block, and where it has quotes     submit
AskBlobs       BlobsLack: the blocks that have too few copies              submit
ForgetAbsent   AbsentForgotten: the voters that no longer count            peer
=============  ==========================================================  ==========================

A peer answers questions about names only when it knows that it is not behind (`p2p.files.confirming`). Their
field `patience_s` says how long it may hold a question; then it answers BUSY with `is_behind` (ask again) or
QUORUM.

A question with `is_raw` is about entries as they are stored, not about the files that users see: an output is
one entry, hidden names count, and `AskFile` also returns a removal (`p2p.files.outputs`).

Blocks are read as parts of results are, by `ReadPart` (`p2p.messages.jobs`) and `FetchSegment`
(`p2p.messages.inquiries`).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated

from msgspec import Meta, Struct

from mapreduce.errors import Cause
from mapreduce.packing.specs.bounds import Hex, LongText
from membership.bounds import Finite, Many, MemberId, UInt
from p2p.bounds import (
    CHUNK_BYTES,
    Addresses,
    AnyStage,
    BlockBits,
    BlockCount,
    Chunk,
    FileId,
    FileName,
    Replicas,
    State,
    Version,
)
from p2p.messages.entries import Entry, Parting
from p2p.messages.roles import Role
from p2p.messages.wire import exchange
from p2p.packs import MAX_PACKED_FILES
from p2p.reasons import FileReason

TARGET_LISTS_AT_A_TIME = 1_000
FILES_AT_A_TIME = 1_000
BLOB_BLOCKS_AT_A_TIME = 1_000
LONGEST_PATIENCE_S = 12.0
MAX_HEADER_BYTES = 8_192  # a pack's header lists its files
PAGE_BYTES = 4 << 10  # of an excerpt, counted from its block's start
MAX_EXCERPT_PAGES = CHUNK_BYTES // PAGE_BYTES


class TargetRow(Struct, frozen=True, kw_only=True, array_like=True):
    """The addresses of the peers of one block."""

    addresses: Addresses


class FileRow(Struct, frozen=True, kw_only=True, array_like=True):
    """A line of the list of files.

    Attributes:
        copies: The block with the fewest copies has this many. For a file without blocks, it is `replicas`.
        age_s: The file was put this long ago. -1 means that the peer does not say.
        left_s: The file expires after this time. -1 means never, or that the peer does not say.
        output: The output that lists the file has this version. It is 0 if the file has its own entry.
    """

    name: FileName
    file: FileId
    size_bytes: UInt
    blocks: UInt
    replicas: UInt
    copies: UInt
    made_at_s: Finite
    expires_at_s: Finite
    age_s: Finite = -1.0
    left_s: Finite = -1.0
    output: Version = 0
    silent_copies: UInt = (
        0  # they count in `copies`, so that a short silence makes no client send a file again
    )

    @property
    def answering_copies(self) -> int:
        """The copies on peers that answer."""
        return self.copies - self.silent_copies


class BeginPut(Struct, frozen=True, kw_only=True, array_like=True):
    """May I put a file of this size under this name?"""

    number: UInt
    name: FileName
    replaces: bool
    patience_s: Finite = LONGEST_PATIENCE_S


class PutBegun(Struct, frozen=True, kw_only=True, array_like=True):
    """Yes (`reason` NONE), begin; or why not: `text` says it in one line."""

    number: UInt
    reason: FileReason = FileReason.NONE
    text: LongText = ""
    is_behind: bool = False


class AskTargets(Struct, frozen=True, kw_only=True, array_like=True):
    """Ask for the intended holders of a file's blocks, from block `first` on."""

    number: UInt
    file: FileId
    blocks: BlockCount
    replicas: Replicas
    first: BlockCount


class TargetsAre(Struct, frozen=True, kw_only=True, array_like=True):
    """The intended holders of some blocks from `first` on, the preferred one first."""

    number: UInt
    first: UInt
    rows: Many[TargetRow]


class BlockOrigin(Struct, frozen=True, kw_only=True, array_like=True):
    """The part of a result that has a block's body, as (offset, length) of its three entries.

    `digest` is the part's. A client that states it has made the block's header from bytes with that digest.
    """

    job: Hex
    stage: AnyStage
    attempt: UInt
    ranges: tuple[tuple[UInt, UInt], tuple[UInt, UInt], tuple[UInt, UInt]]
    holders: Addresses
    digest: State = b""


class PutBlock(Struct, frozen=True, kw_only=True, array_like=True):
    """Bytes of a block's segment, from `offset` of its body on; its header comes with the first of them.

    `copies` is how many are to be made of it, and `blocks` how many the file has. `compressed` may hold the
    bytes instead of `data`. `is_far`: the client is on another machine. `origin` may come with a
    header that comes alone (`p2p.files.block_puts`).
    """

    number: UInt
    upload: FileId
    header: Annotated[bytes, Meta(max_length=MAX_HEADER_BYTES)]
    offset: UInt
    data: Chunk
    blocks: BlockCount
    copies: Replicas
    compressed: Chunk = b""
    is_far: bool = False
    origin: BlockOrigin | None = None


class BlockPut(Struct, frozen=True, kw_only=True, array_like=True):
    """Acknowledges the bytes received. `copies` is the number of copies once complete, otherwise 0.

    `reason` is "" or why the block is not taken; `code` says the same. `sent_at_s` is by the peer's clock
    (`p2p.transfers.pace`).
    """

    number: UInt
    upload: FileId
    received: UInt
    copies: UInt = 0
    reason: LongText = ""
    code: FileReason = FileReason.NONE
    sent_at_s: Finite | None = None


class NameFile(Struct, frozen=True, kw_only=True, array_like=True):
    """Assign a name to a file. The peers choose the version.

    In a removal, a version other than 0 is that of the file to remove: a request that arrives long after its
    client has given up must not remove a later file. An output names the version that it follows.
    """

    number: UInt
    entry: Entry
    replaces: bool
    patience_s: Finite = LONGEST_PATIENCE_S
    is_raw: bool = False


class FileNamed(Struct, frozen=True, kw_only=True, array_like=True):
    """With `reason` NONE, a majority has stored the name, and all peers soon will.

    Else `text` says why not, in one line. LACKING: no peer is known to hold the blocks whose bits are set in
    the little-endian `lacking`. `Cause.CONTESTED`: the client should ask again.
    """

    number: UInt
    reason: FileReason = FileReason.NONE
    text: LongText = ""
    lacking: BlockBits = b""
    is_behind: bool = False
    cause: Cause = Cause.OTHER


class AskFiles(Struct, frozen=True, kw_only=True, array_like=True):
    """Ask for the names that have a prefix and sort after `after`.

    With `may_be_stale`, a peer that has been in touch with the voters lately answers without asking them.
    """

    number: UInt
    prefix: FileName
    after: FileName
    patience_s: Finite = LONGEST_PATIENCE_S
    may_be_stale: bool = False
    is_raw: bool = False


class FilesAre(Struct, frozen=True, kw_only=True, array_like=True):
    """A page of files, in order. `more` is true if others follow.

    Attributes:
        outputs_above: The outputs that contain the name `after` have these versions, outermost first.
        outputs_open: These are the same for the last row. The next page fits if it has them as
            `outputs_above`.
        absent: See `FileIs`.
    """

    number: UInt
    rows: Many[FileRow]
    more: bool
    reason: FileReason = FileReason.NONE
    text: LongText = ""
    is_behind: bool = False
    absent: Parting | None = None
    outputs_above: Many[Version] = ()
    outputs_open: Many[Version] = ()


class AskFile(Struct, frozen=True, kw_only=True, array_like=True):
    """Ask for a name's entry."""

    number: UInt
    name: FileName
    patience_s: Finite = LONGEST_PATIENCE_S
    is_raw: bool = False


class FileIs(Struct, frozen=True, kw_only=True, array_like=True):
    """A name's entry, or None with a similar name in `near`.

    Attributes:
        absent: In a ring of two, the sender answers without this peer, and so may miss its puts.
    """

    number: UInt
    entry: Entry | None
    near: FileName = ""
    reason: FileReason = FileReason.NONE
    text: LongText = ""
    is_behind: bool = False
    absent: Parting | None = None


class AskMany(Struct, frozen=True, kw_only=True, array_like=True):
    """Ask for the entries of several names. Only if it `is_for_put` are the other fields of `NameIs` set."""

    number: UInt
    names: Annotated[tuple[FileName, ...], Meta(min_length=1, max_length=MAX_PACKED_FILES)]
    patience_s: Finite = LONGEST_PATIENCE_S
    is_raw: bool = False
    is_for_put: bool = False

    @property
    def directory(self) -> str:
        """The innermost one that contains all names."""
        return _common_directory(self.names)


class NameIs(Struct, frozen=True, kw_only=True, array_like=True):
    """What one name stands for.

    Attributes:
        is_lost: A block of the file is on no running peer.
        is_plain: The name is valid, no directory, below no file, and no output owns it.
    """

    entry: Entry | None
    is_lost: bool = False
    is_plain: bool = False


class ManyAre(Struct, frozen=True, kw_only=True, array_like=True):
    """The rows for the first names of the question, at least one. The other fields are as in `FileIs`."""

    number: UInt
    rows: Many[NameIs] = ()
    reason: FileReason = FileReason.NONE
    text: LongText = ""
    is_behind: bool = False
    absent: Parting | None = None


class NameMany(Struct, frozen=True, kw_only=True, array_like=True):
    """Do what `NameFile` does, for each entry by itself."""

    number: UInt
    entries: Annotated[tuple[Entry, ...], Meta(min_length=1, max_length=MAX_PACKED_FILES)]
    replaces: bool
    patience_s: Finite = LONGEST_PATIENCE_S
    is_raw: bool = False

    @property
    def names(self) -> list[str]:
        """The names of the entries."""
        return [entry.name for entry in self.entries]

    @property
    def directory(self) -> str:
        """The innermost one that contains all names."""
        return _common_directory(self.names)


class ManyNamed(Struct, frozen=True, kw_only=True, array_like=True):
    """`reasons` has the outcome for each entry, unless `reason` says why none was tried."""

    number: UInt
    reasons: Many[FileReason] = ()
    reason: FileReason = FileReason.NONE
    text: LongText = ""
    is_behind: bool = False


def _common_directory(names: Sequence[str]) -> str:
    """Return the longest prefix of all names that ends in "/", or else ""."""
    first = min(names)
    last = max(names)
    end = first.rfind("/")
    while not last.startswith(first[: end + 1]):
        end = first.rfind("/", 0, end)
    return first[: end + 1]


class AskHolders(Struct, frozen=True, kw_only=True, array_like=True):
    """Ask for the holders of a file's blocks, from block `first` on."""

    number: UInt
    file: FileId
    blocks: BlockCount
    first: BlockCount


class HoldersAre(Struct, frozen=True, kw_only=True, array_like=True):
    """The known holders of some blocks from `first` on."""

    number: UInt
    first: UInt
    rows: Many[TargetRow]


class AskExcerpt(Struct, frozen=True, kw_only=True, array_like=True):
    """Have a holder read a block, and send these pages of it; see `p2p.client.sending.file_pages`."""

    number: UInt
    file: FileId
    block: BlockCount
    pages: Annotated[tuple[UInt, ...], Meta(max_length=MAX_EXCERPT_PAGES)]
    quote: Annotated[bytes, Meta(max_length=1)] = b""


class Excerpt(Struct, frozen=True, kw_only=True, array_like=True):
    """What a holder has read of a block.

    Attributes:
        digest: It covers the whole block, and is b"" if the peer does not hold it.
        data: These are the pages in the order of the question.
        odd_pages: This bitmap has the pages in which an odd run of the question's `quote` begins.
    """

    number: UInt
    digest: State = b""
    data: Chunk = b""
    odd_pages: Chunk = b""


class BlobRange(Struct, frozen=True, kw_only=True, array_like=True):
    """The blocks from `first` on of a blob that has `blocks` in all."""

    file: FileId
    blocks: BlockCount
    first: BlockCount

    @property
    def covered(self) -> range:
        """As many of them as fit in one answer."""
        return range(self.first, min(self.blocks, self.first + BLOB_BLOCKS_AT_A_TIME))


class AskBlobs(Struct, frozen=True, kw_only=True, array_like=True):
    """Lease these blobs, and unless it `only_renews`, ask which of their blocks have too few copies.

    The rows together cover at most `BLOB_BLOCKS_AT_A_TIME` blocks.
    """

    number: UInt
    rows: Annotated[tuple[BlobRange, ...], Meta(max_length=BLOB_BLOCKS_AT_A_TIME)]
    replicas: Replicas
    only_renews: bool = False
    job: Hex = ""  # the lease is only for this job


class ScarceBlock(Struct, frozen=True, kw_only=True, array_like=True):
    """A block with too few copies. `addresses` are its holders if it `is_held`, else its intended ones.

    If it `has_relative`, the first of them may have an equal block (`p2p.files.blobs.relatives`).
    """

    file: FileId
    block: BlockCount
    is_held: bool
    addresses: Addresses
    has_relative: bool = False


class BlobsLack(Struct, frozen=True, kw_only=True, array_like=True):
    """The scarce blocks, in the order of the question."""

    number: UInt
    rows: Annotated[tuple[ScarceBlock, ...], Meta(max_length=BLOB_BLOCKS_AT_A_TIME)]


class ForgetAbsent(Struct, frozen=True, kw_only=True, array_like=True):
    """An operator declares the voters that are not in the ring lost."""

    number: UInt


class AbsentForgotten(Struct, frozen=True, kw_only=True, array_like=True):
    """These voters no longer count."""

    number: UInt
    nodes: Many[MemberId]


class AbandonPut(Struct, frozen=True, kw_only=True, array_like=True):
    """This put has failed, and will never ask for its name: have all peers drop its blocks."""

    number: UInt
    file: FileId


class PutAbandoned(Struct, frozen=True, kw_only=True, array_like=True):
    """The peers have been told."""

    number: UInt


# -- the table ------------------------------------------------------------------------------------------

FILE_QUESTION_KINDS = (
    *exchange(88, ForgetAbsent, AbsentForgotten, Role.PEER),
    *exchange(106, BeginPut, PutBegun, Role.SUBMIT),
    *exchange(108, AskTargets, TargetsAre, Role.OBSERVE),
    *exchange(110, PutBlock, BlockPut, Role.SUBMIT),
    *exchange(112, NameFile, FileNamed, Role.SUBMIT),
    *exchange(114, AskFiles, FilesAre, Role.OBSERVE),
    *exchange(116, AskFile, FileIs, Role.OBSERVE),
    *exchange(118, AskHolders, HoldersAre, Role.OBSERVE),
    *exchange(146, AskMany, ManyAre, Role.OBSERVE),
    *exchange(148, NameMany, ManyNamed, Role.SUBMIT),
    *exchange(184, AbandonPut, PutAbandoned, Role.SUBMIT),
    *exchange(212, AskExcerpt, Excerpt, Role.SUBMIT),
    *exchange(226, AskBlobs, BlobsLack, Role.SUBMIT),
)
