"""Notices files that are added to the user's packages after a carrier job has copied those.

In a regular package every file counts that would travel. But a script writes its outputs beside itself, in
the current folder, or in one without `__init__.py`, so only new modules count there.

Shell: lists folders.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable
from dataclasses import dataclass

from mapreduce.packing.specs.bundling import may_travel
from mapreduce.system.changes.stamps import Stamp, stamp_of
from mapreduce.system.exclusions import Exclusions
from mapreduce.system.machine import current_directory
from mapreduce.system.optional_files import names_in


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
