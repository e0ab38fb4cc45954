"""Leader election for one key, as run by one member of its group.

A *fence* is a leader's generation, epoch and ballot. Of two leaders, the later has the greater fence.

Theory of operation
-------------------
The leader is the one proposer that is not being outbid (`membership.consensus.proposer`). Concurrent
candidates are safe but costly, because each takeover interrupts the previous one. This state machine makes it
likely that there is one candidate, and none while the leader is healthy. It affects only liveness: the
registers stay correct whatever it does (point 7 of `membership.consensus.register`).

=========  ======================================================  =========  ============================
phase      what happens                                            next       what is done
=========  ======================================================  =========  ============================
FOLLOWING  the leader is silent for `silence_s`, and suspected by  DOUBTING   wait for our rank times
           membership, or no leader is known; or silent for                   `stagger_s`; if unhealthy,
           `desertion_s`; or for two heartbeats, and its process              after all others
           is gone, its host says; or nobody ever led
DOUBTING   that wait is over                                       POLLING    poll all members
POLLING    a majority, ourselves included, hears nobody            STANDING   tell the proposer to lead
POLLING    so many hear somebody that no majority hears nobody     FOLLOWING  only we are cut off
POLLING    `poll_timeout_s` passes                                 DOUBTING   poll again later
STANDING   the proposer leads                                      LEADING    a heartbeat each `heartbeat_s`
STANDING   a heartbeat of a leader below our ballot, for a while   STANDING   it is outbid, or about to be
any but    a heartbeat, or a poll's answer, of a leader whose      FOLLOWING  proposer, stop trying
LEADING    fence is not lower than the last one's
LEADING    the same, with a fence above ours                       FOLLOWING  proposer, stop
LEADING,   the proposer was outbid, or gave up                     FOLLOWING
STANDING
=========  ======================================================  =========  ============================

*Rank* is a member's position in ring order, counted from the failed leader, whose successor ranks first. *Two
signals* are combined because each alone is wrong too often. Membership monitors the process, not its
leadership: a restarted leader is alive but leads nothing. Heartbeats alone would make every lost packet cause
a takeover. *The poll* prevents a member that is cut off only from the leader from deposing it.

*A candidate that has sent a prepare above the leader's ballot* ignores heartbeats that were already in
flight. Acceptors that promised now reject the old leader, so withdrawing would leave no leader at all. If
heartbeats still arrive `silence_s` later, the prepare has failed and the candidate withdraws.

A leader whose round cannot reach a majority suspends its heartbeats until one does, so that a better
connected member can take over. Health is the local health score of `membership.swim.awareness`.

Source: the poll is what Raft calls PreVote (D. Ongaro, "Consensus: Bridging Theory and Practice", 2014, 9.6);
standing in rank order instead of after random timeouts is a relaxed form of Viewstamped Replication's order
of views.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from enum import StrEnum
from math import inf
from typing import assert_never

from msgspec import Struct

from membership.bounds import NodeId
from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.config import RegisterConfig
from membership.consensus.effects import LeaderHeard, RegisterEffect, Report, SendTo
from membership.consensus.messages import AskHearing, ElectionMessage, Hearing, Heartbeat
from membership.consensus.register import NO_BALLOT, Ballot, Fence, GroupPlace, majority


class Phase(StrEnum):
    """A member's role in the election."""

    FOLLOWING = "following"
    DOUBTING = "doubting"
    POLLING = "polling"
    STANDING = "standing"
    LEADING = "leading"


class Stand(Struct, frozen=True):
    """Tell the proposer to lead, above this ballot."""

    above: Ballot


class StepDown(Struct, frozen=True):
    """Make the proposer stop leading, or trying to: another leader has this ballot."""

    by: Ballot


ElectionEffect = RegisterEffect | Stand | StepDown
"""Everything an election returns; `membership.consensus.registers` performs the last two."""


