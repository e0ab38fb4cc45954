"""Applies the record of a detached script (see `changes`) to this machine's files.

Theory
------
`p2p.extensions.shares.client.storing` applies the record in one batch, as it does the changes of a pool. Days
may have passed since the start, so each change is first compared with what is at its path:

==================================  ======================================================================
this machine has                    then
==================================  ======================================================================
the base                            the change is applied, and what it displaces goes to the trash
the new state                       nothing is left to do
nothing, and the script's file      that file is stored
anything else                       the user's version stays; the script's is stored as `NAME.conflict-…`
==================================  ======================================================================

The last row also holds if the user has changed a companion of the file
(`p2p.extensions.each_and_launch.client.departure`).

*It can be repeated.* After an interruption, each path has its base or its new state, or nothing while it
changes between file and folder. A conflict's copy is named after its content. So a second pass does just the
rest. A pass that ends notes the *settled* paths, which no later one touches: the user may edit or delete what
has been copied back.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice

from mapreduce.errors import ShareFailed
from mapreduce.records.outputs.part_writing import writing
from mapreduce.system.optional_files import names_in
from mapreduce.system.output_syncs import sync_output
from mapreduce.system.sharing.paths import SharedPaths, is_below, relative_to, with_parents
from mapreduce.system.sharing.share_errors import Failures
from mapreduce.system.whole_files import discard
from p2p.client.trash.pool_trash import Trash
from p2p.client.trash.takeover import take_over
from p2p.client.user_files.named_paths import AnchoredPath, NamedPaths
from p2p.client.user_files.writing import Occupant, StagedFile, is_leftover, look_at, sibling_name
from p2p.extensions.each_and_launch.client.changes import Change
from p2p.extensions.each_and_launch.client.departure import SinceDeparture
from p2p.extensions.each_and_launch.client.run_notes import RunNote
from p2p.extensions.shares.client.arrivals import Arrival, Destination, reason_of
from p2p.extensions.shares.client.harvest_context import HarvestContext
from p2p.extensions.shares.client.harvests import Harvests
from p2p.extensions.shares.client.ledger import Ledger, Verdict
from p2p.messages import shares as q
from p2p.messages.shares import ABSENT, FOLDER

_PEER = "the ring"


@dataclass(frozen=True, slots=True, kw_only=True)
class PassResult:
    """The result of one pass over a detached script's changes.

    Attributes:
        settled: The pass has dealt with these names.
        pending: A later pass must try these names again.
        unshared: The script has changed these paths, but the user has not named them. They are relative to
            the project.
        edited_inputs: Only the user has changed these paths since the start. They are relative too.
        error: It reports the conflicts, and why names are pending.
    """

    settled: list[str]
    pending: list[str]
    unshared: list[str]
    edited_inputs: list[str]
    error: ShareFailed | None


def local_obstacle(run_note: RunNote, changes: Sequence[Change]) -> tuple[str, str] | None:
    """Return why changes must wait, and a folder that the user can name to overrule that, or "".

    At the mount point of a missing disk, deletions would count as done, and files would fill that folder.
    """
    shared = run_note.shared
    named = NamedPaths(shared)
    names = {_name_of(change.path, shared) for change in changes}
    waiting = list(filter(named.covers, names.difference(run_note.settled)))
    since = SinceDeparture(run_note.departure, shared.project, changes)
    if point := since.missing_disk({os.fspath(named.anchored(name)) for name in waiting}):
        on_disk = (place for place in sorted(named.real_places) if is_below(place, point))
        return f"the disk that was at {point} is not mounted", next(on_disk, point)
    for place in shared.places:
        is_left_to_script = place in names  # it has made or removed the folder itself
        is_gone = not is_left_to_script and not os.path.lexists(shared.location(place))
        if is_gone and any(is_below(name, place) for name in waiting):
            return f"{shared.location(place)} is gone", ""
    if waiting and since.is_other_project():
        return f"{shared.project} is another folder than at the start", os.curdir
    return None


def copy_back(
    run_note: RunNote, changes: Sequence[Change], pieces: Iterator[bytes], tell: Callable[[str], None]
) -> PassResult:
    """Apply the changes that are shared and not settled. `pieces` are the record's rows of content."""
    since = SinceDeparture(run_note.departure, run_note.shared.project, changes)
    copying = _CopyBack(run_note.shared, since.held_by_companions(), tell)
    names = [copying.name_of(change.path) for change in changes]
    settled = {"", *run_note.settled}
    wanted = {name: change for name, change in zip(names, changes, strict=True) if name not in settled}
    try:
        copying.remove_leftovers(wanted)
        removed = copying.remove_for_room(wanted)
        for name, change in zip(names, changes, strict=True) if wanted else ():
            content = islice(pieces, change.pieces)
            if wanted.get(name) is change and name not in removed:
                copying.take(name, change, content)
            for _ in content:  # the next file's pieces follow these
                pass
        error = copying.commit()
    finally:
        copying.close()
    pending = copying.pending(wanted, has_failed=error is not None)
    settled_now = [name for name in wanted if name not in pending]
    copying.sync(settled_now)  # a power cut must not leave empty files that count as settled
    unshared = [os.fsdecode(change.path) for name, change in zip(names, changes, strict=True) if not name]
    folders = {os.path.dirname(os.fsdecode(change.path)) for change in changes}
    return PassResult(
        settled=settled_now,
        pending=sorted(pending),
        unshared=[path for path in unshared if path not in folders],
        edited_inputs=since.edited_inputs() if wanted else [],
        error=error,
    )


