"""Fast detection of crashed processes from closed and refused connections.

Theory
------
The most common failure is a process that crashes or is killed for its memory use while its host stays up.
Timeouts detect this slowly. But the host immediately closes the process's connections and *refuses* new ones.

reported by the shell                strength of the evidence             reaction
-----------------------------------  -----------------------------------  ------------------------------------
`hung_up`: a connection to a         weak: live peers also close          the member is probed next; at once
member closed                        connections                          if no probe is waiting for a reply
`refused`: a connection to its       strong, but a rejecting firewall     relays are asked to ping it at once;
address was refused                  looks the same                       see below
anything else: no route, a timeout   none: the fault may be local         none; the shell does not report it

A *knock* is a test connection (`membership.swim.effects.Knock`). It accompanies the ping if the probe follows
a hint; otherwise it is made when the direct ping times out. A refusal alone causes no accusation. It needs
*witnesses*: the relays, which also ping and knock. A relay sends its nack immediately if it is refused,
otherwise after a timeout.

* If a relay reaches the target, only our link is broken (`membership.probing.detours`).
* If none does and at least one has sent a nack, the target is accused before the period ends. It has
  `refused_mult` gossip periods to refute, which covers a rumour's round trip.
* If no relay replies, our own firewall may be rejecting, so the refusal is ignored.
* Only in a ring of two is no witness needed.

Rumours do not mention refusals. A peer accepts another's declaration of death, but shortens a suspicion only
after its own refusal. The peers that were connected to the dead process are all refused at the same moment,
so their short suspicions end together.

If the process restarts at its address within that time, it did die, and its new incarnation overrides the
rumour. Register safety does not depend on failure detection, so hints affect only speed.

*A silent leader* is a hint too (`Swim.doubt`). A busy peer probes less often, so its turn could come late.

*Bounds.* At most `hints_max` hints wait; other members are probed in their normal turn. While hinted members
turn out to be alive, one hint is followed per period, and every second probe follows the normal rotation.
"""

from __future__ import annotations

from membership.bounds import NodeId
from membership.probing.roster import Roster


class Hints:
    """The members that have not been probed since their connections closed, oldest first.

    Args:
        hints_max: Hints beyond this number are ignored.
    """

    __slots__ = ("_hints_max", "_nodes")

    def __init__(self, hints_max: int) -> None:
        self._hints_max = hints_max
        self._nodes: dict[NodeId, None] = {}

    def __len__(self) -> int:
        return len(self._nodes)

    def add(self, node: NodeId) -> None:
        """Note a hint, if there is room."""
        if len(self._nodes) < self._hints_max:
            self._nodes[node] = None

    def drop(self, node: NodeId) -> bool:
        """Remove a hint; return whether there was one."""
        if node not in self._nodes:
            return False
        del self._nodes[node]
        return True

    def take(self, roster: Roster) -> NodeId | None:
        """Remove and return the oldest hint about a member that is still in the roster."""
        while self._nodes:
            node = next(iter(self._nodes))
            del self._nodes[node]
            if node in roster:
                return node
        return None
