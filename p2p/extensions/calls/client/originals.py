"""Notices a change of the own files, packages, side files and variables that a carrier job has copied."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from mapreduce.engines.local.code_on_disk import CodeOnDisk
from mapreduce.errors import UsageError
from mapreduce.packing.user_code.environment import variables_of
from mapreduce.system.changes.file_versions import FileVersion
from mapreduce.system.changes.stamps import Stamp, stamp_of
from p2p.extensions.calls.client.package_folders import PackageFolders, folders_of_outputs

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
