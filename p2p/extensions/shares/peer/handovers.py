"""Holds the grant of a lock back until this peer has the files of the lock's last holder.

Theory
------
The locks of `multiprocessing` stay in the script (`mapreduce.extensions.calls.objects.ledger`), so they have
one holder. Files travel with them in four steps:

=======  ===========================================================  ===============================
step     what happens                                                 where
=======  ===========================================================  ===============================
release  it leaves the peer when the closed files are on the client   `gate`
grant    it names a generation for which the client looks later       the client's `ring_share`
wait     the peer keeps the grant until it has that generation        here
use      earlier updates no longer count as having overtaken it       `tree`
=======  ===========================================================  ===============================

The answers of other shared objects, such as a flag or a queue's item, are handed over in the same way.

*The holder sees what the last holder has closed.* Each step follows the one before. The update skips only a
path that has changed on this peer since, which takes a writer without the lock. Its change is judged as any
other race, and so is every change under the lock: it names its base. A file that the holder leaves open stays
here, and its worker warns of that (`mapreduce.extensions.calls.objects.unclosed_files`).

*A lost peer.* What is taken back here is what a lost call has sent back
(`p2p.extensions.shares.client.rollback`).

==========================================  ================================================================
the lost call                               then
==========================================  ================================================================
waits for the grant, or it is held here     the retry gets the grant, with a new generation
holds the lock                              it keeps the lock, so no other holder has seen its changes. They
                                            are taken back, and the retry makes them again
has released it; its change is the latest   that is taken back. A holder that has begun to edit it names a
                                            base that is gone, which is a conflict
has released it; others have built on it    `ShareFailed`, however long ago that was
==========================================  ================================================================

A retry that has used other objects too *replays* its grants, also those of locks that it has released. It
then edits without the lock. That is `ShareFailed` for a file that other work edits too.

Pure: answers and the folder's state go in, answers come out.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Generic, TypeVar

Answer = TypeVar("Answer")


class Handovers(Generic[Answer]):
    """The held answers of one attempt. Each of its threads waits for at most one."""

    def __init__(self) -> None:
        self._held: list[tuple[int, Answer]] = []

    @property
    def generation(self) -> int:
        """The earliest one that an answer waits for; 0 if none waits."""
        return min((generation for generation, _ in self._held), default=0)

    def hold(self, answer: Answer, generation: int) -> None:
        """Keep an answer until the folder admits a generation."""
        self._held.append((generation, answer))

    def release(self, admits: Callable[[int], bool]) -> list[Answer]:
        """Return the answers that may reach the worker."""
        released = [answer for generation, answer in self._held if admits(generation)]
        self._held = [(generation, answer) for generation, answer in self._held if not admits(generation)]
        return released
