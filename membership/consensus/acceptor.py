"""The Paxos acceptor: a node's persistent promises and accepted records, for all keys.

Theory of operation
-------------------
The acceptor holds one `Vote` per key, or none ("unborn"). A vote has a `place`: its generation and epoch. The
reply to a request depends on how the request's `place` compares with the vote's. `p` is the promised ballot:

=========  =================  =====================================  ==============  =================
request    unborn, or the     same `place`                           vote is later   we are not part
           vote is earlier                                                           of the vote's
                                                                                     group
=========  =================  =====================================  ==============  =================
Prepare b  Unborn             b < p: Nack(p); else promise b:        Group           Group
                              Promise
Accept b,  born by it, as in  accepted at b already: promise b',     Group           Group
then b'    the next column    Accepted; b < p: Nack(p);
                              else accept, promise b': Accepted
Birth      born: Born         Born, and nothing changes              Group           Group
Group      if it is settled   nothing                                nothing         nothing
           and we are left
           out: forget the
           vote
=========  =================  =====================================  ==============  =================

Every change is saved before the reply that depends on it. A duplicate request causes no second save.

*Accepted also promises b',* so the proposer skips its next prepare. An accept replayed by another proposer
(`Tally.help_the_unborn`) carries no b'. If the replay arrives first, the promise is raised when the original
accept arrives.

*Birth by an Accept.* A proposer sends an accept only after a majority has promised at that `place`, and only
born acceptors promise. An accept therefore proves that the `place` has begun, and an acceptor that has never
voted there may start from it.

*Retirement.* An acceptor that is left out of a later group replaces its vote with that group and redirects
all requests to it, so that proposers with a stale group find the new one. It does so only once the new group
is settled. Until then the old votes may be needed to start the new group.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import assert_never

from membership.bounds import NodeId
from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.config import RegisterConfig
from membership.consensus.effects import RegisterEffect, Save, SendTo
from membership.consensus.messages import (
    Accept,
    Accepted,
    Birth,
    Born,
    Nack,
    Prepare,
    Promise,
    RegisterMessage,
    Request,
    Unborn,
)
from membership.consensus.register import NO_BALLOT, Ballot, Group, GroupPlace, Record
from membership.consensus.vote_format import Vote, decode_vote, encode_vote


class Acceptor:
    """All votes of one acceptor.

    Args:
        me: It names this node and the disk that `saved` was read from.
        saved: Earlier processes saved these votes on this disk. They are listed by key.

    Raises:
        DamagedVote: a vote cannot be read back; come back with a new disk id.
    """

    def __init__(
        self, me: AcceptorId, config: RegisterConfig, saved: Mapping[str, bytes] | None = None
    ) -> None:
        self.me = me
        self._keys_max = config.keys_max
        self._votes = {key: decode_vote(data) for key, data in (saved or {}).items()}

    # ------------------------------------------------------------------ what the owner may ask

    def __len__(self) -> int:
        return len(self._votes)

    def __iter__(self) -> Iterator[str]:
        return iter(self._votes)

    def get(self, key: str) -> Vote | None:
        """Return the vote of a key: what we accepted, which may never have been chosen."""
        return self._votes.get(key)

    def group(self, key: str) -> Group | None:
        """Return the latest group of a key that we know of."""
        vote = self._votes.get(key)
        return None if vote is None else self._group(key, vote)

    def forget(self, key: str) -> list[RegisterEffect]:
        """Drop a key permanently.

        The caller guarantees that the register has expired: a `Birth` still in flight would recreate it.
        """
        if self._votes.pop(key, None) is None:
            return []
        return [Save(key, None)]

    # ------------------------------------------------------------------ what the shell calls

    def receive(self, message: Request, sender: NodeId, _now: float) -> list[RegisterEffect]:
        """Handle a request and reply to it.

        Args:
            _now: It is unused, because no promise expires.
        """
        if not isinstance(message, Group) and message.to != self.me:
            return []  # meant for a disk that this node has lost, or never had
        match message:
            case Prepare():
                return self._on_prepare(message, sender)
            case Accept():
                return self._on_accept(message, sender)
            case Birth():
                return self._on_birth(message, sender)
            case Group():
                return self._on_group(message)
            case _:
                assert_never(message)

    # ------------------------------------------------------------------ requests

    def _on_prepare(self, message: Prepare, sender: NodeId) -> list[RegisterEffect]:
        key = message.key
        place = message.place
        ballot = message.ballot
        vote = self._votes.get(key)
        if vote is None or vote.place < place:
            unborn = Unborn(key=key, place=place, acceptor=self.me, earlier=self.group(key))
            return [SendTo(sender, unborn)]
        if self._has_moved_on(vote, place):
            return [SendTo(sender, self._group(key, vote))]
        if ballot < vote.promised:
            return [SendTo(sender, self._nack(key, place, ballot, vote))]
        promise = Promise(
            key=key,
            place=place,
            ballot=ballot,
            acceptor=self.me,
            accepted=vote.accepted,
            record=vote.record,
        )
        return [*self._save(key, replace(vote, promised=ballot)), SendTo(sender, promise)]

    def _on_accept(self, message: Accept, sender: NodeId) -> list[RegisterEffect]:
        key = message.key
        ballot = message.ballot
        place = message.record.place
        if self.me not in message.record.members:
            return []  # only members vote
        vote = self._votes.get(key)
        if vote is not None and self._belongs_elsewhere(vote, message.record):
            return [SendTo(sender, self._group(key, vote))]
        saves: list[RegisterEffect] = []
        if vote is None or vote.place < place or vote.accepted != ballot:
            if vote is not None and vote.place == place and ballot < vote.promised:
                return [SendTo(sender, self._nack(key, place, ballot, vote))]
            if vote is None and not self._has_room():
                return []
            promised = max(ballot, message.promise)
            saves = self._save(key, Vote(promised=promised, accepted=ballot, record=message.record))
        elif vote.promised < message.promise:
            saves = self._save(key, replace(vote, promised=message.promise))
        # A duplicate is acknowledged again, even after a higher promise: nothing above `ballot` has been
        # accepted, and nothing below the promise will be.
        return [*saves, SendTo(sender, Accepted(key=key, place=place, ballot=ballot, acceptor=self.me))]

    def _on_birth(self, message: Birth, sender: NodeId) -> list[RegisterEffect]:
        key = message.key
        record = message.record
        if self.me not in record.members:
            return []
        vote = self._votes.get(key)
        if vote is not None and self._belongs_elsewhere(vote, record):
            return [SendTo(sender, self._group(key, vote))]
        saves: list[RegisterEffect] = []
        if vote is None or vote.place < record.place:
            if vote is None and not self._has_room():
                return []
            saves = self._save(key, Vote(promised=NO_BALLOT, accepted=NO_BALLOT, record=record))
        return [*saves, SendTo(sender, Born(key=key, place=record.place, acceptor=self.me))]

    def _on_group(self, message: Group) -> list[RegisterEffect]:
        vote = self._votes.get(message.key)
        if vote is None or message.place <= vote.place or self.me in message.members or not message.settled:
            return []
        place = message.place
        record = Record(generation=place.generation, epoch=place.epoch, members=message.members)
        return self._save(message.key, Vote(promised=NO_BALLOT, accepted=NO_BALLOT, record=record))

    # ------------------------------------------------------------------ helpers

    def _group(self, key: str, vote: Vote) -> Group:
        # An accept implies promises from a majority, and an acceptor retires only for a settled group.
        settled = vote.accepted > NO_BALLOT or self.me not in vote.record.members
        return Group(key=key, place=vote.place, members=vote.record.members, settled=settled)

    def _has_moved_on(self, vote: Vote, place: GroupPlace) -> bool:
        return vote.place > place or (vote.place == place and self.me not in vote.record.members)

    def _belongs_elsewhere(self, vote: Vote, record: Record) -> bool:
        """Whether we vote in a later group, or in another one of the same `place`.

        The latter happens when two founders of a key chose different groups. Each acceptor serves the group
        that reached it first.
        """
        is_of_another_founder = vote.place == record.place and vote.record.members != record.members
        return vote.place > record.place or is_of_another_founder

    def _has_room(self) -> bool:
        return len(self._votes) < self._keys_max

    def _save(self, key: str, vote: Vote) -> list[RegisterEffect]:
        if self._votes.get(key) == vote:
            return []
        self._votes[key] = vote
        return [Save(key, encode_vote(vote))]

    def _nack(self, key: str, place: GroupPlace, ballot: Ballot, vote: Vote) -> RegisterMessage:
        return Nack(key=key, place=place, ballot=ballot, acceptor=self.me, promised=vote.promised)
