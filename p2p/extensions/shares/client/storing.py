"""Applies the changes of one harvest to this machine's files, as the ledger decides.

Theory
------
========  ===================================================  ============================================
step      does                                                 if the process dies after it
========  ===================================================  ============================================
stage     writes or links each file under a temporary name     nothing has changed
make way  deletes what occupies the path of another item       that is in the trash
create    makes folders, then files and links, oldest first    a marker never precedes its data
delete    moves the other deleted paths to the trash           a renamed file had both names, never none
seal      gives folders their modes                            all is done
========  ===================================================  ============================================

The peer releases no result before the last step. A path that cannot be changed is a failure of the harvest's
writers, and does not hold up the other paths. But if a file's content is lost, nothing more is deleted: that
file may be the new name of an old one. Only moves are finished, or their two names would stay one file.
A large harvest takes long, so each path's disk is checked just before its turn.

This module orders the steps, and makes the folders. `arriving_files` and the section "deletions" do the rest.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace

from mapreduce.system.next_command import Options
from mapreduce.system.sharing.paths import is_below
from mapreduce.system.sharing.watcher import folded
from p2p.client.user_files import writing
from p2p.client.user_files.named_paths import AnchoredPath, NamedPaths
from p2p.client.user_files.writing import Occupant
from p2p.extensions.shares.client.arrivals import Arrival, Destination, location_for
from p2p.extensions.shares.client.arriving_files import ArrivingFiles
from p2p.extensions.shares.client.harvest_context import HarvestContext, PathBlocked
from p2p.extensions.shares.client.ledger import Verdict, Version
from p2p.extensions.shares.client.memo_files import is_memo_entry
from p2p.extensions.shares.client.moves import ArrivedMoves
from p2p.messages import shares as q
from p2p.messages.shares import ABSENT, FOLDER


class Storing:
    """Stores the harvests of the channel `site`, whose other end is called `peer` in messages."""

    def __init__(self, site: int, peer: str, destination: Destination) -> None:
        self._context = HarvestContext(site, peer, destination)
        self._destination = destination
        self._ledger = destination.ledger
        self._shown = destination.shared.shown
        self._files = ArrivingFiles(self._context, destination)
        self.deletions = Deletions(self._context, destination)

    def commit(
        self, arrivals: list[Arrival], writers: frozenset[q.Writer], named: NamedPaths, *, is_whole: bool
    ) -> None:
        """Apply a harvest. It `is_whole` if all its files were staged."""
        self._context.named = named
        self._context.writers = writers
        self._context.may_delete = is_whole
        arrivals = self._without_replaced_folder_links(arrivals)
        self._context.moves = ArrivedMoves(self._destination, named, arrivals)
        arrivals = [one for one in arrivals if not one.moved_from or self._stage_move(one)]
        deletions = [one for one in arrivals if one.state == ABSENT]
        deletions.sort(key=lambda one: one.path, reverse=True)  # a folder after its content
        folders = sorted((one for one in arrivals if one.state == FOLDER), key=lambda one: one.path)
        files = [one for one in arrivals if one.staged is not None]
        files.sort(key=lambda one: one.header.mtime_ns if one.header else 0)
        in_the_way = _in_the_way([one.path for one in deletions], [one.path for one in folders + files])
        self._context.linked = _linked(files)
        self.deletions.arriving_states = {one.state for one in files}
        self._note_made(folders + files)
        self._sync(files)
        for deletion in deletions:
            if deletion.path in in_the_way and self._has_disk(deletion):
                self.deletions.delete(deletion)
        unsealed = [folder for folder in filter(self._has_disk, folders) if self._make_folder(folder)]
        for file in filter(self._has_disk, files):
            self._files.store(file)
        for deletion in filter(self._has_disk, deletions):
            has_new_name = (
                self._context.moves.new_location_of(deletion.path, deletion.origin.base) is not None
            )
            if deletion.path not in in_the_way and (self._context.may_delete or has_new_name):
                self.deletions.delete(deletion)
        for folder in reversed(unsealed):
            writing.set_attributes(self._context.named.anchored(folder.path), folder.mode)
        self._destination.trash.sync()

    def fail(self, text: str, writers: Iterable[q.Writer], options: Options | None = None) -> None:
        """Note a failure of some attempts."""
        self._context.fail_for(text, writers, options)

    def _without_replaced_folder_links(self, arrivals: list[Arrival]) -> list[Arrival]:
        """The peer has a copy for a named link to a folder. Removing the link here would leave its target."""
        context = self._context
        for one in list(arrivals):
            is_replaced = one.origin.base == FOLDER and not one.origin.is_edit
            if is_replaced and context.named.is_named_link(one.path):
                context.fail(
                    f"{self._shown(one.path)} was removed on {context.peer}, but it is a link on this "
                    "machine, so its content stays: remove the link in the script, or only the files in it"
                )
                arrivals = [
                    other for other in arrivals if other.state != ABSENT or not is_below(other.path, one.path)
                ]
        return arrivals

    def _has_disk(self, arrival: Arrival) -> bool:
        with self._context.reporting("delete" if arrival.state == ABSENT else "store", arrival.path):
            self._destination.disks.check(location_for(self._context.named, arrival.path, arrival.origin))
            return True
        self._context.may_delete = False
        return False

    def _stage_move(self, arrival: Arrival) -> bool:
        if not self._has_disk(arrival):
            return False
        with self._context.reporting("store", arrival.path):
            self._context.moves.stage(arrival)
            return True
        self._context.may_delete = False
        return False

    def _sync(self, files: list[Arrival]) -> None:
        replacing = [
            one.staged
            for one in files
            if one.staged and one.header and one.origin.base != ABSENT and not one.tail
        ]
        if replacing:
            with suppress(OSError):  # each file's own sync has succeeded
                replacing[-1].flush_drive()

    def _make_folder(self, arrival: Arrival) -> bool:
        """Return whether the folder must get the arrival's mode."""
        with self._context.reporting("store", arrival.path):
            location = self._context.named.anchored(arrival.path)
            version = self._context.version(arrival, arrival.origin.base)
            self._context.check_folder(os.path.dirname(arrival.path), version)
            if version.base == FOLDER:
                self._context.check_folder(arrival.path, version)
                if arrival.origin.is_edit and not os.path.lexists(location):  # a `chmod` makes no folder
                    raise FileExistsError
            is_new = writing.make_folder(location, arrival.mode | 0o700)
            self._context.adopt(arrival)
            if is_new:
                self._destination.trash.note_made(location, FOLDER)
                self._ledger.record(arrival.path, replace(version, base=ABSENT))
                return True
            self._ledger.confirm(arrival.path, version)
            self._ledger.note_mode(arrival.path, version, arrival.mode)
            usual_mode = (
                arrival.origin.base_mode
                if version.base == FOLDER
                else 0o777 & ~self._context.named.shared.umask
            )
            if arrival.mode != usual_mode:
                is_from_peer = self._ledger.is_from_peer(arrival.path, FOLDER)
                self._destination.trash.keep_folder(location, is_from_peer=is_from_peer)
                return True
        return False

    def _note_made(self, arrivals: list[Arrival]) -> None:
        paths = [one.path for one in arrivals if not one.goes_along]
        left_out = map(self._context.named.location, filter(self._destination.is_left_out, paths))
        self._destination.made.update(location for location in left_out if not os.path.lexists(location))


