"""The messages by which peers keep the names and blocks of ring files. Only peers may send them.

=============  ==========================================================
message        answer
=============  ==========================================================
CheckNames     NamesChecked: whether the receiver knows more
FilesInUse     nothing: unfinished jobs read these unnamed files
BlocksMapped   nothing: a client has released these blocks
ClaimName      NameClaimed: granted, or why not (`p2p.files.catalogue`)
UnclaimName    nothing
KeepName       NameKept: the entry is on disk here
NameBundle     as for each of its messages
NamesAre       what the sender knows better, and AskNames for the rest
CompareNames   NamesHere, where catalogues differ; else nothing
HoldsBlocks    nothing: the blocks of some files that the sender has
CompareBlocks  AskBlocks, where this is not what was heard before
AskBlocks      HoldsBlocks, with all of them
PutsGoOn       nothing: more of these files is on its way
CopyEqual      HoldsBlocks, if the receiver has the same bytes
=============  ==========================================================
"""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta, Struct

from mapreduce.errors import Cause
from mapreduce.packing.specs.bounds import Hex, LongText
from membership.bounds import Finite, Many, UInt
from p2p.bounds import (
    BlockBits,
    BlockCount,
    FileId,
    FileName,
    Replicas,
    State,
    Version,
)
from p2p.messages.entries import Earlier, Entry, NameRow, Parting, VoterList
from p2p.messages.files import FILE_QUESTION_KINDS, FILES_AT_A_TIME, MAX_HEADER_BYTES, BlockOrigin
from p2p.messages.wire import among_peers
from p2p.reasons import FileReason

MAX_NAME_ROWS = 1_000  # that a message may hold

NAMES_AT_A_TIME = MAX_NAME_ROWS


class HeldFile(Struct, frozen=True, kw_only=True, array_like=True):
    """The sender's blocks of a file: bit i of the little-endian `blocks` is block i."""

    file: FileId
    blocks: BlockBits


class BlocksMapped(Struct, frozen=True, kw_only=True, array_like=True):
    """Passes a `ReleaseBlocks` on to a peer."""

    job: Hex
    rows: Many[tuple[FileId, BlockBits]]


class VoterReport(Struct, frozen=True, kw_only=True, array_like=True):
    """What a peer says of itself in each check (`p2p.files.voters`).

    Attributes:
        state: It is the digest of the sender's catalogue.
        returned_s: The sender has caught up after each time that it was dropped as a voter, up to this ring
            time.
        parting: It is the sender's record of dropping the receiver as a voter, if there is one.
        forgets_before_s: The sender may have forgotten removals from before this ring time.
    """

    voters: VoterList
    state: State
    returned_s: Finite = 0.0
    parting: Parting | None = None
    forgets_before_s: Finite = 0.0


class CheckNames(Struct, frozen=True, kw_only=True, array_like=True):
    """Do you have a later entry than `row`, or other entries below `prefix`? None asks nothing.

    `above` has our entries for the directories that contain the name or prefix; they may be outputs.
    If there are `rows`, only later entries than these matter.
    """

    number: UInt
    report: VoterReport
    row: NameRow | None = None
    prefix: FileName | None = None
    above: Many[NameRow] = ()
    rows: Many[NameRow] = ()


class NamesChecked(Struct, frozen=True, kw_only=True, array_like=True):
    """`has_more` if it may have. `partings` are sent only to a peer that has another list of voters."""

    number: UInt
    report: VoterReport
    has_more: bool
    partings: Many[Parting] = ()


class FileInUse(Struct, frozen=True, kw_only=True, array_like=True):
    """A file that a job reads, with what is needed to place its blocks."""

    file: FileId
    blocks: BlockCount
    replicas: Replicas
    job: Hex = ""  # the sender needs it only for this job


class FilesInUse(Struct, frozen=True, kw_only=True, array_like=True):
    """These files have no name, but unfinished jobs read them or a client leases them."""

    rows: Annotated[tuple[FileInUse, ...], Meta(max_length=FILES_AT_A_TIME)]
    is_lease: bool = False


class ClaimName(Struct, frozen=True, kw_only=True, array_like=True):
    """Let this put have the name for a while; it may take the place of a file only if it `replaces`.

    Attributes:
        least_version: It is the highest version that the coordinator has heard of.
        removes_version: A removal must leave a file of a later version. With 0, it may remove any.
        follows: An output's claim is refused if a later version than this is known.
    """

    number: UInt
    name: FileName
    put: FileId
    replaces: bool
    least_version: Version = 0
    removes_version: Version = 0
    follows: Version | None = None


