"""A shared folder that passes from one pool of a process to the next, so that peers fill it once.

Theory
------
One pool at a time has its *turn*. So a pool that fails or is terminated cannot harm another's files, and two
pools that are open at once have a folder each. Between turns the share *rests* in a reserve.

===========  ==============================================================  ===============================
a share      when                                                            then it
===========  ==============================================================  ===============================
has a turn   the pool ends with no call under way                            settles
has a turn   the pool ends otherwise                                         closes
settles      all peers have killed its workers, and their last look is back  rests
settles      a peer is late, a file is open or stranded, or one has failed   closes
rests        a pool shares the same paths with the same exclusions           has a turn
rests        a pool shares other paths                                       closes
rests        a peer joins, is lost, or needs the folder's paths for another  closes
rests        its reserve gives it up (`mapreduce.system.reserves`)           closes
===========  ==============================================================  ===============================

*A turn finds what a new share would hold.* No worker of an earlier pool lives, and all that these have
written has been copied back. The turn begins with a look at every path here, not only at those with events,
and at every read-only name that peers know. Three things can remain on peers that this look does not cover,
and each makes the pool take a new share: a hidden file that a new share would not adopt, the copy of a
program's file that is gone here, and the mount of a read-only file that is now a folder, or the reverse.

*A turn is judged alone.* It has its own ledger, failures, warnings and use of the trash. So batch numbers may
begin anew, and in a notebook each pool is still a run that can be undone.
"""

from __future__ import annotations

import os
from collections.abc import Callable

from mapreduce.system.exclusions import Exclusions
from mapreduce.system.machine import current_directory
from mapreduce.system.reserves import Reserve, is_process_ending
from mapreduce.system.sharing.paths import SharedPaths
from mapreduce.system.sharing.share_errors import Failures
from p2p.client.contact import Addresses
from p2p.extensions.shares.client.adoptions import Adoptions
from p2p.extensions.shares.client.ledger import Ledger
from p2p.extensions.shares.client.ring_share import RingShare
from p2p.transport.keys import KeySet

MAX_RESTING = 4  # several rest only if pools were open at once


class LastingShare(RingShare):
    """A `RingShare` that can rest between two pools."""

    key: object = None
    _is_resting = False

    def pass_on(self) -> None:
        """See `Share.pass_on`."""
        try:
            has_settled = not is_process_ending() and self.settle()
        except BaseException:
            self.close()
            raise
        if has_settled:
            of_readers = () if self._readers is None else self._readers.threads
            threads = (self._repairer, *self._exchange.threads, *of_readers)
            _resting.put(self.key, self, self._keys.ring.public, threads)
        else:
            self.close()

    def settle(self) -> bool:
        """End a turn in which no call is under way. Return whether the share rests; if not, close it."""
        with self._numbering:
            owes_generation = bool(self._promise.lost) or self.ticket.generation > self._published
        if owes_generation or not self._published or not self._is_sound() or not self._folders.put_to_rest():
            return False
        self._turn.close()
        self._is_resting = True
        return self._is_sound()

    def resume(self, failures: Failures, tell: Callable[[str], None]) -> bool:
        """Begin a turn. Return whether that is possible; if not, close the share."""
        self._is_resting = False
        if not self._is_sound() or not (self._readers is None or self._readers.resume()):
            return False
        destination = self._destination
        adoptable = Adoptions(destination, self._keys.ring.public).unchanged_paths()
        if adoptable != destination.adopted or not all(map(os.path.lexists, self.program_files)):
            return False
        with self._syncing, destination.lock:
            self._teller = tell
            self._warned.clear()
            self._resent.clear()
            self._resending_s = 0.0
            self._taken_back.clear()
            self._ledger = destination.ledger = Ledger()
            destination.failures = failures
            destination.trash = self._new_trash()
            destination.made.clear()
            self._manifest.distrust_events()
        self._folders.resume()
        self._begin_turn()
        return True

    def _is_sound(self) -> bool:
        return not self._destination.failures.count

    def _note_need(self) -> None:
        if self._is_resting:  # an idle process sends no files
            _resting.give_up(self)
        else:
            super()._note_need()


_resting: Reserve[LastingShare] = Reserve(LastingShare.close, size=MAX_RESTING)


def share_for(
    keys: KeySet, peers: Addresses, shared: SharedPaths, failures: Failures, tell: Callable[[str], None]
) -> LastingShare:
    """Return a resting share that fits, or else a new one. It raises what `RingShare` does."""
    excluded = Exclusions(shared.project).patterns
    origin = current_directory() if excluded else ""  # its patterns count too, and are relative to it
    key = peers.contact.lines, shared, shared.umask, excluded, origin
    share = _resting.take(key)
    if share is not None:
        is_resumed = False
        try:
            is_resumed = share.resume(failures, tell)
        finally:
            if not is_resumed:
                share.close()
        if is_resumed:
            return share
    _resting.empty(keys.ring.public)  # peers then keep their files for the new one
    share = LastingShare(keys, peers, shared, failures, tell)
    share.key = key
    return share
