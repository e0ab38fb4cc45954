"""Notices that a job's files on this machine have changed since its first submission.

Shell: looks at files.
"""

from __future__ import annotations

import os
from collections.abc import Iterable

from mapreduce.system.changes.file_versions import FileVersion
from mapreduce.system.changes.locks import program_waits


class WatchedFiles:
    """Files and directories, as they were when they were first added."""

    def __init__(self) -> None:
        self._versions: dict[str, dict[str, FileVersion]] = {}  # of the files that each path stands for

    def __len__(self) -> int:
        """Return the number of paths."""
        return len(self._versions)

    @program_waits()
    def add(self, paths: Iterable[str]) -> None:
        """Watch these too."""
        for path in paths:
            if path not in self._versions:
                self._versions[path] = {file: FileVersion(file) for file in _files_of(path)}

    def changed(self) -> list[str]:
        """Return those that were written, replaced or removed."""
        return [
            path
            for path, versions in self._versions.items()
            if versions.keys() != _files_of(path) or any(one.has_changed() for one in versions.values())
        ]


def _files_of(path: str) -> set[str]:
    if not os.path.isdir(path):
        return {path}
    tree = os.walk(path, followlinks=True)
    return {os.path.join(folder, name) for folder, _, names in tree for name in names}
