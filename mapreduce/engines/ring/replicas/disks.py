"""Reports full and failing disks to a job's user.

A peer announces such a disk through membership, and other peers then replace it as a target
(`mapreduce.engines.ring.replicas.placement`). This module only produces the messages: when a failure starts,
when it ends, and the disks' errors if so many fail that the job has to wait. A leader reports a full disk
at most once, even if it fills again.
"""

from __future__ import annotations

from mapreduce.engines.ring.replicas.placement import FULL, can_hold, failing_disks
from membership.bounds import NodeId
from membership.view import View

IS_FULL = "has a nearly full disk, so peers with room take its tasks and copies"


def full_disks(view: View) -> list[NodeId]:
    """Return the members that are marked as full, in order."""
    return sorted(member.id for member in view.ring_members if FULL in dict(member.meta))


def full_warning(view: View, replicas: int) -> str:
    """Return what a job with so many replicas says of a full peer."""
    holders = sum(map(can_hold, view))
    if not 0 < holders < replicas:
        return IS_FULL
    return f"{IS_FULL}; new outputs get only {holders} of {replicas} copies until more peers have room"


class Disks:
    """The full and failing disks as of the last view; `view` is the one at the takeover."""

    def __init__(self, view: View) -> None:
        self._failing: dict[NodeId, str] = {}
        self._full = full_disks(view)
        self._reported_full = set(self._full)  # by the submission, or by an earlier leader

    def newly_full(self) -> list[NodeId]:
        """Return the peers that were full at the last `check`, each only once."""
        nodes = [node for node in self._full if node not in self._reported_full]
        self._reported_full.update(nodes)
        return nodes

    def check(self, view: View) -> list[tuple[NodeId, str]]:
        """Return (peer, message) for each disk that has failed or recovered since the last call."""
        before, self._failing = self._failing, failing_disks(view)
        self._full = full_disks(view)
        messages = [
            (node, f"cannot store copies, its disk fails: {answer}")
            for node, answer in sorted(self._failing.items())
            if node not in before
        ]
        for node in sorted(before.keys() - self._failing.keys()):
            member = view.get(node)
            if member is not None and member.status.in_ring:
                messages.append((node, "takes copies again"))
        return messages

    def no_room(self) -> str:
        """Return what to append to a stall's reason if no peer takes copies: the failing and full disks."""
        answers = [f"{node}: {answer}" for node, answer in sorted(self._failing.items())]
        answers += [f"{node}: its disk is full" for node in self._full]
        return "; no peer takes copies" + (f" ({', '.join(answers)})" if answers else "")
