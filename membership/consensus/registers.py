"""All registers of one node: its acceptor and its proposers, behind one `receive` and one `tick`.

Theory of operation
-------------------
Requests go to the acceptor, replies to the proposer of their key, and `Group` messages to both. Some keys
have a leader: jobs do, locks do not. For these, each member takes part in the election from the moment its
acceptor holds a vote until the vote is terminal or the acceptor has left the group.

Messages to our own node are delivered here immediately, and their effects are appended to the list. A
proposer may thus count its own acceptor's vote before it is on disk, because every consequence of that vote
comes after its `Save` in the same list (see the contract in `membership.consensus.effects`).

A key for which `waits` is true has no election until its owner calls `begin` or another node leads it. Queued
jobs therefore send no heartbeats.

A proposer is created when its key is first used, and lives until `close`. An idle proposer does no work.
"""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from math import inf
from typing import assert_never

from membership.bounds import NodeId
from membership.consensus.acceptor import Acceptor
from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.config import RegisterConfig
from membership.consensus.effects import (
    Committed,
    Leads,
    Outbid,
    QuorumLost,
    QuorumRegained,
    RegisterEffect,
    RegisterEvent,
    Report,
    SendTo,
)
from membership.consensus.election import Election, ElectionEffect, Stand, StepDown
from membership.consensus.messages import (
    Accept,
    Accepted,
    AskHearing,
    Birth,
    Born,
    Hearing,
    Heartbeat,
    Nack,
    Prepare,
    Promise,
    RegisterMessage,
    Unborn,
)
from membership.consensus.proposer import Proposer
from membership.consensus.register import NO_BALLOT, Ballot, BallotSource, Change, Group, Record
from membership.errors import UnknownRegister


