"""The proposer: how one node reads and changes one register.

Theory of operation
-------------------
A proposer serves a queue of changes. It prepares once, then sends only accepts until it is outbid. Each
accept carries the prepare for the next, so a change takes one round trip while the proposer *holds* a
majority's promise. A round takes the waiting changes in order of arrival, up to `batch_max`. See
`membership.consensus.phases` for the transitions and the section "succession" for group changes.

*Replies count once.* They are stored by acceptor and count only if they match this round's ballot and `place`
and come from a member of the group. Duplication and reordering are therefore harmless.

*A round never times out,* because a missing reply may have been a yes. The request is retransmitted
indefinitely with backoff, and `QuorumLost` names the missing members.

*Being outbid.* One `Nack` does not end a round, since the other members may still form a majority. The round
ends when they cannot, or when the next retransmission is due. Duelling proposers use randomised exponential
backoff. A leader gives up immediately, because another has been elected. A proposer that has not reported
`Leads` gives up when outbid more than `outbids_max` times in a row.

*Unknown outcomes.* The changes of an aborted round are applied again to the record that the next round reads
(point 6 of `membership.consensus.register`).

*Unborn acceptors.* If an acceptor replies `Unborn`, the proposer replays to it the `Birth` or `Accept` that
another acceptor holds. This is equivalent to a delayed delivery of the original. Any proposer can thus finish
opening an epoch whose proposer crashed. If all replies are `Unborn`, any born acceptors are gone. The
proposer then returns to the previous group and repeats the birth from its sealed record. That group's members
do not retire until a majority of the new group is born.
"""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from math import inf

from msgspec.structs import replace

from membership.bounds import MAX_PAGED_BYTES, PAGE_BREAK
from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.config import RegisterConfig
from membership.consensus.effects import (
    Abandoned,
    Committed,
    Founded,
    GroupChanged,
    Leads,
    Outbid,
    QuorumLost,
    QuorumRegained,
    Refused,
    RegisterEffect,
    Report,
    SendTo,
)
from membership.consensus.messages import (
    Accept,
    Accepted,
    Answer,
    Birth,
    Born,
    Nack,
    Prepare,
    Promise,
    Unborn,
)
from membership.consensus.phases import IN_A_ROUND, NEXT, Phase, Step
from membership.consensus.register import (
    NO_BALLOT,
    Ballot,
    BallotSource,
    Change,
    Fence,
    Group,
    GroupPlace,
    Record,
    derive,
    majority,
    seal,
    successor,
)
from membership.consensus.tally import Tally
from membership.errors import InvalidGroup, TooManyProposals


