"""Notices that the disk under a peer's store is dead or unmounted, even if the peer is idle.

Theory
------
Every `PROBE_EVERY_S`, a thread lists the store's directory, and reads the lock file beside it from the
device. The probe writes nothing, so a full or read-only disk passes. Only a starting peer writes that file,
so a directory that appears under the mount point of a missing disk does not pass. If someone has removed
the file, the data directory must be the very one of the last good probe, and `node.json` is read instead.

The disk is *broken* after `FAILED_PROBES` failures in a row, or once a probe has taken `HUNG_PERIODS`
periods. They are counted, not timed, so a machine that has slept does not blame its disk. One good probe ends
the state. `mapreduce.engines.ring.replicas.broken_disks` says what the ring does meanwhile.

This module reads files.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from p2p.storage.directory import LOCK_FILE, NODE_FILE
from p2p.storage.disk import is_want_of_ours
from p2p.storage.io_threads import LEAST_BYTES, IoThreads, Step

PROBE_EVERY_S: Final = 5.0
FAILED_PROBES: Final = 2
HUNG_PERIODS: Final = 8
READ_BYTES: Final = 64


class DiskWatch:
    """Probes the disk of a store's `directory`.

    Attributes:
        broken: It holds the error message while the disk is broken, and is "" otherwise.
    """

    def __init__(self, directory: str, threads: IoThreads, warn: Callable[[str], None], now: float) -> None:
        self.broken = ""
        self._directory = directory
        self._threads = threads
        self._warn = warn
        self._data = os.path.dirname(os.path.abspath(directory))
        self._data_status = os.stat(self._data)
        self._lock_content: bytes = b""
        with suppress(OSError):  # on SMB, a locked file cannot be read
            self._lock_content = self._read(LOCK_FILE)
        self._due_at = now + PROBE_EVERY_S
        self._running: Step[None] | None = None
        self._periods = 0
        self._failures = 0

    def tick(self, now: float) -> None:
        """Begin a probe if one is due, and take its result once it is over."""
        if now >= self._due_at:
            self._due_at = now + PROBE_EVERY_S
            self._periods += 1
            if self._running is None:
                self._periods = 0
                self._running = self._threads.run(self._probe, LEAST_BYTES, wakes=False)
        if self._running is None:
            return
        if self._running.is_over:
            self._take(self._running)
            self._running = None
        elif self._periods >= HUNG_PERIODS:
            self._break("it does not answer")

    def _probe(self) -> None:
        with os.scandir(self._directory) as entries:
            next(entries, None)
        if not self._lock_content:
            return
        status = os.stat(self._data)
        if content := self._read(LOCK_FILE):
            is_ours = content == self._lock_content
        else:
            self._read(NODE_FILE)
            is_ours = os.path.samestat(status, self._data_status)
        if not is_ours:
            raise OSError(errno.ESTALE, "another directory is in its place")
        self._data_status = status  # a disk that is mounted again may have another device number

    def _read(self, name: str) -> bytes:
        """Return the start of a file in the data directory; nothing if it is missing."""
        try:
            return _read_from_device(os.path.join(self._data, name))
        except FileNotFoundError:
            return b""

    def _take(self, probe: Step[None]) -> None:
        try:
            probe.result()
        except OSError as error:
            if is_want_of_ours(error):
                return
            self._failures += 1
            if self._failures >= FAILED_PROBES:
                self._break((error.strerror or type(error).__name__)[:64])
            return
        if self.broken:
            self._warn(f"the disk of {self._directory} answers again, so its copies count")
        self._failures = 0
        self.broken = ""

    def _break(self, why: str) -> None:
        if not self.broken:
            self.broken = why
            self._warn(f"the disk of {self._directory} cannot be read ({why}), so its copies do not count")


def _read_from_device(path: str) -> bytes:
    with open(path, "rb", buffering=0) as file:
        if hasattr(os, "posix_fadvise"):  # macOS lacks it
            with suppress(OSError):
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        return file.read(READ_BYTES)
