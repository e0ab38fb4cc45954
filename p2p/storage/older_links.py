"""Converts the linked blocks of releases 0.10 to 0.12, at a start (`p2p.storage.linked_blocks`).

Such a block is a symbolic link `NAME.block` to its anchor. In a directory that was copied by a tool that
follows links, it is a whole copy of the anchor.

=  ========================================================  ================================================
.  step                                                      after a crash or an error
=  ========================================================  ================================================
1  find the anchor; of a copy, one with the block's bytes.   the block is read as it is; a new anchor without
   If there is none, hard-link the copy as a new anchor      blocks is taken by the next start's step 1
2  make the new block, with the old one's mark               both blocks are valid, and have the same bytes
3  sync the folder                                           the same
4  remove the old block, and then its mark                   a start removes a mark without a block
=  ========================================================  ================================================

Why it is safe
--------------
An old block goes only after its new one is on the disk. A copy goes only after its range was verified in the
anchor, or the anchor is that same file. Every step can be repeated.

This module reads, makes and removes files.
"""

from __future__ import annotations

import os
from contextlib import suppress

from mapreduce.system.durable import sync, sync_directory
from mapreduce.system.link_names import link_to
from mapreduce.system.whole_files import discard
from p2p.storage.body_checks import checking_body
from p2p.storage.linked_names import ANCHOR, BLOCK, header_in_name, is_anchor
from p2p.storage.segments import DamagedSegment
from p2p.storage.suspects import MARK


def convert_older_links(folder: str) -> None:
    """Convert the blocks of one folder, as far as the disk allows."""
    paths = [os.path.join(folder, name) for name in sorted(os.listdir(folder))]
    anchors = list(filter(is_anchor, paths))
    converted = []
    for old in (path for path in paths if path.endswith(BLOCK)):
        with suppress(OSError, DamagedSegment):
            new = link_to(_anchor_for(old, anchors), os.path.basename(old))
            if os.path.exists(old + MARK):
                _touch(new + MARK)
            _touch(new)
            converted.append(old)
    if not converted:
        return
    with suppress(OSError):
        sync_directory(folder)
        for old in converted:
            os.unlink(old)
            discard(old + MARK)


def _anchor_for(old: str, anchors: list[str]) -> str:
    """Do step 1; a new anchor is added to `anchors`."""
    folder, name = os.path.split(old)
    header = header_in_name(old, os.stat(old).st_size)
    if os.path.islink(old):
        target = os.readlink(old)
        if os.path.join(folder, target) not in anchors:
            raise DamagedSegment("it leads out of its folder")
        return os.path.join(folder, target)
    for anchor in anchors:
        with suppress(OSError, DamagedSegment), open(anchor, "rb") as file:
            if not os.path.samefile(anchor, old):
                file.seek(header.bytes_before)
                for _ in checking_body(file, header):
                    pass
            sync(file.fileno())  # the tool that has copied it may not have
            return anchor
    anchor = os.path.join(folder, f"copy.{name.split('.')[-2]}{ANCHOR}")
    os.link(old, anchor)
    anchors.append(anchor)
    return anchor


def _touch(path: str) -> None:
    with open(path, "wb"):
        pass
