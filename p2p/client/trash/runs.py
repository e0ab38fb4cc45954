"""The run of this process in a project: which of the versions that it displaces are originals.

The first version of a path is its original, unless a peer has made it. A move takes nothing into the trash,
so the file at the new path stands for the original of the old one. If that file is displaced in turn, it is
kept as that original.
"""

from __future__ import annotations

import atexit
import os
import shlex
import sys
import threading
import time
from collections.abc import Callable
from dataclasses import replace

from mapreduce.plan import LAUNCH_VARIABLE
from mapreduce.system.plain_text import counted, plain, some_of
from p2p.client.trash.journal import Bin, Item, ItemKind, Run
from p2p.client.trash.stores import home_stores
from p2p.client.user_files.disks import disks_above

MAX_MADE = 1_000_000  # further files of peers count as originals for the next pool, which is safe
MAX_COMMAND_CHARS = 200

_runs: dict[str, OpenRun] = {}


class OpenRun:
    """What all pools of a script share. They hold `lock` while they use it.

    Attributes:
        run: None until something is saved.
        deleted: These are the paths of originals that peers have deleted, and of which the user was not told
            yet.
        tell: It shows a line.
    """

    def __init__(self, project: str, *, is_restore: bool = False) -> None:
        self.project = project
        self.lock = threading.RLock()
        self.run: Run | None = None
        self.deleted: set[str] = set()
        self.tell: Callable[[str], None] = lambda _line: None
        self.has_ended = False
        self.is_restore = is_restore
        self._originals: dict[str, bool] = {}  # whether the trash holds the content of each
        self._made: dict[str, str] = {}  # the states that peers have given to free paths
        self._moved: dict[tuple[str, str], Item] = {}  # originals, by their present path and their state
        self._folders: set[str] = set()  # of originals; the journal has their disks
        self._disks: set[str] = set()

    def begin(self) -> Run:
        """Return the run, whose folder exists. The user may have removed it. Raises `OSError`."""
        if self.run is None:
            now = time.time()
            name = time.strftime("%Y-%m-%d_%H%M%S", time.localtime(now)) + f".{int(now % 1 * 1e6):06d}"
            command = shlex.join(sys.argv)[:MAX_COMMAND_CHARS]
            self.run = new_run(name, self.project, command, is_restore=self.is_restore)
        elif not os.path.exists(self.run.header):
            self.run.create()
        return self.run

    def note_made(self, path: str, state: str) -> None:
        """Note that a peer has made a path, so that a later pool does not take it for the user's."""
        if len(self._made) < MAX_MADE:
            self._made[path] = state

    def original_of(self, item: Item, *, is_from_peer: bool) -> Item | None:
        """Return the original that an item would be, if any."""
        if moved := self._moved.get((item.path, item.state)):
            return replace(moved, kind=item.kind)
        is_users = not is_from_peer and self._made.get(item.path) != item.state
        return item if is_users and item.path not in self._originals else None

    @property
    def has_originals(self) -> bool:
        """Whether `trash restore` would bring anything back."""
        return bool(self._originals)

    def has_stored(self, path: str) -> bool:
        """Return whether a path's original is a file or link in the trash."""
        return self._originals.get(path, False)

    def add(self, to: Bin, item: Item, source: str) -> None:
        """Record an item whose content comes from the path `source`. Raises `OSError`."""
        if to == to.run.originals:
            self._note_disks(to, os.path.dirname(item.path))
        to.add(item)
        if to == to.run.originals:
            self._originals[item.path] = item.is_stored
            self._moved.pop((source, item.state), None)
            if item.kind is ItemKind.MOVE:
                self._moved[item.content, item.state] = item

    def _note_disks(self, to: Bin, folder: str) -> None:
        for point in () if folder in self._folders else disks_above(folder):
            if point not in self._disks:
                to.add(Item(ItemKind.DISK, point))
                self._disks.add(point)
        self._folders.add(folder)

    def withdraw(self, item: Item, source: str) -> None:
        """Take back an original that has stayed at the path `source`."""
        if source == item.path:
            self._originals.pop(item.path, None)
        else:
            self._moved[source, item.state] = item

    def end(self) -> None:
        """Say in one line which of the user's files are gone. Pools that open later begin a new run."""
        with self.lock:
            self.has_ended = True
            if _runs.get(self.project) is self:
                del _runs[self.project]
            gone = sorted(path for path in self.deleted if not os.path.lexists(path))
            self.deleted.clear()
            if self.run is not None and self._originals:
                self.run.note_end(self._originals)
        # A launched script has lost only copies, and its trash is on a peer.
        if gone and self.run is not None and LAUNCH_VARIABLE not in os.environ:
            names = some_of([path.removeprefix(f"{self.project}/") for path in gone], 3)
            remedy = f"ringreduce trash restore {self.run.name}"
            self.tell(
                plain(f"the ring has deleted {counted(len(gone), 'file')} ({names}); to undo: {remedy}")
            )


def new_run(name: str, project: str, command: str, *, is_restore: bool = False) -> Run:
    """Create a run in the home store, or else in its substitute. Raises `OSError`."""
    home, substitute = home_stores()
    run = Run(home, name, project, command, is_restore)
    try:
        run.create()
    except OSError:
        run = replace(run, home=substitute)
        run.create()
    return run


def run_in(project: str) -> OpenRun:
    """Return this process's run in a project."""
    return _runs.setdefault(project, OpenRun(project))


def end_runs() -> None:
    """Do what the end of the process does. The next pool begins a new run."""
    for run in list(_runs.values()):
        run.end()


atexit.register(end_runs)
os.register_at_fork(after_in_child=_runs.clear)