class Proposer:
    """One node's access to one register.

    Args:
        group: It is the key's latest known group. Its members redirect to a later one.
        ballots: All proposers of a process must share it.
        rng: It randomises the backoff.
        absorbs: It tells whether a payload is terminal, so that no change may follow.
        before: This group stored the key earlier. None means that none is known.
    """

    def __init__(
        self,
        *,
        group: Group,
        ballots: BallotSource,
        config: RegisterConfig,
        rng: random.Random,
        absorbs: Callable[[bytes], bool],
        before: Group | None = None,
    ) -> None:
        self.phase = Phase.IDLE
        self.leads = False
        self.record: Record | None = None  # the last record known to be chosen
        self.fence: Fence | None = None  # of that record
        self._ballots = ballots
        self._config = config
        self._rng = rng
        self._absorbs = absorbs
        self._ballot = NO_BALLOT  # of the current round; while HOLDING, the one promised to us
        self._promise = NO_BALLOT  # the promise that the current accept asks for
        self._highest = NO_BALLOT  # seen anywhere
        self._groups = Succession(group, before)
        self._tally = self._new_tally(0.0)
        self._proposed: Record | None = None
        self._changes = Changes(config)
        self._outbids = 0
        self._wants_lead = False
        self._quorum = QuorumWatch(config.quorum_patience_s)
        self._rest_until = inf
        self._batch_at = inf

    # ------------------------------------------------------------------ what the owner calls

    @property
    def group(self) -> Group:
        """The key's latest known group."""
        return self._groups.group

    def found(self, record: Record, now: float) -> list[RegisterEffect]:
        """Create the register: store `record` on a majority of its members, then report `Founded`.

        Only the founder of a key may call this, with one record per generation. It may repeat the call on any
        node. If the register already exists, `Founded` names its current group.

        Raises:
            InvalidGroup: the record is sealed, or not of epoch 0.
        """
        if record.epoch or record.sealed:
            raise InvalidGroup(f"a register begins with an open record of epoch 0, not with {record}")
        known = self._groups.later_than(record.place)
        if known is not None:
            return [Report(Founded(group=known))]
        out = self._depose(None) if self._wants_lead else []
        self._cut_short()
        self._groups.found(record)
        self._go(Step.FOUND)
        return out + self._begin_round(now)

    def propose(self, change: Change, now: float) -> tuple[int, list[RegisterEffect]]:
        """Change the register, or read it (by a change that returns the payload as it is).

        Returns:
            The proposal's number, which `Committed`, `Refused` or `Abandoned` will carry, and effects.

        Raises:
            TooManyProposals: the queue is full.
        """
        number = self._changes.add(change)
        return number, self._go_on(now)

    def lead(self, now: float, *, above: Ballot = NO_BALLOT) -> list[RegisterEffect]:
        """Become the distinguished proposer: outbid everybody, read the register, and report `Leads`.

        Args:
            above: This ballot is known to be in use, so ours starts above it.
        """
        self._highest = max(self._highest, above)
        self._wants_lead = True
        return self._go_on(now)

    def resign(self, by: Ballot | None = None) -> list[RegisterEffect]:
        """Stop being, or becoming, the distinguished proposer; changes that wait are abandoned.

        Args:
            by: We resign in favour of the leader with this ballot, if it is known.
        """
        return self._depose(by) if self._wants_lead else []

    def seal(self, members: Sequence[AcceptorId], now: float) -> list[RegisterEffect]:
        """End the current epoch and open the next with `members`; reports `GroupChanged` on success.

        Nothing happens if the epoch is over when the request gets its turn.
        """
        self._groups.wish(members)
        return self._go_on(now)

    def learn(self, group: Group, now: float) -> list[RegisterEffect]:
        """Learn the key's group. A group older than the known one is ignored."""
        return self._on_group(group, now)

    # ------------------------------------------------------------------ what the shell calls

    def receive(self, message: Answer | Group, now: float) -> list[RegisterEffect]:
        """Handle an acceptor's reply."""
        if isinstance(message, Group):
            return self._on_group(message, now)
        if message.place != self.group.place or message.acceptor not in self.group.members:
            return []
        match message:
            case Promise():
                return self._on_promise(message, now)
            case Accepted():
                return self._on_accepted(message, now)
            case Nack():
                return self._on_nack(message, now)
            case Born():
                return self._on_born(message, now)
            case Unborn():
                return self._on_unborn(message)

    def tick(self, now: float) -> list[RegisterEffect]:
        """Do what is due at `now` (seconds): retransmit, retry after a backoff, or start a batch."""
        if self.phase in IN_A_ROUND and self._tally.resend_at <= now:
            return self._insist(now)
        return self._go_on(now)

    def next_deadline(self) -> float:
        """When to be ticked again (seconds); infinity if there is nothing to wait for."""
        if self.phase in IN_A_ROUND:
            return self._tally.resend_at
        if self.phase is Phase.RESTING:
            return self._rest_until
        return self._batch_at

    @property
    def asks(self) -> Fence | None:
        """The `place` and ballot of the round under way, None while there is none."""
        asks = self.phase in (Phase.PREPARING, Phase.ACCEPTING)
        return Fence(self.group.place, self._ballot) if asks else None

    # ------------------------------------------------------------------ beginning rounds

    def _go(self, step: Step) -> None:
        self.phase = NEXT[self.phase, step]

    @property
    def _has_work(self) -> bool:
        wants_lead = self._wants_lead and not self.leads
        return bool(self._changes.waiting or self._groups.must_open or wants_lead or self._groups.is_wished)

    def _go_on(self, now: float) -> list[RegisterEffect]:
        """Start the next round if there is work and no round is in progress."""
        if not self._has_work:
            self._batch_at = inf
            if self.phase is Phase.RESTING:
                self._go(Step.GIVE_UP)
            return []
        match self.phase:
            case Phase.IDLE:
                return self._prepare(now)
            case Phase.RESTING if self._rest_until <= now:
                return self._prepare(now)
            case Phase.HOLDING if not self._should_wait_for_more(now):
                assert self.record is not None
                return self._accept(self.record, Step.WANT, now)
        return []

    def _should_wait_for_more(self, now: float) -> bool:
        """Whether a round should begin later, with more changes in it."""
        if not self.leads or self._groups.is_wished or self._changes.waiting >= self._config.batch_max:
            return False
        self._batch_at = min(self._batch_at, now + self._config.batch_s)
        return now < self._batch_at

    def _prepare(self, now: float) -> list[RegisterEffect]:
        self._go(Step.WANT)
        self._ballot = self._ballots.above(self._highest)
        return self._begin_round(now)

    def _accept(self, base: Record, step: Step, now: float) -> list[RegisterEffect]:
        """Apply the waiting changes to `base` and propose the result."""
        self._go(step)
        self._batch_at = inf
        record, dropped = self._changes.apply(base, self._derive)
        self._proposed = self._groups.fulfil(record)
        self._promise = self._ballots.above(self._highest)
        refusal = partial(Refused, key=self.group.key, payload_bytes_max=self._config.payload_bytes_max)
        refused = [Report(refusal(proposal=one.number, payload_bytes=one.payload_bytes)) for one in dropped]
        return [*refused, *self._begin_round(now)]

    def _derive(self, record: Record, change: Change) -> Record:
        return derive(record, change, self._absorbs)

    def _begin_round(self, now: float) -> list[RegisterEffect]:
        self._tally = self._new_tally(now)
        return self._ask(self.group.members)

    def _new_tally(self, now: float) -> Tally:
        first_s = self._config.retransmit_s
        most_s = self._config.retransmit_max_s
        return Tally(self.group.members, now, interval_s=first_s, interval_max_s=most_s)

    def _ask(self, members: Iterable[AcceptorId]) -> list[RegisterEffect]:
        """Send the request of this round."""
        return [SendTo(member.node, self._request(member)) for member in members]

    def _request(self, to: AcceptorId) -> Prepare | Accept | Birth:
        key = self.group.key
        if self.phase is Phase.PREPARING:
            return Prepare(key=key, place=self.group.place, ballot=self._ballot, to=to)
        if self.phase is Phase.ACCEPTING:
            assert self._proposed is not None
            return Accept(key=key, ballot=self._ballot, promise=self._promise, record=self._proposed, to=to)
        birth = self._groups.birth
        assert birth is not None
        return Birth(key=key, record=birth, to=to)

    # ------------------------------------------------------------------ answers

    def _on_promise(self, message: Promise, now: float) -> list[RegisterEffect]:
        if self.phase is not Phase.PREPARING or message.ballot != self._ballot:
            return []
        if message.record.place != message.place or message.record.members != self.group.members:
            return []  # two founders: that acceptor votes in the other one's group
        if not self._counts(message):
            return [*self._tally.help_the_unborn()]
        best = self._best_promise()
        assert best is not None
        return self._accept(best.record, Step.PROMISED, now)

    def _best_promise(self) -> Promise | None:
        return self._tally.best_promise()

    def _counts(self, vote: Promise | Accepted | Born) -> bool:
        """Count a vote; return whether it made a majority."""
        self._tally.votes[vote.acceptor] = vote
        return len(self._tally.votes) >= self._needed

    def _on_accepted(self, message: Accepted, now: float) -> list[RegisterEffect]:
        if self.phase is Phase.PREPARING:
            return self._ask_the_newborn(message.acceptor)
        if self.phase is not Phase.ACCEPTING or message.ballot != self._ballot:
            return []
        return self._on_chosen(now) if self._counts(message) else []

    def _on_chosen(self, now: float) -> list[RegisterEffect]:
        record = self._proposed
        assert record is not None
        self.record = record
        self.fence = Fence(record.place, self._ballot)
        self._groups.settle()
        self._outbids = 0
        out = self._tell_chosen(record, self.fence)
        if record.sealed:
            self._go(Step.SEALED)
            self._groups.follow(record)
            return out + self._begin_round(now)
        self._go(Step.CHOSEN)
        self._ballot = self._promise
        self._groups.opened()
        return out + self._go_on(now)

    def _tell_chosen(self, record: Record, fence: Fence) -> list[RegisterEffect]:
        key = self.group.key
        out: list[RegisterEffect] = [*self._quorum.found(key)]
        if self._groups.note_place(record.place):
            out.append(Report(GroupChanged(group=self.group)))
            self.leads = False  # the fence is new, so report `Leads` again
        if self._wants_lead and not self.leads:
            self.leads = True
            out.append(Report(Leads(key=key, record=record, fence=fence)))
        out += [
            Report(Committed(key=key, proposal=number, record=after, fence=fence))
            for number, after in self._changes.finish()
        ]
        return out

    def _on_born(self, message: Born, now: float) -> list[RegisterEffect]:
        if self.phase is Phase.PREPARING:
            return self._ask_the_newborn(message.acceptor)
        if self.phase is not Phase.FOUNDING or not self._counts(message):
            return []
        self._go(Step.BORN)
        self._groups.settle()
        out: list[RegisterEffect] = [*self._quorum.found(self.group.key)]
        if self._groups.end_founding():
            self._groups.note_place(self.group.place)  # reported by `Founded`
            out.append(Report(Founded(group=self.group)))
        elif self.record is not None:
            # Let the former members redirect to the new group.
            gone = [member for member in self.record.members if member not in self.group.members]
            out.extend(SendTo(member.node, self.group) for member in gone)
        return out + self._go_on(now)

    def _on_unborn(self, message: Unborn) -> list[RegisterEffect]:
        if self.phase is not Phase.PREPARING:
            return []
        self._tally.is_unborn(message)
        return [*self._tally.help_the_unborn()]

    def _ask_the_newborn(self, acceptor: AcceptorId) -> list[RegisterEffect]:
        """Repeat the prepare to an acceptor that was unborn and has now received a record from us."""
        return self._ask([acceptor]) if self._tally.is_born(acceptor) else []

    def _on_nack(self, message: Nack, now: float) -> list[RegisterEffect]:
        self._highest = max(self._highest, message.promised)
        if self.phase not in (Phase.PREPARING, Phase.ACCEPTING) or message.ballot != self._ballot:
            return []
        self._tally.refusals[message.acceptor] = message.promised
        if len(self.group.members) - len(self._tally.refusals) >= self._needed:
            return []
        return self._be_outbid(now)

    def _on_group(self, message: Group, now: float) -> list[RegisterEffect]:
        if not self._groups.supersedes(message):
            return []
        out: list[RegisterEffect] = []
        if self._groups.end_founding():
            out.append(Report(Founded(group=message)))
        if self.leads:
            out += self._depose(None)
        self._move_to(message)
        return out + self._go_on(now)

    # ------------------------------------------------------------------ misfortune

    def _insist(self, now: float) -> list[RegisterEffect]:
        """Handle a round that still lacks a majority: retransmit, or abort if it cannot succeed."""
        tally = self._tally
        if tally.refusals:
            return self._be_outbid(now)
        is_unborn = self.phase is Phase.PREPARING and tally.all_unborn
        if is_unborn and (earlier := self._groups.before(tally.earlier)):
            self._move_to(earlier)
            return self._go_on(now)
        tally.postpone(now)
        lost = self._quorum.lacks(self.group, tally, self._needed, now)
        return [*lost, *self._ask(tally.missing)]

    def _be_outbid(self, now: float) -> list[RegisterEffect]:
        self._outbids += 1
        if self.leads or self._outbids > self._config.outbids_max:
            return self._depose(self._highest) if self._wants_lead else self._give_up()
        self._changes.take_back()
        self._go(Step.OUTBID)
        longest_s = min(self._config.rest_s * 2.0 ** (self._outbids - 1), self._config.rest_max_s)
        self._rest_until = now + longest_s * self._rng.random()
        return []

    def _depose(self, by: Ballot | None) -> list[RegisterEffect]:
        return [Report(Outbid(key=self.group.key, by=by)), *self._give_up()]

    def _give_up(self) -> list[RegisterEffect]:
        """Stop leading and abandon all changes."""
        uncertain, waiting = self._changes.abandon()
        self._wants_lead = self.leads = False
        self._groups.give_up()
        self._outbids = 0
        self._batch_at = inf
        self._go(Step.GIVE_UP)
        if not uncertain and not waiting:
            return []
        proposals = uncertain + waiting
        return [Report(Abandoned(key=self.group.key, proposals=proposals, uncertain=uncertain))]

    def _move_to(self, group: Group) -> None:
        """Start over with another group, keeping the pending changes."""
        self._cut_short()
        self._groups.move_to(group)

    def _cut_short(self) -> None:
        """End the round under way; its changes wait for the next one."""
        self._changes.take_back()
        self._go(Step.MOVE)
        self._batch_at = inf

    @property
    def _needed(self) -> int:
        return majority(self.group.members)


