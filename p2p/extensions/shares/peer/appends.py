"""Finds the files to which calls have only appended, so that their *tails* can be merged on the client.

Theory
------
`p2p.extensions.shares.client.storing` argues why a merge is safe. It relies on this peer for three
things.

*A tail does not depend on the file.* Python has opened the file only to append, it begins with its version,
and the new bytes end a line. Nobody has read it or asked for a position in it. Any other change travels as a
whole file. That is always so without access times, and for the tasks of jobs, which claim nothing.

*No update takes a line away.* A worker claims a file before it opens it, and cannot while an update checks
and replaces a file. So the update either finds the claim and leaves the file alone, or has ended before the
opening. It also leaves a file alone that a worker keeps open, unless the folder is idle.

*Nobody reads a stale copy in silence.* A file that an update has left alone is *behind*: it may lack the
lines of calls whose results the script has seen. It is sent back even if it does not change, so the next
generation brings it again. If it is read meanwhile, it is sent as a whole, which is a conflict unless the
client has just these lines.

This module reads files.
"""

from __future__ import annotations

import os
from typing import BinaryIO

from mapreduce.system.changes.growing_hash import GrowingHash
from mapreduce.system.sharing.path_claims import Act
from mapreduce.system.sharing.watcher import PathStatus
from p2p.extensions.shares.peer.origins import authors_of, pieces_of
from p2p.extensions.shares.peer.tree import Tree
from p2p.messages.shares import ABSENT, EMPTY, Origin, Tail, Writer


def tail_of(
    tree: Tree, path: str, status: PathStatus, writers: frozenset[Writer], file: BinaryIO
) -> tuple[Origin, Tail] | None:
    """Describe a file's change as a tail, if it is one."""
    version = tree.version(path)
    if not _was_only_appended_to(tree, path, status) or any(writer.batch is None for writer in writers):
        return None
    authors = authors_of(tree, path, writers)
    candidates = {author.writer for author in authors} or writers
    earlier = [seen for writer, seen in tree.overtaken(path).items() if writer in candidates]
    if tree.may_have_been_read(path, os.fstat(file.fileno())) or any(seen.was_read for seen in earlier):
        return None
    offset = 0 if version.status is None else version.status.size
    digest = GrowingHash()
    for piece in pieces_of(file, 0, offset):
        digest.update(piece)
    if version.status is not None and digest.hexdigest() != version.digest:
        return None
    piece = b"\n"
    for piece in pieces_of(file, offset, status.size):
        digest.update(piece)
    if not piece.endswith(b"\n"):
        return None
    is_edit = version.status is not None
    origin = Origin(
        version.state,
        tuple(authors),
        uses_base=is_edit or status.size > 0,
        is_edit=is_edit,
        base_mode=status.mode & 0o777 if is_edit else 0,
    )
    may_have_header = not offset or any(seen.state in (ABSENT, EMPTY) for seen in earlier)
    return origin, Tail(offset, digest.hexdigest(), may_have_header, path in tree.claims.looked_at)


def _was_only_appended_to(tree: Tree, path: str, status: PathStatus) -> bool:
    if path not in tree.claims.appended or any(one.act is not Act.APPEND for one in tree.claims_of(path)):
        return False
    if status.name_count > 1:
        return False
    before = tree.version(path).status
    if before is None:
        return True
    is_same_file = (before.kind, before.inode, before.mode) == ("file", status.inode, status.mode)
    return is_same_file and status.size >= before.size and path not in tree.watcher.events.replaced
