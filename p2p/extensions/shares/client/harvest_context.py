"""What the steps of `p2p.extensions.shares.client.storing` share: they compare, displace and report alike."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import lru_cache
from typing import Literal

from mapreduce.system.changes.locks import keeping_locks
from mapreduce.system.changes.writers import is_open_for_writing
from mapreduce.system.next_command import Options
from mapreduce.system.sharing.copying import digest_of
from mapreduce.system.sharing.paths import with_parents
from p2p.client.trash.journal import Item
from p2p.client.user_files.named_paths import AnchoredPath, NamedPaths
from p2p.client.user_files.writing import Occupant, look_at
from p2p.extensions.shares.client.arrivals import OWN_FILES, Arrival, Destination, location_for, reason_of
from p2p.extensions.shares.client.ledger import Verdict, Version
from p2p.extensions.shares.client.memo_files import is_memo_entry, is_memo_source
from p2p.extensions.shares.client.moves import ArrivedMoves
from p2p.messages import shares as q
from p2p.messages.shares import ABSENT, EMPTY


class PathBlocked(Exception):
    """Raised when a path on this machine cannot be changed. Its text is the reason."""


class HarvestContext:
    """The state for storing the harvests of the channel `site`, whose peer is called `peer` in messages.

    Attributes:
        named, writers, moves: They describe the harvest that is being stored.
        linked: These are the files of that harvest that have hard links.
        may_delete: No file of that harvest was lost so far.
        overwritten: It has the old and the new state of each file with hard links that was edited in place.
    """

    def __init__(self, site: int, peer: str, destination: Destination) -> None:
        self.peer = peer
        self.named = NamedPaths(destination.shared)
        self.writers: frozenset[q.Writer] = frozenset()
        self.moves = ArrivedMoves(destination, self.named, ())
        self.linked: set[str] = set()
        self.may_delete = True
        self.overwritten: dict[tuple[int, int], tuple[str, str]] = {}
        self._site = site
        self._destination = destination
        self._ledger = destination.ledger
        self._shown = destination.shared.shown

    def compare(self, arrival: Arrival) -> tuple[AnchoredPath, Version, Occupant]:
        """Return where an arrival belongs, its version, and what is there."""
        named = self.named
        path = arrival.path
        base = arrival.origin.base
        location = location_for(named, path, arrival.origin)
        found = look_at(location, named)
        # After the look, or a disk that goes would pass for a deletion.
        self._destination.disks.check(location)
        is_link = found.status is not None and found.status.kind == "link"
        if (
            is_link
            and not arrival.origin.is_edit
            and (named.is_named_link(path) or named.is_in_snapshot(path))
        ):
            with suppress(OSError):  # the peer has a copy of the target, and has replaced or removed the link
                if keeping_locks(digest_of, os.path.realpath(location)) == base:
                    base = found.state
        return location, self.version(arrival, base), found

    def judge(self, path: str, version: Version, found: Occupant) -> Verdict:
        """A file still counts as its base if this peer has edited it under another name."""
        inode = (found.status.device, found.status.inode) if found.status else (0, 0)
        if self.overwritten.get(inode) == (version.base, found.state):
            return Verdict.REPLACE
        verdict = self._ledger.judge(path, version, found.state)
        if verdict is Verdict.CONFLICT and is_memo_entry(self.named.location(path)):
            return Verdict.OUTDATED if version.state == ABSENT else Verdict.REPLACE
        return verdict

    def confirm(self, path: str, version: Version) -> None:
        """Note a change that this machine has already. Fail if it may have been meant twice."""
        is_emptied = version.state == EMPTY and version.base != ABSENT
        location = self.named.location(path)
        is_tidied = version.state == ABSENT and _is_of_database(location)
        is_cached = is_memo_source(location) or is_memo_entry(location)
        if not (is_emptied or is_tidied or is_cached) and self._ledger.is_edited_twice(path, version):
            act = "created" if version.base == ABSENT else "made the same edit to"
            if version.state == ABSENT:
                act = "deleted or moved"
            shown = self._shown(path)
            self.fail(f"two machines have each {act} {shown}, unaware of each other: {OWN_FILES}")
        self._ledger.confirm(path, version)

    def check_folder(self, folder: str, version: Version) -> None:
        """Fail if a peer has worked in a folder while another has removed or renamed it."""
        was_removed = self._ledger.was_removed_elsewhere(folder, version)
        location = self.named.location(folder)
        if was_removed and not os.path.lexists(location) and not is_memo_entry(location):
            shown = self._shown(folder)
            self.fail(f"{self.peer} has written in {shown}, which another peer had removed or renamed")

    def adopt(self, arrival: Arrival) -> None:
        """Let a stored path travel, though no pattern takes it."""
        if not arrival.goes_along and self._destination.needs_adoption(arrival.path):
            self._destination.adopted.update(with_parents(arrival.path))

    def follow_named_link(self, path: str, displaced: Occupant) -> None:
        """Look at the named paths again, if one of them was a link that is gone now."""
        if (
            displaced.status is not None
            and displaced.status.kind == "link"
            and path in self.named.shared.paths
        ):
            self.named = self.named.refreshed()

    @contextmanager
    def displacing(
        self, path: str, location: AnchoredPath, found: Occupant, *, lives_on: bool = False
    ) -> Iterator[Item | None]:
        """Put what is at a location into the trash before the block drops it, unless it was moved."""
        if found.status is None:
            yield None
            return
        if found.status.kind == "file" and is_open_for_writing(location):  # later writes would be lost
            raise PathBlocked("it is open for writing on this machine")
        is_from_peer = self._ledger.is_from_peer(path, found.state)
        if not lives_on and (new_location := self.moves.new_location_of(path, found.state)):
            self._destination.trash.note_move(location, found.state, new_location, is_from_peer=is_from_peer)
            yield None
            return
        copies = lives_on or found.has_other_names
        kept = self._destination.trash.keep(location, found.state, is_from_peer=is_from_peer, copies=copies)
        try:
            yield kept
        except OSError:
            self._destination.trash.withdraw(kept, location)
            raise

    @contextmanager
    def reporting(self, act: Literal["store", "delete"], path: str) -> Iterator[None]:
        """Turn the block's error into a failure of the harvest's writers."""
        try:
            yield
        except (OSError, PathBlocked) as error:
            self.fail_to(act, path, reason_of(error, path, self.named))

    def fail_to(
        self, act: Literal["store", "delete"], path: str, reason: str, options: Options | None = None
    ) -> None:
        """Note that a path cannot be changed."""
        source = "from" if act == "store" else "as on"
        self.fail_for(
            f"cannot {act} {self._shown(path)} {source} {self.peer}: {reason}", self.writers, options
        )

    def version(self, arrival: Arrival, base: str) -> Version:
        """Describe an arrival for the ledger."""
        origin = arrival.origin
        return Version(
            base=base,
            state=arrival.state,
            site=self._site,
            authors=frozenset(origin.authors) or _any_of(self.writers),
            uses_base=origin.uses_base,
            is_edit=origin.is_edit,
            base_mode=origin.base_mode,
            goes_along=arrival.goes_along,
        )

    def fail(self, text: str) -> None:
        """Note a failure of the harvest's writers."""
        self.fail_for(text, self.writers)

    def fail_for(self, text: str, writers: Iterable[q.Writer], options: Options | None = None) -> None:
        """Note a failure of some attempts."""
        self._destination.failures.undoing = self._destination.trash.undoing
        batches = [writer.batch for writer in writers if writer.batch is not None]
        self._destination.failures.add(text, batches, options=options)


@lru_cache(maxsize=8)
def _any_of(writers: frozenset[q.Writer]) -> frozenset[q.Author]:
    """All versions of a harvest share one set."""
    return frozenset(map(q.Author, writers))


def _is_of_database(location: str) -> bool:
    """Return whether SQLite removes a file with its last connection, which each peer has, also to read."""
    database, _, suffix = location.rpartition("-")
    return suffix in ("wal", "shm") and os.path.isfile(database)
