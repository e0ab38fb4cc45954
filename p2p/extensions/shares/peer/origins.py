"""Finds out how a change of a shared folder has come about: from which state, by whom, and in which way.

Theory
------
An edit that is applied twice, or by two peers to one state, is wrong. A file that is written anew twice is
not. So a change *uses its base* unless the peer knows that it does not:

==================================  ================================================================
the name has                        the base counts as used if
==================================  ================================================================
the same file                       its access time has moved, or it begins with its old content
another file                        the old one was opened or moved
nothing                             always
a file, and had nothing             a call has appended to it, or needed the name to be free
nothing, and had nothing            a call has moved or removed what another had put there
==================================  ================================================================

Without access times or without inotify, the first or second row always applies.

An update may replace a version while attempts run. One of them may have read the old version, and write after
the update. Its change then names the *old* state as its base, so the client sees the conflict. That ends
when the attempt is handed a lock (`p2p.extensions.shares.peer.work`).

This module reads files.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterator
from typing import BinaryIO

from mapreduce.system.sharing.command_files import NO_FILE, stamp_of
from mapreduce.system.sharing.path_claims import Act, Claim
from mapreduce.system.sharing.watcher import PathStatus
from p2p.extensions.shares.peer.tree import KnownVersion, Tree
from p2p.messages.shares import Author, Origin, Writer

MAX_AUTHORS = 1_024
PIECE_BYTES = 1 << 20


def origin_of(
    tree: Tree, path: str, status: PathStatus | None, writers: frozenset[Writer], file: BinaryIO | None = None
) -> Origin:
    """Describe the change from a path's version to `status`, which one of `writers` has made.

    Args:
        file: It is the new content, if it is a regular file.
    """
    version = tree.version(path)
    claims = tree.claims_of(path)
    authors = authors_of(tree, path, writers)
    is_edit = _is_same_inode(version.status, status) and path not in tree.watcher.events.replaced
    if version.status is None:
        acts = {claim.act for claim in claims}
        uses_base = _was_passed_on(claims) if status is None else _needed_absence(status, acts)
    elif status is None:
        uses_base = True
    elif is_edit:
        uses_base = file is not None and _was_read_or_extended(version, file)
    else:
        is_traced = path in tree.watcher.events.replaced  # not if its folder was exchanged
        uses_base = not is_traced or tree.watcher.events.may_have_been_opened(path)
    base_mode = 0 if version.status is None else version.status.mode & 0o777
    candidates = {author.writer for author in authors} or writers
    overtaken = tree.overtaken(path)
    for writer in candidates & overtaken.keys():
        seen = overtaken[writer]
        has_missed_update = not uses_base and candidates <= overtaken.keys()
        if seen.was_opened or has_missed_update:
            return Origin(seen.state, tuple(authors), uses_base or seen.was_opened, is_edit, base_mode)
    return Origin(version.state, tuple(authors), uses_base, is_edit, base_mode)


def authors_of(tree: Tree, path: str, writers: frozenset[Writer]) -> set[Author]:
    """Return the calls that have changed a path, as `Origin.authors`."""
    claims = tree.claims_of(path)
    of_commands = _claims_of_commands(tree, path, must_explain=not claims)
    if not claims:
        return _authors(of_commands, writers)
    is_appended = all(claim.act is Act.APPEND for claim in claims)
    if is_appended and tree.watcher.events.closings[path] > tree.claims.append_counts[path]:
        return set()  # another program has added lines too, perhaps for a call that is not lost
    return _authors(claims | of_commands, writers)


def unread_at_ns(tree: Tree, status: os.stat_result) -> int | None:
    """Return a file's access time if a reading would move it. With `relatime`, only the first one does."""
    return status.st_atime_ns if tree.has_access_times and status.st_atime_ns <= status.st_mtime_ns else None


def digest_of(file: BinaryIO, size_bytes: int) -> str:
    """Return the digest of a file's first bytes."""
    digest = hashlib.sha256()
    for piece in pieces_of(file, 0, size_bytes):
        digest.update(piece)
    return digest.hexdigest()


def pieces_of(file: BinaryIO, start: int, end: int) -> Iterator[bytes]:
    """Yield a part of a file."""
    file.seek(start)
    for offset in range(start, end, PIECE_BYTES):
        yield file.read(min(PIECE_BYTES, end - offset))


def _claims_of_commands(tree: Tree, path: str, *, must_explain: bool) -> set[Claim]:
    """Return a claim for each call whose subprocess has changed a path."""
    change = tree.unsettled.get(path)
    if change is None or change.was_sent_open:
        return set()
    files = tree.claims.of_commands
    base, now = _stamp(tree.version(path).status), _stamp(change.status)
    calls = files.authors(path, base, now)
    if calls and must_explain:
        closings = tree.watcher.events.count_closings(path)
        if closings is None or not files.explain(path, base, now, closings):
            return set()
    return {Claim(*call, Act.CHANGE) for call in calls}


def _stamp(status: PathStatus | None) -> str:
    return NO_FILE if status is None else stamp_of(status.inode, status.size, status.mtime_ns, status.mode)


def _authors(claims: set[Claim], writers: frozenset[Writer]) -> set[Author]:
    """Return the calls that have made the claims; none unless all are known."""
    if not {claim.attempt for claim in claims} <= {writer.attempt for writer in writers}:
        return set()
    authors = {
        Author(writer, claim.call)
        for claim in claims
        for writer in writers
        if writer.attempt == claim.attempt
    }
    return authors if len(authors) <= MAX_AUTHORS else set()


def _needed_absence(status: PathStatus, acts: set[Act]) -> bool:
    """Whether a call would have done something else if the name had been taken."""
    if not acts:  # no link is made over another file
        return status.kind == "link" or status.name_count > 1
    return Act.CREATE in acts or (Act.APPEND in acts and status.size > 0)


def _was_passed_on(claims: set[Claim]) -> bool:
    """Whether one of several calls has only moved or removed a path, and so relies on another's work."""
    removals = (Act.MOVE, Act.REMOVE, Act.REMOVE_EMPTY)
    calls = {(claim.attempt, claim.call) for claim in claims}
    makers = {(claim.attempt, claim.call) for claim in claims if claim.act not in removals}
    return len(calls) > 1 and makers != calls


def _is_same_inode(before: PathStatus | None, after: PathStatus | None) -> bool:
    if before is None or after is None:
        return False
    return (before.kind, before.inode) == (after.kind, after.inode)


def _was_read_or_extended(version: KnownVersion, file: BinaryIO) -> bool:
    assert version.status is not None, "it was edited"
    status = os.fstat(file.fileno())
    if status.st_atime_ns != version.unread_at_ns:
        return True
    return status.st_size > version.status.size and digest_of(file, version.status.size) == version.digest
