"""The list of records that a job has left out, with their locations and reasons.

Whoever wants the list makes a folder in the job's work directory (`listing`).  Tasks that find it write what
they leave out: each attempt a file of its own, which gets the task's name when the attempt has succeeded.  So
each record is listed once, in the order of the tasks.  Of a task that never succeeded, the file of its latest
attempt is taken, as that says why a job has failed.

On peers there is no such folder: there the first lines travel with the attempt's report, and into the job's
record (`mapreduce.engines.protocol.left_out`).

Shell: writes files.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from functools import cached_property
from typing import TYPE_CHECKING, TextIO

from mapreduce.errors import InputError, OutputError
from mapreduce.records.inputs.names import one_line
from mapreduce.system.masks import Mask
from mapreduce.system.own_secrets import own_mask
from mapreduce.system.plain_text import plain

if TYPE_CHECKING:
    from mapreduce.records.readers.batches import Batch

FOLDER = "bad-records"
MAX_REPORTED_CHARS = 64 << 10
MAX_LINE_CHARS = 1_000
_NAME = re.compile(r"(?P<task>.+)\.(?P<attempt>\d+)\.part")


class BadRecords:
    """What one attempt leaves out.

    Args:
        name: It names the attempt, as in "main.map-00012.1".

    Attributes:
        lines: They list the first skipped records. Each holds a location, a tab, and the reason.
    """

    def __init__(self, work_dir: str, name: str) -> None:
        self._path = f"{work_dir}/{FOLDER}/{name}"
        self.lines: list[str] = []
        self._room_chars = MAX_REPORTED_CHARS
        # Records that were looked at for a sample are mapped, and noted, again.
        self._is_sample = ".sample-" in name
        self._file: TextIO | None = None
        self._batch: Batch | None = None
        self._places: list[str] = []

    def add_record(self, batch: Batch, index: int, problem: Exception | str) -> None:
        """List a record of a batch; a negative index counts from the end."""
        if not self._has_room():
            return
        if batch is not self._batch:  # finding one location takes as long as finding all
            self._places = batch.record_places()
            self._batch = batch
        self.add(self._places[index] if self._places else batch.locate(0), problem)

    @cached_property
    def _has_folder(self) -> bool:
        return os.path.isdir(os.path.dirname(self._path))

    @cached_property
    def _mask(self) -> Mask:
        return own_mask()

    def _has_room(self) -> bool:
        return not self._is_sample and (self._has_folder or self._room_chars > 0)

    def add(self, place: str, problem: Exception | str) -> None:
        """List a record."""
        if not self._has_room():
            return
        reason = " ".join(problem.split()) if isinstance(problem, str) else one_line(problem)
        if not isinstance(problem, InputError | str):
            reason = f"{type(problem).__name__}: {reason}"
        reason = self._mask.without_secrets(reason.removeprefix(f"{place}: "))
        line = f"{plain(place)}\t{plain(reason)}"
        if self._room_chars > 0:
            self.lines.append(line[:MAX_LINE_CHARS])
            self._room_chars -= len(self.lines[-1])
        if not self._has_folder:
            return
        if self._file is None:
            # Closed by commit or close.
            self._file = open(f"{self._path}.part", "w", encoding="utf-8", errors="backslashreplace")  # noqa: SIM115
        self._file.write(f"{line}\n")

    def commit(self) -> None:
        """The attempt has succeeded: what it left out stays left out."""
        self.close()
        if self._file is not None:
            os.replace(f"{self._path}.part", self._path.rpartition(".")[0])

    def close(self) -> None:
        """Finish the file."""
        if self._file is not None:
            self._file.close()


@contextmanager
def listing(work_dir: str, path: str | os.PathLike[str] | None) -> Iterator[None]:
    """Have the tasks within the block write what they leave out; behind it write the list, also of a failure.

    Args:
        path: The list is written to this file; None turns it off. Each line holds a record's location, a tab,
            and the reason.

    Raises:
        OutputError: the list cannot be written; told before any work.
    """
    if path is None:
        yield
        return
    try:
        open(path, "a").close()
    except OSError as error:
        reason = f"the list of bad records cannot be written: {error.strerror}"
        raise OutputError(f"{os.fspath(path)}: {reason}") from None
    folder = os.path.join(work_dir, FOLDER)
    os.mkdir(folder)
    has_failed = True
    try:
        yield
        has_failed = False
    finally:
        import shutil  # it brings all kinds of compression, and tasks import this module

        with open(path, "w", encoding="utf-8") as target:
            # What only a failed attempt has left out is in the result.
            names = (name for name in os.listdir(folder) if has_failed or not _NAME.fullmatch(name))
            for name in _files(names):
                with open(os.path.join(folder, name), encoding="utf-8") as source:
                    shutil.copyfileobj(source, target)


def _files(names: Iterable[str]) -> list[str]:
    """Return the file of each task, in the order of the tasks."""
    found: dict[str, str] = {}
    for name in sorted(names, key=lambda name: (len(name), name)):
        part = _NAME.fullmatch(name)
        if part is None:
            found[name] = name
        elif found.get(part["task"]) != part["task"]:
            found[part["task"]] = name
    return [found[task] for task in sorted(found)]
