"""What a life needs to know of the user's command and files. It travels as JSON, in the job's side file.

A *name* is an absolute path of the user's machine without its first slash.
"""

from __future__ import annotations

import os
from dataclasses import dataclass
from hashlib import blake2b
from typing import Any, Literal, NamedTuple

from mapreduce.errors import EnvironmentFailed
from mapreduce.system.sharing.paths import SharedPaths
from p2p.client.launches.detached.notes import read_note, write_note

__all__ = ["SIDE_FILE", "Item", "LeftBehind", "Plan", "content_name"]

FORMAT = 1
SIDE_FILE = "detached-files"
_FILE = "plan"  # with an ending, the setting exclude might match it

LeftBehind = Literal["file", "folder", "excluded"]


class Item(NamedTuple):
    """One path of the start.

    Attributes:
        target: a link's text on the user's machine; for a file, the name of an earlier hard link to it.
        state: of a link, as in `p2p.messages.shares`.
    """

    name: str
    kind: Literal["file", "folder", "link"]
    mode: int = 0
    mtime_ns: int = 0
    target: str = ""
    state: str = ""


@dataclass(frozen=True, slots=True)
class _AnyPlan:
    format: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """One detached command.

    Attributes:
        words: Python's. They end with `arguments`.
        script: the name of the word before those; "" for `-m` and `-c`.
        command_start: the words before Python's, for advice.
        options: They are the stand-in's options, without `share` and the values of `env`.
        fixed_variables: The user has given a value for these variables of `env`.
        shared: what the script's pools share.
        seen: what the script sees. It is wide, and also has the program's own files.
        module_path: the folders from which the user's machine imports the program's own modules.
        items: each folder precedes its content.
        left_behind: the names in those folders that have not travelled.
        variables: These variables are sent without being asked for. No secret is among them.
        variable_marks: They describe the user's environment; see `mapreduce.tasks.noticing.this_machine`.
    """

    format: int = FORMAT
    words: tuple[str, ...]
    arguments: tuple[str, ...]
    script: str
    command_start: tuple[str, ...]
    options: dict[str, Any]
    fixed_variables: tuple[str, ...]
    hash_seed: str
    shared: SharedPaths
    seen: SharedPaths
    module_path: tuple[str, ...]
    items: tuple[Item, ...]
    left_behind: dict[str, LeftBehind]
    variables: dict[str, str]
    variable_marks: dict[str, str]

    def write(self, side_file: str) -> None:
        """Store the plan in that folder."""
        write_note(os.path.join(side_file, _FILE), self)

    @classmethod
    def read(cls, side_file: str) -> Plan:
        """Return the plan in that folder; raises `EnvironmentFailed` for that of a later release."""
        file = os.path.join(side_file, _FILE)
        if read_note(file, _AnyPlan).format > FORMAT:
            raise EnvironmentFailed("a later release of ringreduce has detached this script: upgrade")
        return read_note(file, cls)


def content_name(name: str) -> str:
    """Return what a file is called in the side file. Its own name may not be text."""
    return blake2b(os.fsencode(name), digest_size=16).hexdigest()
