"""Prints the output and gathers the files of `each` and `launch` on the user's machine.

Both arrive as the rows of `mapreduce.extensions.each_and_launch.command_rows`.

Shell: writes to stdout and stderr.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable, Iterator
from functools import partial
from itertools import islice
from typing import Any

from mapreduce.interfaces.cli.console import while_read
from mapreduce.records.inputs.names import shown
from mapreduce.records.outputs.publishing import folders_of
from mapreduce.system import terminal
from mapreduce.system.own_secrets import hidden, own_mask
from mapreduce.system.plain_text import plain
from mapreduce.system.warning_lines import warn

__all__ = ["Receiver"]

MAX_WARNINGS = 10


class Receiver:
    """Takes the rows of some programs.

    Attributes:
        done: This many programs have succeeded.
        exit_code: It is set only for a launched script.
        has_missed_files: A program has printed "No such file or directory". In a pipeline, it may succeed all
            the same.
        failures: It has a line for each program that has failed.
        owners: It maps each file's name to the program that has written it.
    """

    def __init__(self) -> None:
        self.done = self.exit_code = 0
        self.has_missed_files = False
        self.failures: list[str] = []
        self.owners: dict[str, str] = {}
        self._folders: set[str] = set()
        self._warnings: set[str] = set()

    def files(self, given: Iterable[Any]) -> Iterator[tuple[str, Iterable[bytes], int]]:
        """Print what was printed, and yield the files as `NamedFiles.write_pieces` takes them."""
        rows = iter(given)
        for row in rows:
            match row:
                case "files", owner, files:
                    if self.claim(shown(os.fsdecode(owner)), [os.fsdecode(name) for name, *_ in files]):
                        for name, pieces, mode in files:
                            yield os.fsdecode(name), islice(rows, pieces), mode
                case _:
                    self.take(row)

    def take(self, row: Any) -> None:
        """Print or note a row that belongs to no file."""
        match row:
            case "stdout", data:
                while_read(partial(terminal.write, sys.stdout, data))  # the files outlast `| head`
            case "stderr", data:
                terminal.write(sys.stderr, own_mask().printed(data))
                self.has_missed_files |= b"No such file or directory" in data
            case "exit", code:
                self.exit_code = code
            case "warning", text if len(self._warnings) <= MAX_WARNINGS:
                self._warnings.add(text)
                warn(plain(text) if len(self._warnings) <= MAX_WARNINGS else "more files are lost than these")
            case "failed", owner, reason:
                self.failures.append(f"{shown(os.fsdecode(owner))}: {plain(hidden(reason))}")

    def claim(self, owner: str, names: list[str]) -> bool:
        """Whether no earlier program has written one of these names. If one has, this one has failed."""
        folders = folders_of(names)
        taken = [name for name in (*names, *folders) if name in self.owners]
        if taken := taken or sorted(self._folders.intersection(names)):
            first = self.owners.get(taken[0], "another input")
            self.failures.append(f"{owner}: it writes {shown(taken[0])}, as {first} does; choose other names")
            return False
        self.done += 1
        self.owners |= dict.fromkeys(names, owner)
        self._folders |= folders
        return True
