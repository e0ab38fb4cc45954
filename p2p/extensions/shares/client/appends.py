"""Adds the lines that calls have appended on their peers to this machine's file.

Theory
------
A peer sends the *tail* that its copy has gained (`p2p.extensions.shares.peer.appends`). The file here may
have gained other lines meanwhile, from the script or from other peers. The tail goes to its end, by one
`O_APPEND` write.

===============================================================  =========================================
when                                                             the tail
===============================================================  =========================================
its authors are lost, and run again already                      is dropped
the file begins with the tail's base, or with that base's anchor is appended
the same, but it may have a header, and the file has lines       see *Headers*
anything else                                                    is a conflict
===============================================================  =========================================

After a merge the peer's copy has a state that this machine never had. Its *anchor* is the file as the merge
has left it, which holds all lines of that copy.

*The file is one that a local run could leave.* Appends that do not depend on the file commute, except for
their order. Tails keep the order in which each peer has written them, and a result follows its tail. So the
lines of a call stay in order, and follow those of every result that had arrived at its submit. Since the file
begins with the base, nothing was removed or rewritten under the tail.

*Each line comes once.* A channel delivers a tail once, and the next one begins where it has ended. A lost
call's tail is cut off before its retry, if it is still the file's end
(`p2p.extensions.shares.client.rollback`). Otherwise the action fails. A tail that arrives after the retry has
begun never counts.

*Headers.* A call may write one if it finds no file, or an empty one. Each peer would then write it. So such a
tail is a conflict if Python has asked for the file's status, and the file is no longer empty. Since there are
other ways to find out, it also is if it begins with the file's first line. Under a lock only the first holder
finds the file empty.

*Not noticed* is a call that uses the file's size from `stat` without a lock, other than for such a header.

An append destroys nothing, so only the user's original goes to the trash. If the process dies during the
write, the file may end in a part of the tail, as after a local run.
"""

from __future__ import annotations

import fcntl
import os
from dataclasses import replace

from mapreduce.system.changes.locks import descriptors_of, keeping_locks
from mapreduce.system.sharing.copying import Content, append_to, first_line_of
from p2p.client.user_files.named_paths import AnchoredPath
from p2p.client.user_files.writing import Occupant
from p2p.extensions.shares.client.arrivals import Arrival, Destination
from p2p.extensions.shares.client.ledger import Version
from p2p.messages.shares import ABSENT, EMPTY, Tail

USE_A_LOCK = "write it in the script, or hold a multiprocessing.Lock from opening to closing the file"


class CannotAppend(Exception):
    """Why a tail is not merged."""


class Appends:
    """Merges the tails that arrive on one peer's channel."""

    def __init__(self, destination: Destination) -> None:
        self._destination = destination
        self._ledger = destination.ledger
        self._anchors: dict[str, tuple[str, Content]] = {}  # with the state of the peer's copy

    def merge(
        self, arrival: Arrival, location: AnchoredPath, version: Version, found: Occupant
    ) -> Version | None:
        """Append a tail to the file that was `found`. Return this machine's change, if there is any.

        Raises:
            FileExistsError: the file was changed in another way.
            CannotAppend, OSError: nothing is appended either.
        """
        tail = arrival.tail
        assert tail is not None, "it is a tail"
        assert arrival.staged is not None, "it is a file"
        if found.status is None or found.status.kind != "file":
            raise FileExistsError
        if any(map(_overwrites, descriptors_of(os.fspath(location)))):
            raise CannotAppend('it is open for writing on this machine, and not with mode "a"')
        state, base = self._anchors.pop(arrival.path, (None, Content(0, EMPTY)))
        if state != version.base:
            base = Content(tail.offset, EMPTY if version.base == ABSENT else version.base)
        if found.status.size and _seems_to_have_header(tail, arrival.staged.location, location):
            raise CannotAppend(
                f"two machines have each begun it, perhaps with the same line as a header; {USE_A_LOCK}"
            )
        self._keep_original(arrival.path, location, found)
        merge = keeping_locks(append_to, os.fspath(location), os.fspath(arrival.staged.location), base)
        if merge is None:
            raise FileExistsError
        before, after, was_alone = merge
        self._anchors[arrival.path] = arrival.state, after if was_alone else before
        if before == after:
            return None
        return replace(
            version, base=before.digest, state=after.digest, uses_base=True, appended_at=before.size_bytes
        )

    def _keep_original(self, path: str, location: AnchoredPath, found: Occupant) -> None:
        """Later the file counts as a peer's, so the trash would not take it for the user's."""
        was_kept = any(version.appended_at is not None for version in self._ledger.history(path))
        if not was_kept and not self._ledger.is_from_peer(path, found.state):
            self._destination.trash.keep(location, found.state, is_from_peer=False, copies=True)


def _overwrites(descriptor: int) -> bool:
    """Whether a descriptor writes at a position of its own, where the tail would go."""
    try:
        flags = fcntl.fcntl(descriptor, fcntl.F_GETFL)
    except OSError:  # closed meanwhile
        return False
    return flags & os.O_ACCMODE != os.O_RDONLY and not flags & os.O_APPEND


def _seems_to_have_header(tail: Tail, staged: AnchoredPath, location: AnchoredPath) -> bool:
    line = first_line_of(os.fspath(staged)) if tail.may_have_header else b""
    return bool(line) and (tail.has_looked or line == keeping_locks(first_line_of, os.fspath(location)))
