"""One pool's use of the trash: it keeps versions, finds them for a rollback, and holds the bounds."""

from __future__ import annotations

import fcntl
import os
import shutil
import stat
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace

from mapreduce.system.plain_text import some_of
from mapreduce.system.sharing.paths import is_below
from p2p.client.trash.journal import Bin, Item, ItemKind, Run, all_runs, remove_orphans
from p2p.client.trash.runs import OpenRun, run_in
from p2p.client.trash.stores import Stores
from p2p.client.user_files.named_paths import AnchoredPath
from p2p.messages.shares import FOLDER

FILE_BYTES = 4096  # what a file costs besides its content


class Trash:
    """The trash as one pool or session uses it. For one thread at a time. What adds to it raises `OSError`.

    Args:
        project: This is the folder in which `ringreduce trash` lists the run.
        warn: It takes a kind and a text, and shows one of each kind.
        tell: It shows a line.
        is_shared: It says of a real, absolute path whether it is in a shared folder.
        run: It replaces the run of this process.
    """

    def __init__(
        self,
        project: str,
        warn: Callable[[str, str], None],
        tell: Callable[[str], None] = lambda _line: None,
        is_shared: Callable[[str], bool] = lambda _location: False,
        run: OpenRun | None = None,
    ) -> None:
        project = os.path.realpath(project)
        self._open = run or run_in(project)
        self._open.tell = tell
        self._warn = warn
        self._stores = Stores(lambda location: is_below(location, project) or is_shared(location), warn)
        self._run_lock: ExitStack | None = None
        self._kept: dict[tuple[str, str], Item] = {}  # by the path and state that it had
        self._unchecked_bytes = 0
        self._needs_sync = False
        self._freeable_bytes: dict[int, int] = {}  # by device, when that was too little

    @property
    def run(self) -> Run | None:
        """The run to which it adds; None until something is saved."""
        return self._open.run

    def undoing(self) -> str:
        """Return the command that brings back the run's originals; "" if it has none."""
        run = self.run
        return f"ringreduce trash restore {run.name}" if run is not None and self._open.has_originals else ""

    def keep(
        self,
        location: AnchoredPath,
        state: str,
        *,
        is_from_peer: bool,
        copies: bool = False,
        meant_for: str = "",
    ) -> Item:
        """Give the file or link at a location a name in the trash.

        Args:
            is_from_peer: This pool's work has made that state.
            copies: The file will live on, so a hard link would change with it.
            meant_for: If the file is under a temporary name, this is its path.
        """
        # A restore must not remove the run from which it reads, which may be beyond the bounds.
        if self._unchecked_bytes > MAX_BYTES // 8 and not self._open.is_restore:
            self.prune()
        found = replace(item_of(location, state), path=meant_for or os.fspath(location))
        with self._open.lock:
            run = self._begin()
            original = None if meant_for else self._open.original_of(found, is_from_peer=is_from_peer)
            to = run.originals if original else run.later
            name = os.path.join(to.folder, os.urandom(8).hex())
            content = os.path.join(self._stores.put(location, run.home, name, copies=copies), name)
            item = replace(original or found, content=content)
            self._add(to, item, found.path)
        self._kept[found.path, state] = replace(found, content=content)
        return item

    def keep_folder(self, location: AnchoredPath, *, is_from_peer: bool) -> None:
        """Record the mode of a folder that is about to go, or to get another."""
        found = item_of(location, FOLDER)
        with self._open.lock:
            if self._open.original_of(found, is_from_peer=is_from_peer):
                self._add(self._begin().originals, found, found.path)

    def note_move(
        self, location: AnchoredPath, state: str, target: AnchoredPath, *, is_from_peer: bool
    ) -> None:
        """Record that a file is about to lose its name, and is at `target` too."""
        found = replace(item_of(location, state), kind=ItemKind.MOVE, content=os.fspath(target))
        with self._open.lock:
            if original := self._open.original_of(found, is_from_peer=is_from_peer):
                self._add(self._begin().originals, replace(original, content=found.content), found.path)
        self._kept[found.path, state] = found

    def withdraw(self, item: Item, location: AnchoredPath) -> None:
        """Take back what `keep` has returned, if it is a hard link to a file that has not moved."""
        with self._open.lock, suppress(OSError):
            if os.path.samestat(os.lstat(item.content), os.lstat(location)):
                os.unlink(item.content)
                run = self._begin()
                to = run.originals if self._is_original(item) else run.later
                to.add(Item(ItemKind.WITHDRAWN, item.path, item.content))
                if to == run.originals:
                    self._open.withdraw(item, os.fspath(location))

    def note_made(self, location: AnchoredPath, state: str) -> None:
        """Note that a peer has made a file, link or folder at a free location."""
        with self._open.lock:
            self._open.note_made(os.fspath(location), state)

    def note_deleted(self, item: Item) -> None:
        """Note that no other version has taken the place of what `keep` has returned."""
        with self._open.lock:
            if self._open.has_stored(item.path):
                self._open.deleted.add(item.path)

    def find(self, location: AnchoredPath, state: str) -> Item | None:
        """Return what this pool took from a location in a state. Its content may have changed or gone."""
        first = self._kept.get((os.fspath(location), state))
        item = first
        visited = set()
        while item is not None and item.kind is ItemKind.MOVE and item.content not in visited:
            visited.add(item.content)
            item = self._kept.get((item.content, state), item)
        return None if first is None or item is None else replace(first, content=item.content)

    def sync(self) -> None:
        """Make the names of the originals durable."""
        if self._needs_sync and self.run is not None:
            self._needs_sync = False
            self.run.originals.sync()

    def make_room(self, size_bytes: int, location: AnchoredPath) -> None:
        """Remove bins if a file for a location would not fit otherwise."""
        with self._open.lock, suppress(OSError):  # storing the file reports any problem
            folder = os.path.dirname(location.in_existing_folder())
            usage = shutil.disk_usage(folder)
            missing_bytes = size_bytes + FILE_BYTES - usage.free
            if missing_bytes <= 0 or not usage.total:  # some file systems do not know their size
                return
            device = os.stat(folder).st_dev
            if missing_bytes > self._freeable_bytes.get(device, missing_bytes):
                return
            loads = list(self._loads(lambda one: _bytes_on(device, one)))
            self._freeable_bytes[device] = sum(load.size_bytes for load in loads)
            self._remove(for_room(loads, self.run, time.time(), missing_bytes), "the disk is full")

    def prune(self) -> None:
        """Restore the bounds of age and size, if this pool has added anything."""
        run = self.run
        if not self._unchecked_bytes or run is None:
            return
        self._unchecked_bytes = 0

        def size_of(one: Bin) -> int:
            counts = one.run.project == run.project and one != run.originals
            return sum(map(_cost_bytes, one.items())) if counts else 0

        with self._open.lock:
            self._remove(surplus(self._loads(size_of), run, time.time()), "the trash is full")
        for store in (run.home, *self._stores.on_other_disks):
            remove_orphans(store, time.time() - MAX_AGE_S)

    def release(self) -> None:
        """Let other processes remove the run's bins."""
        self.sync()
        if self._run_lock is not None:
            self._run_lock.close()
            self._run_lock = None

    def close(self) -> None:
        """End the pool's use. A script's run lasts until its exit, and a notebook's ends here."""
        self.prune()
        self.release()
        if self._open.has_ended or not _exits_like_a_script():
            self._open.end()

    def _begin(self) -> Run:
        run = self._open.begin()
        if self._run_lock is None:
            self._run_lock = ExitStack()
            with suppress(OSError):  # some file systems have no locks
                file = self._run_lock.enter_context(open(run.header, "rb"))  # noqa: SIM115
                fcntl.flock(file, fcntl.LOCK_SH)
                self._run_lock.callback(fcntl.flock, file, fcntl.LOCK_UN)  # forks have the descriptor too
        return run

    def _add(self, to: Bin, item: Item, source: str) -> None:
        try:
            self._open.add(to, item, source)
        except OSError:
            if item.is_stored:
                os.unlink(item.content)
            raise
        self._needs_sync |= to == to.run.originals
        self._unchecked_bytes += _cost_bytes(item)
        self._freeable_bytes.clear()

    def _is_original(self, item: Item) -> bool:
        return self.run is not None and os.path.dirname(item.content).endswith(self.run.originals.folder)

    def _loads(self, size_of: Callable[[Bin], int]) -> Iterator[BinUse]:
        for run in all_runs():
            if run == self.run or not run.is_locked():
                for one in (run.originals, run.later):
                    with suppress(OSError):  # it is empty
                        yield BinUse(one, os.stat(one.journal).st_mtime, size_of(one))

    def _remove(self, loads: list[BinUse], reason: str) -> None:
        now = time.time()
        promised = [one for one in loads if one.bin.run == self.run or not one.is_expired(now)]
        if names := sorted(load.bin.run.name for load in promised if load.is_original):
            text = f"{reason}, so the old files of the run {some_of(names, 3)} can no longer be restored"
            self._warn(f"trash {names}", text)
        for load in loads:
            load.bin.remove()
        if any(load.bin.run == self.run for load in loads):
            self._kept = {key: item for key, item in self._kept.items() if _is_left(item)}


