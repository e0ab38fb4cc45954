"""The notes of what a cache's workers lacked in a failed run; `changed_reads` says what follows from them.

Pure.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from mapreduce.tasks.caching.notes import FAILED, MENDED, note, noted
from mapreduce.tasks.caching.reads import UNNAMED, Read
from mapreduce.tasks.caching.result_entries import Stored

__all__ = ["ALL_WORK", "Lack", "lacked_tags", "lacks_in"]

ALL_WORK = ""


class Lack(NamedTuple):
    """Something that workers lacked in a run that has failed for it.

    Attributes:
        read: This is the workers' note. For a file it may name a folder of `subject`.
        tag: The results of that run have it.
        subject, host: The failure has named these.
        rows: At most so many results have it, beside those of earlier failures.
        is_mended: Since then, a run has mended it for today's input.
    """

    version: bytes
    read: Read
    tag: bytes
    subject: str
    host: str
    rows: int
    began_ns: int
    is_mended: bool = False

    @property
    def note(self) -> str:
        """The note of the failure."""
        run = self.host, str(self.rows), str(self.began_ns)
        return note(FAILED, *self.read, self.tag.hex(), self.subject, *run)

    @property
    def name(self) -> str:
        """What the user knows it as."""
        return self.subject if self.read.origin == UNNAMED or self.read.name == "." else self.read.name

    def mended_note(self, work: str) -> str:
        """Return the note that ends its announcements for the input with this digest, or `ALL_WORK`."""
        return note(MENDED, self.subject, str(self.began_ns), work)


def lacks_in(stored: Stored, work: str = ALL_WORK) -> Iterator[Lack]:
    """Yield those that a version has noted. `work` is the digest of today's input."""
    for *read, tag, subject, host, rows, began_ns in noted(stored.ingredients, FAILED):
        lack = Lack(stored.version, Read(*read), bytes.fromhex(tag), subject, host, int(rows), int(began_ns))
        yield lack._replace(
            is_mended=any(lack.mended_note(one) in stored.ingredients for one in (work, ALL_WORK))
        )


def lacked_tags(stored: Stored) -> set[bytes]:
    """Return the tags of the results that are no example of their version."""
    return {lack.tag for lack in lacks_in(stored)}
