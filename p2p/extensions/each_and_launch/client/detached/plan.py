"""What a peer needs to know of a detached script's command and files.

The plan is sent as JSON, in the job's side file. A *life* is one attempt to run the script on a peer.

A *name* is an absolute path of the user's machine without its first slash.
"""

from __future__ import annotations

import os
from dataclasses import dataclass
from hashlib import blake2b
from typing import Any, Literal, NamedTuple

from mapreduce.errors import EnvironmentFailed
from mapreduce.system.sharing.paths import SharedPaths
from p2p.extensions.each_and_launch.client.detached.notes import read_note, write_note

FORMAT = 1
SIDE_FILE = "detached-files"
_FILE = "plan"  # with an ending, the setting exclude might match it

LeftBehind = Literal["file", "folder", "excluded"]


class Item(NamedTuple):
    """One path of the start.

    Attributes:
        target: For a link, it is the link's text on the user's machine. For a file, it names an earlier hard
            link to the same file.
        state: Only a link has a state here. `p2p.messages.shares` defines states.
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
        words: Python gets these arguments. They end with `arguments`.
        script: It is the name of the file that precedes `arguments`, or "" for `-m` and `-c`.
        command_start: This part of the command precedes `words`. Advice to the user repeats it.
        options: They are the stand-in's options, without `share` and the values of `env`.
        fixed_variables: The user has given a value for these variables of `env`.
        shared: The script's pools share these paths.
        seen: The script sees these paths, which include the program's own files. Their root is `/`.
        module_path: The user's machine imports the program's own modules from these folders.
        items: A life starts with these paths. Each folder precedes its content.
        left_behind: These names in those folders were not sent.
        variables: These variables are sent without being asked for. No secret is among them.
        variable_marks: They describe the user's environment; see `access_tracing.this_machine`.
        likely_share, likely_env: See `likely_needs`.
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
    likely_share: tuple[str, ...] = ()
    likely_env: tuple[str, ...] = ()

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
