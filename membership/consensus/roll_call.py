"""Asks who is there before a register is handed to another group.

A seal cannot be withdrawn: once one acceptor has it, any later round may choose it. If a majority of the next
group is gone by then, the register is lost although the present group could have gone on. The membership view
is too old for this decision, for example on a node that has just woken from a pause.

So a seal is proposed only when a majority of the next group has just answered, and a majority of the present
one too, which keeps the seal from waiting for a quorum. This serves liveness; safety does not depend on it.
The question is `AskHearing`, which nodes answer even for keys that they do not know.

=========================================  ===================================================
event                                      outcome
=========================================  ===================================================
both majorities answer in `PATIENCE_S`     the seal is proposed
they do not, or the epoch ends meanwhile   nothing; the owner asks again with a newer view
=========================================  ===================================================
"""

from __future__ import annotations

from collections.abc import Sequence

from membership.bounds import NodeId
from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.effects import SendTo
from membership.consensus.messages import AskHearing, Hearing
from membership.consensus.register import Group, majority

PATIENCE_S = 2.0


class RollCall:
    """One attempt to hear both groups.

    Args:
        group: This group holds the register now.
        members: They are to form the next group.
        number: No earlier question of this node may have used it.
    """

    def __init__(
        self, group: Group, members: Sequence[AcceptorId], me: NodeId, number: int, now: float
    ) -> None:
        self.members = tuple(members)
        self._group = group
        self._number = number
        self._until = now + PATIENCE_S
        self._present = {me}

    def questions(self) -> list[SendTo]:
        """Return a question for each node that has not answered."""
        nodes = {member.node for member in (*self._group.members, *self.members)} - self._present
        return [SendTo(node, AskHearing(key=self._group.key, number=self._number)) for node in sorted(nodes)]

    def receive(self, answer: Hearing, sender: NodeId) -> None:
        """Count an answer, unless it belongs to another question."""
        if answer.number == self._number:
            self._present.add(sender)

    def is_current(self, group: Group | None, now: float) -> bool:
        """Whether its answers still count, given the latest known group."""
        return now < self._until and group is not None and group.place == self._group.place

    @property
    def is_complete(self) -> bool:
        """Whether a majority of each group has answered."""
        return all(
            sum(member.node in self._present for member in members) >= majority(members)
            for members in (self._group.members, self.members)
        )