class Election:
    """One member's election state for a key.

    Args:
        members: They are in ring order, which decides their rank.
        now: The leader's silence is counted from this time, in seconds.
        nobody_led: The register is new, so there is no leader to wait for.

    Attributes:
        key, place: They name the register, and its current group.
        phase: See the module's table.
        leader: It is the latest leader that we know of, or None.
    """

    def __init__(
        self,
        *,
        key: str,
        me: NodeId,
        place: GroupPlace,
        members: Sequence[AcceptorId],
        config: RegisterConfig,
        now: float,
        nobody_led: bool = False,
    ) -> None:
        self.key = key
        self.phase = Phase.FOLLOWING
        self.leader: NodeId | None = None
        self.fence: Fence | None = None  # of that leader
        self._me = me  # It is this member's id.
        self.place = place
        self._members = tuple(members)
        self._config = config  # It has the timeouts.
        self._heard_at = -inf if nobody_led else now  # The leader's silence counts from this time.
        self._suspected: frozenset[NodeId] = frozenset()  # The failure detector doubts these nodes.
        self._gone: frozenset[NodeId] = frozenset()  # Of those, these are dead or refuse connections.
        self._health = 0  # It is our awareness score, where 0 is healthy.
        self._poll_at = inf  # While DOUBTING, we poll at this time.
        self._poll_until = inf  # While POLLING, we give up at this time.
        self._poll = 0  # It numbers our polls, so that late answers are ignored.
        self._silent: set[NodeId] = set()  # members that hear no leader, in this poll
        self._hearing: set[NodeId] = set()  # members that hear a leader
        self._beat_at = inf  # While LEADING, the next heartbeat is due then.
        self._stood_at = -inf  # We last became a candidate then.
        self._asked: Fence | None = None  # the fence of our proposer's round, while STANDING

    # ------------------------------------------------------------------ what the owner tells

    def observe(
        self, suspected: Collection[NodeId], health: int, now: float, gone: Collection[NodeId] = ()
    ) -> list[ElectionEffect]:
        """Update the election with the failure detector's state.

        Args:
            suspected: These nodes are suspected, are dead, have left or have restarted.
            health: It is our own awareness score, where 0 is healthy.
            gone: These suspected nodes are dead, or their hosts refuse connections.
        """
        self._suspected = frozenset(suspected)
        self._gone = frozenset(gone)
        self._health = health
        return self.tick(now)

    def group_is(self, place: GroupPlace, members: Sequence[AcceptorId]) -> None:
        """Switch to a later group of the key, keeping the current leader."""
        if place > self.place:
            self.place = place
            self._members = tuple(members)

    def asks(self, fence: Fence | None) -> None:
        """Record the fence of our proposer's current round; None if it is not in a round."""
        self._asked = fence

    def elected(self, fence: Fence, now: float) -> list[ElectionEffect]:
        """Our proposer leads, with this fence."""
        self.phase = Phase.LEADING
        self.leader = self._me
        self.fence = fence
        self._heard_at = now
        return self._beat(now)

    def renewed(self, fence: Fence, *, steady: bool, now: float) -> None:
        """Our proposer still leads; `steady` is whether its last round had a majority in time."""
        self.fence = fence
        self._beat_at = min(self._beat_at, now + self._config.heartbeat_s) if steady else inf

    def deposed(self, now: float) -> list[ElectionEffect]:
        """Our proposer has stopped leading, or trying to."""
        if self.phase in (Phase.LEADING, Phase.STANDING):
            # Give the proposer that outbid us time to send a heartbeat.
            self._follow(None, now)
        return []

    # ------------------------------------------------------------------ what the shell calls

    def receive(self, message: ElectionMessage, sender: NodeId, now: float) -> list[ElectionEffect]:
        """Handle a message from another member."""
        match message:
            case Heartbeat():
                self.group_is(message.fence.place, message.members)
                return self._hear(sender, message.fence, now)
            case AskHearing():
                return [SendTo(sender, self._whom_we_hear(message.number, now))]
            case Hearing():
                return self._on_hearing(message, sender, now)
            case _:
                assert_never(message)

    def tick(self, now: float) -> list[ElectionEffect]:
        """Do what is due at `now` (seconds)."""
        match self.phase:
            case Phase.FOLLOWING:
                if self._doubts(now):
                    self.phase = Phase.DOUBTING
                    self._poll_at = now + self._poll_delay_s()
                    return self.tick(now)
            case Phase.DOUBTING:
                if not self._doubts(now):
                    self.phase = Phase.FOLLOWING
                elif self._poll_at <= now:
                    return self._ask(now)
            case Phase.POLLING:
                if self._poll_until <= now:
                    self.phase = Phase.DOUBTING
                    self._poll_at = now + self._config.stagger_s + self._poll_delay_s()
            case Phase.LEADING:
                if self._beat_at <= now:
                    return self._beat(now)
            case Phase.STANDING:
                pass
            case _:
                assert_never(self.phase)
        return []

    def next_deadline(self) -> float:
        """When to be ticked again (seconds)."""
        match self.phase:
            case Phase.FOLLOWING:
                return self._doubt_at()
            case Phase.DOUBTING:
                return self._poll_at
            case Phase.POLLING:
                return self._poll_until
            case Phase.LEADING:
                return self._beat_at
            case Phase.STANDING:
                return inf
            case _:
                assert_never(self.phase)

    # ------------------------------------------------------------------ doubting

    def _doubt_at(self) -> float:
        """Return when to start doubting a silent leader."""
        alone = self.leader is None or self.leader in self._suspected
        return self._heard_at + (self._silence_s() if alone else self._config.desertion_s)

    def _silence_s(self) -> float:
        """Return how long a suspected leader may be silent."""
        # One heartbeat may have been in flight when the process died, or be late if it is still alive.
        return 2 * self._config.heartbeat_s if self.leader in self._gone else self._config.silence_s

    def _doubts(self, now: float) -> bool:
        return self._doubt_at() <= now

    def hears(self, now: float) -> bool:
        """Whether a leader's heartbeats arrive."""
        # One heartbeat less than our own timeout. Otherwise the first poll would fail merely because the last
        # heartbeat reached the other members a moment later.
        patience_s = self._silence_s() - self._config.heartbeat_s
        return self.leader is not None and now - self._heard_at < patience_s

    def _poll_delay_s(self) -> float:
        """Return how long to wait for the candidates ranked before us."""
        nodes = [member.node for member in self._members]
        count = len(nodes)
        if self._me not in nodes:
            rank = count
        elif self.leader in nodes:
            rank = (nodes.index(self._me) - nodes.index(self.leader) - 1) % count
        else:
            rank = nodes.index(self._me)
        if self._health >= self._config.ill_health:
            rank += count
        return rank * self._config.stagger_s

    # ------------------------------------------------------------------ polling

    def _ask(self, now: float) -> list[ElectionEffect]:
        self.phase = Phase.POLLING
        self._poll += 1
        self._poll_until = now + self._config.poll_timeout_s
        self._silent = set()
        self._hearing = set()
        question = AskHearing(key=self.key, number=self._poll)
        return self._to_others(question) + self._count(self._me, hears=False, now=now)

    def _whom_we_hear(self, number: int, now: float) -> Hearing:
        leads = self.phase is Phase.LEADING and self._beat_at < inf
        if leads or self.hears(now):
            return Hearing(key=self.key, number=number, leader=self.leader, fence=self.fence)
        return Hearing(key=self.key, number=number, leader=None, fence=None)

    def _on_hearing(self, message: Hearing, sender: NodeId, now: float) -> list[ElectionEffect]:
        if self.phase is not Phase.POLLING or message.number != self._poll:
            return []
        if message.leader == self._me:
            return self._count(sender, hears=False, now=now)  # it heard an earlier leadership of ours
        news = message.fence is not None and (self.fence is None or message.fence > self.fence)
        if message.leader is not None and message.fence is not None and (news or message.leader == sender):
            return self._hear(message.leader, message.fence, now)
        return self._count(sender, hears=message.leader is not None, now=now)

    def _count(self, node: NodeId, *, hears: bool, now: float) -> list[ElectionEffect]:
        nodes = {member.node for member in self._members}
        if node in nodes:
            (self._hearing if hears else self._silent).add(node)
        needed = majority(self._members)
        if len(self._silent) >= needed:
            self.phase = Phase.STANDING
            self._stood_at = now
            self._asked = None
            return [Stand(NO_BALLOT if self.fence is None else self.fence.ballot)]
        if len(nodes) - len(self._hearing) < needed:
            self._follow(self.leader, now)
        return []

    # ------------------------------------------------------------------ leading, following

    def _beat(self, now: float) -> list[ElectionEffect]:
        assert self.fence is not None
        self._beat_at = now + self._config.heartbeat_s
        return self._to_others(Heartbeat(key=self.key, fence=self.fence, members=self._members))

    def _to_others(self, message: ElectionMessage) -> list[ElectionEffect]:
        return [SendTo(member.node, message) for member in self._members if member.node != self._me]

    def _hear(self, leader: NodeId, fence: Fence, now: float) -> list[ElectionEffect]:
        """Handle evidence that another node leads."""
        if leader == self._me or (self.fence is not None and fence < self.fence):
            return []
        if self._has_outbid(fence) and now < self._stood_at + self._config.silence_s:
            return []
        out: list[ElectionEffect] = []
        if self.phase in (Phase.LEADING, Phase.STANDING):
            out.append(StepDown(fence.ballot))
        if leader != self.leader or self.fence is None or fence.place != self.fence.place:
            out.append(Report(LeaderHeard(key=self.key, leader=leader, fence=fence)))
        self._follow(leader, now)
        self.fence = fence
        return out

    def _has_outbid(self, fence: Fence) -> bool:
        asked = self._asked if self.phase is Phase.STANDING else None
        return asked is not None and fence.place == asked.place and fence < asked

    def _follow(self, leader: NodeId | None, now: float) -> None:
        self.phase = Phase.FOLLOWING
        self.leader = leader
        self._heard_at = now
        self._beat_at = inf
