"""Reports when a proposer loses and regains its quorum.

A round without a majority retries indefinitely, since replies may still arrive. The owner gets one report
after `patience_s`, one whenever the set of missing members changes, and one when the quorum is regained.
"""

from __future__ import annotations

from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.effects import QuorumLost, QuorumRegained, Report
from membership.consensus.register import Group
from membership.consensus.tally import Tally


class QuorumWatch:
    """The last reported state of a proposer's quorum.

    Args:
        patience_s: A round without a majority is reported after this time.

    Attributes:
        told_missing: The last report named these members. It is empty unless the quorum is lost.
    """

    __slots__ = ("_patience_s", "told_missing")

    def __init__(self, patience_s: float) -> None:
        self._patience_s = patience_s
        self.told_missing: tuple[AcceptorId, ...] = ()

    def lacks(self, group: Group, tally: Tally, needed: int, now: float) -> list[Report]:
        """Report a round that has lacked a majority for too long at `now` (seconds), unless
        reported already.
        """
        missing = tally.missing
        if now - tally.began_s < self._patience_s or missing == self.told_missing:
            return []
        self.told_missing = missing
        return [Report(QuorumLost(key=group.key, group=group, missing=missing, needed=needed))]

    def found(self, key: str) -> list[Report]:
        """A round has found its majority."""
        if not self.told_missing:
            return []
        self.told_missing = ()
        return [Report(QuorumRegained(key=key))]
