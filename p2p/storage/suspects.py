"""Suspect segments: those that failed a read or a check. They are set aside, and not deleted.

Theory
------
An error of the device proves nothing about the bytes, and a damaged copy may be the best that is left. So a
suspect leaves the index, is logged, and keeps its file. It counts as no copy, so the ring repairs it.

=======================================================  ==================================================
a suspect                                                then
=======================================================  ==================================================
passes a later check of every byte                       it returns to the index
is a pack, some of whose files match their names         those are copied (`p2p.storage.segment_checks`)
has its contents arrive here again, verified             it is deleted
belongs to a job or a stage that is dropped              it is deleted
is of a removed file; or damaged, and repaired on peers  it is deleted (`p2p.files.suspect_review`)
=======================================================  ==================================================

Runs that fail are deleted at once: their tasks run again, and need the room.

Why it is safe
--------------
*Nothing else deletes a suspect.* A second reader that fails on it finds it set aside, and leaves it.

*A suspect is never used.* Reads begin at the index. A copy that began earlier has its producer's digest, or
else is given up (`Store.offering`).

*Crashes.* The file keeps its name, so setting it aside needs no write. An empty *mark* beside it tells the
next start. Without the mark the segment counts again until it is read, like any damage that nobody has met.
The mark is removed last, and a start removes one that has no segment.

This module makes and removes files.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from mapreduce.system.whole_files import discard
from p2p.storage.segments import Header

MARK: Final = ".suspect"


@dataclass(slots=True, eq=False)
class Suspect:
    """A segment that is set aside.

    Attributes:
        header: It is None if this process has never read it.
        is_damaged: The last check after it was set aside got wrong bytes, and no error of the device.
        is_check_wanted: It is to be read once, even if the ring has replaced it.
    """

    path: str
    job: str
    stage: int
    header: Header | None = None
    is_damaged: bool = False
    is_check_wanted: bool = True


class Suspects:
    """The suspects of one store.

    Args:
        unlink: It removes a segment's file, and raises nothing.

    Attributes:
        doubted: A reader has failed on the segments at these paths. They count until they are verified.
        has_all_copies: It tells whether a job has ended, and its result lacks no copy.
    """

    def __init__(self, unlink: Callable[[str], None], log: Callable[[str], None]) -> None:
        self._unlink = unlink
        self._log = log
        self.doubted: set[str] = set()
        self.has_all_copies: Callable[[str], bool] = lambda _job: False
        self._by_path: dict[str, Suspect] = {}
        self._by_job: dict[str, dict[str, Suspect]] = {}

    def __contains__(self, path: str) -> bool:
        return path in self._by_path

    def __iter__(self) -> Iterator[Suspect]:
        return iter(list(self._by_path.values()))

    def __len__(self) -> int:
        return len(self._by_path)

    @property
    def jobs(self) -> list[str]:
        """The jobs and files that have suspects."""
        return list(self._by_job)

    def of(self, job: str) -> list[Suspect]:
        """Return the suspects of a job or a file."""
        return list(self._by_job.get(job, {}).values())

    def add(self, suspect: Suspect, why: str) -> None:
        """Set aside a segment that is not in the index."""
        self._by_path[suspect.path] = suspect
        self._by_job.setdefault(suspect.job, {})[suspect.path] = suspect
        self._log(f"{suspect.path}: {why}; set aside until it reads right or a sound copy exists")

    def want_checks(self) -> None:
        """Have each suspect read once more, also those that the ring has replaced."""
        for suspect in self._by_path.values():
            suspect.is_check_wanted = True

    def clear(self, suspect: Suspect) -> None:
        """Forget a suspect that has passed a check."""
        self._forget(suspect)
        self._log(f"{suspect.path}: it is intact, and is used again")

    def delete(self, suspect: Suspect) -> None:
        """Remove a suspect from the disk."""
        self._unlink(suspect.path)
        self._forget(suspect)
        with suppress(OSError):  # it has other segments
            os.rmdir(os.path.dirname(suspect.path))

    def delete_replaced(self, verified: Header) -> None:
        """Delete the suspects that hold nothing beyond a segment that has just been verified and stored."""
        for suspect in self.of(verified.job):
            if suspect.header is not None and _includes(verified, suspect.header):
                self.delete(suspect)

    def _forget(self, suspect: Suspect) -> None:
        discard(suspect.path + MARK)
        del self._by_path[suspect.path]
        del self._by_job[suspect.job][suspect.path]
        if not self._by_job[suspect.job]:
            del self._by_job[suspect.job]


def leave_mark(path: str) -> None:
    """Tell the next start that a segment is suspect, as far as the disk allows."""
    if os.path.lexists(path):
        with suppress(OSError), open(path + MARK, "wb"):
            pass


def reason_of(error: Exception) -> str:
    """Say for the log why a segment failed a check."""
    if isinstance(error, OSError):
        return f"it cannot be read ({error.strerror or error})"
    return f"it is damaged ({error})"


def _includes(new: Header, old: Header) -> bool:
    if new.stage != old.stage or not set(new.covers.attempts).issuperset(old.covers.attempts):
        return False
    return all(new.entries.find(entry.attempt, entry.partition) for entry in old.entries)
