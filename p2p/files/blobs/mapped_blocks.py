"""Lets the blocks of an uploaded input yield their room once a job has mapped them.

Theory
------
Only a job's client can send its upload again, so only that client *releases* blocks: those that no
uncommitted task can read (`p2p.client.blobs.releasing`). One peer passes each release on to all.

========  ==================================================================  ========
a block   event                                                               next
========  ==================================================================  ========
needed    the client of the file's only reader releases it                    released
released  a later release omits it, or none comes for `RELEASE_S`             needed
released  another job or client claims the file, or this peer restarts        needed
released  the store is short of room, and has no spare data                   dropped
========  ==================================================================  ========

A released block is neither repaired nor handed over, or a full ring would drop and copy it in turns (G18).

Why it is safe
--------------
1. *Losses (G2, G4).* A committed task's output has R copies, so the task does not run again after R-1 losses,
   and nothing reads its input. A job with one replica does recompute, so its client releases nothing.
2. *Takeovers.* Releases follow from chosen records, whose winners every later leader keeps.
3. *Later steps and side files.* The client counts the tasks of all steps, and releases no side file.
4. *Other jobs.* Each claim names its job (`p2p.files.job_inputs`), and a claim without a name counts as
   another job's. A peer that may have missed claims drops nothing. A job that comes after a drop finds the
   block missing, and its client sends it, as after an eviction from the cache.
5. *More losses (G15).* If all copies of an output are lost, its task needs the input again. The client then
   takes the release back, and resubmits the job if a block is gone (`p2p.client.resubmitting.rules`).
   So it releases only while it may resubmit, and while its files are unchanged.
6. *Detached jobs* have no client, so all their input stays. When a client leaves, its releases expire, and
   the blocks that still have a copy are repaired.
7. *Peers that return (G19).* Outputs on awaited peers are not revoked, so no input is needed for them.
   Releases are not stored: a restarted peer treats every block as needed until the client says otherwise.

*Not covered:* all copies of a block have yielded, the client then leaves, and then all copies of an output
are lost, as in a power cut. The job fails, and names the input.

Pure, except for calls of the store.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from mapreduce.bitmaps import bitmap_from, numbers_in
from p2p.blobs import is_blob
from p2p.blocks import attempt_of
from p2p.storage.segments import FILE_STAGE
from p2p.storage.store import Store

RELEASE_S: Final = 20.0


class _Release(NamedTuple):
    job: str
    blocks: int
    ends_at: float


class MappedBlocks:
    """The released blocks, as far as one peer knows.

    Args:
        only_reader: It returns the one job that claims a file, or "".
        may_drop: It says whether this peer knows all claims on a file, and does not use the file itself.
    """

    def __init__(
        self, store: Store, only_reader: Callable[[str], str], may_drop: Callable[[str], bool]
    ) -> None:
        self._store = store
        self._only_reader = only_reader
        self._may_drop = may_drop
        self._releases: dict[str, _Release] = {}
        self._undropped: dict[str, int] = {}  # the released blocks that may still be here

    def release(self, job: str, rows: Iterable[tuple[str, bytes]], now: float) -> None:
        """Replace the releases of these files."""
        for file, bitmap in rows:
            if is_blob(file):
                blocks = bitmap_from(bitmap)
                self._releases[file] = _Release(job, blocks, now + RELEASE_S)
                self._undropped[file] = blocks

    def expire(self, now: float) -> None:
        """Forget the releases that no client has renewed."""
        for file in [file for file, release in self._releases.items() if release.ends_at <= now]:
            del self._releases[file]
            self._undropped.pop(file, None)

    def of(self, file: str) -> int:
        """Return the bitmap of a file's blocks that need no copies."""
        release = self._releases.get(file)
        if release is None or release.job != self._only_reader(file):
            return 0
        return release.blocks

    def drop_one(self) -> bool:
        """Delete one released block from the store; return False if none may go."""
        for file, blocks in list(self._undropped.items()):
            if not (self.of(file) and self._may_drop(file)):
                continue
            for block in numbers_in(blocks):
                if (located := self._store.find(file, FILE_STAGE, attempt_of(block))) is not None:
                    self._store.remove_segment(located.path, is_damaged=False)
                    self._undropped[file] = blocks >> block << block
                    return True
            del self._undropped[file]
        return False