# -- quorum ---------------------------------------------------------------------------------------------
#
# Reports when a proposer loses and regains its quorum.
#
# A round without a majority retries indefinitely, since replies may still arrive. The owner gets one report
# after `patience_s`, one whenever the set of missing members changes, and one when the quorum is regained.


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


# -- changes --------------------------------------------------------------------------------------------
#
# A proposer's pending changes: those that wait and those in the current round.
#
# Each change is in exactly one of the two. It is done when its round is chosen. If the round is aborted, the
# change returns to the front of the queue and is applied again to the record that the next round reads.


@dataclass(frozen=True, slots=True)
class Oversized:
    """A change whose payload is too large; it has been dropped."""

    number: int
    payload_bytes: int


class Changes:
    """A bounded queue of numbered changes, and a round's batch of them."""

    __slots__ = ("_config", "_last", "_under_way", "_waiting")

    def __init__(self, config: RegisterConfig) -> None:
        self._config = config
        self._last = 0
        self._waiting: deque[tuple[int, Change]] = deque()
        self._under_way: list[tuple[int, Change, Record]] = []

    @property
    def waiting(self) -> int:
        """The number of changes waiting for a round."""
        return len(self._waiting)

    def add(self, change: Change) -> int:
        """Queue a change; return its number.

        Raises:
            TooManyProposals: the queue is full.
        """
        if len(self._waiting) + len(self._under_way) >= self._config.proposals_max:
            raise TooManyProposals(f"{self._config.proposals_max} changes are waiting already")
        number = self.next_number()
        self._waiting.append((number, change))
        return number

    def next_number(self) -> int:
        """Return an unused change number."""
        self._last += 1
        return self._last

    def apply(
        self, base: Record, derive: Callable[[Record, Change], Record]
    ) -> tuple[Record, list[Oversized]]:
        """Apply up to one batch of waiting changes, in order.

        Args:
            base: The register holds this record. If it is sealed, all changes go on waiting.
            derive: It applies one change to a record.

        Returns:
            The record after all of them, and those that were dropped.
        """
        record = base
        dropped = []
        while self._waiting and not base.sealed and len(self._under_way) < self._config.batch_max:
            number, change = self._waiting.popleft()
            changed = derive(record, change)
            has_pages = changed.payload.endswith(PAGE_BREAK)
            if len(changed.payload) > (MAX_PAGED_BYTES if has_pages else self._config.payload_bytes_max):
                dropped.append(Oversized(number, len(changed.payload)))
                continue
            record = changed
            self._under_way.append((number, change, record))
        return record, dropped

    def finish(self) -> list[tuple[int, Record]]:
        """The round is chosen: return its changes' numbers, each with the record right after it."""
        done = [(number, record) for number, _, record in self._under_way]
        self._under_way.clear()
        return done

    def take_back(self) -> None:
        """Put the changes of an aborted round back at the front of the queue."""
        self._waiting.extendleft((number, change) for number, change, _ in reversed(self._under_way))
        self._under_way.clear()

    def abandon(self) -> tuple[tuple[int, ...], tuple[int, ...]]:
        """Drop all changes; return the numbers of those in the round (outcome unknown) and those waiting."""
        uncertain = tuple(number for number, _, _ in self._under_way)
        waiting = tuple(number for number, _ in self._waiting)
        self._under_way.clear()
        self._waiting.clear()
        return uncertain, waiting


