"""Read-only paths: what a peer asks the client for, over the channel of their shared folder.

==========  ==================================  ============================================================
exchange    begins with                         is answered by
==========  ==================================  ============================================================
way         `OpenFolder` with read-only paths   `Mounted` or `NeedsCopy`
name        the peer's `AskName`                `Found` or `Refused`
listing     the peer's `AskListing`             `Listing` or `Refused`
blocks      the peer's `AskBlocks`              `Blocks`
change      the client's `Stale`                nothing; a `Generation` follows before any work that needs it
==========  ==================================  ============================================================

An answer repeats its question's number. Answers may overtake each other. A peer that has sent `NeedsCopy`
asks nothing: it gets the files as entries of its generations, like shared ones.

What a peer knows of a name, be it only that it is absent:

========  ==========================================  ======================================================
state     event                                       next
========  ==========================================  ======================================================
unknown   a call looks                                asked
asked     `Found`, or a `Listing` whose range has it  known
asked     `Refused`, or the channel ends              unknown, and the attempt does not count
known     `Stale` names it                            unknown; so is its folder's listing, and all below it
known     a block of it `is_changed`                  the attempt does not count. `Stale` has come before
========  ==========================================  ======================================================

Safety
------
*A call sees a name as it was at its submit, or later.* The client watches a folder before it reads a status
there. It reads the status, notes it and sends it under one lock. Before a submit it compares what it has
noted with the disk, and sends `Stale`, under the same lock. So on the channel an outdated answer comes before
the `Stale` that withdraws it, and that comes before the `Generation` which the submit names. A peer takes
these messages in order, and admits a generation only once its kernel has forgotten the stale names too.

*A file is never a mixture.* A *version* stands for one content: it is a digest of the client's machine and
user, and of the file's location and stamp (`mapreduce.system.changes.stamps`). If the stamp is not settled,
the version is random, and the next submit withdraws it. The client sends a block only if the file has the
version's stamp after the read. An open file on a peer keeps its version.

*A cache changes no answer.* A block is known by its version and index, so it is the same from the client,
from another peer and from an earlier run. Peers pass blocks on among themselves, so the client sends each
about once.

*Nothing else is served.* The client opens each folder below a named path without following links, and applies
`exclude` to every question.

*A write changes nothing.* A mount reports it with `WriteRefused` before a harvest, and a copy as a change in
one. The client stores nothing there, and fails the work before it acknowledges that harvest.

Paths are the share's names, as in `p2p.messages.shares`.
"""

from __future__ import annotations

import enum
from typing import Annotated

from msgspec import Meta, Struct

from mapreduce.packing.specs.bounds import Int64
from membership.bounds import Many, Most, Text, UInt

BLOCK_BYTES = 64 << 10  # only a file's last block is shorter
VERSION_BYTES = 16
PAGE_NODES = 2_048
# A peer has at most so much unanswered on a channel. That bounds the client's memory.
MAX_ASKED_BYTES = 8 << 20
MAX_QUESTIONS = 1_024

Path = Annotated[bytes, Meta(min_length=1, max_length=4_096)]
Name = Annotated[bytes, Meta(max_length=1_024)]
Version = Annotated[bytes, Meta(max_length=VERSION_BYTES)]


class ReadonlyPath(Struct, frozen=True, array_like=True):
    """A named path. It stays a folder, or a file, as long as the channel lives."""

    path: Path
    is_folder: bool


class NodeKind(enum.IntEnum):
    """What has a name. A listing shows `UNSERVED` as a link; for all else about it, a peer asks `AskName`."""

    FILE = 1
    FOLDER = 2
    LINK = 3
    UNSERVED = 4


class Node(Struct, frozen=True, array_like=True):
    """One name in a folder.

    Attributes:
        mtime_ns: For a folder it dates from some moment in this run, and no `Stale` reports its change.
        version: It is set for a file.
        target, is_rooted: They are set for a link, as in `p2p.messages.shares.Link`.
        changed_ns: It is the change time, or 0. It tells a file's new state from a new version of the same
            state.
    """

    name: Name
    kind: NodeKind
    mode: Annotated[int, Meta(ge=0, le=0o777)] = 0
    mtime_ns: Int64 = 0
    size_bytes: UInt = 0
    version: Version = b""
    target: Annotated[bytes, Meta(max_length=4_096)] = b""
    is_rooted: bool = False
    changed_ns: Int64 = 0


