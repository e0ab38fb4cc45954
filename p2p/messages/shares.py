"""Shared folders: what a session's client and each peer say to each other over a channel.

The client lists its files in a *manifest*, and sends its changes in numbered *generations*. A *harvest* goes
the other way: it is one batch of the changes that user code has made on a peer.

`p2p.extensions.calls.peer.channel` delivers each message once and in order. A folder lives as long as its
channel, so a new channel begins with `OpenFolder` and the whole manifest, less what the peer has cached
(`p2p.messages.stock`).

=========  ==========================================  ==========================================
exchange   begins with                                 is answered by
=========  ==========================================  ==========================================
opening    the client's `OpenFolder`                   `Stock`, if it asks for that
room       the client's `AskRoom`                      `Room`
blob       the client's `MakeBlob`                     `BlobMade`
update     the client's `Entries` …, `Generation`      `Updated` or `UpdateFailed`
harvest    the peer's changes …, `Harvested`           `HarvestStored`
last look  the client's `AskLook`                      a harvest, if any, and then `Looked`
=========  ==========================================  ==========================================

`p2p.messages.readonly` has the exchanges about read-only paths.

What is at a path is described by its *state*: `ABSENT`, `FOLDER`, or the digest of a file or of a `Link`.
Every change names its *base*, the state from which it was made. `p2p.extensions.shares.client.ledger` judges
by that.

A path is relative to the folder, and travels as `os.fsencode` gives it: some file names are no text.
"""

from __future__ import annotations

import enum
from hashlib import sha256
from typing import Annotated

from msgspec import Meta, Struct

from mapreduce.packing.specs.bounds import Hex, Int64
from membership.bounds import Most, Text, UInt
from p2p.messages.calls import ChannelClosed, Packet
from p2p.messages.readonly import FromMount, ReadonlyPath, ToMount
from p2p.messages.roles import Role
from p2p.messages.wire import Kind

MAX_ENTRIES = 2_048  # of one message
MAX_MESSAGE_BYTES = 32 << 20
BUCKETS = 256  # the number of each fits in a byte

ABSENT = ""
EMPTY = sha256().hexdigest()
FOLDER = "folder"
SPECIAL = "special"  # the state of a pipe, socket or device

RelativePath = Annotated[bytes, Meta(min_length=1, max_length=4_096)]
Mode = Annotated[int, Meta(ge=0, le=0o777)]

# ---- frames ------------------------------------------------------------------------------------------------


class SharePacket(Struct, frozen=True, array_like=True):
    """A packet of a shared folder's channel."""

    frame: Packet


class ShareClosed(Struct, frozen=True, array_like=True):
    """The sender's end is gone. The peer ends the folder's attempts, and keeps or removes it."""

    frame: ChannelClosed


SHARE_KINDS: tuple[Kind, ...] = (
    Kind(tag=248, message=SharePacket, role=Role.SUBMIT),
    Kind(tag=249, message=ShareClosed, role=Role.SUBMIT),
)

# ---- from the client ---------------------------------------------------------------------------------------


class Landmark(Struct, frozen=True, array_like=True):
    """A folder of the client. By its status a peer recognises that it mounts the same one."""

    path: bytes
    inode: int
    changed_ns: Int64


class OpenFolder(Struct, frozen=True, array_like=True, tag=1):
    """The first message. It closes an earlier channel of the same share.

    Attributes:
        share: See `JobPlan.share`.
        paths: The user has named these files and folders. "." is the whole folder.
        roots: They locate the project on the client: as an absolute path, and perhaps below "~".
        host, root_inode, root_changed_ns: By these a peer recognises that it sees the client's own project
            folder at one of `roots`.
        patterns, same_path, project_name, aliases, home, readonly, holes: See `SharedPaths`.
        landmarks: For each location outside the project, they give the nearest folder that exists on the
            client.
    """

    share: Hex
    paths: Most[RelativePath]
    roots: Most[bytes] = ()
    host: Text = ""
    root_inode: int = 0
    root_changed_ns: Int64 = 0
    patterns: Most[RelativePath] = ()
    same_path: bool = False
    project_name: bytes = b""
    aliases: Most[tuple[RelativePath, RelativePath]] = ()
    home: bytes = b""
    landmarks: Most[Landmark] = ()
    readonly: Most[ReadonlyPath] = ()
    holes: Most[RelativePath] = ()


class AskRoom(Struct, frozen=True, array_like=True, tag=2):
    """Ask how much the peer can store."""


class EntryKind(enum.IntEnum):
    """What is at a path on the client."""

    FILE = 1
    FOLDER = 2
    ABSENT = 3
    LINK = 4


