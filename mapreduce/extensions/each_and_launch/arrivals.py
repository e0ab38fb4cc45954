"""Takes the tasks of `each` as they end: files are published at once, and the rest in the inputs' order.

If two commands write one name, the earlier input wins, whichever ends first. So a command's files wait for
its turn if another command's are in their way. If it wins then, that other command is a later one and must
lose, so its files are withdrawn.

Shell: writes files.
"""

from __future__ import annotations

import marshal
import os
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import IO, Any

from mapreduce.extensions.each_and_launch.new_files import NewFiles, NotStored
from mapreduce.extensions.each_and_launch.receiving import Receiver
from mapreduce.extensions.each_and_launch.templates import own_path
from mapreduce.interfaces.cli.console import undisturbed
from mapreduce.records.inputs.names import shown
from mapreduce.records.outputs.growing import GrowingDirectory
from mapreduce.records.outputs.named_files import checked_file
from mapreduce.records.outputs.part_writing import writing


class TooManyFailures(BaseException):
    """Cancels the job, as Ctrl-C does."""


@dataclass(slots=True)
class _Success:
    owner: str
    staged: dict[str, Path]
    is_published: bool = False
    failure: str = ""  # the command has lost or missed a file; its other files arrive all the same


@dataclass(frozen=True, slots=True)
class _Failure:
    owner: bytes
    reason: str


@dataclass(frozen=True, slots=True)
class _SpooledRow:
    offset: int


_Entry = _Success | _Failure | _SpooledRow


class Arrivals:
    """The tasks that have ended.

    Args:
        receiver: It gets the tasks' rows, in the order of the inputs.
        directory: It gets the files that the commands have written into `{out}`.
        spool: Printed output waits in this file for its turn. The file must be empty at first.
        max_failures: The run stops once this many commands have failed.
        new_files: It gets the files that the commands have written outside `{out}`.
        missed_by: It takes an input's name, and says why its command has lacked a file, or returns "".
        missed_in_folder: It does so for a command that has listed its input's folder.
    """

    def __init__(
        self,
        receiver: Receiver,
        directory: GrowingDirectory | None,
        spool: IO[bytes],
        max_failures: int | None = None,
        new_files: NewFiles | None = None,
        missed_by: Callable[[str], str] = lambda _: "",
        missed_in_folder: Callable[[str], str] = lambda _: "",
    ) -> None:
        self._missed_by = missed_by
        self._missed_in_folder = missed_in_folder
        self._new_files = new_files
        self._receiver = receiver
        self._directory = directory
        self._spool = spool
        self._max_failures = max_failures
        self._next_task = 0
        self._waiting: dict[int, Iterator[_Entry]] = {}  # iterators: `flush` resumes an interrupted turn
        self._waiting_failures = 0
        self._writer_of: dict[str, _Success] = {}

    def take(self, task: int, rows: Iterable[Any]) -> None:
        """Take the rows of a task.

        Raises:
            TooManyFailures: the limit is reached.
        """
        with undisturbed():
            entries = list(self._entries(iter(rows)))
            self._waiting[task] = iter(entries)
            self._waiting_failures += sum(isinstance(entry, _Failure) for entry in entries)
        while self._next_task in self._waiting:
            self._pass_on(self._next_task)
            self._next_task += 1
        if not self._waiting:
            self._spool.truncate(0)
        failures = len(self._receiver.failures) + self._waiting_failures
        if self._max_failures is not None and failures >= self._max_failures:
            raise TooManyFailures

    def flush(self) -> None:
        """Pass on the tasks that wait for one that will never end, and sync the files outside `{out}`."""
        for task in sorted(self._waiting):
            self._pass_on(task)
        if self._new_files is not None:
            self._new_files.sync()

    def _entries(self, rows: Iterator[Any]) -> Iterator[_Entry]:
        loss = ""  # the first of the present command
        for row in rows:
            match row:
                case "files", owner, files:
                    entry = self._store(owner, files, rows)
                    if isinstance(entry, _Success):
                        entry.failure = loss or self._missed_by(os.fsdecode(owner))
                    loss = ""
                    yield entry
                case "listed", owner:
                    loss = loss or self._missed_in_folder(os.fsdecode(owner))
                case "lost", owner, name, _ if name == _copy_of(owner):
                    loss = loss or "its change to its input is lost: print the result, or write a new file"
                case "lost", _, name, reason:
                    loss = loss or self._receiver.loss_of(os.fsdecode(name), reason)
                case "new", owner, name, count, mode, time_ns if self._new_files is not None:
                    pieces = islice(rows, count)
                    try:
                        self._new_files.store(os.fsdecode(owner), os.fsdecode(name), pieces, mode, time_ns)
                    except NotStored as problem:
                        deque(pieces, maxlen=0)
                        loss = loss or self._receiver.loss_of(*problem.args)
                case "failed", owner, reason:
                    loss = ""
                    yield _Failure(owner, reason)
                case _:
                    with writing("a temporary file"):
                        offset = self._spool.seek(0, os.SEEK_END)
                        marshal.dump(row, self._spool)
                        self._spool.flush()
                    yield _SpooledRow(offset)

    def _store(self, owner: bytes, files: Iterable[tuple[bytes, int, int]], rows: Iterator[bytes]) -> _Entry:
        success = _Success(shown(os.fsdecode(owner)), {})
        directory = self._directory
        if directory is None:
            return success
        for sent_name, pieces, mode in files:
            name, _ = checked_file((os.fsdecode(sent_name), b""))  # peers may send anything
            success.staged[name] = directory.stage(islice(rows, pieces), mode)
        obstacles = directory.in_the_way(success.staged)
        for name in sorted(obstacles):
            if protection := directory.protection_of(name):
                return _Failure(owner, f"{shown(os.path.join(directory.path, name))} exists; {protection}")
        if obstacles.isdisjoint(directory.new):
            self._publish(success)
        return success

    def _pass_on(self, task: int) -> None:
        for entry in self._waiting[task]:
            match entry:
                case _SpooledRow(offset):
                    self._spool.seek(offset)
                    self._receiver.take(marshal.load(self._spool))
                case _Failure(owner, reason):
                    self._waiting_failures -= 1
                    self._receiver.take(("failed", owner, reason))
                case _Success(name, staged):
                    with undisturbed():
                        if self._receiver.claim(name, list(staged), entry.failure):
                            self._publish(entry)
        del self._waiting[task]

    def _publish(self, success: _Success) -> None:
        directory = self._directory
        if directory is None or success.is_published:
            return
        for name in directory.in_the_way(success.staged):
            if name in directory.new:
                directory.remove(self._writer_of[name].staged)
        directory.publish(success.staged)
        success.is_published = True
        self._writer_of |= dict.fromkeys(success.staged, success)


def _copy_of(owner: bytes) -> bytes:
    """Return the path at which a command finds its input."""
    return os.fsencode(os.path.normpath(own_path(os.fsdecode(owner))))