def item_of(location: AnchoredPath, state: str) -> Item:
    """Describe what is at a location. Raises `OSError`."""
    status = os.lstat(location)
    kind = {stat.S_IFDIR: ItemKind.FOLDER, stat.S_IFLNK: ItemKind.LINK}.get(
        stat.S_IFMT(status.st_mode), ItemKind.FILE
    )
    size_bytes = status.st_size if kind is ItemKind.FILE else 0
    return Item(
        kind, os.fspath(location), "", state, stat.S_IMODE(status.st_mode), status.st_mtime_ns, size_bytes
    )


def _is_left(item: Item) -> bool:
    return not item.is_stored or os.path.lexists(item.content)


def _cost_bytes(item: Item) -> int:
    return FILE_BYTES + (item.size_bytes if item.is_stored else 0)


def _bytes_on(device: int, one: Bin) -> int:
    """Return what the removal of a bin would free on a disk."""
    size_bytes = 0
    for item in one.items():
        with suppress(OSError):
            status = os.lstat(item.content)
            if item.is_stored and status.st_dev == device and status.st_nlink == 1:
                size_bytes += status.st_blocks * 512
    return size_bytes


def _exits_like_a_script() -> bool:
    """A notebook or prompt runs for days, and a child of `multiprocessing` skips the exit handlers."""
    multiprocessing = sys.modules.get("multiprocessing")
    is_child = multiprocessing is not None and multiprocessing.parent_process() is not None
    return not (is_child or hasattr(sys, "ps1"))


