"""Recognises the files that simply travel, by one judgement for each folder.

Whether a path is shared depends on patterns, exclusions, links and the folders above it. Finding that out
takes a dozen system calls, and nearly all files of a folder get the same answer. A regular file is *plain* if

- a named folder holds it, or a pattern takes it and no folder above it is a machine's own,
- no exclusion covers it, and no link or trash is on its way,
- and its name is not hidden or that of a key file, nor itself one of the named paths.

The manifest judges every other path by itself, and those that turn out to hold a key.
So a doubt here costs only time.

Looks at folders.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from functools import partial

from mapreduce.system.exclusions import Exclusions
from mapreduce.system.sharing.paths import relative_to, split_pattern, with_parents
from mapreduce.system.sharing.patterns import is_machines_own, is_usual_name, matches
from p2p.client.trash.stores import is_in_trash
from p2p.client.user_files.named_paths import NamedPaths

_NameTest = Callable[[str], bool]


class PlainFiles:
    """Tells which files are plain. It judges each folder only once, so it serves for one round."""

    def __init__(self, named: NamedPaths, exclusions: Exclusions) -> None:
        shared = named.shared
        self._named = named
        self._shared = shared
        self._exclusions = exclusions
        self._real_root = os.path.realpath(shared.root)
        chosen = (shared.project_name, *shared.paths, *shared.bases, *shared.readonly, *shared.holes)
        self._chosen = {parent for path in chosen for parent in with_parents(path)}
        self._tests: dict[str, _NameTest | None] = {}  # by folder
        self._own_folders: dict[str, bool] = {}

    def __contains__(self, path: str) -> bool:
        """Whether a path is plain, given that it is a regular file."""
        folder, _, name = path.rpartition("/")
        if not is_usual_name(name) or path in self._chosen or self._exclusions.may_cover_name(name):
            return False
        if folder not in self._tests:
            self._tests[folder] = self._test_in(folder, path)
        takes = self._tests[folder]
        return takes is not None and takes(name)

    def _test_in(self, folder: str, sample: str) -> _NameTest | None:
        """Return what tells the plain files of the folder that contains `sample`; None if there are none."""
        shared = self._shared
        test = bool if shared.names(sample) else self._test_of_patterns(folder)
        if test is None or shared.is_readonly(sample) or is_in_trash(os.path.join(self._real_root, sample)):
            return None
        in_project = relative_to(folder, shared.project_name) or ""
        if self._exclusions.covers(shared.location(folder), in_project) or self._named.is_behind_link(sample):
            return None
        return test

    def _test_of_patterns(self, folder: str) -> _NameTest | None:
        trials = []
        for base, pattern in map(split_pattern, self._shared.patterns):
            rest = relative_to(folder, base)
            if rest is None or any(self._is_own(os.path.join(base, part)) for part in with_parents(rest)):
                continue
            if matches(pattern, rest or os.curdir):
                return bool  # with all its content
            trials.append((pattern, os.path.join(rest, "")))
        return partial(_matches_any, trials) if trials else None

    def _is_own(self, folder: str) -> bool:
        if folder not in self._own_folders:
            self._own_folders[folder] = is_machines_own(self._shared.location(folder))
        return self._own_folders[folder]


def _matches_any(trials: list[tuple[str, str]], name: str) -> bool:
    return any(matches(pattern, inside + name) for pattern, inside in trials)
