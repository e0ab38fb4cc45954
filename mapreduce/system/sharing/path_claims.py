"""Says which call has changed a path of a working folder.

The system does not tell which process wrote a file. So before Python changes a path, the worker *claims* it
for the running call, by a line in a file that the peer reads. What compiled code and other programs change
has no claim, and neither has anything if that file cannot be written. The peer then names every attempt that
was running, unless command lines explain the change (`mapreduce.system.sharing.command_files`).

A claim explains one change: it is used up when its path is copied back.

Appends need more (`p2p.extensions.shares.peer.appends`). A worker claims them also outside calls, says when
it reads such a file or looks at it, and waits with such a claim while the peer replaces a file.

Shell: appends to a file in the folder, and reads it.
"""

from __future__ import annotations

import fcntl
import os
import time
from collections import Counter
from collections.abc import Collection, Iterator
from contextlib import ExitStack, contextmanager, suppress
from enum import StrEnum
from typing import NamedTuple

from mapreduce.system.sharing.command_files import CommandFiles
from mapreduce.system.sharing.worker_files import NOTES

NO_CALL = (-1, -1)
LOCK_TRIES = 1_000  # a worker that is stopped in the middle of a claim must not stop the peer
LOCK_PAUSE_S = 0.001
_FILE = os.path.join(NOTES, "claims")


class Act(StrEnum):
    """What a call is about to do."""

    CHANGE = "c"
    APPEND = "a"
    CREATE = "x"
    """It fails if the name is taken."""
    MOVE = "m"
    """It moves or removes the path with all that is below it."""
    REMOVE = "d"
    """It removes a file or link."""
    REMOVE_EMPTY = "e"
    """It fails unless the folder is empty."""
    READ = "r"
    """It reads a file to which it has appended, or asks for its position there."""
    LOOK = "l"
    """It has asked whether a file to which it appends exists, or for its size."""
    NAME = "n"
    """It starts a command that names the file. A stamp and a space precede the path, as for the next."""
    LEAVE = "v"
    """It has named the file, and ends."""


class Claim(NamedTuple):
    """`call` is the index in the batch that runs as `attempt`."""

    attempt: int
    call: int
    act: Act


def claim(folder: str, path: str, made: Claim) -> None:
    """Claim a path that is relative to a working folder."""
    line = f"{made.attempt} {made.call} {made.act} {path}\0"
    with suppress(OSError), ExitStack() as stack:
        descriptor = os.open(os.path.join(folder, _FILE), os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
        stack.callback(os.close, descriptor)
        if made.act is Act.APPEND:
            with suppress(OSError):  # some file systems have no locks
                fcntl.flock(descriptor, fcntl.LOCK_SH)
                stack.callback(fcntl.flock, descriptor, fcntl.LOCK_UN)  # a fork may have the descriptor too
        os.write(descriptor, os.fsencode(line))


class Claims:
    """The peer's view of the claims in a folder.

    Attributes:
        appended: The latest claim of these paths is an append. A worker may keep them open.
        append_counts: It counts each path's claims of an append since the path was last sent.
        read_back: These paths have had an `Act.READ` since they were last sent or replaced.
        looked_at: These paths have had an `Act.LOOK` since they were last sent.
    """

    def __init__(self, folder: str) -> None:
        self._location = os.path.join(folder, _FILE)
        self.appended: set[str] = set()
        self.append_counts: Counter[str] = Counter()
        self.read_back: set[str] = set()
        self.looked_at: set[str] = set()
        self.of_commands = CommandFiles()
        self._offset = 0
        self._by_path: dict[str, set[Claim]] = {}
        self._used: set[str] = set()

    def read(self) -> None:
        """Take the new claims."""
        try:
            with open(self._location, "rb") as file:
                if os.fstat(file.fileno()).st_size < self._offset:  # a task has tidied up
                    self._offset = 0
                file.seek(self._offset)
                *lines, _unfinished = file.read().split(b"\0")
        except OSError:
            self._offset = 0
            return
        for line in lines:
            self._offset += len(line) + 1
            with suppress(ValueError):  # a full disk cuts a line short
                attempt, call, act, path = os.fsdecode(line).split(" ", 3)
                self._take(path, Claim(int(attempt), int(call), Act(act)))

    @contextmanager
    def without_new_appends(self) -> Iterator[None]:
        """Take the new claims, and let no worker add one for an append during the block."""
        with ExitStack() as stack:
            with suppress(OSError):  # no worker has begun yet, or the file system has no locks
                descriptor = os.open(self._location, os.O_RDWR | os.O_CREAT, 0o600)
                stack.callback(os.close, descriptor)
                _lock_soon(descriptor)
                stack.callback(fcntl.flock, descriptor, fcntl.LOCK_UN)
            self.read()
            yield

    def _take(self, path: str, made: Claim) -> None:
        if made.act in (Act.NAME, Act.LEAVE):
            stamp, path = path.split(" ", 1)
            take = self.of_commands.name if made.act is Act.NAME else self.of_commands.leave
            take(path, (made.attempt, made.call), stamp)
            return
        if made.act is Act.READ:
            self.read_back.add(path)
            return
        if made.act is Act.LOOK:
            self.looked_at.add(path)
            return
        if made.act is Act.APPEND:
            self.appended.add(path)
            self.append_counts[path] += 1
        else:
            self.appended.discard(path)
        if (made.attempt, made.call) != NO_CALL:
            self._by_path.setdefault(path, set()).add(made)

    def of(self, path: str, changed: Collection[str]) -> set[Claim]:
        """Return the claims of a path, and of the `changed` folders with which it has moved."""
        found = set(self._by_path.get(path, ()))
        while self._by_path and (path := os.path.dirname(path)):
            if path in changed or path in self._used:  # otherwise the attempt has failed
                found.update(one for one in self._by_path.get(path, ()) if one.act is Act.MOVE)
        return found

    def use_up(self, path: str) -> None:
        """Note that a path was sent. Its claims hold until `keep`, for the rest of the harvest."""
        self._used.add(path)
        self.of_commands.use_up(path)
        self.read_back.discard(path)
        self.looked_at.discard(path)
        del self.append_counts[path]

    def keep(self, attempts: Collection[int], paths: Collection[str]) -> None:
        """Keep only the claims of these paths, and the unused ones of these attempts."""
        for path in list(self._by_path):
            if path not in paths:
                unused = set() if path in self._used else self._by_path[path]
                self._by_path[path] = {one for one in unused if one.attempt in attempts}
            if not self._by_path[path]:
                del self._by_path[path]
        self._used.clear()
        self.of_commands.keep(attempts, paths)


def _lock_soon(descriptor: int) -> None:
    for _ in range(LOCK_TRIES):
        with suppress(BlockingIOError):
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return
        time.sleep(LOCK_PAUSE_S)