# ---- from the peer -----------------------------------------------------------------------------------------


class Mounted(Struct, frozen=True, array_like=True, tag=40):
    """The peer serves the read-only paths on demand."""


class NeedsCopy(Struct, frozen=True, array_like=True, tag=41):
    """The peer cannot mount. `reason` continues "HOST cannot mount read-only paths: …"."""

    reason: Text
    remedy: Text = ""


class AskName(Struct, frozen=True, array_like=True, tag=43):
    """Ask what is at a path. It costs the same in a folder of any size."""

    number: UInt
    path: Path


class AskListing(Struct, frozen=True, array_like=True, tag=44):
    """Ask for the names of a folder that sort behind `after`, as bytes.

    Attributes:
        known: The peer already has such a page with this digest, perhaps from an earlier run.
        most: The page may have at most this many nodes.
    """

    number: UInt
    path: Path
    after: Name = b""
    known: Version = b""
    most: Annotated[int, Meta(ge=1, le=PAGE_NODES)] = PAGE_NODES


class Wanted(Struct, frozen=True, array_like=True):
    """`count` consecutive blocks of a file."""

    path: Path
    version: Version
    first: UInt = 0
    count: Annotated[int, Meta(ge=1, le=MAX_ASKED_BYTES // BLOCK_BYTES)] = 1


class AskBlocks(Struct, frozen=True, array_like=True, tag=45):
    """Ask for the content of files."""

    number: UInt
    wanted: Many[Wanted]


class WriteRefused(Struct, frozen=True, array_like=True, tag=46):
    """Work has tried to change a path. A harvest follows before its result. `batches` may have done it."""

    path: Path
    batches: Most[UInt] = ()


class ReadFailed(Struct, frozen=True, array_like=True, tag=47):
    """Attempts keep failing to read a path, so the work must fail. `reason` follows "cannot read PATH: "."""

    path: Path
    reason: Text
    batches: Most[UInt] = ()


class ReadsWaiting(Struct, frozen=True, array_like=True, tag=42):
    """So many workers mostly wait for read-only data. It holds until the next, at most one a second."""

    count: UInt


Question = AskName | AskListing | AskBlocks
FromMount = Mounted | NeedsCopy | Question | WriteRefused | ReadFailed | ReadsWaiting

# ---- from the client ---------------------------------------------------------------------------------------


class Found(Struct, frozen=True, array_like=True, tag=40):
    """What is at the path; None if nothing is, or it is left out."""

    number: UInt
    node: Node | None


class Listing(Struct, frozen=True, array_like=True, tag=41):
    """A page of names in order. No other name sorts between `after` and the last one.

    Attributes:
        nodes: It is None if the page is the `known` one. Only the last page may be empty. A folder that is
            gone has no names.
        digest: It covers `nodes` and `is_last`.
    """

    number: UInt
    nodes: Annotated[tuple[Node, ...], Meta(max_length=PAGE_NODES)] | None
    is_last: bool
    digest: Version = b""


class Refused(Struct, frozen=True, array_like=True, tag=42):
    """The client cannot answer.

    Attributes:
        errno_name: It names an error, such as "EACCES", that the script itself would get. Then calls get it
            too, and their attempts count. With "" the attempt does not count, and the client has failed the
            work.
    """

    number: UInt
    errno_name: Text = ""


class Unread(Struct, frozen=True, array_like=True):
    """Why a block is not sent. Without `is_changed`, `errno_name` is as in `Refused`."""

    is_changed: bool = False
    errno_name: Text = ""


class Blocks(Struct, frozen=True, array_like=True, tag=43):
    """For each wanted block in order: its bytes, or why it is not sent."""

    number: UInt
    parts: Most[Annotated[bytes, Meta(max_length=BLOCK_BYTES)] | Unread]


class Stale(Struct, frozen=True, array_like=True, tag=44):
    """These paths have changed, appeared or gone. A folder that only has other content is not among them."""

    paths: Most[Path]


Answer = Found | Listing | Refused | Blocks
ToMount = Answer | Stale
