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

The first section orders the steps, and makes the folders. "arriving files" and "deletions" do the rest.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace

from mapreduce.system.changes.locks import descriptors_of, keeping_locks
from mapreduce.system.next_command import Options, advised_by, advising
from mapreduce.system.sharing.copying import Content, append_to, first_line_of, overwrite
from mapreduce.system.sharing.paths import how_to_share, is_below, is_bytecode, with_parents
from mapreduce.system.sharing.watcher import folded
from p2p.client.user_files import writing
from p2p.client.user_files.named_paths import AnchoredPath, NamedPaths
from p2p.client.user_files.writing import Occupant, StagedFile, look_at
from p2p.extensions.shares.client.arrivals import Arrival, Destination, location_for, reason_of
from p2p.extensions.shares.client.harvest_context import HarvestContext, PathBlocked
from p2p.extensions.shares.client.ledger import Verdict, Version
from p2p.extensions.shares.client.memo_files import is_memo_entry
from p2p.extensions.shares.client.moves import ArrivedMoves
from p2p.messages import shares as q
from p2p.messages.shares import ABSENT, EMPTY, FOLDER, Tail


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


# -- arriving files -------------------------------------------------------------------------------------
#
# Gives a peer's staged files and links their names. It is a step of `storing`.


class ArrivingFiles:
    """The files and links of one peer's channel."""

    def __init__(self, context: HarvestContext, destination: Destination) -> None:
        self._context = context
        self._destination = destination
        self._ledger = destination.ledger
        self._shown = destination.shared.shown
        shared = destination.shared
        self._chosen_paths = {*shared.paths, *shared.bases, *shared.ancestors, shared.project_name}
        self._conflict_copies: dict[str, AnchoredPath] = {}
        self._appends = Appends(destination)

    def store(self, arrival: Arrival) -> None:
        """Put a file or link at its path, or else beside it as a conflict."""
        staged = arrival.staged
        assert staged is not None, "it is a file or a link"
        try:
            self._publish(arrival, staged)
            self._context.adopt(arrival)
        except (OSError, PathBlocked, CannotAppend) as error:
            reason = reason_of(error, arrival.path, self._context.named)
            try:
                kept = self._keep_conflicting(arrival, staged)
                what = "lines are" if arrival.tail and arrival.tail.offset else "version is"
                reason += f"; that peer's {what} kept as {self._context.named.shown(kept)}"
            except OSError:
                self._context.may_delete = False
            self._context.fail_to("store", arrival.path, reason, advised_by(error))
        finally:
            staged.discard()

    def _publish(self, arrival: Arrival, staged: StagedFile) -> None:
        path = arrival.path
        location, version, found = self._context.compare(arrival)
        if is_bytecode(path) and arrival.header is not None and path.endswith(".pyc"):
            if found.state != arrival.state:  # any interpreter may replace it at any time
                self._put(arrival, staged, location, found)
            return
        if self._ledger.is_edited_without_lock(path, version):
            self._context.fail(
                f"a retry has edited {self._shown(path)} again under a lock that its lost attempt had "
                "released, so it has raced with other calls: let the script write that file"
            )
        if arrival.tail is not None:
            # What a worker writes at its exit has no author.
            if version.authors and all(map(self._ledger.attempts.is_repeated, version.authors)):
                return
            is_left_out = found.status is not None and self._destination.is_left_out(path)
            if version.base != ABSENT or (found.status is not None and not is_left_out):
                self._append(arrival, location, version, found)
                return
        self._replace(arrival, staged, location, version, found)

    def _replace(
        self, arrival: Arrival, staged: StagedFile, location: AnchoredPath, version: Version, found: Occupant
    ) -> None:
        """Follow the ledger's verdict on a whole file or a link."""
        path = arrival.path
        verdict = self._context.judge(path, version, found)
        if found.status is not None and self._destination.is_left_out(path):
            is_written_again = verdict is Verdict.SAME and not version.uses_base
            if not is_written_again:
                raise self._never_sent(path)
        # The peer may have written through another name, which would not bring a deleted one back.
        revives_link = found.status is None and arrival.origin.is_edit and path in self._context.linked
        if verdict is Verdict.CONFLICT or (verdict is Verdict.REPLACE and revives_link):
            raise FileExistsError
        if verdict is Verdict.OUTDATED:
            is_linked = bool(arrival.moved_from)
            self._destination.trash.keep(
                staged.location,
                arrival.state,
                is_from_peer=True,
                copies=is_linked,
                meant_for=os.fspath(location),
            )
            return
        if version.authors:  # a detached script has none, and its links may be older than the user's edits
            self._check_other_name(arrival, verdict)
        if verdict is Verdict.SAME:
            if version.authors and self._is_moved_onto_own_link(arrival, found):  # a killed `attach` has none
                raise FileExistsError
            self._context.confirm(path, version)
            if arrival.header is not None:
                self._ledger.note_mode(path, version, arrival.mode)
            if not self._changes_hard_links(arrival, found):
                _copy_attributes(arrival, location)
                return
        elif verdict is Verdict.SUPERSEDE:
            self._check_superseding(path, version)
        else:
            self._check_repetition(path, version, found)
        if found.status is None:
            self._context.check_folder(os.path.dirname(path), version)
        self._put(arrival, staged, location, found)
        if verdict is not Verdict.SAME:
            self._ledger.record(path, version)
        if found.state == ABSENT:
            self._destination.trash.note_made(location, arrival.state)
            self._note_new_file(path, version)

    def _append(self, arrival: Arrival, location: AnchoredPath, version: Version, found: Occupant) -> None:
        change = self._appends.merge(arrival, location, version, found)
        if change is not None:
            self._check_repetition(arrival.path, change, found)
            self._ledger.record(arrival.path, change)

    def _check_repetition(self, path: str, version: Version, found: Occupant) -> None:
        if self._ledger.is_edited_again(path, version, found.state):
            self._context.fail(
                f"a retry has edited {self._shown(path)} after its lost attempt may have, so the edit "
                "may be there twice: write the result to another file"
            )

    def _put(self, arrival: Arrival, staged: StagedFile, location: AnchoredPath, found: Occupant) -> None:
        path = arrival.path
        if arrival.header is None and path in self._chosen_paths:
            self._refuse_link_out(staged, location)
        other_name = self._other_name(arrival)
        if arrival.origin.is_edit and _must_stay_same_file(location, found):
            self._overwrite(arrival, staged, location, found)
            if other_name is None or os.path.samefile(other_name, location):
                return
            found = look_at(
                location, self._context.named
            )  # one of its names was moved, and has come as a new file
        if other_name is not None:
            staged.become_hard_link(other_name)
        elif found.status is not None and arrival.origin.is_edit and arrival.mode == arrival.origin.base_mode:
            staged.set_mode(found.status.mode)  # this machine may have changed it meanwhile
        with self._context.displacing(path, location, found):
            staged.replace(location, found)
        self._context.moves.note_stored(arrival, location)
        if changes := self._ledger.mode_changes.get(arrival.moved_from):  # a lost call may have made them
            self._ledger.mode_changes[path] = changes.copy()
        self._context.follow_named_link(path, found)

    def _overwrite(
        self, arrival: Arrival, staged: StagedFile, location: AnchoredPath, found: Occupant
    ) -> None:
        """Change a file under all its names, and for its readers."""
        assert found.status is not None, "it is a file"
        if found.state != arrival.state:
            with self._context.displacing(arrival.path, location, found, lives_on=True):
                keeping_locks(overwrite, os.fspath(location), os.fspath(staged.location))
            if found.has_other_names:
                self._context.overwritten[found.status.device, found.status.inode] = (
                    found.state,
                    arrival.state,
                )
        _copy_attributes(arrival, location)

    def _refuse_link_out(self, staged: StagedFile, location: AnchoredPath) -> None:
        """A named link would share its target, and only the user may choose that."""
        target = os.path.join(os.path.dirname(location), os.readlink(staged.location))
        if self._context.named.leads_out(target):
            raise PathBlocked("it is a link that leads out of the shared paths")

    def _other_name(self, arrival: Arrival) -> AnchoredPath | None:
        """Return where this machine has the file of which the arrival is a hard link."""
        name = "" if arrival.header is None else os.fsdecode(arrival.header.other_name)
        if not self._context.named.covers(name):
            return None
        location = self._context.named.anchored(name)
        return location if look_at(location, self._context.named).state == arrival.state else None

    def _check_other_name(self, arrival: Arrival, verdict: Verdict) -> None:
        """On one machine, a hard link shows a change of its file, whichever of the two came first."""
        name = "" if arrival.header is None else os.fsdecode(arrival.header.other_name)
        named = self._context.named
        if not name or not named.covers(name):
            return
        location = named.anchored(name)
        found = look_at(location, named)
        if found.status is not None and found.status.kind == "link":  # the peer has a copy of its target
            return
        if found.state == arrival.state:
            brings_mode = name in self._context.linked
            is_changed = not brings_mode and writing.has_other_mode(location, found, arrival.mode)
        elif verdict is Verdict.SAME:  # the file may have been moved to the link's name
            is_changed = True
        else:
            is_changed = not self._has_only_lost_name(name, found, arrival)
        if is_changed:
            self._context.fail(
                f"{self._shown(arrival.path)} is a hard link of {self._shown(name)}, which the script or "
                "another machine has changed meanwhile: link the file after that change, or copy it"
            )

    def _has_only_lost_name(self, path: str, found: Occupant, link: Arrival) -> bool:
        """Return whether a link's file was replaced, moved or deleted. A moved one would miss a new mode."""
        if change := self._ledger.first_change(path, link.state, found.state):
            return not change.is_edit and change.base_mode in (0, link.mode)
        inode = 0 if found.status is None else found.status.inode
        return self._destination.sent_files.is_replaced(path, link.state, link.mode, inode)

    def _is_moved_onto_own_link(self, arrival: Arrival, found: Occupant) -> bool:
        """On one machine, that move would have done nothing, or the link would have failed."""
        if not arrival.moved_from or not found.has_other_names:
            return False
        named = self._context.named
        return look_at(named.anchored_name(arrival.moved_from), named).status == found.status

    def _changes_hard_links(self, arrival: Arrival, found: Occupant) -> bool:
        """Return whether an arrival with this machine's content joins or leaves the names of a file."""
        if found.status is None:
            return False
        other_name = self._other_name(arrival)
        if other_name is None:
            return found.has_other_names and arrival.origin.base != ABSENT and not arrival.origin.is_edit
        return os.lstat(other_name).st_ino != found.status.inode

    def _check_superseding(self, path: str, version: Version) -> None:
        if self._ledger.is_sure_retry(path, version):
            return
        path = self._shown(path)
        if version.uses_base:
            self._context.fail(
                f"a retry has edited {path}, and it is unknown whether the other edit was its own"
            )
        else:
            risk = "if several calls write that file, the other version is in the trash"
            self._destination.warn("retry", f"a retry wrote {path} differently; {risk}")

    def _note_new_file(self, path: str, version: Version) -> None:
        earlier = self._ledger.file_of_earlier_attempt(version)
        if earlier is not None:
            self._destination.retries[version.authors] = version
            risk = "if its file names are random or hold the time, some data may now be there twice"
            text = f"work ran again after files such as {self._shown(earlier)} were copied back; {risk}"
            self._destination.warn("duplicate", text)
        self._ledger.note_new_file(path, version)

    def _keep_conflicting(self, arrival: Arrival, staged: StagedFile) -> AnchoredPath:
        """A version replaces the copy that it is based on, and a tail extends it, so a log leaves one."""
        location = self._conflict_copies.get(arrival.path)
        if location is not None:
            with suppress(OSError):
                found = look_at(location, self._context.named)
                if arrival.tail is not None and arrival.tail.offset:
                    keeping_locks(
                        append_to, os.fspath(location), os.fspath(staged.location), Content(0, EMPTY)
                    )
                    return location
                if found.state == arrival.origin.base:
                    staged.replace(location, found)
                    return location
        beside = (
            self._context.named.anchored_name(arrival.path) if not arrival.origin.is_edit else staged.target
        )
        location = beside.in_existing_folder().sibling(writing.sibling_name(beside.name, "conflict"))
        staged.replace(location, Occupant(ABSENT, None))
        self._conflict_copies[arrival.path] = location
        return location

    def _never_sent(self, path: str) -> PathBlocked:
        """Advise a hidden folder as a whole, since its other files would be missed next."""
        tops = [top for top in with_parents(path) if os.path.basename(top).startswith(".")]
        top = next(filter(self._context.named.shared.leaves_out, reversed(tops)), path)
        options = Options(share=(self._shown(top),))
        reason = f"it exists on this machine, but was not sent: {how_to_share(options.share)}"
        return advising(PathBlocked(reason), options)