class Link(Struct, frozen=True, array_like=True):
    """A symbolic link. If it `is_rooted`, its text is the project's absolute path, followed by `target`."""

    target: Annotated[bytes, Meta(max_length=4_096)]
    is_rooted: bool = False

    @property
    def digest(self) -> str:
        """Its state. It is shorter than that of any file."""
        return sha256(bytes([self.is_rooted]) + self.target).hexdigest()[:40]


class Entry(Struct, frozen=True, array_like=True, gc=False):
    """One path of the manifest. Its parents need no entries.

    Attributes:
        digest: It is the state of a file or link. A peer that has this content at this path reads no blob.
        blob, offset: The content is stored there. `blob` is the text of a `RingPath`, or "" if the content is
            in `data`.
        inode: The hard links of one file share it. It is "" if the file has only one name.
    """

    path: RelativePath
    kind: EntryKind
    mode: Mode = 0
    mtime_ns: Int64 = 0
    size_bytes: UInt = 0
    digest: Hex = ""
    blob: Text = ""
    offset: UInt = 0
    data: bytes = b""
    inode: Text = ""
    link: Link | None = None


class Entries(Struct, frozen=True, array_like=True, tag=3):
    """A part of the next generation's changes. Their blobs are on the ring."""

    entries: Annotated[tuple[Entry, ...], Meta(max_length=MAX_ENTRIES)]


class Generation(Struct, frozen=True, array_like=True, tag=4):
    """Apply the entries sent so far.

    Attributes:
        number: It is positive, and never lower than the one before.
        harvest: The client had stored the channel's harvests up to this one when it looked for these changes.
            The peer keeps a file that it has changed since then, and ignores its entry.
        problem: It says why the client cannot send its files. The peer declines work until the next
            generation.
        confirmed: The paths in these buckets of the `Stock` stay. It is set in the first generation without a
            problem.
    """

    number: UInt
    harvest: UInt = 0
    problem: str = ""
    confirmed: Annotated[bytes, Meta(max_length=BUCKETS)] = b""


class HarvestStored(Struct, frozen=True, array_like=True, tag=5):
    """The client has stored all changes up to this harvest, so the results behind it may leave the peer."""

    number: UInt


class MakeBlob(Struct, frozen=True, array_like=True, tag=6):
    """Put files that have come from this folder on the ring. The entries fill one blob, in their order."""

    entries: Annotated[tuple[Entry, ...], Meta(min_length=1, max_length=16_384)]


class AskLook(Struct, frozen=True, array_like=True, tag=7):
    """Send what workers have written since their last result, for example while they exited.

    Attributes:
        rests: The pool has ended, so its workers are killed first. Until the next generation, the peer may
            close the channel if another share needs what the folder holds.
    """

    rests: bool = False


ToFolder = OpenFolder | AskRoom | Entries | Generation | HarvestStored | MakeBlob | AskLook | ToMount

# ---- from the peer -----------------------------------------------------------------------------------------


class Room(Struct, frozen=True, array_like=True, tag=1):
    """How many more bytes of shared files fit on the peer."""

    free_bytes: UInt


class Stock(Struct, frozen=True, array_like=True, tag=21):
    """What the folder holds from an earlier run: a digest for each bucket, or none if it is empty."""

    digests: Annotated[tuple[bytes, ...], Meta(max_length=BUCKETS)] = ()


class Updated(Struct, frozen=True, array_like=True, tag=2):
    """The folder is at this generation."""

    generation: UInt


class UpdateFailed(Struct, frozen=True, array_like=True, tag=3):
    """The peer keeps the entries that it could not apply, and tries them again at the next `Generation`.

    Attributes:
        lost_blobs: No running peer has these blobs. If there are any, work waits for the next generation.
            Otherwise the peer declines work until then.
    """

    generation: UInt
    reason: str
    lost_blobs: Most[Text] = ()


class Writer(Struct, frozen=True, array_like=True):
    """An attempt of a task, or a batch of calls. `batch` is the client's number; None for a task."""

    job: Hex
    stage: int
    task: int
    attempt: UInt
    batch: UInt | None = None


class Author(Struct, frozen=True, array_like=True):
    """A writer, and the index of the call in its batch; None if that is unknown."""

    writer: Writer
    call: UInt | None = None


class Origin(Struct, frozen=True, array_like=True):
    """How a change has come about.

    Attributes:
        base: The path had this state before the change.
        authors: They have said that they change the path. If there are none, any of the harvest's writers may
            have made the change.
        uses_base: The base may have been read, moved or extended. Otherwise the path was written anew. For a
            path that was created and removed again, it says that one author has taken what another has made.
        is_edit: The file or folder is the one that was there, and not a successor under the same name.
        base_mode: The path had this mode before the change.
    """

    base: Text = ABSENT
    authors: Most[Author] = ()
    uses_base: bool = False
    is_edit: bool = False
    base_mode: Mode = 0


