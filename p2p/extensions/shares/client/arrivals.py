"""A change that has arrived from a peer: where it belongs, and how to say why it cannot be stored."""

from __future__ import annotations

import errno
import os
import threading
from collections.abc import Callable
from dataclasses import dataclass, field

from mapreduce.system.sharing.paths import SharedPaths
from mapreduce.system.sharing.patterns import is_marker
from mapreduce.system.sharing.share_errors import Failures
from p2p.client.trash.pool_trash import Trash
from p2p.client.user_files.disks import Disks
from p2p.client.user_files.named_paths import AnchoredPath, NamedPaths
from p2p.client.user_files.writing import StagedFile
from p2p.extensions.shares.client.ledger import Ledger, Version
from p2p.messages import shares as q
from p2p.messages.shares import ABSENT, FOLDER, Entry

# -- sent files -----------------------------------------------------------------------------------------
#
# Tells whether a file that the peers have got was replaced on this machine, or written into.
#
# A hard link that a call has made meanwhile rightly keeps the old content in the first case only.
#
# A replacement shows by its inode. A new file may get the number of one just removed, and then counts as a
# write: the doubt ends in an error, and not in a wrong file.

MAX_REPLACED = 16  # for each path; an older version counts as written into
_ADDED_ON_PEERS = 0o400

_Version = tuple[str, int]  # a digest and a mode


class SentFiles:
    """The files of all generations. One thread notes them, and any may ask."""

    def __init__(self) -> None:
        self._latest: dict[str, tuple[Entry, int]] = {}  # each with its inode
        self._replaced: dict[str, tuple[_Version, ...]] = {}

    def note(self, path: str, entry: Entry, inode: int) -> None:
        """Note what a generation has for a path. The inode is 0 if nothing is there."""
        if (before := self._latest.get(path)) and before[1] != inode:
            self._replaced[path] = (*self._replaced.get(path, ()), _version_of(before[0]))[-MAX_REPLACED:]
        if inode:
            self._latest[path] = entry, inode
        else:
            self._latest.pop(path, None)

    def is_replaced(self, path: str, digest: str, mode: int, inode: int) -> bool:
        """Return whether a file that was sent like this has lost its path, which now has this inode, or 0."""
        version = digest, mode | _ADDED_ON_PEERS
        latest = self._latest.get(path)
        if latest is not None and _version_of(latest[0]) == version:
            return latest[1] != inode
        return version in self._replaced.get(path, ())


def _version_of(entry: Entry) -> _Version:
    return entry.digest, entry.mode | _ADDED_ON_PEERS


# -- arrivals -------------------------------------------------------------------------------------------

OWN_FILES = "give each call or task a file of its own, or use a multiprocessing.Lock"


@dataclass(slots=True)
class Destination:
    """This machine's side of a share, into which the harvests of all peers are stored.

    Attributes:
        warn: It takes a kind and a text, and shows one of each kind.
        lock: It is held while files change.
        retries: These are versions with which retries have created files, after their lost attempts had.
        adopted: These are paths that no pattern takes, but whose content has come from a peer. They travel
            too.
        made: See `missed_files.made_by_peers`.
    """

    shared: SharedPaths
    ledger: Ledger
    failures: Failures
    trash: Trash
    warn: Callable[[str, str], None]
    lock: threading.Lock = field(default_factory=lambda: threading.Lock())  # noqa: PLW0108
    retries: dict[frozenset[q.Author], Version] = field(default_factory=dict)
    adopted: set[str] = field(default_factory=set)
    made: set[str] = field(default_factory=set)
    sent_files: SentFiles = field(default_factory=SentFiles)
    disks: Disks = field(init=False)

    def __post_init__(self) -> None:
        self.disks = Disks(self.shared)

    def is_left_out(self, path: str) -> bool:
        """Return whether peers do not get what this machine has at a path."""
        return self.needs_adoption(path) and not travels_as_marker(self.shared, path)

    def needs_adoption(self, path: str) -> bool:
        """Return whether a path's name keeps it from travelling."""
        return bool(self.shared.patterns) and path not in self.adopted and self.shared.leaves_out(path)


@dataclass(slots=True)
class Arrival:
    """A path's new state. A file or link is `staged`, and a file has a `header`.

    Attributes:
        moved_from: This is the path at which this machine has the content. It is staged only when it is
            stored.
        goes_along: No peer has had it; see `p2p.extensions.shares.client.harvests`.
    """

    path: str
    state: str
    origin: q.Origin
    mode: int = 0
    staged: StagedFile | None = None
    header: q.FileBegan | None = None
    moved_from: str = ""
    goes_along: bool = False

    @property
    def tail(self) -> q.Tail | None:
        """If set, only that is staged."""
        return None if self.header is None else self.header.tail


def travels_as_marker(shared: SharedPaths, path: str) -> bool:
    """Return whether a path is an empty hidden file in a folder that travels with its content."""
    folder = os.path.dirname(path)
    return is_marker(shared.location(path)) and shared.covers(folder) and not shared.leaves_out(folder)


def location_for(named: NamedPaths, path: str, origin: q.Origin) -> AnchoredPath:
    """Return where a change belongs. Writing goes through a named link, and replacing it does not."""
    is_written_through = origin.is_edit or origin.base in (ABSENT, FOLDER)
    return named.anchored(path) if is_written_through else named.anchored_name(path)


def reason_of(error: Exception, path: str, named: NamedPaths) -> str:
    """Say why a path cannot be changed."""
    if not isinstance(error, OSError):
        return str(error)
    if error.errno != errno.ENODEV and named.leads_out(path):
        return "a link on this machine leads out of the shared paths"
    if error.errno in (None, errno.EEXIST, errno.ENOTDIR, errno.ELOOP):
        return f"the script or another machine has changed it differently ({OWN_FILES})"
    return error.strerror or str(error)