class NameClaimed(Struct, frozen=True, kw_only=True, array_like=True):
    """Granted (`reason` NONE), or not; `version` is that of the name as far as it is known here.

    Attributes:
        earlier, has_whole_history: They go into the put's `Entry`.
        is_replaced: The put has already taken effect, and a later entry has replaced it.
    """

    number: UInt
    version: Version
    reason: FileReason = FileReason.NONE
    earlier: Earlier = b""
    has_whole_history: bool = False
    is_replaced: bool = False


class UnclaimName(Struct, frozen=True, kw_only=True, array_like=True):
    """The put does not want the name any more."""

    name: FileName
    put: FileId


class KeepName(Struct, frozen=True, kw_only=True, array_like=True):
    """Write this entry down; `number` -1: without an answer."""

    number: Annotated[int, Meta(ge=-1)]
    entry: Entry


class NameKept(Struct, frozen=True, kw_only=True, array_like=True):
    """It is on disk (`reason` ""), or why not."""

    number: UInt
    reason: LongText = ""
    cause: Cause = Cause.OTHER


class NameBundle(Struct, frozen=True, kw_only=True, array_like=True):
    """Several messages of one kind (`p2p.files.name_bundles`)."""

    claims: Many[ClaimName] = ()
    grants: Many[NameClaimed] = ()
    unclaims: Many[UnclaimName] = ()
    entries: Many[KeepName] = ()
    receipts: Many[NameKept] = ()


class CompareNames(Struct, frozen=True, kw_only=True, array_like=True):
    """The digest of the sender's catalogue, for comparison. The pages repeat `number`."""

    state: State
    number: UInt = 0


class NamesHere(Struct, frozen=True, kw_only=True, array_like=True):
    """The catalogues differ: the sender's rows for the names in (`after`, `last`]; "" is unbounded."""

    rows: Annotated[tuple[NameRow, ...], Meta(max_length=MAX_NAME_ROWS)]
    after: FileName
    last: FileName
    number: UInt = 0


class AskNames(Struct, frozen=True, kw_only=True, array_like=True):
    """Send me these entries; and compare your names behind `more_after` with me too, unless it is ""."""

    names: Annotated[tuple[FileName, ...], Meta(max_length=MAX_NAME_ROWS)]
    more_after: FileName = ""
    number: UInt = 0


class HoldsBlocks(Struct, frozen=True, kw_only=True, array_like=True):
    """The sender's blocks of these files. With `is_all`, it has no blocks of other files.

    Attributes:
        room_bytes: Repairs may add this much to the sender's store.
        session: It identifies the sender's process.
    """

    rows: Annotated[tuple[HeldFile, ...], Meta(max_length=FILES_AT_A_TIME)]
    is_all: bool
    room_bytes: UInt = 0
    session: UInt = 0


class CompareBlocks(Struct, frozen=True, kw_only=True, array_like=True):
    """A digest of all the sender's blocks.

    Attributes:
        room_bytes: As in `HoldsBlocks`; None with `ends_waits`.
        ends_waits: An operator has declared the absent peers lost.
    """

    state: State
    room_bytes: UInt | None = None
    ends_waits: bool = False


class AskBlocks(Struct, frozen=True, array_like=True):
    """The digests differ: ask for the full list of blocks."""


class PutsGoOn(Struct, frozen=True, kw_only=True, array_like=True):
    """The puts of these files are still in progress, so their unnamed blocks must be kept."""

    files: Annotated[tuple[FileId, ...], Meta(max_length=FILES_AT_A_TIME)]


class DropPut(Struct, frozen=True, kw_only=True, array_like=True):
    """Passes an `AbandonPut` on to a peer."""

    file: FileId


class CopyEqual(Struct, frozen=True, kw_only=True, array_like=True):
    """Make the block with this segment's header from its `origin`, or else from a relative's equal one."""

    header: Annotated[bytes, Meta(max_length=MAX_HEADER_BYTES)]
    origin: BlockOrigin | None = None


FILE_PEER_KINDS = among_peers(
    (131, ClaimName),
    (132, NameClaimed),
    (133, UnclaimName),
    (134, KeepName),
    (135, NameKept),
    (136, CompareNames),
    (137, NamesHere),
    (138, AskNames),
    (139, HoldsBlocks),
    (140, CompareBlocks),
    (141, AskBlocks),
    (142, PutsGoOn),
    (143, CopyEqual),
    (145, NameBundle),
    (181, CheckNames),
    (182, NamesChecked),
    (183, FilesInUse),
    (186, DropPut),
    (199, BlocksMapped),
)

FILE_KINDS = (*FILE_QUESTION_KINDS, *FILE_PEER_KINDS)