class HarvestBegan(Struct, frozen=True, array_like=True, tag=4):
    """Changes follow, each of which one of these attempts has made.

    Where a folder takes the place of anything else, or the reverse, a `PathDeleted` comes first.
    """

    writers: Most[Writer]


class Tail(Struct, frozen=True, array_like=True):
    """Calls have only appended to a file; see `p2p.extensions.shares.peer.appends`.

    Attributes:
        offset: The appended bytes begin here, at the end of the base.
        state: It is the digest of the whole file.
        may_have_header: An author may have found no file, or an empty one, and so have written a header.
        has_looked: An author is known to have asked whether the file exists, or for its size.
    """

    offset: UInt
    state: Hex
    may_have_header: bool
    has_looked: bool = False


class FileBegan(Struct, frozen=True, array_like=True, tag=5):
    """`FileData` follows, and then `FileEnded` or `FileAbandoned`. One file travels at a time.

    Attributes:
        other_name: This hard link to the same file was sent before. It is b"" if there is none.
        tail: If it is set, the size, the data and the digest in `FileEnded` cover only the appended bytes.
    """

    path: RelativePath
    origin: Origin
    size_bytes: UInt
    mode: Mode
    mtime_ns: Int64
    other_name: bytes = b""
    tail: Tail | None = None


class FileData(Struct, frozen=True, array_like=True, tag=6):
    """The next bytes of the file."""

    data: bytes


class FileEnded(Struct, frozen=True, array_like=True, tag=7):
    """The file is whole, and has this digest."""

    digest: Hex


class FileAbandoned(Struct, frozen=True, array_like=True, tag=8):
    """The file has changed while it was read. A later harvest brings it again."""


class FileMoved(Struct, frozen=True, array_like=True, tag=19):
    """A new file is the one that was at `source` with this digest, so its content does not follow.

    What has become of `source` is a change of its own.
    """

    header: FileBegan
    source: RelativePath
    digest: Hex


class FolderEnded(Struct, frozen=True, array_like=True, tag=20):
    """The folder that was at `path` has moved, or with b"" was removed as a tree.

    The changes of all paths that the peer had are sent too. This tells what becomes of the others.
    """

    path: RelativePath
    moved_to: bytes
    authors: Most[Author] = ()


class FolderMade(Struct, frozen=True, array_like=True, tag=9):
    """A folder is new, or has another mode. It may be empty."""

    path: RelativePath
    origin: Origin
    mode: Mode


class LinkMade(Struct, frozen=True, array_like=True, tag=15):
    """A symbolic link is new, or has another text."""

    path: RelativePath
    origin: Origin
    link: Link


class PathDeleted(Struct, frozen=True, array_like=True, tag=10):
    """A path is gone. If its base is `ABSENT` too, it has come and gone since the last harvest."""

    path: RelativePath
    origin: Origin


class PathMisplaced(Struct, frozen=True, array_like=True, tag=16):
    """A file for this shared path was written to `location` on the peer, outside the working folder."""

    path: RelativePath
    location: bytes
    size_bytes: UInt
    mtime_ns: Int64


class PathStranded(Struct, frozen=True, array_like=True, tag=11):
    """Something was written that cannot be copied back. `reason` continues the sentence "PATH …"."""

    path: RelativePath
    reason: str


class Harvested(Struct, frozen=True, array_like=True, tag=12):
    """The end of a harvest. A channel numbers them from 1."""

    number: UInt


class WriterLost(Struct, frozen=True, array_like=True, tag=13):
    """An attempt has ended without a result, so a retry may write its files again."""

    writer: Writer


class FilesLeftOpen(Struct, frozen=True, array_like=True, tag=14):
    """Attempts that have ended wrote to these files, which are still open. It replaces the previous list.

    They are copied back when they are closed, or the folder falls idle. If the channel ends first, data is
    lost.
    """

    paths: Most[RelativePath]


class BlobMade(Struct, frozen=True, array_like=True, tag=17):
    """The answer to `MakeBlob`. Unless it `is_stored`, the client sends the blob itself."""

    blob: Text
    is_stored: bool


class Looked(Struct, frozen=True, array_like=True, tag=18):
    """The answer to `AskLook`. `is_displaced`: another share held the host's paths when the folder began."""

    is_displaced: bool = False


FromFolder = (
    Room
    | Stock
    | Updated
    | UpdateFailed
    | HarvestBegan
    | FileBegan
    | FileData
    | FileEnded
    | FileAbandoned
    | FileMoved
    | FolderMade
    | FolderEnded
    | LinkMade
    | PathDeleted
    | PathMisplaced
    | PathStranded
    | Harvested
    | WriterLost
    | FilesLeftOpen
    | BlobMade
    | Looked
    | FromMount
)
