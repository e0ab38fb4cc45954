"""Tracks the absent peers that may return with their disks, for the jobs that need their data.

Theory
------
`p2p.files.absences` says when a peer is absent, and for how long it asks to be awaited. Repairs start early
if more peers go, since that protects the remaining copies. A job gains nothing from such haste.

======================================  ======================================================================
event                                   effect
======================================  ======================================================================
a peer that asks for a wait is absent   it *may return*, and jobs *await* it for its time
this peer starts                        likewise for all peers that it remembers
a peer reports again                    the time starts anew for those that went at about the same time: after
                                        a power cut of any length, machines return in turn
its time is over; an unknown peer joins it is no longer awaited, but may still return
a new peer has its address; it was      it is forgotten
drained; an operator forgets the absent
======================================  ======================================================================

Every wait ends: it starts anew only for absences that began within its first term, and once for each.

The voters drop an absent peer within seconds, so a peer that restarts during a wait knows it only as a
*former* member. Such a member counts only for the jobs that began before it was dropped, and only if the
roster (`p2p.files.roster`) has not forgotten it.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from math import inf
from typing import Final

from membership.bounds import NodeId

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
