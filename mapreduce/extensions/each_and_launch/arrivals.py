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
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import IO, Any

from mapreduce.extensions.each_and_launch.new_files import NewFiles, NotStored
from mapreduce.extensions.each_and_launch.receiving import Receiver
from mapreduce.interfaces.cli.console import undisturbed
from mapreduce.records.inputs.names import shown
from mapreduce.records.outputs.growing import GrowingDirectory
from mapreduce.records.outputs.named_files import checked_file
from mapreduce.records.outputs.part_writing import writing

__all__ = ["Arrivals", "TooManyFailures"]


class TooManyFailures(BaseException):
    """Cancels the job, as Ctrl-C does."""


@dataclass(slots=True)
class _Success:
    owner: str
    staged: dict[str, Path]
    is_published: bool = False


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
    """

    def __init__(
        self,
        receiver: Receiver,
        directory: GrowingDirectory | None,
        spool: IO[bytes],
        max_failures: int | None = None,
        new_files: NewFiles | None = None,
    ) -> None:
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
        for row in rows:
            match row:
                case "files", owner, files:
                    yield self._store(owner, files, rows)
                case "new", owner, name, count, mode, time_ns if self._new_files is not None:
                    pieces = islice(rows, count)
                    try:
                        self._new_files.store(os.fsdecode(owner), os.fsdecode(name), pieces, mode, time_ns)
                    except NotStored as problem:
                        deque(pieces, maxlen=0)
                        self._receiver.take(("warning", str(problem)))
                case "failed", owner, reason:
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
                        if self._receiver.claim(name, list(staged)):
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
