"""Carries file times, modes and empty folders from the user's directory to the commands of `each`.

They travel in a side file that no step names. So it is no part of a kept task's key, and one new input does
not make all commands run again.

Shell: looks at files, and changes the copies.
"""

from __future__ import annotations

import json
import os
import re
import stat
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import lru_cache

from mapreduce.context import task
from mapreduce.extensions.each_and_launch.command_rows import is_below
from mapreduce.plan import OWN_SIDE_FILE
from mapreduce.records.inputs.split_planning import InputSource

SIDE_FILE = OWN_SIDE_FILE + "originals"
_FOLDER_BEFORE_PLACEHOLDER = re.compile(r"(?<![\w./}$~-])([\w./-]+)/[\w.\"'-]*\{/?\.?\}")


@dataclass(frozen=True)
class Originals:
    """Facts about the user's files.

    Attributes:
        stamps: It maps each local input's name to its mode, and its modification time in nanoseconds.
        folders: These folders are created empty for every command.
    """

    stamps: dict[str, tuple[int, int]] = field(default_factory=dict)
    folders: list[str] = field(default_factory=list)

    def encoded(self) -> bytes:
        """Return the content of the side file."""
        return json.dumps(vars(self)).encode()

    def stamp(self, name: str, copy: str) -> None:
        """Give a copy its input's time and mode. Its owner may always read and change it."""
        if name in self.stamps:
            mode, time_ns = self.stamps[name]
            os.chmod(copy, mode | stat.S_IRUSR | stat.S_IWUSR)
            os.utime(copy, ns=(time_ns, time_ns))


def stamps_of(files: Iterable[InputSource]) -> dict[str, tuple[int, int]]:
    """Return `Originals.stamps`."""
    stamps = {}
    for file in files:
        with suppress(OSError):  # a URL, or a file whose command will report the problem
            status = os.stat(file.path)
            stamps[file.name] = (status.st_mode & 0o777, status.st_mtime_ns)
    return stamps


def target_folders(command: str) -> list[str]:
    """Return the user's folders that stand before a placeholder, as in `convert {} small/{/}`."""
    if re.search(r"\bmkdir\b", command):  # it would fail if its folder existed
        return []
    named = _FOLDER_BEFORE_PLACEHOLDER.findall(command)
    return sorted({os.path.normpath(path) for path in named if is_below(path) and os.path.isdir(path)})


def originals_of_task() -> Originals:
    """Return those of the running task."""
    path = task._side_files.get(SIDE_FILE)
    return Originals() if path is None else _loaded(path)


@lru_cache(maxsize=1)
def _loaded(path: str) -> Originals:
    with open(path, "rb") as file:
        content = json.load(file)
    return Originals(content["stamps"], content["folders"])
