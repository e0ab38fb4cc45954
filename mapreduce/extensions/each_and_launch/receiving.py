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
from mapreduce.system.exclusions import Exclusions, how_to_exclude
from mapreduce.system.own_secrets import hidden, own_mask
from mapreduce.system.plain_text import plain
from mapreduce.system.warning_lines import warn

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
        self._exclusions = Exclusions()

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
            case "lost", owner, name, reason if loss := self.loss_of(os.fsdecode(name), reason):
                self.take(("failed", owner, loss))
            case "failed", owner, reason:
                self.failures.append(f"{shown(os.fsdecode(owner))}: {plain(hidden(reason))}")

    def loss_of(self, name: str, reason: str) -> str:
        """Return the failure for a change that cannot arrive; "" if the user has excluded its file."""
        if self._exclusions.covers(name):
            return ""
        return f"its change to {shown(name)} is lost: {reason} ({how_to_exclude([name])})"

    def claim(self, owner: str, names: list[str], failure: str = "") -> bool:
        """Whether no earlier program has written one of these names. If one has, this one has failed.

        With a `failure`, it has failed in any case.
        """
        folders = folders_of(names)
        taken = [name for name in (*names, *folders) if name in self.owners]
        if taken := taken or sorted(self._folders.intersection(names)):
            first = self.owners.get(taken[0], "another input")
            self.failures.append(f"{owner}: it writes {shown(taken[0])}, as {first} does; choose other names")
            return False
        if failure:
            self.failures.append(f"{owner}: {plain(failure)}")
        else:
            self.done += 1
        self.owners |= dict.fromkeys(names, owner)
        self._folders |= folders
        return True
