"""A local output directory that gets its files one by one, and keeps them however the run ends.

Theory of operation
-------------------
One file lists the results in the directory, with a JSON line [name] for each. It is called `_SUCCESS` when
the output is complete, and `_temporary` otherwise. Other jobs refuse to write beside `_temporary`, and
readers warn of it. Only results are ever replaced or removed, so the user's own files are safe.

An empty line divides `_temporary`. The names before it were part of a complete output. The others are
*provisional*: only stopped runs have written them. They need no option to be replaced, so that the same
command works again after Ctrl-C.

=  ====================================================  ==============================================
.  step                                                  if the process is killed after it
=  ====================================================  ==============================================
1  write a file into the staging folder                  the next run removes that folder
2  once: write `_temporary`, remove `_SUCCESS`           the old results are whole, and still listed
3  append the file's name to `_temporary`                the next run ignores a name without a file
4  give the file its final name                          it is whole and listed
5  at the end: remove the old results that are left      as after 3
6  rename `_temporary` to `_SUCCESS`                     the output is complete
=  ====================================================  ==============================================

A lock on the directory tells a running writer from a killed one. If a complete output is being replaced,
readers refuse the directory from step 2 on (`mapreduce.records.outputs.incomplete_marks`).

Step 2 is synced at once. The new files are synced together: before step 5, or when the run stops. A file
cannot wait for that if it replaces a result, or is appended, since a repeat would keep it even if it were
empty. It is synced before step 4. Any other file keeps its name in the staging folder until the run ends.
A power cut may lose step 3 and keep step 4, since names reach the disk before bytes. The next run then knows
the file by that second name.

Shell: writes, locks and removes files.
"""

from __future__ import annotations

import fcntl
import json
import os
import shutil
import tempfile
from collections.abc import Collection, Iterable, Mapping
from contextlib import ExitStack, suppress
from functools import partial
from itertools import count
from pathlib import Path
from typing import Self

from mapreduce.errors import OutputError
from mapreduce.records.inputs.names import shown
from mapreduce.records.inputs.remarks import INCOMPLETE, is_of_finder
from mapreduce.records.outputs.incomplete_marks import mark_incomplete, unmark_incomplete
from mapreduce.records.outputs.listed_files import names_listed
from mapreduce.records.outputs.part_writing import writing
from mapreduce.records.outputs.publishing import SUCCESS, TEMPORARY, OutputDirectory, folders_of
from mapreduce.records.outputs.styles import is_part
from mapreduce.system.optional_files import names_in
from mapreduce.system.output_syncs import sync_output
from mapreduce.system.whole_files import entries_below, link_or_move

STAGING = f"{TEMPORARY}.00000000"  # readers skip `_temporary.ID` without a warning


