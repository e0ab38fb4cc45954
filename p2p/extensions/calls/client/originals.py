"""Notices a change of the own files, packages, side files and variables that a carrier job has copied."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

from mapreduce.engines.local.code_on_disk import CodeOnDisk
from mapreduce.errors import UsageError
from mapreduce.packing.specs.bundling import may_travel
from mapreduce.packing.user_code.environment import variables_of
from mapreduce.system.changes.file_versions import FileVersion
from mapreduce.system.changes.stamps import Stamp, stamp_of
from mapreduce.system.exclusions import Exclusions
from mapreduce.system.machine import current_directory
from mapreduce.system.optional_files import names_in

if TYPE_CHECKING:
    from mapreduce.interfaces.sessions.session import Session

LOOKING_SHARE = 0.05  # of the time, while calls run: a side file may be a large directory


class CarriedOriginals:
    """The originals of all that one session's carriers have copied."""

    def __init__(self, session: Session) -> None:
        self._paths = list(session.side_files.values())
        self._env = session.options.get("env") or {}
        self._side_files: dict[str, FileVersion] = {}
        self._variables: object = None
        self._own_files: dict[str, Stamp | None] = {}
        self._folders = PackageFolders()
        self._disk = CodeOnDisk()
        self._of_outputs = folders_of_outputs()
        self._module_path: list[Stamp] = []
        self._look_at = 0.0

    def watch(self, own_paths: Sequence[str], read_at_ns: int) -> None:
        """Add files that were read after this time of day. Any thread may call it."""
        self._folders.watch(own_paths, read_at_ns)
        for path in own_paths:
            stamp = stamp_of(path)
            self._own_files.setdefault(path, stamp if stamp.changed_ns < read_at_ns else None)

    def have_changed(self, *, is_busy: bool) -> bool:
        """Whether anything differs from the last look."""
        began_at = time.monotonic()
        if is_busy and began_at < self._look_at:
            return False
        were_side_files_changed = self._have_side_files_changed()
        variables_before = self._variables
        self._variables = None
        with suppress(UsageError):  # the submission names the missing variable
            self._variables = variables_of(self._env)
        own_before = self._own_files.copy()
        own_now = {path: stamp_of(path) for path in own_before}
        self._own_files.update(own_now)
        were_files_added = self._folders.have_grown()
        were_packages_upgraded = self._has_module_path_changed() and self._disk.have_packages_changed()
        self._look_at = began_at + (time.monotonic() - began_at) / LOOKING_SHARE
        were_files_changed = were_side_files_changed or own_now != own_before or were_files_added
        return were_files_changed or self._variables != variables_before or were_packages_upgraded

    def _have_side_files_changed(self) -> bool:
        before = self._side_files
        self._side_files = {}
        for path in self._files():
            is_same = path in before and not before[path].has_changed()
            self._side_files[path] = before[path] if is_same else FileVersion(path)
        return self._side_files != before

    def _has_module_path_changed(self) -> bool:
        """Listing the packages takes longer than a quick call, so a new output must not cause it."""
        before = self._module_path
        self._module_path = [stamp_of(entry) for entry in sys.path if entry not in self._of_outputs]
        return self._module_path != before

    def _files(self) -> Iterator[str]:
        for path in self._paths:
            yield path
            for folder, _, names in os.walk(path, followlinks=True):
                yield from (os.path.join(folder, name) for name in names)


# -- package folders ------------------------------------------------------------------------------------
#
# Notices files that are added to the user's packages after a carrier job has copied those.
#
# In a regular package every file counts that would travel. But a script writes its outputs beside itself, in
# the current folder, or in one without `__init__.py`, so only new modules count there.


@dataclass(slots=True)
class _Folder:
    known_names: set[str]
    counts_data: bool
    exclusions: Exclusions
    stamp: Stamp | None = None


class PackageFolders:
    """The watched folders of one session. A folder is listed again only if its stamp has changed."""

    def __init__(self) -> None:
        self._folders: dict[str, _Folder] = {}

    def watch(self, own_paths: Iterable[str], read_at_ns: int) -> None:
        """Add the folders of files that were read after this time of day. Any thread may call it."""
        exclusions = Exclusions()
        module_path = {os.path.realpath(entry) for entry in sys.path if os.path.isabs(entry)}
        of_outputs = folders_of_outputs()
        of_modules = {os.path.dirname(path) for path in own_paths if path.endswith(".py")}
        folders = set(map(os.path.realpath, of_modules)) - module_path
        of_data: set[str] = set()
        pending = list(filter(_is_package, folders))
        while pending:  # ends: no link is followed
            folder = pending.pop()
            if folder not in of_data and folder not in of_outputs and not exclusions.covers(folder):
                of_data.add(folder)
                pending += _subfolders(folder)
        for folder in folders | of_data:
            if folder not in self._folders:
                names = _names_before(folder, read_at_ns)
                self._folders.setdefault(folder, _Folder(names, folder in of_data, exclusions))

    def have_grown(self) -> bool:
        """Whether a file that counts was added since the last look."""
        have_grown = False
        for path, folder in self._folders.copy().items():
            stamp = stamp_of(path)
            if stamp == folder.stamp:
                continue
            names = set(names_in(path))
            if any(_counts(os.path.join(path, name), folder) for name in names - folder.known_names):
                have_grown = True
            folder.stamp = stamp
            folder.known_names = names
        return have_grown


def folders_of_outputs() -> set[str]:
    """Return the current folder and the script's."""
    script = getattr(sys.modules.get("__main__"), "__file__", None) or ""
    folders = (current_directory(), os.path.dirname(script))
    return {os.path.realpath(folder) for folder in folders if os.path.isabs(folder)}


def _is_package(folder: str) -> bool:
    return os.path.exists(os.path.join(folder, "__init__.py"))


def _subfolders(folder: str) -> list[str]:
    paths = (os.path.join(folder, name) for name in names_in(folder) if may_travel(name))
    return [path for path in paths if os.path.isdir(path) and not os.path.islink(path)]


def _names_before(folder: str, time_ns: int) -> set[str]:
    """Leave out younger files, which the carrier may lack. A subfolder's time tells nothing of its age."""
    paths = {name: os.path.join(folder, name) for name in names_in(folder)}
    return {
        name for name, path in paths.items() if stamp_of(path).changed_ns < time_ns or os.path.isdir(path)
    }


def _counts(path: str, folder: _Folder) -> bool:
    if not may_travel(os.path.basename(path)) or folder.exclusions.covers(path):
        return False
    return folder.counts_data or path.endswith(".py") or _is_package(path)