# -- bounds ---------------------------------------------------------------------------------------------
#
# Chooses the bins that the trash must give up.
#
# Bins have an order of worth: originals before later versions, and then the newest first.
#
# =======================================  ==================================================================
# when                                     what goes
# =======================================  ==================================================================
# a pool has added to the trash            bins older than `MAX_AGE_S`; and those of its project that do not
#                                          fit into `MAX_BYTES`, which the worthiest fill first
# an arriving file does not fit its disk   the least worthy bins on that disk, if that makes it fit
# =======================================  ==================================================================
#
# The originals of the current run are exempt from the first row, and do not count there. A run that another
# process is using is exempt from both, since a rollback may need its files.

MAX_AGE_S = 7 * 24 * 3600
MAX_BYTES = 5 << 30


@dataclass(frozen=True, slots=True)
class BinUse:
    """A bin, the time of its last item, and the bytes that its removal would free."""

    bin: Bin
    changed_at: float
    size_bytes: int

    @property
    def is_original(self) -> bool:
        """Whether the bin holds a run's originals."""
        return self.bin == self.bin.run.originals

    def is_expired(self, now: float) -> bool:
        """Return whether it is older than the trash promises to keep anything."""
        return now - self.changed_at > MAX_AGE_S


def surplus(loads: Iterable[BinUse], current: Run, now: float) -> list[BinUse]:
    """Return the bins beyond the bounds of age and size."""
    removed = []
    free_bytes = MAX_BYTES
    for load in _by_worth(loads, current, now):
        if load.bin == current.originals:
            continue
        if load.is_expired(now):
            removed.append(load)
        elif load.bin.run.project != current.project:
            continue
        elif load.size_bytes > free_bytes:
            removed.append(load)
        else:
            free_bytes -= load.size_bytes
    return removed


def for_room(loads: Iterable[BinUse], current: Run | None, now: float, missing_bytes: int) -> list[BinUse]:
    """Return the bins that must go to free so many bytes; none if all of them would not suffice."""
    loads = _by_worth(loads, current, now)
    surplus_bytes = sum(load.size_bytes for load in loads) - missing_bytes
    if surplus_bytes < 0:
        return []
    removed = []
    for load in loads:
        if load.size_bytes > surplus_bytes:
            removed.append(load)
        else:
            surplus_bytes -= load.size_bytes
    return removed


def _by_worth(loads: Iterable[BinUse], current: Run | None, now: float) -> list[BinUse]:
    def worth(load: BinUse) -> tuple[bool, bool, bool, float]:
        is_current = load.bin.run == current
        return is_current or not load.is_expired(now), load.is_original, is_current, load.changed_at

    return sorted(loads, key=worth, reverse=True)