class GrowingDirectory:
    """The directory. A `with` statement creates and locks it, or raises `OutputError`.

    Args:
        path: It need not exist yet.
        replaces: The directory may hold earlier results, and new files replace those in their way.
        appends: The directory may already hold any files.
        inputs: The run reads the files at these real paths, so they are never replaced.

    Attributes:
        old: It names the earlier results that are still there.
        provisional: It names the earlier results, as found at the start, that were in no complete output.
        new: It names this run's results.
    """

    def __init__(
        self, path: str, *, replaces: bool = False, appends: bool = False, inputs: Collection[str] = ()
    ) -> None:
        self.path = path
        self.old: set[str] = set()
        self.provisional: set[str] = set()
        self.new: set[str] = set()
        self._root = Path(os.path.realpath(path))
        self._replaces = replaces
        self._appends = appends
        self._inputs = inputs
        self._old_lines: dict[str, bytes] = {}  # those of `by_key` also hold the key
        self._unlisted: list[str] = []  # a power cut has lost their lines
        self._numbers = count()
        self._has_begun = False
        self._cleanup = ExitStack()

    def __enter__(self) -> Self:
        if not os.path.isdir(self.path):
            OutputDirectory(self.path).check()
        with ExitStack() as cleanup:
            try:
                self._create(cleanup)
                self._lock(cleanup)
                self._read_listing()
                self._restore_lost_lines()
                self._remove_staging()
                self._check_contents()
            except OSError as error:
                raise self._refusal(f"cannot be used: {error.strerror}") from None
            cleanup.callback(self._remove_staging)
            self._cleanup = cleanup.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        # A stopped run keeps its files. Its own error says more than the disk's.
        with self._cleanup, suppress(OSError):
            if self._has_begun and (self._root / TEMPORARY).exists():
                self._sync([*self.new, TEMPORARY])

    def leftovers(self) -> set[str]:
        """Return the real paths of the files that only stopped runs have written. It needs no `with`."""
        if not os.path.isfile(self._root / TEMPORARY):
            return set()
        with writing(self.path):
            self._read_listing()
        staged = [f"{STAGING}/{name}" for name in names_in(str(self._root / STAGING))]
        return {str(self._root / name) for name in (TEMPORARY, *staged, *self.provisional)}

    def stage(self, pieces: Iterable[bytes], mode: int = 0o666) -> Path:
        """Write a file that is not visible yet, and return its path."""
        path = self._root / STAGING / str(next(self._numbers))
        with writing(self.path):
            path.parent.mkdir(exist_ok=True)
            with open(path, "xb", opener=partial(os.open, mode=mode & 0o777)) as file:
                file.writelines(pieces)
        return path

    def in_the_way(self, names: Collection[str]) -> set[str]:
        """Return the files and links that would have to go before these names can be written."""
        found = set()
        for name in {*names, *folders_of(names)}:
            path = self._root / name
            if path.is_symlink() or (path.exists() and not path.is_dir()):
                found.add(name)
            elif name in names and path.is_dir():
                found.update([f"{name}/{entry}" for entry in entries_below(str(path))] or [name])
        return found

    def protection_of(self, name: str) -> str | None:
        """Return why an existing file may not be replaced, or None if it may."""
        if name in self.new:
            return None
        if name not in self.old:
            return "no job has written it, so it is never overwritten"
        if str(self._root / name) in self._inputs:
            return "it is an input"
        is_repeated = name in self.provisional and not self._appends
        return None if self._replaces or is_repeated else "--overwrite replaces it"

    def publish(self, staged: Mapping[str, Path]) -> None:
        """Give staged files their names. Only unprotected old results may be in their way."""
        if not staged:
            return
        with writing(self.path):
            self._begin()
            with open(self._root / TEMPORARY, "ab") as listing:
                listing.writelines(map(_line, staged))
            replaced = self.old & self.in_the_way(staged)
            if replaced or self._appends:
                sync_output([*staged.values(), self._root / TEMPORARY], with_names=False)
            self.remove(replaced - set(staged))
            for name, path in staged.items():
                target = self._root / name
                if name not in self.old and target.exists():  # the file system may ignore case
                    raise self._refusal(f"{shown(name)} is written twice")
                target.parent.mkdir(parents=True, exist_ok=True)
                if replaced or self._appends:
                    path.rename(target)
                else:
                    link_or_move(str(path), str(target))
                self.old.discard(name)
                self.new.add(name)

    def remove(self, names: Collection[str]) -> None:
        """Remove results, and the folders that this leaves empty."""
        folders = folders_of(names)
        with writing(self.path):
            self._begin()
            for name in list(names):
                (self._root / name).unlink(missing_ok=True)
                self.old.discard(name)
                self.new.discard(name)
        self._remove_empty(folders)

    def set_aside(self, names: Collection[str]) -> str:
        """Move results into a new folder beside the directory, hidden from readers, and return its path."""
        with writing(str(self._root.parent)):
            aside = tempfile.mkdtemp(prefix=f".{self._root.name}.stopped-", dir=self._root.parent)
            for name in names:
                target = Path(aside, name)
                target.parent.mkdir(parents=True, exist_ok=True)
                shutil.move(self._root / name, target)
        self.remove(names)
        return aside

    def finish(self) -> None:
        """Mark the output as complete. Unless the run appends, the remaining old results go first."""
        with writing(self.path):
            self._begin()
            self._sync(self.new | (self.old & self.provisional))
            if not self._appends:
                self.remove(self.old)
            self._write_listing(self._lines_of(self.old | self.new))
            self._remove_staging()
            (self._root / TEMPORARY).rename(self._root / SUCCESS)
            self._sync([SUCCESS])
            unmark_incomplete([self._root])

    def _create(self, cleanup: ExitStack) -> None:
        for folder in reversed([self._root, *self._root.parents]):
            if not folder.is_dir():
                folder.mkdir(exist_ok=True)
                cleanup.callback(_remove_if_empty, folder)
        if not os.access(self._root, os.W_OK | os.X_OK):
            raise self._refusal("no permission to write to the directory; choose another one")

    def _lock(self, cleanup: ExitStack) -> None:
        descriptor = os.open(self._root, os.O_RDONLY)
        cleanup.callback(os.close, descriptor)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise self._refusal("another job writes here; wait for it, or choose another directory") from None
        except OSError:  # some network file systems lock no directories
            return

    def _read_listing(self) -> None:
        if (self._root / TEMPORARY).is_dir():
            raise self._refusal(
                "another job writes here, or was killed while writing; choose another directory, or, once "
                f"that job has ended, remove only {TEMPORARY} in it"
            )
        if (self._root / SUCCESS).is_file():
            self._old_lines = {name: _line(name) for name in os.listdir(self._root) if is_part(name)}
        completed = None
        for listing in filter(Path.is_file, (self._root / SUCCESS, self._root / TEMPORARY)):
            for line in listing.read_bytes().splitlines():  # singly: a kill may have cut the last
                self._old_lines |= dict.fromkeys(names_listed(line), line + b"\n")
                if not line:
                    completed = set(self._old_lines)
        if completed is not None:
            self._unlisted = [name for name in self._still_staged() if name not in self._old_lines]
            self._old_lines |= {name: _line(name) for name in self._unlisted}
        self.old = set(filter(self._is_file_inside, self._old_lines))
        if completed is not None:
            self.provisional = self.old - completed

    def _still_staged(self) -> list[str]:
        """Return the results that have a second name in the staging folder."""
        staging = self._root / STAGING
        staged = [(staging / name).lstat() for name in names_in(str(staging))]
        inodes = {(status.st_dev, status.st_ino) for status in staged if status.st_nlink > 1}
        if not inodes:
            return []
        names = [name for name in entries_below(str(self._root)) if not name.startswith(TEMPORARY)]
        found = {name: (self._root / name).lstat() for name in names}
        return [name for name, status in found.items() if (status.st_dev, status.st_ino) in inodes]

    def _restore_lost_lines(self) -> None:
        if self._unlisted:
            is_cut = not (self._root / TEMPORARY).read_bytes().endswith(b"\n")
            with open(self._root / TEMPORARY, "ab") as listing:
                listing.writelines([b"\n" if is_cut else b"", *map(_line, self._unlisted)])
            self._sync([TEMPORARY])

    def _is_file_inside(self, name: str) -> bool:
        return os.path.isfile(self._root / name) and self._is_inside(name)

    def _is_inside(self, name: str) -> bool:
        path = f"{self._root}/{name}"
        return os.path.realpath(path) == path

    def _check_contents(self) -> None:
        if self._appends or all(map(is_of_finder, os.listdir(self._root))):
            return
        was_stopped = (self._root / TEMPORARY).exists()
        may_repeat = was_stopped and not any(map(self.protection_of, self.old))
        if not self._replaces and not may_repeat:
            raise self._refusal(
                "the output directory is not empty; use --append to add to it, or --overwrite to replace it"
            )
        known = {SUCCESS, TEMPORARY, INCOMPLETE, *self.old, *folders_of(self._old_lines)}
        for path in self._root.rglob("*"):
            name = str(path.relative_to(self._root))
            if name not in known and not (is_of_finder(name) and path.is_file()):
                raise self._refusal(
                    f"contains {shown(name)}, which no job has written; move it elsewhere, or use --append"
                )

    def _begin(self) -> None:
        if not self._has_begun:
            self._remove_empty(folders_of(self._old_lines.keys() - self.old))
            completed = self._lines_of(self.old - self.provisional)
            self._write_listing([*completed, b"\n", *self._lines_of(self.provisional)])
            if completed and not self._appends:
                mark_incomplete([self._root])
            (self._root / SUCCESS).unlink(missing_ok=True)
            self._sync([SUCCESS])
            self._has_begun = True

    def _lines_of(self, names: Iterable[str]) -> list[bytes]:
        return [self._old_lines[name] if name in self.old else _line(name) for name in sorted(names)]

    def _write_listing(self, lines: Iterable[bytes]) -> None:
        listing = self.stage(lines)
        sync_output([listing])
        listing.rename(self._root / TEMPORARY)

    def _sync(self, names: Iterable[str]) -> None:
        sync_output(f"{self._root}/{name}" for name in names)

    def _remove_empty(self, folders: Iterable[str]) -> None:
        for folder in sorted(filter(self._is_inside, folders), reverse=True):
            _remove_if_empty(self._root / folder)

    def _remove_staging(self) -> None:
        shutil.rmtree(self._root / STAGING, ignore_errors=True)

    def _refusal(self, problem: str) -> OutputError:
        return OutputError(f"{shown(self.path)}: {problem}")


def _line(name: str) -> bytes:
    return f"{json.dumps([name])}\n".encode()


def _remove_if_empty(folder: Path) -> None:
    with suppress(OSError):
        names = os.listdir(folder)
        if all(map(is_of_finder, names)):
            for name in names:
                (folder / name).unlink()
            folder.rmdir()
