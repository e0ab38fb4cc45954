"""Stores a block of a ring output as a link to its part's segment, so that no byte is copied or read.

Theory
------
A *linked block* is an empty file. Its name is its header (`p2p.storage.linked_names`), and ends with the name
of an *anchor*, which is a hard link to the part's segment. The index treats it like any segment, and readers
open its `file_of` (`mapreduce.system.link_names`)::

    segments/JOB/SEGMENT                                      the part
    segments/FILE.linked/JOB.SEGMENT.part                     the anchor: the same file
    segments/FILE.linked/HEADER.block@JOB.SEGMENT.part.link   a block

So a tool that copies only regular files copies all, and an output's bytes once. `p2p.storage.older_links`
converts the symbolic links of earlier releases.

=  ==========================================  ==========================================================
.  step                                        after a crash, the next start
=  ==========================================  ==========================================================
1  make the anchor, unless it is there         sets an anchor without blocks aside
2  make the block                              keeps it, or removes it if the anchor has missed the disk
3  sync the folders; index; acknowledge        keeps it
4  remove the block; then an unused anchor     as after 1 or 2
=  ==========================================  ==========================================================

Why it is safe
--------------
*Crashes.* Only a part that this process has stored and synced is linked. One that it found at its start may
be torn, since a task's file gets its name before its sync. A part is never written again, and a name appears
whole or not at all. So a block that has its anchor is complete, and nobody relies on it before step 3.

*An anchor without blocks* may be the only bytes of a named file, if a copy of the directory has skipped
them. It is a suspect, so it stays until its file is removed or has all its copies. Meanwhile it gets its
blocks back (`p2p.files.anchor_rescue`).

*Expiry.* The result and the file each remove only their own names. The bytes stay while either has one.

*Damage.* Readers and scrubbing verify a block's range against the digest in its name, and a sum covers the
rest of the name. A damaged block is set aside alone, and repaired from another peer as a plain segment. Only
names on one peer share a file, so no damage hits two copies of a block.

*Space.* The index counts a file once, and until its last name goes (`SegmentIndex.share`). A removed block
frees nothing while its anchor has others, until `p2p.files.anchor_trimming` copies those out.

This module reads folders and makes links.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

from mapreduce.system.link_names import LINK, file_of, link_to
from mapreduce.system.whole_files import discard
from p2p.blocks import is_file_id
from p2p.storage.disk import is_want_of_ours, make_folder
from p2p.storage.linked_names import ANCHOR, FOLDER, file_id_of, header_in_name, is_anchor, is_linked, name_of
from p2p.storage.older_links import convert_older_links
from p2p.storage.segment_index import SegmentIndex
from p2p.storage.segments import FILE_STAGE, DamagedSegment, Header
from p2p.storage.store_scan import MARKED, Found
from p2p.storage.suspects import MARK, Suspect, reason_of
from p2p.storage.syncing import Syncing, Syncs

_WITHOUT_BLOCKS = "it lacks the names of its blocks, as after a crash or a copy that skips links"


class _Link(NamedTuple):
    """A linked block on the disk. `part` is its part's segment, or "" if that is gone."""

    path: str
    header: Header
    inode: int
    part: str


class Linking:
    """A linked block that is being synced. Poll it like a `SegmentWriter` that has finished."""

    def __init__(self, syncing: Syncing, admit: Callable[[], None], remove: Callable[[], None]) -> None:
        self._syncing = syncing
        self._admit = admit
        self._remove = remove
        self.is_under_way = True

    @property
    def has_news(self) -> bool:
        """Whether `is_stored` has a result."""
        return self._syncing.is_over

    def is_stored(self) -> bool:
        """Index the block if it is synced; raises `OSError` if that has failed, and leaves nothing."""
        if not self._syncing.is_over:
            return False
        if self._syncing.error is not None:
            self.abort()
            raise self._syncing.error
        if self.is_under_way:
            self.is_under_way = False
            self._admit()
        return True

    def abort(self) -> None:
        """Remove the block, unless it is stored."""
        if self.is_under_way:
            self.is_under_way = False
            self._remove()


