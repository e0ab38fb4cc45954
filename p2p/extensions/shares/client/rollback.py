"""Takes back what lost calls have changed on this machine, before they run again.

Theory
------
A running call's files may be copied back with another call's result, and a finished call's result may be lost
on its way. If every possible author of a version is a call without an outcome, the version is taken back: the
path gets its earlier state from the trash. The retry waits for the generation that tells the peers. So it
finds what the lost attempt found, and that attempt's files never count. Appended lines are cut off.

A version on which other work has built cannot be taken back, and the action fails. What is taken back goes to
the trash too. So if the process dies meanwhile, both states are there.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Collection
from contextlib import suppress
from itertools import pairwise, takewhile

from mapreduce.system.changes.writers import is_open_for_writing
from p2p.client.trash.journal import Item
from p2p.client.user_files import writing
from p2p.client.user_files.named_paths import AnchoredPath, NamedPaths
from p2p.client.user_files.writing import StagedFile, look_at
from p2p.extensions.shares.client.arrivals import Destination
from p2p.extensions.shares.client.ledger import Version
from p2p.messages.shares import ABSENT, FOLDER


class Rollback:
    """Takes back the changes of some interrupted batches, whose calls the `retries` repeat."""

    def __init__(self, destination: Destination, batches: Collection[int], retries: Collection[int]) -> None:
        self._destination = destination
        self._ledger = destination.ledger
        self._batches = batches
        self._retries = retries
        self._named = NamedPaths(destination.shared)

    def run(self) -> set[str]:
        """Return the paths that it has changed."""
        with self._destination.lock:
            lost = {path: self._lost_versions(path) for path in sorted(self._ledger.paths())}
            lost = {path: versions for path, versions in lost.items() if versions}
            for path, version in self._ledger.buried(self._batches):
                if self._is_lost(version):
                    self._fail(path, "other work has changed it since")
            cleared = [path for path in reversed(lost) if self._clear(path, lost[path])]
            for path in reversed(cleared):
                if lost[path][0].goes_along:  # it gets private content again
                    self._destination.adopted.discard(path)
                self._restore(path, lost[path])
                self._ledger.rewrite(path, self._ledger.history(path)[: -len(lost[path])])
            return {*lost, *filter(self._restore_mode, list(self._ledger.mode_changes))}

    def _is_lost(self, version: Version) -> bool:
        if version.state == FOLDER and not version.is_claimed:  # an import may have made it for all calls
            return False
        attempts = self._ledger.attempts
        batches = {author.writer.batch for author in version.authors}
        others = batches.difference(self._batches)
        if others == batches or not others.isdisjoint(attempts.retried_batches):
            return False  # a retry that has begun already may rely on it
        return all(map(attempts.is_surely_lost, version.authors))

    def _lost_versions(self, path: str) -> list[Version]:
        """Return the latest versions of a path, as far as they are lost."""
        history = self._ledger.history(path)
        count = len(list(takewhile(self._is_lost, reversed(history))))
        built_upon = history[: len(history) - count]
        for earlier, later in reversed(list(pairwise(built_upon))):
            if not later.uses_base:
                break
            if self._is_lost(earlier) and later.authors != earlier.authors and earlier.state != FOLDER:
                self._fail(path, "other work has changed it since")
                break
        return history[len(built_upon) :]

    def _clear(self, path: str, versions: list[Version]) -> bool:
        """Check that a path can get its earlier state, and remove what is in the way of that."""
        base = versions[0].base
        trash = self._destination.trash
        try:
            location = self._named.anchored(path)
            self._destination.disks.check(location)
            found = look_at(location, self._named)
            if found.state != versions[-1].state:
                raise OSError(errno.EEXIST, "it has changed since")
            source = _state_to_restore_from(versions)
            if base not in (ABSENT, FOLDER) and source != found.state:
                self._earlier(location, source)
            if found.status is not None and found.status.kind == "file" and is_open_for_writing(location):
                raise OSError(errno.EBUSY, "it is open for writing on this machine")
            if found.has_other_names and base != ABSENT:
                raise OSError(errno.EMLINK, "it has hard links")
            if found.state == FOLDER:
                return base == FOLDER or self._remove_folder(path, must_go=base != ABSENT)
            if found.status is not None:
                trash.keep(location, found.state, is_from_peer=True, copies=found.has_other_names)
                if base in (ABSENT, FOLDER):
                    writing.unlink(location, found)
        except OSError as error:
            self._fail(path, error.strerror or "it has changed since")
            return False
        return True

    def _remove_folder(self, path: str, *, must_go: bool) -> bool:
        location = self._named.anchored(path)
        try:
            with location.writable_folder() as parent:
                os.rmdir(location.name, dir_fd=parent)
        except OSError:
            if must_go:
                raise
            return False  # other calls have their files in it
        return True

    def _restore(self, path: str, versions: list[Version]) -> None:
        version = versions[0]
        location = self._named.anchored(path)
        staged = StagedFile(location)
        try:
            if version.base == FOLDER:
                writing.make_folder(location, version.base_mode | 0o700)
                writing.set_attributes(location, version.base_mode)
            elif version.base != ABSENT:
                kept = self._earlier(location, _state_to_restore_from(versions))
                staged.copy_from(kept.location)
                if version.appended_at is not None:
                    os.truncate(staged.location, version.appended_at)
                staged.set_attributes(kept.mode, kept.mtime_ns)
                staged.replace(location, look_at(location, self._named))
        except OSError as error:
            self._fail(path, error.strerror or "it has changed since")
        finally:
            staged.discard()

    def _earlier(self, location: AnchoredPath, state: str) -> Item:
        """A moved file is among the user's, where it may have changed."""
        kept = self._destination.trash.find(location, state)
        if kept is None or look_at(kept.location, self._named).state != state:
            raise OSError(errno.ENOENT, "its earlier version is no longer in the trash")
        return kept

    def _restore_mode(self, path: str) -> bool:
        """Return whether lost calls had changed a path's mode."""
        changes = self._ledger.mode_changes[path]
        count = len(changes)
        while changes and self._is_lost(changes[-1][0]):
            version, mode = changes.pop()
            with suppress(OSError):  # it is gone
                location = self._named.anchored(path)
                found = look_at(location, self._named)
                if found.status is not None and (found.state, found.status.mode) == (version.state, mode):
                    writing.set_attributes(location, version.base_mode)
        return len(changes) < count

    def _fail(self, path: str, reason: str) -> None:
        path = self._named.shared.shown(path)
        text = f"a lost call has changed {path} and runs again, but its change cannot be taken back: {reason}"
        self._destination.failures.add(text, self._retries)


def _state_to_restore_from(versions: list[Version]) -> str:
    """Return the base of some versions, or the longest state that appends have made of it."""
    appends = list(takewhile(lambda version: version.appended_at is not None, versions))
    return appends[-1].state if appends else versions[0].base
