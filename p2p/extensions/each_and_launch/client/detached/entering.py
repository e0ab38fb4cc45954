"""Mounts a detached script's folder at the user's paths, as a worker does, and then executes the command.

Python makes the script's path absolute before it imports anything, so the script's own process cannot mount.
Without a command this is a trial, which prints the obstacle and the exempt names of its `FolderView`.

Changes this process's namespaces, and replaces it.
"""

from __future__ import annotations

import json
import os
import sys
from dataclasses import dataclass

from mapreduce.system.sharing.paths import SharedPaths
from mapreduce.system.sharing.same_path import mounted_view
from p2p.extensions.each_and_launch.client.detached.notes import read_note, write_note


@dataclass(frozen=True, slots=True)
class Entrance:
    """The folder that a detached script's process mounts, and the command that it runs there.

    Attributes:
        work: This directory of the task stays visible after the mount.
        directory: The command starts in this directory.
        variables: The command gets these variables, which this process must not have itself.
    """

    folder: str
    seen: SharedPaths
    work: str
    mounts: bool = True
    directory: str = ""
    words: tuple[str, ...] = ()
    variables: tuple[tuple[str, str], ...] = ()

    def command(self, file: str) -> list[str]:
        """Store this entrance in a file, and return the command that takes it."""
        write_note(file, self)
        return [sys.executable, "-P", "-m", __name__, file]


def _enter(entrance: Entrance) -> None:
    obstacle = ""
    if entrance.mounts:
        view = mounted_view(entrance.folder, entrance.seen, entrance.work, entrance.seen.project)
        obstacle = view.obstacle
        if not entrance.words:
            print(json.dumps([obstacle, sorted(view.exempt)]))
            return
    if obstacle:
        sys.exit(f"error: the script's files could not be mounted, since {obstacle}")
    os.umask(entrance.seen.umask)
    os.chdir(entrance.directory)
    os.execve(sys.executable, [sys.executable, *entrance.words], os.environ | dict(entrance.variables))


if __name__ == "__main__":
    _enter(read_note(sys.argv[1], Entrance))