# -- succession -----------------------------------------------------------------------------------------
#
# A proposer's view of a key's current group and of group changes.
#
# A *group* is the set of acceptors that store a register, and its `place` is its generation and epoch.
# `membership.consensus.register` explains sealing and birth.
#
# Theory of operation
# -------------------
# A key's groups form a chain. The first is *founded*; each later one is born from the sealed record of its
# predecessor. Until a majority of the new group holds that record, the predecessor may be its only source. A
# proposer therefore remembers the previous group and returns to it if all replies from the current group are
# `Unborn`.
#
# Groups are also learnt from acceptors. A later `place` always wins. Two groups share a `place` only if there
# were two founders; a founder then switches to the group that it learns of.


class Succession:
    """The current, previous and requested next group of a key.

    Args:
        before: This group stored the key earlier. None means that none is known.

    Attributes:
        group: It is the register's current group.
        birth: It is the current group's first record, for as long as that may have to be sent.
        is_founder: We are creating this group, which has no predecessor.
        must_open: We sealed the previous epoch and must open this one.
    """

    __slots__ = ("_before", "_seal", "_told_place", "birth", "group", "is_founder", "must_open")

    def __init__(self, group: Group, before: Group | None) -> None:
        self.group = group
        self.birth: Record | None = None
        self.is_founder = False
        self.must_open = False
        self._before = before
        self._seal: tuple[GroupPlace, tuple[AcceptorId, ...]] | None = None
        self._told_place = group.place  # the `place` that the owner knows of

    # ------------------------------------------------------------------ the first group

    def found(self, record: Record) -> None:
        """Begin with a founder's record."""
        self.move_to(Group(key=self.group.key, place=record.place, members=record.members))
        self.is_founder = True
        self.birth = record

    def later_than(self, place: GroupPlace) -> Group | None:
        """Return a group that is known to have been born after this `place`."""
        known = self.group if self.group.settled else self._before
        return known if known is not None and known.place > place else None

    def end_founding(self) -> bool:
        """Mark the founding as complete, by us or another node; return whether we were founding."""
        was_founder, self.is_founder = self.is_founder, False
        return was_founder

    # ------------------------------------------------------------------ the next group

    def wish(self, members: Sequence[AcceptorId]) -> None:
        """Request the next group. The request lapses if the current epoch ends first."""
        self._seal = self.group.place, tuple(members)

    @property
    def is_wished(self) -> bool:
        """Whether the present epoch is to be sealed."""
        return self._seal is not None and self._seal[0] == self.group.place

    def fulfil(self, record: Record) -> Record:
        """Seal a record of the current epoch if requested, and clear the request in any case."""
        if self._seal is not None and self.is_wished:
            record = seal(record, self._seal[1])
        self._seal = None
        return record

    def follow(self, sealed: Record) -> None:
        """The present epoch is sealed: go on with the group that follows."""
        self.birth = successor(sealed)
        self._before = self.group
        self.group = Group(key=self.group.key, place=self.birth.place, members=self.birth.members)
        self.must_open = True

    def opened(self) -> None:
        """A record was chosen in the present epoch: a majority was born."""
        self.birth = None
        self.must_open = False

    def give_up(self) -> None:
        """Cancel any pending seal or opening."""
        self._seal = None
        self.must_open = False

    # ------------------------------------------------------------------ other groups

    def settle(self) -> None:
        """A majority of the present group is known to have been born."""
        self.group = replace(self.group, settled=True)

    def note_place(self, place: GroupPlace) -> bool:
        """Record the `place` reported to the owner; return whether it changed."""
        is_news, self._told_place = place != self._told_place, place
        return is_news

    def supersedes(self, group: Group) -> bool:
        """Whether `group` should replace ours. If it equals ours and is settled, ours becomes settled."""
        mine = self.group
        is_mine = group.place == mine.place and group.members == mine.members
        if is_mine and group.settled:
            self.settle()
        return group.place > mine.place or (group.place == mine.place and self.is_founder and not is_mine)

    def move_to(self, group: Group) -> None:
        """Go on with another group."""
        if group.place != self.group.place:
            self.must_open = False
        if group.place > self.group.place:
            self._before = self.group
        self.group = group
        self.birth = None

    def before(self, heard_of: Group | None) -> Group | None:
        """Return the group that has sealed its epoch in favour of the present one, or one before that.

        None once the current group is settled: the previous one may have retired and would redirect us back.

        Args:
            heard_of: An unborn acceptor has named this earlier group.
        """
        if self.group.settled:
            return None
        place = self.group.place
        earlier = [
            group
            for group in (heard_of, self._before)
            if group is not None and group.place < place and group.place.generation == place.generation
        ]
        return max(earlier, key=lambda group: group.place, default=None)
