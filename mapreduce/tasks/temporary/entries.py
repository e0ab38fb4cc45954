"""Lists the files that `tempfile` makes, so that they can be removed if the task is killed.

Shell: changes the module `tempfile`, and makes links.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext, suppress
from types import ModuleType
from typing import Any

from mapreduce.system.import_hooks import after_import
from mapreduce.tasks.temporary.leftovers import folder_id

LIST_VARIABLE = "_RINGREDUCE_TEMPORARY_LIST"  # gives a launched script the list of its worker
PRUNE_AFTER = 256


class FileList:
    """A folder with a link to each listed file. Its methods raise `OSError` once it is gone."""

    def __init__(self, path: str) -> None:
        self.path = path
        self._until_pruning = PRUNE_AFTER

    def add(self, path: str) -> None:
        """List a file that is about to be made."""
        if os.path.lexists(path):  # it is somebody else's, and `tempfile` will try another name
            return
        self._until_pruning -= 1
        if self._until_pruning <= 0:  # a task may make and remove a file for each record
            self._until_pruning = PRUNE_AFTER + self.drop(lambda listed: not os.path.lexists(listed))
        folder, name = os.path.split(path)
        os.symlink(path, os.path.join(self.path, f"{folder_id(folder)}-{name}"))

    def drop(self, is_dropped: Callable[[str], bool]) -> int:
        """Take some paths off the list, and return how many remain."""
        remaining = 0
        for name in os.listdir(self.path):
            link = os.path.join(self.path, name)
            with suppress(FileNotFoundError):  # another thread or process has dropped it
                if is_dropped(os.readlink(link)):
                    os.unlink(link)
                else:
                    remaining += 1
        return remaining


def watch_tempfile(add: Callable[[str], None]) -> None:
    """Call `add` with each path that `tempfile` is about to make in its default folder."""
    after_import({"tempfile": lambda module: setattr(module, "_sys", _Auditor(module, add))})


def join_workers_list(unheard: Callable[[], AbstractContextManager[None]] = nullcontext) -> None:
    """In a launched script, list temporary files as those of the task that has started it.

    Args:
        unheard: This context manager hides the list from an observer of the script's files.
    """
    files = FileList(os.environ.pop(LIST_VARIABLE, ""))

    def add(path: str) -> None:
        with unheard():
            files.add(path)

    if files.path:
        watch_tempfile(add)


class _Auditor:
    """Stands in for `sys` within `tempfile`, which raises an audit event before it makes a file or folder.

    An audit hook would slow all other code down. Wrappers would miss the functions that a template's
    libraries have imported by name.
    """

    def __init__(self, tempfile: ModuleType, add: Callable[[str], None]) -> None:
        self._tempfile = tempfile
        self._add = add

    def __getattr__(self, name: str) -> Any:
        return getattr(sys, name)

    def audit(self, event: str, *arguments: Any) -> None:
        sys.audit(event, *arguments)
        if event not in ("tempfile.mkstemp", "tempfile.mkdtemp"):
            return
        with suppress(OSError):
            path = os.path.abspath(os.fsdecode(arguments[0]))
            default = os.path.abspath(os.fsdecode(self._tempfile.tempdir or "/tmp"))
            if os.path.dirname(path) in (default, "/tmp"):
                self._add(path)
