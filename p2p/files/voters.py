"""The peers whose majority decides about the ring's file names, and how that list follows the membership.

Theory of operation
-------------------
A majority of the peers that happen to be up proves nothing: the first peer after an outage would be one. So
each peer remembers a list of *voters* on disk. A put needs a majority of them, and so does a read
(`p2p.files.confirming`). The list has an epoch. Among the lists of the peers that answer, the latest counts.
This is dynamic voting (Jajodia and Mutchler, 1990).

A peer changes its list only after a *whole check*: it has heard a majority of the latest list, and has stored
all their entries. So it has every put that this list has acknowledged.

====================================  =======================================================================
after a whole check, if               the peer
====================================  =======================================================================
another peer has a later list         adopts it
it is not on the list                 adds itself
a voter is not in the ring            drops it, and records a `Parting`
no peer has a list                    founds one, of all that answered
====================================  =======================================================================

A voter with a broken disk is dropped like a dead one, and adds itself when its disk returns. Meanwhile it
cannot store a list, so it changes none, and does not count towards the majority for a change.

Three cases need less than a majority. The first two require a peer that is *settled*: it has passed a whole
check since its start, so it is not the first one up after an outage.

====================================  =======================================================================
voters have left gracefully           They do not count. Each has handed over its names and has stored a list
                                      without itself, so they form no majority when they return.
one of two voters is dead             The other has every put, as both had to accept it. It continues alone,
                                      unless either was told to wait. In a cut both do.
an operator forgets the absent        The peers that are present become the voters.
====================================  =======================================================================

*Why a read sees every acknowledged put.* Two majorities of one list overlap. The author of the next list has
all entries of a majority of this one, and so has each peer that adopts it. Those that have not adopted it
meet one that has in any majority of the old list, once it has spread.

*Not prevented.* Lists spread by checks, not by consensus. A cut within a round trip of a change can leave a
majority on each side, as can a cut in a ring of two, and an override. Both sides then give names, and
`p2p.files.history` keeps both files when they meet.

*A peer that returns* may have entries whose removal the ring has forgotten. Its parting says up to when the
ring had all its entries. One from before that time that the ring lacks has therefore been removed. Nobody
accepts such an entry from it, and it drops the entry in its first comparison. A ring that was off as a whole
loses nothing by this: it lacks no entry that was not removed.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Final

from msgspec import Struct

from membership.bounds import NodeId
from p2p.core.ring_clock import TOLERANCE_S
from p2p.messages.entries import Entry, Parting, VoterList

MAX_PARTINGS: Final = 1_024
SKEW_S: Final = 2 * TOLERANCE_S  # between two peers' ring times
STEP: Final = 2  # for each added or dropped voter; the odd epochs are for leaving peers

Lists = Mapping[NodeId, VoterList]


class Remembered(Struct, frozen=True, kw_only=True):
    """What `Voters` keeps across a restart. A peer from a backup has only `former`, its voters of then."""

    voters: VoterList = VoterList()
    partings: tuple[Parting, ...] = ()
    returned_s: float = 0.0
    former: tuple[NodeId, ...] = ()


def latest(lists: Iterable[VoterList]) -> VoterList:
    """Return the list that counts. Of two with one epoch the shorter one has seen more losses."""
    return max(lists, key=lambda one: (one.epoch, bool(one.nodes), -len(one.nodes), one.nodes))


def has_majority(nodes: Collection[NodeId], lists: Lists) -> bool:
    """Return whether those that answered, with these lists, have every put that the voters `nodes` accepted.

    A voter without a list may have been restored from a backup, so it helps only if all have answered.
    """
    votes = sum(node in lists and bool(lists[node].nodes) for node in nodes)
    return 2 * votes > len(nodes) or all(node in lists for node in nodes)


def covers(parting: Parting, entry: Entry) -> bool:
    """Return whether the ring knew an entry of the parted peer when it dropped that peer."""
    if entry.was_alone and parting.shared_at_s < parting.dropped_at_s:
        return entry.made_at_s <= parting.shared_at_s - SKEW_S  # the peer may have gone on by itself
    return entry.made_at_s <= parting.dropped_at_s + (0.0 if entry.was_alone else SKEW_S)


class Voters:
    """One peer's list of voters.

    Args:
        remembered: This peer knew these voters before its start.

    Attributes:
        own: This peer's list is empty until it has founded or adopted one.
        partings: They record the latest `MAX_PARTINGS` voters that were dropped.
        returned_s: This peer has caught up after each time that it was dropped as a voter, up to this ring
            time.
        former: These were the voters in the backup from which this peer has started. It founds no list until
            most of them answer.
        is_settled: This peer has passed a whole check since its start.
    """

    def __init__(self, me: NodeId, remembered: Remembered) -> None:
        self._me = me
        self.own = remembered.voters
        self.partings = {parting.node: parting for parting in remembered.partings}
        self.returned_s = remembered.returned_s
        self.former = remembered.former
        self.is_settled = False

    def deciding(self, lists: Lists) -> VoterList | None:
        """Return the list of which a majority has answered, if there is one; `lists` includes ours."""
        newest = latest(lists.values())
        if (
            not newest.nodes
            and self.former
            and 2 * sum(node in lists for node in self.former) <= len(self.former)
        ):
            return None
        if has_majority(newest.nodes, lists):
            return newest
        # A later list without a majority does not stop voters that agree: it is from another side of a cut.
        return self.own if self.own.epoch and self.is_unanimous(lists) else None

    def is_unanimous(self, lists: Lists) -> bool:
        """Return whether a majority of our voters has our very list."""
        return 2 * sum(lists.get(node) == self.own for node in self.own.nodes) > len(self.own.nodes)

    def goes_on_without(self, lists: Lists, left: Collection[NodeId], dead: Collection[NodeId]) -> bool:
        """Return whether our list may shrink although it has no majority.

        Args:
            left: These voters have left gracefully.
            dead: One of two voters may go on without these.
        """
        staying = [node for node in self.own.nodes if node not in left]
        if not self.is_settled or self._me not in staying or latest(lists.values()) != self.own:
            return False
        return has_majority(staying, lists) or (len(staying) == 2 and any(node in dead for node in staying))

    def time_of_put(self, time_s: float) -> float:
        """Return the time for a new entry. That of a sole voter follows its partings, even on a slow clock.

        The parted peers would take an earlier entry for one that they have removed (`covers`).
        """
        partings = self.partings.values() if self.own.nodes == (self._me,) else ()
        return max([time_s, *(parting.dropped_at_s for parting in partings)])

    def adopt(self, voters: VoterList, partings: Iterable[Parting]) -> None:
        """Take a list after a whole check, with the partings that the answering peers know."""
        self.own = voters
        self.former = ()
        self.is_settled = True
        for parting in partings:
            known = self.partings.get(parting.node)
            if parting.node != self._me and (known is None or known.dropped_at_s < parting.dropped_at_s):
                self.partings[parting.node] = parting
        while len(self.partings) > MAX_PARTINGS:
            del self.partings[min(self.partings.values(), key=lambda one: one.dropped_at_s).node]

    def change(self, nodes: Iterable[NodeId], partings: Iterable[Parting] = ()) -> None:
        """Make these the voters. The first voter is no change, so a peer alone outranks no earlier ring."""
        new = set(nodes)
        count = len(new.symmetric_difference(self.own.nodes))
        if not self.own.nodes:
            count -= 1
        self.adopt(VoterList(epoch=self.own.epoch + STEP * count, nodes=tuple(sorted(new))), partings)

    def remembered(self, *, hands_over: bool) -> Remembered:
        """Return what to store. A peer that `hands_over` to staying voters stores a list without itself."""
        voters = self.own
        if hands_over and self._me in voters.nodes:
            others = tuple([node for node in voters.nodes if node != self._me])
            voters = VoterList(epoch=voters.epoch + 1, nodes=others)
        partings = tuple(self.partings.values())
        return Remembered(voters=voters, partings=partings, returned_s=self.returned_s, former=self.former)