def _name_of(path: bytes, shared: SharedPaths) -> str:
    name = relative_to(os.path.normpath(os.path.join(shared.project, os.fsdecode(path))), shared.root)
    return shared.without_alias(name) if path and name else ""


class _CopyBack:
    def __init__(self, shared: SharedPaths, held: Mapping[str, str], tell: Callable[[str], None]) -> None:
        self._shared = shared
        self._held = held  # see `SinceDeparture.held_by_companions`
        self._tell = tell
        self._warned: set[str] = set()
        self._named = named = NamedPaths(shared)
        self._failures = Failures()
        take_over(shared.project, self._warn)
        self._trash = Trash(
            shared.project, self._warn, tell, lambda real: named.shared_name(real) is not None
        )
        destination = Destination(shared, Ledger(), self._failures, self._trash, self._warn)
        self._disks = destination.disks
        self._context = HarvestContext(0, _PEER, destination)
        self._harvests = Harvests(0, _PEER, destination)
        self._conflicts: set[str] = set()  # those of which the user has both versions
        self._copies: list[AnchoredPath] = []  # the script's versions of those
        self._taken_folders: set[str] = set()  # the user has something else at these names

    def name_of(self, path: bytes) -> str:
        """Return the name of a path of the record; "" unless changes may be copied back there."""
        name = _name_of(path, self._shared)
        return name if self._named.covers(name) else ""

    def remove_leftovers(self, names: Iterable[str]) -> None:
        """Remove the temporary files of a pass that has crashed."""
        folders: set[str] = set()
        for name in names:
            location = self._named.anchored(name).in_existing_folder()
            depths = range(len(location.folders) + 1)
            folders.update(os.path.join(location.anchor, *location.folders[:depth]) for depth in depths)
        for folder in folders:
            with suppress(OSError):
                discard(*(os.path.join(folder, name) for name in os.listdir(folder) if is_leftover(name)))

    def remove_for_room(self, wanted: Mapping[str, Change]) -> set[str]:
        """Apply the deletions of files first on a disk that has room only then, and return their names.

        Otherwise they come last, when their successors are safe. The trash gives way as the files arrive.
        """
        sources = {change.moved_from for change in wanted.values()}
        if not any(change.kind == "removed" and change.path not in sources for change in wanted.values()):
            return set()
        free_bytes: dict[int, int] = {}  # by device, once all files have arrived
        sizes: dict[int, dict[str, int]] = {}  # of the files to delete, likewise
        for name, change in wanted.items():
            with suppress(OSError):
                location = self._named.anchored(name)
                folder = os.path.dirname(location.in_existing_folder())
                device = os.stat(folder).st_dev
                if device not in free_bytes:
                    free_bytes[device] = shutil.disk_usage(folder).free
                free_bytes[device] -= 0 if change.moved_from else change.size_bytes
                if change.kind == "removed" and change.base != FOLDER and change.path not in sources:
                    size_bytes = os.lstat(location).st_size
                    sizes.setdefault(device, {})[name] = size_bytes
        tight = [one for device, one in sizes.items() if 0 < -free_bytes[device] <= sum(one.values())]
        names = {name for one in tight for name in one}
        for name in sorted(names):
            self.take(name, wanted[name], iter(()))
        self._harvests.commit()
        return names

    def take(self, name: str, change: Change, content: Iterator[bytes]) -> None:
        """Stage a change, or keep it beside the user's version."""
        try:
            origin = q.Origin(change.base, is_edit=change.is_edit, base_mode=change.base_mode)
            arrival = Arrival(name, self._state_of(change), origin)
            location, version, found = self._context.compare(arrival)
            is_conflict = self._context.judge(name, version, found) is Verdict.CONFLICT
            if is_conflict or not self._taken_folders.isdisjoint(with_parents(name)):
                self._keep_both(name, change, location, content)
                return
            companion = self._held.get(os.fsdecode(change.path), "")
            if companion and found.state != arrival.state and change.kind != "folder":
                self._keep_both(name, change, location, content, companion)
                return
            has_changed_kind = ABSENT not in (change.base, change.state) and (
                (change.base == FOLDER) != (change.state == FOLDER)
            )
            if change.kind == "removed" or (has_changed_kind and found.state != arrival.state):
                self._remove(name, change, origin)
            if change.kind != "removed":
                self._create(name, change, q.Origin() if has_changed_kind else origin, content)
        except OSError as error:
            self._harvests.fail_to_store(name, reason_of(error, name, self._named))

    def commit(self) -> ShareFailed | None:
        """Apply what is staged, and return all failures as one."""
        self._harvests.commit()
        try:
            self._failures.end_block(None)
        except ShareFailed as error:
            return error
        return None

    def pending(self, wanted: Mapping[str, Change], *, has_failed: bool) -> set[str]:
        """Return the names for which this machine has neither the change nor both versions."""
        pending = set()
        unfinished: set[str] = set()  # those, and their folders
        for name, change in sorted(wanted.items(), reverse=True):  # a folder after its content
            with suppress(OSError):
                location = self._named.anchored(name)
                self._disks.check(location)
                if not has_failed or name in self._conflicts:
                    continue
                state = look_at(location, self._named).state
                is_left_for_user = change.kind == "removed" and state == FOLDER and name not in unfinished
                if state == self._state_of(change) or (is_left_for_user and names_in(os.fspath(location))):
                    continue
            pending.add(name)
            unfinished.update(with_parents(name))
        return pending

    def sync(self, names: Iterable[str]) -> None:
        """Return when the changes of these names are on the disk, or raise `EnvironmentFailed`."""
        with writing(self._shared.project):
            sync_output([*map(self._named.anchored, names), *self._copies])

    def close(self) -> None:
        """Drop what is staged and not applied."""
        self._harvests.discard()
        self._trash.close()

    def _remove(self, name: str, change: Change, origin: q.Origin) -> None:
        new_name = self.name_of(change.moved_to)
        if new_name or change.is_emptied:
            self._harvests.take(q.FolderEnded(os.fsencode(name), os.fsencode(new_name)))
        self._harvests.take(q.PathDeleted(os.fsencode(name), origin))

    def _create(self, name: str, change: Change, origin: q.Origin, content: Iterator[bytes]) -> None:
        path = os.fsencode(name)
        if change.kind == "folder":
            self._harvests.take(q.FolderMade(path, origin, change.mode))
            return
        if change.link is not None:
            self._harvests.take(q.LinkMade(path, origin, self._named.link_of(self._text_of(change.link))))
            return
        other_name = os.fsencode(self.name_of(change.other_name))
        header = q.FileBegan(path, origin, change.size_bytes, change.mode, change.mtime_ns, other_name)
        source = self.name_of(change.moved_from)
        if source and look_at(self._named.anchored_name(source), self._named).state == change.state:
            self._harvests.take(q.FileMoved(header, os.fsencode(source), change.state))
            return
        self._harvests.take(header)
        for piece in content:
            self._harvests.take(q.FileData(piece))
        self._harvests.take(q.FileEnded(change.state))

    def _keep_both(
        self, name: str, change: Change, location: AnchoredPath, content: Iterator[bytes], companion: str = ""
    ) -> None:
        shown = self._shared.shown(name)
        problem = f"{shown} has changed on this machine since the start, so it stays"
        if companion:
            problem = f"{companion} has changed on this machine since the start, so {shown} stays as it is"
        elif change.base == ABSENT:
            problem = f"this machine has a {shown} that the script did not get, so it stays"
        if change.kind == "removed":
            self._failures.add(f"{problem}; the script has deleted or moved it")
        elif change.kind == "folder":
            if self._taken_folders.isdisjoint(with_parents(name)):
                self._failures.add(f"{problem}; the script has a folder there")
            self._taken_folders.add(name)
        else:
            self._copies.append(self._store_beside(location, change, content))
            copy = self._named.shown(self._copies[-1])
            self._failures.add(f"{problem}; the script's version is {copy}")
        self._conflicts.add(name)

    def _store_beside(self, location: AnchoredPath, change: Change, content: Iterator[bytes]) -> AnchoredPath:
        state = self._state_of(change)
        sibling = location.in_existing_folder().sibling(sibling_name(location.name, "conflict", state))
        found = look_at(sibling, self._named)
        if found.state == state:
            return sibling
        if found.state != ABSENT:
            sibling = sibling.sibling(sibling_name(location.name, "conflict"))
        staged = StagedFile(sibling)
        try:
            if change.link is not None:
                staged.make_link(self._text_of(change.link))
            else:
                self._trash.make_room(change.size_bytes, sibling)
                staged.open()
                for piece in content:
                    staged.write(piece)
                staged.finish(state, change.mode, change.mtime_ns, syncs=False)
            staged.replace(sibling, Occupant(ABSENT, None))
        finally:
            staged.discard()
        return sibling

    def _state_of(self, change: Change) -> str:
        """A link's state depends on where the shared paths are."""
        return change.state if change.link is None else self._named.link_of(self._text_of(change.link)).digest

    def _text_of(self, link: q.Link) -> str:
        target = os.fsdecode(link.target)
        return os.path.normpath(os.path.join(self._shared.project, target)) if link.is_rooted else target

    def _warn(self, kind: str, text: str) -> None:
        if kind not in self._warned:
            self._warned.add(kind)
            self._tell(f"warning: {text}")