def _linked(files: list[Arrival]) -> set[str]:
    """Return the paths of the arriving files that have other names."""
    others = {one.path: os.fsdecode(one.header.other_name) for one in files if one.header}
    return {path for path, other in others.items() if other} | (others.keys() & others.values())


def _in_the_way(deleted: list[str], created: list[str]) -> set[str]:
    """Return the deleted paths that are created again, in any spelling, and those below them."""
    taken = set(map(folded, created))
    found: set[str] = set()
    for path in sorted(deleted):
        if folded(path) in taken or os.path.dirname(path) in found:
            found.add(path)
    return found


# -- deletions ------------------------------------------------------------------------------------------
#
# Removes from this machine what a peer has deleted. It is a step of `storing`.


class Deletions:
    """The deletions of one peer's channel.

    Attributes:
        arriving_states: The files of the harvest that is being stored have these states.
        has_deleted_sent_file: A temporary file, such as a lock file, was deleted here after it had been sent
            to other peers. They still have their copies.
    """

    def __init__(self, context: HarvestContext, destination: Destination) -> None:
        self.arriving_states: set[str] = set()
        self.has_deleted_sent_file = False
        self._context = context
        self._destination = destination
        self._ledger = destination.ledger
        self._shown = destination.shared.shown

    def delete(self, deletion: Arrival) -> None:
        """Move a path to the trash, unless the ledger objects."""
        with self._context.reporting("delete", deletion.path):
            location, version, found = self._context.compare(deletion)
            verdict = self._context.judge(deletion.path, version, found)
            # This machine's file was never sent, so the peer has deleted another one of the same name.
            may_be_unsent = found.status is not None and not deletion.goes_along
            if may_be_unsent and self._destination.is_left_out(deletion.path):
                return
            if verdict is Verdict.SAME:
                self._context.confirm(deletion.path, version)
                return
            # The peer has never had this machine's version.
            is_unknown_to_peer = version.base == ABSENT and verdict is Verdict.CONFLICT
            if verdict is Verdict.OUTDATED or is_unknown_to_peer:
                return
            if verdict is Verdict.CONFLICT or self._has_unseen_mode(deletion, location, found):
                raise FileExistsError
            self._remove(deletion.path, location, version, found)

    def _has_unseen_mode(self, deletion: Arrival, location: AnchoredPath, found: Occupant) -> bool:
        """Return whether another machine's `chmod` would be lost, since the peer may have moved the path."""
        base_mode = deletion.origin.base_mode
        return (
            bool(base_mode)
            and not found.has_other_names
            and writing.has_other_mode(location, found, base_mode)
        )

    def _remove(self, path: str, location: AnchoredPath, version: Version, found: Occupant) -> None:
        is_temporary = self._ledger.is_temporary(path, version, found.state)
        if found.state != FOLDER:
            with self._context.displacing(path, location, found) as kept:
                if new_location := self._context.moves.new_location_of(path, found.state):
                    writing.finish_move(location, found, new_location)
                else:
                    writing.unlink(location, found)
            if kept is not None and found.state not in self.arriving_states:  # else it has a new name
                self._destination.trash.note_deleted(kept)
        elif writing.is_bare(location):
            self._destination.trash.keep_folder(
                location, is_from_peer=self._ledger.is_from_peer(path, FOLDER)
            )
            writing.remove_bare_folder(location)
        elif is_temporary or is_memo_entry(self._context.named.location(path)):
            return  # calls on other peers have made the same folder
        else:
            raise PathBlocked("on this machine it holds files that the peer did not have")
        if is_temporary and self._ledger.may_have_been_sent(path):
            self.has_deleted_sent_file = True
        self._ledger.record(path, version)
        self._context.follow_named_link(path, found)
