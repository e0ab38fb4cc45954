"""Uploads this machine's parts while their job runs, so that an output at a URL need not fit on its disk.

A small output waits for the job's end: it then needs no copy within the store, and no download if a part must
be rewritten. Once half of the room for waiting parts is taken, a thread stages the oldest. Once all of it is,
the job starts no further task. If staging fails, the parts stay here, and publishing tries again.

This process uploads, not the tasks, because only it has the file systems that a script has registered.

Shell: sends files to remote services, in a thread.
"""

from __future__ import annotations

import os
import shutil
import threading
from collections import deque
from contextlib import suppress
from typing import NamedTuple

from mapreduce.records.outputs.publishing import Output
from mapreduce.records.outputs.staging import StagedPart, Staging
from mapreduce.records.outputs.url_outputs import UrlStorage

MAX_WAITING_BYTES = 2 << 30
BATCH_BYTES = 128 << 20
PAUSE_S = 0.05


class _Part(NamedTuple):
    number: int
    attempt: int
    path: str
    size_bytes: int


class EarlyUploads:
    """The waiting parts of a prepared output. Leave its `with` block before the output is finished."""

    def __init__(self, target: Output) -> None:
        self._target = target
        free_bytes = shutil.disk_usage(os.path.dirname(target.attempt_path(0, 0))).free
        self._room_bytes = min(MAX_WAITING_BYTES, free_bytes // 2)
        self._waiting: deque[_Part] = deque()
        self._waiting_bytes = 0  # with the batch that is being uploaded
        self._batch: list[_Part] = []
        self._staged: list[StagedPart] = []  # the thread's result
        self._thread: threading.Thread | None = None
        self._is_given_up = False

    def __enter__(self) -> EarlyUploads:
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        try:
            if failure is None:
                self._collect(None)
        finally:
            self._is_given_up = True

    def add(self, part: int, attempt: int) -> None:
        """Take note of a winning attempt."""
        path = self._target.attempt_path(part, attempt)
        with suppress(FileNotFoundError):  # a worker has staged it
            self._waiting.append(_Part(part, attempt, path, os.path.getsize(path)))
            self._waiting_bytes += self._waiting[-1].size_bytes

    def make_room(self) -> bool:
        """Go on uploading, and return whether more tasks may start."""
        self._collect(PAUSE_S if self._waiting_bytes > self._room_bytes else 0)
        if self._is_given_up:
            return True
        if self._thread is None and self._waiting_bytes > self._room_bytes // 2:
            self._begin_batch()
        return self._waiting_bytes <= self._room_bytes

    def _begin_batch(self) -> None:
        if (staging := self._target.staging()) is None:
            self._is_given_up = True
            return
        self._batch = []
        self._staged = []
        size_bytes = 0
        while self._waiting and size_bytes < BATCH_BYTES:
            self._batch.append(self._waiting.popleft())
            size_bytes += self._batch[-1].size_bytes
        self._thread = threading.Thread(
            target=self._upload, args=(staging,), name="ringreduce-upload", daemon=True
        )
        self._thread.start()

    def _upload(self, staging: Staging) -> None:
        paths = {f"early-{part.number}.{part.attempt}": part.path for part in self._batch}
        sources = {f"{staging.folder}/{name}": path for name, path in paths.items()}
        storage = UrlStorage(staging.output)
        with suppress(Exception):  # publishing reports what still fails then
            storage.upload(sources)
            self._staged = [StagedPart.of(path, name, staging) for name, path in paths.items()]
        if self._is_given_up:  # the job has failed meanwhile, and may have removed the folder
            with suppress(Exception):
                storage.remove(sources)

    def _collect(self, timeout_s: float | None) -> None:
        if self._thread is None:
            return
        self._thread.join(timeout_s)
        if self._thread.is_alive():
            return
        self._thread = None
        self._is_given_up = not self._staged
        for part, staged in zip(self._batch, self._staged, strict=False):
            self._target.adopt(part.number, part.attempt, staged)
            os.unlink(part.path)
            self._waiting_bytes -= part.size_bytes
