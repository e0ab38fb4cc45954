"""The folder in which a detached script runs. It stands for the `/` of the user's machine.

A *life* is one attempt to run the script on a peer. Each life has its own folder.

It is laid out as a pool's working folder is, so that `p2p.extensions.shares.peer.places` and
`mapreduce.system.sharing.same_path` serve it too. If the host allows no mount, the script runs at the
folder's own path. Then absolute text reaches only the places that have got a link.

Makes files and folders, and starts a process.
"""

from __future__ import annotations

import json
import os
import shlex
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import replace

from mapreduce.errors import EnvironmentFailed
from mapreduce.system.optional_files import bytes_in, names_in
from mapreduce.system.plain_text import plain, some_of
from mapreduce.system.sharing.host_note import HostNote
from mapreduce.system.sharing.outside import is_temporary_folder
from mapreduce.system.sharing.paths import SharedPaths, is_below, shared_paths
from mapreduce.system.sharing.worker_files import NOTES
from mapreduce.tasks.noticing.this_machine import host_name
from p2p.extensions.each_and_launch.client.detached.entering import Entrance
from p2p.extensions.each_and_launch.client.detached.findings import NAMES_SHOWN
from p2p.extensions.each_and_launch.client.detached.plan import Item, Plan, content_name
from p2p.extensions.shares.peer.places import Places
from p2p.messages.shares import OpenFolder


class LifeFolder:
    """The folder in which one life of a detached script runs. Call `fill` first, and `close` in any case.

    Args:
        top: It is an empty folder in `work`, which is the task's directory.

    Attributes:
        path: The task sees the folder at this path.
        notes: Notes go into this folder, which is beside `path` because the script may list that.
        obstacle: It says why the folder is not mounted, and is "" if it is.
    """

    def __init__(self, plan: Plan, top: str, work: str) -> None:
        share = os.urandom(8).hex()
        # By this name, other pools on the host recognise its links.
        self.path = os.path.join(os.path.realpath(top), f"share-{share}", "files")
        self.notes = os.path.normpath(os.path.join(self.path, NOTES))
        self.obstacle = ""
        self.seen = plan.seen
        self._plan = plan
        self._work = work
        self._host = HostNote()
        self._exempt: set[str] = set()
        self._ancestors = plan.seen.ancestors
        # Without landmarks, no place counts as the user's own: a life must not change the originals.
        self._places = Places(self.path, plan.seen, OpenFolder(share, ()))

    @property
    def project(self) -> str:
        """The script's directory, as the task sees it."""
        return self.location(self.seen.project_name)

    @property
    def remedy(self) -> str:
        """A command for the host that would let absolute text work; "" if none is known."""
        return self._host.remedy

    @property
    def unreached(self) -> tuple[str, ...]:
        """The places to which the user's absolute paths do not lead."""
        if not self.obstacle:
            return ()
        return tuple(place for place in self._plan.seen.places if not self._is_linked(place))

    def location(self, name: str) -> str:
        """Return where the task finds a name."""
        return os.path.join(self.path, name)

    def for_script(self, path: str) -> str:
        """Return where the script finds one of the user's absolute paths."""
        return self.location(path.lstrip(os.sep)) if self.obstacle else path

    def entrance(self) -> Entrance:
        """Return the way into the folder, without a command."""
        return Entrance(self.path, self.seen, self._work, mounts=not self.obstacle)

    def fill(self, side_file: str) -> None:
        """Lay out the files of the start, and find out how the script can see them. Raises `OSError`."""
        os.makedirs(self.path)
        os.mkdir(self.notes)
        self._host = self._places.prepare()
        self.seen = replace(self.seen, aliases=self.seen.aliases + self._host.aliases)
        items = self._plan.items
        for item in items:
            if item.kind == "folder":
                os.makedirs(self.location(item.name), exist_ok=True)
            elif item.kind == "file" and item.target:
                self._link_or_copy(item)
            elif item.kind == "file":
                shutil.copyfile(os.path.join(side_file, content_name(item.name)), self.location(item.name))
        self.obstacle = self._try_mount() if self.seen.same_path else "--no-same-path was given"
        for item in items:
            if item.kind == "link":
                is_shared = os.path.isabs(item.target) and self.seen.name_of(item.target) is not None
                text = self.for_script(item.target) if is_shared else item.target
                os.symlink(text, self.location(item.name))
        for item in reversed(items):
            if item.kind != "link" and self.seen.holds(item.name):
                # The user may have read it as a member of its group.
                os.chmod(self.location(item.name), item.mode | (0o400 if item.kind == "file" else 0o500))
                os.utime(self.location(item.name), ns=(item.mtime_ns, item.mtime_ns))

    def shared_by_pools(self) -> SharedPaths | list[str]:
        """Return the `share` of the script's pools."""
        shared = self._plan.shared
        if self.obstacle:
            return [self._reached(path) if os.path.isabs(path) else path for path in shared.given]
        if shared.is_wide:
            return replace(shared, aliases=self.seen.aliases)
        return shared_paths(()) if shared.is_empty else shared

    def note_mounts(self) -> None:
        """Learn which names the script's own mount has added."""
        for name in names_in(self.notes):
            if name.startswith("spared-"):
                self._exempt.update(os.fsdecode(bytes_in(os.path.join(self.notes, name))).split("\0"))

    def is_no_result(self, name: str) -> bool:
        """Whether a name is a mount point, or a cache or temporary file outside the places."""
        return name in self._exempt or self._is_scratch(name)

    def doubts(self) -> Iterator[str]:
        """Yield warnings about the script's files. Call `note_mounts` first."""
        yield from dropped_files(self.path, self.seen, self._is_scratch)
        if self.obstacle:
            yield from files_with_own_path(self.path, self.seen, self._plan.items, self.obstacle)

    def close(self) -> None:
        """Remove what was added to the host."""
        self._places.release()

    def _is_scratch(self, name: str) -> bool:
        if name in self._exempt or name in self._ancestors or self.seen.holds(name):
            return False
        folder, last = os.path.split(name)
        return last.startswith(".") or is_temporary_folder(os.sep + folder)

    def _is_linked(self, name: str) -> bool:
        return any(is_below(name, link) for link in self._host.links)

    def _reached(self, path: str) -> str:
        """A pool shares a path that leads through a link under both names."""
        return path if self._is_linked(path.lstrip(os.sep)) else self.for_script(path)

    def _link_or_copy(self, item: Item) -> None:
        try:
            os.link(self.location(item.target), self.location(item.name))
        except OSError:  # some file systems have no hard links
            shutil.copyfile(self.location(item.target), self.location(item.name))

    def _try_mount(self) -> str:
        if self._host.obstacle:
            return self._host.obstacle
        command = self.entrance().command(os.path.join(self.notes, "trial"))
        variables = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}
        trial = subprocess.run(
            command, env=variables, stdin=subprocess.DEVNULL, capture_output=True, check=False
        )
        if trial.returncode:
            last_line = trial.stderr.decode(errors="replace").strip().rpartition("\n")[2]
            raise EnvironmentFailed(f"cannot mount the script's files: {last_line}")
        obstacle, exempt = json.loads(trial.stdout.splitlines()[-1])
        self._exempt.update(exempt)
        return str(obstacle)


