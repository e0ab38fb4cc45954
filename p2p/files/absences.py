"""Decides which absent peers are *awaited*: their copies of idle data are not replaced yet.

Theory
------
Most absences are reboots, and a repair would copy the peer's whole disk for nothing. So a peer with a data
directory gossips how long to wait for it (`--repair-after`), and withdraws that when it is drained. A peer
that says nothing is not awaited. The model is Elasticsearch's delayed allocation.

A peer is *absent* from when it falls silent, restarts or begins to leave, until it has reported its blocks
again. It is *gone* while it is dead, has left or is leaving. A leaving peer applies this to itself too.

======================================  ======================================================================
event                                   effect
======================================  ======================================================================
a peer becomes absent                   it is awaited for its time
a peer enters the ring                  its report is awaited for `REJOIN_S`, unless its wait still lasts
a peer is gone, and so is another       the waits for all gone peers end. Silence alone is often refuted
an unknown peer joins                   the waits for gone and silent peers end: it may be a replacement
an operator forgets the absent          the same
a new peer has its address              its wait ends, even if that peer joined before the absence showed
a known peer moves to its address       nothing: after a power cut, DHCP may assign the addresses anew
a gone peer is back in the ring         ended waits resume for `REJOIN_S`: after a cut, they return in turn
this peer starts                        all that it remembers are awaited: after a power cut, likewise
======================================  ======================================================================

A wait only delays copies, so peers need not agree on it. No drop relies on an awaited peer.
Jobs wait by other rules (see "returning").

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from math import inf
from typing import Final

from mapreduce.engines.ring.replicas.placement import can_work
from membership.bounds import NodeId
from membership.view import Member, View
from p2p.messages.entries import Parting

REPAIR_AFTER_META: Final = "repair_after"  # whole seconds, or `DRAINED`
DRAINED: Final = "drained"
REPAIR_AFTER_S: Final = 300
REJOIN_S: Final = 10.0


@dataclass(slots=True)
class _Absence:
    since: float
    is_gone: bool = False
    cut_short_at: float = inf


class Absences:
    """The absences that one peer knows of. Times are in seconds.

    Args:
        me: This peer's own time also applies to a peer of which it has no record.
        remembered: These were the ring's members when this peer last ran.
        former: These peers had dropped out by then.
    """

    def __init__(
        self, me: Member, remembered: Collection[NodeId], former: Mapping[NodeId, Parting], now: float
    ) -> None:
        self._own_wait_s = wait_s(me)
        self._waits_s: dict[NodeId, float] = {}  # a long wait outlasts the peer's record in the view
        self._known = {me.id, *remembered, *former}
        self._first_addresses = dict.fromkeys(self._known, "")  # empty if it joined before our start
        self._absent = {node: _Absence(now, is_gone=True) for node in remembered if node != me.id}
        self._present: set[NodeId] = set()
        self._staying: set[NodeId] = set()
        self._ends: dict[NodeId, float] = {}
        dropped_at_s = {node: parting.dropped_at_s for node, parting in former.items()}
        self.returning = Returning(self._absent, dropped_at_s, now)
        self._ends_for_jobs: dict[NodeId, float] = {}

    def update(self, view: View, present: Collection[NodeId], now: float) -> None:
        """Take a change of the members, or of those that answer, stay and have reported."""
        for member in view:
            self._waits_s[member.id] = wait_s(member)
            self._first_addresses.setdefault(member.id, member.address)
        staying = {member.id for member in view if can_work(member)}
        self._absent = {
            node: absence
            for node, absence in self._absent.items()
            if now < absence.since + self._limit_s(node, view)
        }
        arrived = staying - self._staying
        for node in sorted(self._present.difference(present)):
            self._absent[node] = _Absence(now)
        # Only a report earns a new wait, or a peer that keeps crashing would never be replaced.
        for node in sorted(arrived):
            self._absent.setdefault(node, _Absence(now, cut_short_at=now + REJOIN_S))
        for node in sorted(self._staying - staying):
            self._absent.setdefault(node, _Absence(now, cut_short_at=now))
        self._note_gone(staying, now)
        self.returning.update(present, lambda node: self._limit_s(node, view), now)
        if not arrived <= self._known:
            self._start_repairs(view)
            self.returning.end_waits(staying - view.silent)
        self._known |= arrived
        self._staying = staying
        self._present = set(present)
        for node in present:
            self._absent.pop(node, None)
        ends = {
            node: min(absence.since + self._limit_s(node, view), absence.cut_short_at)
            for node, absence in self._absent.items()
        }
        self._ends = {node: end for node, end in ends.items() if end > now}
        self._ends_for_jobs = {node: end for node, end in self.returning.ends.items() if end > now}

    def _note_gone(self, staying: Collection[NodeId], now: float) -> None:
        before = {node for node, absence in self._absent.items() if absence.is_gone}
        gone = self._absent.keys() - staying
        for node, absence in self._absent.items():
            absence.is_gone = node in gone
            if absence.is_gone and len(gone) > 1 and not gone <= before:
                absence.cut_short_at = now
            elif not before <= gone:
                absence.cut_short_at = max(absence.cut_short_at, now + REJOIN_S)

    def _limit_s(self, node: NodeId, view: View) -> float:
        member = view.get(node)
        if member is None:
            return self._waits_s.get(node, self._own_wait_s)
        if can_work(member) and node not in view.silent:  # only its report is missing
            return max(wait_s(member), REJOIN_S)
        others = (other.id for other in view.alive if other.id != node and other.address == member.address)
        is_replaced = any(self._first_addresses[other] == member.address for other in others)
        return 0.0 if is_replaced else wait_s(member)

    def give_up(self, view: View) -> None:
        """End the waits for the peers that are gone or silent, from the next `update` on."""
        self._start_repairs(view)
        self.returning.forget(self._staying - view.silent)

    def _start_repairs(self, view: View) -> None:
        for node, absence in list(self._absent.items()):
            if absence.is_gone or node in view.silent:
                del self._absent[node]

    @property
    def awaited(self) -> dict[NodeId, float]:
        """When the wait for each awaited peer ends."""
        return self._ends

    @property
    def awaited_by_jobs(self) -> dict[NodeId, float]:
        """When jobs stop waiting for each peer. A second absence does not end these waits."""
        return self._ends_for_jobs

    def next_deadline(self) -> float:
        """When to be updated again."""
        return min([*self._ends.values(), *self._ends_for_jobs.values()], default=inf)


def is_drained(member: Member) -> bool:
    """Whether a member leaves for good, or has left so."""
    return (REPAIR_AFTER_META, DRAINED) in member.meta


def wait_s(member: Member) -> float:
    """Return how long a member asks to be awaited."""
    text = dict(member.meta).get(REPAIR_AFTER_META, "")
    return float(text) if text.isascii() and text.isdigit() else 0.0


# -- returning ------------------------------------------------------------------------------------------
#
# Tracks the absent peers that may return with their disks, for the jobs that need their data.
#
# Theory
# ------
# The theory above says when a peer is absent, and for how long it asks to be awaited. Repairs start early
# if more peers go, since that protects the remaining copies. A job gains nothing from such haste.
#
# ======================================  ====================================================================
# event                                   effect
# ======================================  ====================================================================
# a peer that asks for a wait is absent   it *may return*, and jobs *await* it for its time
# this peer starts                        likewise for all peers that it remembers
# a peer reports again                    the time starts anew for those that went at about the same time:
#                                         after a power cut of any length, machines return in turn
# its time is over; an unknown peer joins it is no longer awaited, but may still return
# a new peer has its address; it was      it is forgotten
# drained; an operator forgets the absent
# ======================================  ====================================================================
#
# Every wait ends: it starts anew only for absences that began within its first term, and once for each.
#
# The voters drop an absent peer within seconds, so a peer that restarts during a wait knows it only as a
# *former* member. Such a member counts only for the jobs that began before it was dropped, and only if the
# roster (`p2p.files.roster`) has not forgotten it.

KEEPERS: Final = 3  # of a job with the default number of replicas
MAX_ABSENT: Final = 1_024  # beyond that, the longest absences are forgotten


@dataclass(slots=True)
class _Absent:
    since: float
    wait_begins_at: float  # -inf: a replacement has joined
    wait_s: float = 0.0
    dropped_at_s: float = inf  # of a former member, in ring time

    @property
    def until(self) -> float:
        return self.wait_begins_at + self.wait_s


class Returning:
    """The peers that may return, as one peer knows them. Times are in seconds.

    Args:
        remembered: These were the other members when this peer last ran.
        former: It gives the ring time at which each former member was dropped.
    """

    def __init__(self, remembered: Iterable[NodeId], former: Mapping[NodeId, float], now: float) -> None:
        self._absent = {node: _Absent(now, now, dropped_at_s=at_s) for node, at_s in former.items()}
        self._absent.update((node, _Absent(now, now)) for node in remembered)
        self._present: set[NodeId] = set()

    def update(self, present: Collection[NodeId], wait_s: Callable[[NodeId], float], now: float) -> None:
        """Take the peers that answer and have reported. `wait_s` is 0 for one that will not return."""
        for node in sorted(self._present.difference(present)):
            self._absent[node] = _Absent(now, now)
        self._present = set(present)
        back = [self._absent.pop(node).since for node in present if node in self._absent]
        for node, absent in list(self._absent.items()):
            absent.wait_s = wait_s(node)
            is_same_outage = any(abs(at - absent.since) < absent.wait_s for at in back)
            if not absent.wait_s:
                del self._absent[node]
            elif is_same_outage and absent.wait_begins_at > -inf:
                absent.wait_begins_at = now
        while len(self._absent) > MAX_ABSENT:
            del self._absent[min(self._absent, key=lambda node: self._absent[node].since)]

    def end_waits(self, answering: Collection[NodeId]) -> None:
        """Stop awaiting all other peers."""
        for node, absent in self._absent.items():
            if node not in answering:
                absent.wait_begins_at = -inf

    def forget(self, others_than: Collection[NodeId]) -> None:
        """Forget the peers that will not return."""
        self._absent = {node: absent for node, absent in self._absent.items() if node in others_than}

    @property
    def ends(self) -> dict[NodeId, float]:
        """When the wait for each peer ends, or has ended. Former members are left out."""
        return {node: absent.until for node, absent in self._absent.items() if absent.dropped_at_s == inf}

    @property
    def may_hide_jobs(self) -> bool:
        """Whether so many peers are absent and not replaced that they may be all the keepers of a job."""
        return sum(end > -inf for end in self.ends.values()) >= KEEPERS

    def gone_after(self, began_at: float, born_at_s: float) -> dict[NodeId, float]:
        """Return the same for the peers that may have taken part in a job.

        Args:
            began_at, born_at_s: They say when it was submitted, by our clock and in ring time.
        """
        return {
            node: absent.until
            for node, absent in self._absent.items()
            if absent.dropped_at_s >= born_at_s and absent.since >= began_at
        }