class LinkedBlocks:
    """The linked blocks of one store.

    Args:
        directory: The store keeps its segments there.
        admit: It adds a segment to `index`.
        unlink: It removes a file that may be large, and raises nothing.

    Attributes:
        changed: These anchors have gained or lost blocks. The consumer removes them from the set.
    """

    def __init__(
        self,
        directory: str,
        index: SegmentIndex,
        syncs: Syncs | None,
        admit: Callable[[Header, str], None],
        unlink: Callable[[str], None],
    ) -> None:
        self._directory = directory
        self._index = index
        self._syncs = syncs
        self._admit = admit
        self._unlink = unlink
        self._anchors: dict[str, str] = {}  # of each block on the disk, indexed or not
        # The blocks of each anchor. One that must stay without them is among its own users.
        self._users: dict[str, set[str]] = {}
        self.changed: set[str] = set()
        self._number = 0
        self._parts_at_start: set[str] = set()

    def begin(self, header: Header, part: str, offset: int) -> Linking | None:
        """Link a block whose body begins at `offset` of a segment's file; None if it must be copied.

        That is so for a header that is not `header_in_order`, for a part from before this process, and on a
        file system without links.
        """
        if part in self._parts_at_start:
            return None
        folder = os.path.join(self._directory, header.job + FOLDER)
        anchor = os.path.join(folder, ".".join(part.split(os.sep)[-2:]) + ANCHOR)
        return self._begin(header, anchor, offset, part)

    def begin_again(self, header: Header, anchor: str, offset: int) -> Linking | None:
        """Link a block to an anchor that is set aside, in which the caller has verified it."""
        return self._begin(header, anchor, offset, "")

    def _begin(self, header: Header, anchor: str, offset: int, part: str) -> Linking | None:
        self._number += 1
        path = link_to(anchor, name_of(header, offset, self._number))
        if path in self._anchors:  # from before a restart, and about to be swept
            return None
        self._use(path, anchor)
        try:
            make_folder(os.path.dirname(anchor))
            if part:
                with suppress(FileExistsError):
                    os.link(part, anchor)
            with open(path, "xb"):
                pass
            link = self._read(path)
            if link.header.checksum != header.checksum or (part and link.part != part):
                raise DamagedSegment("its name does not describe it")
        except (OSError, DamagedSegment):
            self.remove(path)
            return None
        syncing = Syncing(None, path)  # the part was synced before it was indexed
        if self._syncs is None:
            syncing.end()
        else:
            self._syncs.begin(syncing)
        return Linking(syncing, lambda: self._add(link), lambda: self.remove(path))

    def remove(self, path: str) -> None:
        """Remove a block that is not in the index, or release an anchor, which goes with its last user."""
        if not is_anchor(path):
            discard(path)
        if (anchor := self._anchors.pop(path, None)) is None:
            return
        self._users[anchor].remove(path)
        self.changed.add(anchor)
        if not self._users[anchor]:
            del self._users[anchor]
            self._unlink(anchor)
            with suppress(OSError):  # the file has blocks in another part
                os.rmdir(os.path.dirname(anchor))

    def header_of(self, path: str) -> Header:
        """Describe a block by its name; raises `DamagedSegment` or `OSError`."""
        return header_in_name(path, os.stat(file_of(path)).st_size)

    def users_of(self, anchor: str) -> list[str]:
        """Return the names that keep an anchor's bytes on the disk, its part among them."""
        if anchor not in self._users:
            return []
        part = self._part_of(anchor)
        return sorted([*self._users[anchor], *filter(self._index.holds_path, [part])])

    def restore(self, path: str) -> None:
        """Index a block that was set aside; raises as `header_of`."""
        self._add(self._read(path))

    def scan(self, found: Found) -> None:
        """Index the linked blocks at a start, after the parts. Add all others to `found`."""
        self._parts_at_start = {
            path for header, path in found.segments if header.stage >= 0 and not header.covers.partitions
        }
        for name in sorted(os.listdir(self._directory)):
            folder = os.path.join(self._directory, name)
            if name.endswith(FOLDER) and is_file_id(name.removesuffix(FOLDER)) and os.path.isdir(folder):
                convert_older_links(folder)
                self._scan_folder(folder, found)

    def _scan_folder(self, folder: str, found: Found) -> None:
        paths = [os.path.join(folder, name) for name in sorted(os.listdir(folder))]
        anchors = set(filter(is_anchor, paths))
        unknown = []
        for path in paths:
            if path.endswith(MARK):
                if not os.path.lexists(path.removesuffix(MARK)):
                    discard(path)
            elif path not in anchors and (problem := self._scan_block(path, found)):
                unknown.append((path, problem))
        found.unknown += unknown
        for anchor in sorted(anchors):
            if unknown:  # those may need it
                self._use(anchor, anchor)
            elif anchor not in self._users or os.path.exists(anchor + MARK):
                self._use(anchor, anchor)
                found.suspects.append((Suspect(anchor, file_id_of(anchor), FILE_STAGE), _WITHOUT_BLOCKS))
        with suppress(OSError):  # it has blocks
            os.rmdir(folder)

    def _scan_block(self, path: str, found: Found) -> str:
        """Index a block, set it aside or remove it, or else return why it must be left alone."""
        if not is_linked(path):
            return "this release does not understand it"
        file = file_id_of(path)
        try:
            self._use(path, _anchor_of(path))
            link = self._read(path)
        except FileNotFoundError:  # its anchor has missed the disk, so there is nothing to keep
            self.remove(path)
        except (DamagedSegment, OSError) as error:
            if is_want_of_ours(error):
                raise
            if path not in self._anchors:  # it may need any anchor
                return reason_of(error)
            found.suspects.append((Suspect(path, file, FILE_STAGE), reason_of(error)))
        else:
            if os.path.exists(path + MARK):
                found.suspects.append((Suspect(path, file, FILE_STAGE, link.header), MARKED))
            else:
                self._add(link)
        return ""

    def _use(self, path: str, anchor: str) -> None:
        self._anchors[path] = anchor
        self._users.setdefault(anchor, set()).add(path)
        self.changed.add(anchor)

    def _read(self, path: str) -> _Link:
        """Describe a block by its name; raises `DamagedSegment` or `OSError`."""
        status = os.stat(file_of(path))
        header = header_in_name(path, status.st_size)
        part = self._part_of(_anchor_of(path))
        is_shared = self._index.holds_path(part) and os.path.samestat(status, os.stat(part))
        return _Link(path, header, status.st_ino, part if is_shared else "")

    def _part_of(self, anchor: str) -> str:
        job, _, segment = os.path.basename(anchor).removesuffix(ANCHOR).partition(".")
        return os.path.join(self._directory, job, segment)

    def _add(self, link: _Link) -> None:
        self._index.share(link.part, link.inode)
        self._admit(link.header, link.path)
        self._index.share(link.path, link.inode)


def _anchor_of(path: str) -> str:
    """Return a block's anchor, also if it could not be converted. A whole copy is then its own."""
    if path.endswith(LINK) or not os.path.islink(path):
        return file_of(path)
    return os.path.join(os.path.dirname(path), os.path.basename(os.readlink(path)))