def _must_stay_same_file(location: AnchoredPath, found: Occupant) -> bool:
    """Return whether a hard link, or the script's descriptor or memory map, would keep the old content."""
    is_file = found.status is not None and found.status.kind == "file"
    return found.has_other_names or (is_file and bool(descriptors_of(os.fspath(location))))


def _copy_attributes(arrival: Arrival, location: AnchoredPath) -> None:
    """Follow a `touch` or `chmod`."""
    if arrival.header is not None:
        is_mode_new = arrival.mode != arrival.origin.base_mode  # else this machine may have changed it
        writing.set_attributes(location, arrival.mode if is_mode_new else None, arrival.header.mtime_ns)


# -- appends --------------------------------------------------------------------------------------------
#
# Adds the lines that calls have appended on their peers to this machine's file.
#
# Theory
# ------
# A peer sends the *tail* that its copy has gained (`p2p.extensions.shares.peer.appends`). The file here may
# have gained other lines meanwhile, from the script or from other peers. The tail goes to its end, by one
# `O_APPEND` write.
#
# ===============================================================  =========================================
# when                                                             the tail
# ===============================================================  =========================================
# its authors are lost, and run again already                      is dropped
# the file begins with the tail's base, or with that base's anchor is appended
# the same, but it may have a header, and the file has lines       see *Headers*
# anything else                                                    is a conflict
# ===============================================================  =========================================
#
# After a merge the peer's copy has a state that this machine never had. Its *anchor* is the file as the merge
# has left it, which holds all lines of that copy.
#
# *The file is one that a local run could leave.* Appends that do not depend on the file commute, except for
# their order. Tails keep the order in which each peer has written them, and a result follows its tail. So the
# lines of a call stay in order, and follow those of every result that had arrived at its submit. Since the
# file begins with the base, nothing was removed or rewritten under the tail.
#
# *Each line comes once.* A channel delivers a tail once, and the next one begins where it has ended. A lost
# call's tail is cut off before its retry, if it is still the file's end
# (`p2p.extensions.shares.client.rollback`). Otherwise the action fails. A tail that arrives after the retry
# has begun never counts.
#
# *Headers.* A call may write one if it finds no file, or an empty one. Each peer would then write it. So such
# a tail is a conflict if Python has asked for the file's status, and the file is no longer empty. Since there
# are other ways to find out, it also is if it begins with the file's first line. Under a lock only the first
# holder finds the file empty.
#
# *Not noticed* is a call that uses the file's size from `stat` without a lock, other than for such a header.
#
# An append destroys nothing, so only the user's original goes to the trash. If the process dies during the
# write, the file may end in a part of the tail, as after a local run.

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
