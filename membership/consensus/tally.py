"""Collects the replies to one round of a proposer.

A round is one request to all members of a group. Replies are stored by acceptor, so reordering and duplicates
do not matter. An unborn acceptor cannot vote until it is sent a record (see `membership.consensus.proposer`).
"""

from __future__ import annotations

from collections.abc import Sequence

from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.effects import SendTo
from membership.consensus.messages import Accept, Accepted, Birth, Born, Promise, Unborn
from membership.consensus.register import NO_BALLOT, Ballot, Group, Record


class Tally:
    """The answers to one round.

    Args:
        now: The round begins at this time, in seconds.
        interval_s: The request is first repeated after this time. The interval then doubles each time.
        interval_max_s: That interval grows no longer than this.

    Attributes:
        resend_at: At this time the request is repeated to the members that have not voted.
        votes: These answers count towards the majority.
        refusals: Each acceptor that rejected the request has promised this ballot instead.
        earlier: It is the latest group that an unborn acceptor has named.
    """

    def __init__(
        self, members: Sequence[AcceptorId], now: float, *, interval_s: float, interval_max_s: float
    ) -> None:
        self.began_s = now
        self.resend_at = now + interval_s
        self.votes: dict[AcceptorId, Promise | Accepted | Born] = {}
        self.refusals: dict[AcceptorId, Ballot] = {}
        self.earlier: Group | None = None
        self._unborn: dict[AcceptorId, bool] = {}  # whether we sent it a record
        self._members = tuple(members)
        self._interval_s = interval_s
        self._interval_max_s = interval_max_s

    def postpone(self, now: float) -> None:
        """Record a retransmission at `now` (seconds) and back off."""
        self._interval_s = min(2 * self._interval_s, self._interval_max_s)
        self.resend_at = now + self._interval_s

    @property
    def missing(self) -> tuple[AcceptorId, ...]:
        """The members that have not voted yet, in order."""
        return tuple(member for member in self._members if member not in self.votes)

    def best_promise(self) -> Promise | None:
        """Return the promise with the highest accepted ballot."""
        promises = [vote for vote in self.votes.values() if isinstance(vote, Promise)]
        return max(promises, key=lambda promise: promise.accepted, default=None)

    # ------------------------------------------------------------------ the unborn

    def is_unborn(self, message: Unborn) -> None:
        """An acceptor says that it holds no record."""
        self._unborn[message.acceptor] = False
        known = [group for group in (self.earlier, message.earlier) if group is not None]
        self.earlier = max(known, key=lambda group: group.place, default=None)

    @property
    def all_unborn(self) -> bool:
        """Whether some answered, and none of them was born."""
        return bool(self._unborn) and not self.votes

    def is_born(self, acceptor: AcceptorId) -> bool:
        """Note that an acceptor now holds a record; return whether we sent it one."""
        return self._unborn.pop(acceptor, False)

    def help_the_unborn(self) -> list[SendTo]:
        """Replay the birth or accept of the best promise, if there is one, to the unborn acceptors."""
        best = self.best_promise()
        if best is None:
            return []
        unhelped = [one for one, is_helped in self._unborn.items() if not is_helped]
        self._unborn.update(dict.fromkeys(unhelped, True))
        return [SendTo(one.node, replayed(best.key, best.accepted, best.record, one)) for one in unhelped]


def replayed(key: str, accepted: Ballot, record: Record, to: AcceptorId) -> Birth | Accept:
    """Return the request that gave an acceptor its vote; to another member it is a delayed message."""
    if accepted == NO_BALLOT:
        return Birth(key=key, record=record, to=to)
    return Accept(key=key, ballot=accepted, promise=accepted, record=record, to=to)
