"""What a version's calls have read besides their rows: variables and files.

A worker notes each (`read_watch`), and a later client compares the notes with what it has itself
(`mapreduce.engines.kept.changed_reads`). A note holds no value, only a salted digest of what counts of it
(`read_states`).

A *tag* ties a result to something that its peer had in place of the user's. Tags follow the result's pickle,
where no reader of pickles looks.

Pure.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from hashlib import blake2b
from typing import NamedTuple

from mapreduce.tasks.caching.notes import READ, note, noted

__all__ = [
    "FILE",
    "LIBRARY",
    "NEEDED",
    "PEER",
    "UNNAMED",
    "USER",
    "VARIABLE",
    "WRITTEN",
    "Read",
    "has_tag",
    "reads_in",
    "trailer_of",
]

# The kinds.
VARIABLE = "variable"
FILE = "file"
# The origins, which say whose file or variable the worker had.
USER = "user"  # the worker had the user's own
PEER = "peer"  # it was not sent, so the peer had its own, or none
LIBRARY = "library"  # likewise, but only a library has asked
NEEDED = "needed"  # as `LIBRARY`, but not optional: a field of the user's settings, or a missing key
UNNAMED = "unnamed"  # the peer lacked something in this folder, whose name may be a secret
WRITTEN = "written"  # calls write this file, so its other notes say nothing

TAG_BYTES = 4
MAX_TAGS = 255

_TAGGED = b"!"  # a pickle ends with "."


class Read(NamedTuple):
    """One note.

    Attributes:
        name: A path is relative if it lies in the project.
        digest: It is "" for what was missing.
    """

    kind: str
    name: str
    digest: str
    origin: str

    @classmethod
    def of(cls, kind: str, name: str, state: bytes, origin: str, version: bytes) -> Read:
        """Return the note of a state, for a version."""
        return cls(
            kind, name, blake2b(state, key=version, digest_size=8).hexdigest() if state else "", origin
        )

    @property
    def note(self) -> str:
        """Its text among the notes."""
        return note(READ, *self)

    def tag(self, refused: Collection[bytes] = ()) -> bytes:
        """Return what follows each result that was computed with this, in a run that refuses these tags.

        A peer may still lack a folder after the user has shared one file in it. The new results then need
        another tag, or each run would compute them again.
        """
        tag = blake2b(ascii(tuple(self)).encode(), digest_size=TAG_BYTES).digest()
        while tag in refused:
            tag = blake2b(tag, digest_size=TAG_BYTES).digest()
        return tag


def reads_in(names: Iterable[str]) -> list[Read]:
    """Return the reads among a version's ingredients, without the files that its calls write."""
    reads = [Read(*words) for words in noted(names, READ)]
    written = {one[:2] for one in reads if one.origin == WRITTEN}
    return [one for one in reads if one[:2] not in written]


def trailer_of(reads: Iterable[Read], refused: Collection[bytes] = ()) -> bytes:
    """Return what follows the pickle of a result that was computed with these."""
    tags = [
        one.tag(refused)
        for one in reads
        if one.origin in (PEER, NEEDED, UNNAMED) or (one.kind, one.origin) == (FILE, LIBRARY)
    ]
    del tags[MAX_TAGS:]
    return b"".join([*tags, bytes([len(tags)]), _TAGGED]) if tags else b""


def has_tag(result: bytes, tags: Collection[bytes]) -> bool:
    """Whether a stored result has one of these tags."""
    if not result.endswith(_TAGGED):
        return False
    own = result[-2 - TAG_BYTES * result[-2] : -2]
    return any(own[start : start + TAG_BYTES] in tags for start in range(0, len(own), TAG_BYTES))
