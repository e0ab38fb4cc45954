"""Copies the current directory for each run of a script in `ringreduce chaos`, and finds the run's changes.

The copy is below a mirror of the project's parents, at the same path in every run. Read-only paths outside
the project are linked into the mirror, so `../data` leads where it did. Nothing else outside is there.

An environment is linked and not copied. A link within the project is turned to the copy. One that leads
out of it is left out, unless its target is read-only or the system's: a run could write there unseen.

A script can still reach the project itself, by an absolute path that it has in its code. `Project.check`
notices that, so that it happens once, as it would have without us.
"""

from __future__ import annotations

import filecmp
import os
import shutil
import stat
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from mapreduce.errors import UsageError
from mapreduce.system.plain_text import size_text
from mapreduce.system.sharing.outside import is_system_folder, is_temporary_folder
from mapreduce.system.sharing.patterns import is_machines_own
from p2p.chaos.scratch import remove

_Stamp = tuple[int, ...]


class Project:
    """The current directory.

    Args:
        scratch: The trial works in this directory.
        readonly: These paths are absolute, and spelled as the user wrote them.

    Attributes:
        copy: Each run finds its copy of the project at this path.
        left_out: These links lead to the user's other files, so the copy lacks them.

    Raises:
        UsageError: it cannot be copied.
    """

    def __init__(self, scratch: Path, readonly: Sequence[Path]) -> None:
        self.original = Path.cwd()
        self._mirror = scratch / "mirror"
        self.copy = self._mirrored(self.original)
        self._readonly = readonly
        self._skipped = scratch.parent
        if Path.home().resolve().is_relative_to(self.original) or is_system_folder(str(self.original)):
            raise UsageError(
                f"each run gets a copy of the current directory, and {self.original} is more than a project: "
                "move the script into a folder of its own, and run this there"
            )
        self._stamps = self._stamps_in(self.original)
        entries = dict(self._entries(self.original))
        links = (name for name, status in entries.items() if stat.S_ISLNK(status.st_mode))
        self.left_out = {name for name in links if leads_to_users_files(name, readonly)}
        size_bytes = sum(status.st_size for status in entries.values())
        if size_bytes > (free_bytes := shutil.disk_usage(scratch).free) // 2:
            raise UsageError(
                f"each run gets a copy of the current directory, which has {size_text(size_bytes)}, and "
                f"{scratch.parent} has {size_text(free_bytes)} free: set TMPDIR to a larger disk, or move "
                "the data out and name it with --readonly"
            )

    def in_copy(self, word: str) -> str:
        """Return an argument with an absolute path into the project turned to the copy."""
        flag, equals, value = word.partition("=") if not word.startswith("/") else ("", "", word)
        if not value.startswith("/") or not (real := Path(value).resolve()).is_relative_to(self.original):
            return word
        return f"{flag}{equals}{self._mirrored(real)}{'/' if value.endswith('/') else ''}"

    def make_copy(self) -> None:
        """Replace the copy by a fresh one."""
        remove(self._mirror)
        self.copy.mkdir(parents=True)
        for name, status in self._entries(self.original):
            source = self.original / name
            target = self.copy / name
            if stat.S_ISLNK(status.st_mode):
                if name not in self.left_out:
                    target.symlink_to(self._target_in_copy(source))
            elif stat.S_ISREG(status.st_mode):
                with suppress(PermissionError):  # the script could not read it either
                    shutil.copy2(source, target)
            elif stat.S_ISDIR(status.st_mode) and is_machines_own(str(source)):
                target.symlink_to(source)
            elif stat.S_ISDIR(status.st_mode):
                target.mkdir()
        for path in sorted(self._readonly):
            self._link(path)
        self._copied = self._stamps_in(self._mirror)

    def take_changes(self, folder: Path) -> dict[str, Path | str]:
        """Move the files that a run has changed into a folder, and return its changes by name."""
        changes: dict[str, Path | str] = {}
        stamps = self._stamps_in(self._mirror)
        for name in {*self._copied, *stamps}:
            if stamps.get(name) == self._copied.get(name):
                continue
            path = self._mirror / name
            shown = os.path.relpath(path, self.copy)
            if name not in stamps:
                changes[shown] = "deleted"
            elif path.is_symlink():
                changes[shown] = f"a link to {os.readlink(path)}"
            elif not path.is_file():
                changes[shown] = "a folder" if path.is_dir() else "a special file"
            elif name not in self._copied or not _are_equal(path, Path(os.sep, name)):
                changes[shown] = path.rename(folder / f"file-{len(changes)}")
        return changes

    def check(self, ignores: Callable[[str], bool]) -> None:
        """Raise `UsageError` if the project itself has changed, since another run would then differ."""
        stamps = self._stamps_in(self.original)
        for name in sorted({*stamps, *self._stamps}):
            is_changed = stamps.get(name) != self._stamps.get(name) and not ignores(name)
            is_hidden = any(part.startswith(".") for part in Path(name).parts)  # editors and git write there
            if is_changed and not is_hidden and not _is_our_output(self.original / name):
                raise UsageError(
                    f"{name} has changed in the project itself, and not in its copy, so no further run is "
                    "made: let the script use a relative path; if another program writes it, --ignore it"
                )

    def _mirrored(self, path: Path) -> Path:
        return self._mirror / path.relative_to(os.sep)

    def _link(self, path: Path) -> None:
        """Make a read-only path visible in the mirror. Of a parent of the project, link the entries."""
        link = self._mirrored(path)
        if path in self.original.parents:
            with suppress(PermissionError):  # the script could not list it either
                for entry in path.iterdir():
                    self._link(entry)
            return
        if not os.path.exists(path) or os.path.lexists(link):
            return
        if not link.resolve().is_relative_to(self._mirror):  # it would be made in the user's own folder
            return
        link.parent.mkdir(parents=True, exist_ok=True)
        link.symlink_to(path)

    def _target_in_copy(self, link: Path) -> Path:
        real = Path(os.path.realpath(link))
        if not real.is_relative_to(self.original):
            return real
        return Path(os.path.relpath(real, link.parent))

    def _stamps_in(self, top: Path) -> dict[str, _Stamp]:
        return {
            name: () if stat.S_ISDIR(one.st_mode) else (one.st_ino, one.st_size, one.st_ctime_ns)
            for name, one in self._entries(top)
        }

    def _entries(self, top: Path) -> Iterator[tuple[str, os.stat_result]]:
        """Yield all below a folder, each folder before its content."""
        for parent, folders, files in os.walk(top):
            names = [name for name in (*folders, *files) if not self._is_skipped(Path(parent, name))]
            for name in names:
                with suppress(FileNotFoundError):
                    yield os.path.relpath(path := os.path.join(parent, name), top), os.lstat(path)
            kept = set(names).intersection(folders)
            folders[:] = [name for name in kept if not is_machines_own(os.path.join(parent, name))]

    def _is_skipped(self, path: Path) -> bool:
        return path.name in ("__pycache__", ".ringreduce") or path == self._skipped


def is_outside(path: str) -> bool:
    """Whether a path leads out of the current directory."""
    return not Path(os.path.realpath(path)).is_relative_to(Path.cwd())


def leads_to_users_files(path: str, readonly: Sequence[Path]) -> bool:
    """Whether a path leads out of the project, and to nothing that is read-only or the system's."""
    real = Path(os.path.realpath(path))
    if not is_outside(path) or any(real.is_relative_to(os.path.realpath(one)) for one in readonly):
        return False
    nearest = str(next(one for one in (real, *real.parents) if os.path.lexists(one)))
    if is_temporary_folder(nearest):
        return True
    return not is_system_folder(nearest) and not is_machines_own(nearest)  # /index.html is only text


def _are_equal(first: Path, second: Path) -> bool:
    return second.is_file() and filecmp.cmp(first, second, shallow=False)


def _is_our_output(path: Path) -> bool:
    with suppress(OSError):
        return any(os.path.samestat(path.stat(), os.fstat(stream)) for stream in (1, 2))
    return False
