"""One-hop routes to members that are reachable only through another peer.

Theory
------
A link may break while both ends are healthy: a router loses a route, or a cable between two racks is cut
while a third rack reaches both. SWIM keeps a member alive as long as a relay reaches it
(`membership.probing.probe`). The layers above membership would then rely on a peer they cannot reach, and
wait until the link heals.

A relay that forwarded an ack has working direct links to both ends, so it can forward any message. It becomes
the *detour*, which is never more than one hop. Each end finds its own detour:

how the probe of a target ended              its detour
-------------------------------------------  ---------------------------------------------------------
the target itself answered, however late     none: the link works
only relays did                              the first of them that did
nobody did                                   none; the target is accused

The result is evaluated at the end of the probe period, not at the first ack, because a briefly descheduled
target answers us and the relay at about the same time. The detour is the first relay of the next probe. If
one peer bridges two halves of a cluster, this keeps them from accusing each other.
"""

from __future__ import annotations

from membership.bounds import NodeId
from membership.probing.probe import Probe
from membership.probing.roster import Roster


class Detours:
    """The detours of one peer: at most one for each member that is probed."""

    __slots__ = ("_by_target",)

    def __init__(self) -> None:
        self._by_target: dict[NodeId, NodeId] = {}

    def to(self, target: NodeId) -> NodeId | None:
        """Return the peer that forwards messages to a member; None if none is needed or available."""
        return self._by_target.get(target)

    def probed(self, probe: Probe, roster: Roster) -> None:
        """Take note of how a probe ended.

        Args:
            probe: Its period must be over.
            roster: Detours to nodes that are not in it are dropped.
        """
        if probe.answered_by is None or probe.answered_by == probe.target:
            self._by_target.pop(probe.target, None)
            return
        for target in [one for one in self._by_target if one not in roster]:
            del self._by_target[target]
        self._by_target[probe.target] = probe.answered_by