# -- doubts ---------------------------------------------------------------------------------------------
#
# Warns, at the end of a detached script's life, of files that are dropped or that name the peer's folder.
#
# Neither is a failure, since the file may be scratch, or only a log.
#
# Reads files.

_OURS = ".ringreduce"
_PIECE_BYTES = 1 << 20


def dropped_files(top: str, seen: SharedPaths, is_scratch: Callable[[str], bool]) -> Iterator[str]:
    """Yield a warning if the folders above the shared paths have files that the record takes for scratch."""
    names = (
        os.path.join(ancestor, last)
        for ancestor in seen.ancestors
        for last in names_in(os.path.join(top, ancestor))
    )
    dropped = sorted(
        seen.shown(name)
        for name in names
        if is_scratch(name) and _OURS not in name and _is_plain_file(os.path.join(top, name))
    )
    if dropped:
        shares = " ".join(f"--share {shlex.quote(path)}" for path in dropped[:NAMES_SHOWN])
        yield plain(
            f"the script left {some_of(dropped, NAMES_SHOWN)} on {host_name()}: if that matters, add {shares}"
        )


def files_with_own_path(top: str, seen: SharedPaths, items: Iterable[Item], obstacle: str) -> Iterator[str]:
    """Yield a warning if new or changed files spell `top`, as text from `abspath` does without a mount."""
    sent_times = {item.name: item.mtime_ns for item in items}
    found = []
    for folder, _, lasts in os.walk(top):
        for location in filter(_is_plain_file, (os.path.join(folder, last) for last in lasts)):
            name = os.path.relpath(location, top)
            is_written = os.stat(location).st_mtime_ns != sent_times.get(name)
            if is_written and seen.holds(name) and _has_text(location, top):
                found.append(seen.shown(name))
    if found:
        yield plain(
            f"the script wrote paths of {host_name()} instead of yours into "
            f"{some_of(sorted(found), NAMES_SHOWN)}, since {obstacle}: if that matters, write relative paths"
        )


def _is_plain_file(location: str) -> bool:
    return os.path.isfile(location) and not os.path.islink(location)


def _has_text(location: str, text: str) -> bool:
    sought = os.fsencode(text)
    window = b""
    with suppress(OSError), open(location, "rb") as file:
        while sought not in window and (piece := file.read(_PIECE_BYTES)):
            window = window[-len(sought) :] + piece
    return sought in window