class Registers:
    """A node's registers, for the lifetime of one process.

    Args:
        life: No other start of this node may have this number (`Member.session`).
        rng: It is the only source of randomness.
        absorbs: It tells whether a key's payload is terminal, so that no change may follow.
        is_led: It tells whether a key's group elects a leader.
        waits: It tells whether a key with this payload has no election until `begin`.
        saved: The disk holds these votes. They are listed by key.

    Raises:
        DamagedVote: the disk does not hold what was saved; start with a new disk id.
    """

    acceptor_type: type[Acceptor] = Acceptor
    proposer_type: type[Proposer] = Proposer

    def __init__(
        self,
        *,
        me: AcceptorId,
        life: int,
        config: RegisterConfig,
        rng: random.Random,
        absorbs: Callable[[str, bytes], bool] = lambda _key, _payload: False,
        is_led: Callable[[str], bool] = lambda _key: False,
        waits: Callable[[str, bytes], bool] = lambda _key, _payload: False,
        now: float,
        saved: Mapping[str, bytes] | None = None,
    ) -> None:
        self.me = me
        self.acceptor = self.acceptor_type(me, config, saved)
        self.proposers: dict[str, Proposer] = {}
        self.elections: dict[str, Election] = {}
        self._config = config
        self._rng = rng
        self._absorbs = absorbs
        self._is_led = is_led
        self._waits = waits
        self._ballots = BallotSource(me.node, life)
        self._suspected: frozenset[NodeId] = frozenset()
        self._gone: frozenset[NodeId] = frozenset()
        self._health = 0
        self._due: dict[str, float] = {}  # the keys that have a deadline
        for key in self.acceptor:
            self._complete(key, (), now)

    # ------------------------------------------------------------------ what the owner calls

    def group(self, key: str) -> Group | None:
        """Return the latest group of a key that this node knows of, None if it knows nothing of it."""
        known = self.acceptor.group(key)
        proposer = self.proposers.get(key)
        if proposer is not None and (known is None or known.place < proposer.group.place):
            return proposer.group
        return known

    def found(self, key: str, record: Record, now: float) -> list[RegisterEffect]:
        """Create a register; see `Proposer.found`."""
        group = Group(key=key, place=record.place, members=record.members)
        proposer = self.proposers.get(key) or self._open(group)
        return self._complete(key, proposer.found(record, now), now)

    def propose(self, key: str, change: Change, now: float) -> tuple[int, list[RegisterEffect]]:
        """Change or read a register; see `Proposer.propose`.

        Raises:
            UnknownRegister: this node does not know the key's group.
            TooManyProposals: the queue is full.
        """
        number, effects = self._proposer(key).propose(change, now)
        return number, self._complete(key, effects, now)

    def lead(self, key: str, now: float, *, above: Ballot = NO_BALLOT) -> list[RegisterEffect]:
        """Become the distinguished proposer of a key; see `Proposer.lead`.

        Raises:
            UnknownRegister: this node does not know the key's group.
        """
        return self._complete(key, self._proposer(key).lead(now, above=above), now)

    def begin(self, key: str, now: float) -> list[RegisterEffect]:
        """Start the election of a waiting key. Does nothing for other keys."""
        return self._complete(key, self._review_election(key, now, begins=True), now)

    def resign(self, key: str, now: float) -> list[RegisterEffect]:
        """Stop leading a key; see `Proposer.resign`."""
        proposer = self.proposers.get(key)
        return [] if proposer is None else self._complete(key, proposer.resign(), now)

    def seal(self, key: str, members: Sequence[AcceptorId], now: float) -> list[RegisterEffect]:
        """Hand a key to other members; see `Proposer.seal`.

        Raises:
            UnknownRegister: this node does not know the key's group.
        """
        return self._complete(key, self._proposer(key).seal(members, now), now)

    def learn(self, group: Group, now: float) -> list[RegisterEffect]:
        """Learn a key's group, from a handle or from gossip. A stale group is ignored."""
        if group.key not in self.proposers:
            mine = self.acceptor.group(group.key)
            if mine is None or mine.place < group.place:
                self._open(group, before=mine)
            else:
                self._open(mine)
        return self._complete(group.key, self._hear_of(group, now), now)

    def observe(
        self, suspected: Collection[NodeId], health: int, now: float, gone: Collection[NodeId] = ()
    ) -> list[RegisterEffect]:
        """Pass the failure detector's state to all elections; see `Election.observe`."""
        self._suspected = frozenset(suspected)
        self._health = health
        self._gone = frozenset(gone)
        out: list[RegisterEffect] = []
        for key, election in list(self.elections.items()):
            out += self._complete(key, election.observe(self._suspected, health, now, self._gone), now)
        return out

    def leader(self, key: str) -> NodeId | None:
        """Return the last known leader of a key."""
        election = self.elections.get(key)
        return None if election is None else election.leader

    def silent_leaders(self, now: float) -> list[NodeId]:
        """Return the other nodes whose heartbeats are overdue, and that membership does not suspect."""
        silent = {one.leader for one in self.elections.values() if one.leader and not one.hears(now)}
        return sorted(silent - self._suspected - {self.me.node})

    def close(self, key: str) -> None:
        """Drop the proposer of a key. The outcome of its unfinished changes stays unknown."""
        self.proposers.pop(key, None)
        self._note_due(key)

    def forget(self, key: str) -> list[RegisterEffect]:
        """Drop everything about a key for good; see `Acceptor.forget`."""
        self.elections.pop(key, None)
        self.close(key)
        return self.acceptor.forget(key)

    # ------------------------------------------------------------------ what the shell calls

    def receive(self, message: RegisterMessage, sender: NodeId, now: float) -> list[RegisterEffect]:
        """Handle a message.

        Args:
            sender: The connection must have authenticated it.
        """
        return self._complete(message.key, self._take(message, sender, now), now)

    def tick(self, now: float) -> list[RegisterEffect]:
        """Do what is due at `now` (seconds)."""
        out: list[RegisterEffect] = []
        for key in [key for key, due in self._due.items() if due <= now]:
            proposer = self.proposers.get(key)
            election = self.elections.get(key)
            effects: list[ElectionEffect] = []
            if proposer is not None:
                effects += proposer.tick(now)
            if election is not None:
                effects += election.tick(now)
            out += self._complete(key, effects, now)
        return out

    def next_deadline(self) -> float:
        """When to be ticked again (seconds)."""
        return min(self._due.values()) if self._due else inf

    # ------------------------------------------------------------------ helpers

    def _take(self, message: RegisterMessage, sender: NodeId, now: float) -> Sequence[ElectionEffect]:
        key = message.key
        match message:
            case Prepare() | Accept() | Birth():
                return self.acceptor.receive(message, sender, now) + self._catch_up(key, now)
            case Group():
                return self._hear_of(message, now)
            case Promise() | Accepted() | Nack() | Born() | Unborn():
                proposer = self.proposers.get(key)
                if proposer is None or message.acceptor.node != sender:
                    return []
                return proposer.receive(message, now)
            case Heartbeat() | AskHearing() | Hearing():
                begun: Sequence[ElectionEffect] = ()
                if key not in self.elections and isinstance(message, Heartbeat):
                    # The key has a leader, but the change that ended its wait has not reached us.
                    begun = self._review_election(key, now, begins=True)
                elif key in self.elections and key in self.proposers:
                    self.elections[key].asks(self.proposers[key].asks)
                if (election := self.elections.get(key)) is not None:
                    return [*begun, *election.receive(message, sender, now)]
                if isinstance(message, AskHearing):
                    return [SendTo(sender, Hearing(key=key, number=message.number, leader=None, fence=None))]
                return []
            case _:
                assert_never(message)

    def _catch_up(self, key: str, now: float) -> list[RegisterEffect]:
        """Let the proposer of a key know of the group that our acceptor was born into."""
        proposer = self.proposers.get(key)
        group = self.acceptor.group(key)
        if proposer is None or group is None or group.place <= proposer.group.place:
            return []
        return proposer.learn(group, now)

    def _hear_of(self, group: Group, now: float) -> list[RegisterEffect]:
        out = self.acceptor.receive(group, self.me.node, now)
        proposer = self.proposers.get(group.key)
        return out if proposer is None else out + proposer.receive(group, now)

    def _complete(self, key: str, effects: Iterable[ElectionEffect], now: float) -> list[RegisterEffect]:
        """Deliver messages to our own node in order, and update the key's deadline."""
        out: list[RegisterEffect] = []
        waiting = deque(effects)
        while True:
            while waiting:
                effect = waiting.popleft()
                match effect:
                    case SendTo(to, message) if to == self.me.node:
                        waiting.extend(self._take(message, to, now))
                    case Stand(above):
                        waiting.extend(self._proposer(key).lead(now, above=above))
                    case StepDown(by):
                        waiting.extend(self._proposer(key).resign(by))
                    case Report(event):
                        out.append(effect)
                        waiting.extend(self._tell_election(key, event, now))
                    case _:
                        out.append(effect)
            waiting.extend(self._review_election(key, now))
            if not waiting:
                break
        self._note_due(key)
        return out

    def _note_due(self, key: str) -> None:
        proposer = self.proposers.get(key)
        election = self.elections.get(key)
        due = min(
            inf if proposer is None else proposer.next_deadline(),
            inf if election is None else election.next_deadline(),
        )
        if due < inf:
            self._due[key] = due
        else:
            self._due.pop(key, None)

    # ------------------------------------------------------------------ elections

    def _review_election(self, key: str, now: float, *, begins: bool = False) -> Sequence[ElectionEffect]:
        """Join or leave the election of a key, according to our vote.

        Args:
            begins: If true, we join even if the key is waiting.
        """
        if not self._is_led(key):
            return []
        vote = self.acceptor.get(key)
        proposer = self.proposers.get(key)
        election = self.elections.get(key)
        leads = proposer is not None and proposer.leads
        has_a_say = vote is not None and self.me in vote.record.members and not vote.record.terminal
        if not has_a_say and not leads:
            self.elections.pop(key, None)
            return []
        group = self.group(key)
        assert group is not None
        if election is not None and election.place.generation == group.place.generation:
            election.group_is(group.place, group.members)
            return []
        begins = begins or election is not None  # it had begun in the generation before
        if vote is not None and not leads and not begins and self._waits(key, vote.record.payload):
            return []
        election = self.elections[key] = Election(
            key=key,
            me=self.me.node,
            place=group.place,
            members=group.members,
            config=self._config,
            now=now,
            nobody_led=vote is not None and vote.accepted == NO_BALLOT and vote.place.epoch == 0,
        )
        if proposer is not None and proposer.leads and proposer.fence is not None:
            return election.elected(proposer.fence, now)
        return election.observe(self._suspected, self._health, now, self._gone)

    def _tell_election(self, key: str, event: RegisterEvent, now: float) -> Sequence[ElectionEffect]:
        """Pass a proposer's event to its election."""
        election = self.elections.get(key)
        proposer = self.proposers.get(key)
        if election is None or proposer is None:
            return []
        match event:
            case Leads(fence=fence):
                return election.elected(fence, now)
            case Committed(fence=fence, record=record) if proposer.leads:
                # A member that has accepted the end never stands. One that has missed it learns it so.
                election.renewed(fence, steady=not record.terminal, now=now)
            case QuorumRegained() | QuorumLost() if proposer.leads and proposer.fence is not None:
                steady = isinstance(event, QuorumRegained)
                election.renewed(proposer.fence, steady=steady, now=now)
            case Outbid():
                return election.deposed(now)
        return []

    # ------------------------------------------------------------------ proposers

    def _proposer(self, key: str) -> Proposer:
        if key in self.proposers:
            return self.proposers[key]
        if (group := self.acceptor.group(key)) is None:
            raise UnknownRegister(f"nobody has told this node who keeps {key}")
        return self._open(group)

    def _open(self, group: Group, before: Group | None = None) -> Proposer:
        key = group.key
        proposer = self.proposers[key] = self.proposer_type(
            group=group,
            ballots=self._ballots,
            config=self._config,
            rng=self._rng,
            absorbs=lambda payload: self._absorbs(key, payload),
            before=before,
        )
        return proposer
