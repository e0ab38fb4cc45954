"""Builds the outgoing membership messages.

Two rules apply to all of them. Rumours are piggy-backed wherever there is room (SWIM 4.1). Any accusation
against the recipient comes first (Lifeguard's buddy system, IV-C), so that a live peer refutes it immediately
instead of waiting for gossip.
"""

from __future__ import annotations

import random
from collections.abc import Iterator

from membership.bounds import NodeId
from membership.swim.beliefs import Beliefs
from membership.swim.config import SwimConfig
from membership.swim.effects import Send
from membership.swim.messages import (
    Ack,
    Gossip,
    Message,
    Ping,
    PingRequest,
    Rumour,
    SyncRequest,
    SyncState,
)
from membership.swim.sync import chunks, differing
from membership.view import Member, Status


class MessageBuilder:
    """Builds messages from the member table.

    Args:
        rng: It chooses the first message number and the recipients of gossip.
    """

    __slots__ = ("_beliefs", "_config", "_rng", "number")

    def __init__(self, *, beliefs: Beliefs, config: SwimConfig, rng: random.Random) -> None:
        self._beliefs = beliefs
        self._config = config
        self._rng = rng
        # Random at first, so that a late answer to a former process of this peer matches no number of ours.
        self.number = rng.getrandbits(40)

    def next_number(self) -> int:
        """Return a message number that this process has not used."""
        self.number += 1
        return self.number

    def news(self, but: NodeId | None = None) -> tuple[Rumour, ...]:
        """Return the rumours for one message, except about `but`, and count them as sent."""
        queue = self._beliefs.queue
        if not queue:
            return ()
        return queue.take(self._config.rumour_bytes_max, self._beliefs.transmissions, but)

    def send(self, node: NodeId, message: Message) -> Send:
        """Address a message to a member of the roster."""
        member = self._beliefs.members.get(node)
        assert member is not None, f"{node} is in the roster but not in the table"
        return Send(member.address, node, message)

    def ping(self, target: Member, number: int) -> Send:
        """Build a direct ping."""
        rumours = self._news_for(target)
        reply_to = self._beliefs.me.address
        ping = Ping(number=number, target=target.id, reply_to=reply_to, rumours=rumours)
        return Send(target.address, target.id, ping)

    def ping_request(self, relay: NodeId, target: Member, number: int) -> Send:
        """Ask a third peer to ping the target for us."""
        request = PingRequest(
            number=number,
            target=target.id,
            target_address=target.address,
            reply_to=self._beliefs.me.address,
            rumours=self.news(),
        )
        return self.send(relay, request)

    def ack(self, number: int, to: NodeId, address: str) -> Send:
        """Answer a ping, ours or a relayed one."""
        known = self._beliefs.known(to)
        rumours = self.news(but=to) if known is None else self._news_for(known)
        return Send(address, to, Ack(number=number, rumours=rumours))

    def gossip(self, now: float) -> Iterator[Send]:
        """Gossip to a few members, and notify one recently dead member of its status."""
        for node in self._beliefs.roster.sample(self._config.gossip_fanout, self._rng):
            rumours = self.news()
            if rumours:
                yield self.send(node, Gossip(rumours=rumours))
        dead = self._beliefs.recently_dead(now)
        if dead:
            # This is an extra message. After many deaths, rumours sent to dead members would use up the
            # transmissions meant for live ones.
            _, node = dead[int(self._rng.random() * len(dead))]
            member = self._beliefs.members.get(node)
            if member is not None and member.status is Status.DEAD:
                yield Send(member.address, node, Gossip(rumours=(self._beliefs.rumour_about(member),)))

    def sync_request(self) -> SyncRequest:
        """Build a request for a state exchange."""
        digests = self._beliefs.members.digests()
        return SyncRequest(number=self.next_number(), me=self._beliefs.me, digests=digests)

    def sync_answer(self, request: SyncRequest) -> Iterator[Send]:
        """Send the records in the buckets where the other side differs; an empty answer if none do."""
        members = self._beliefs.members
        buckets = differing(members.digests(), request.digests)
        parts = list(chunks(members.in_buckets(buckets), self._config.sync_members_max))
        for bits, some in parts or [(0, [])]:
            yield self._state(request.number, request.me, bits, some)

    def sync_reply(self, state: SyncState, better: list[Member]) -> Iterator[Send]:
        """Send back our newer records."""
        size = self._config.sync_members_max
        for first in range(0, len(better), size):
            yield self._state(state.number, state.me, 0, better[first : first + size])

    def _state(self, number: int, to: Member, buckets: int, members: list[Member]) -> Send:
        # The receiver's own record comes first: it confirms admission, or shows what to refute.
        theirs = self._beliefs.known(to.id)
        first = () if theirs is None else (theirs,)
        rest = (member for member in members if member.id != to.id)
        state = SyncState(
            number=number,
            me=self._beliefs.me,
            buckets=buckets,
            members=(*first, *rest),
            reply_wanted=buckets != 0,
        )
        return Send(to.address, to.id, state)

    def _news_for(self, listener: Member) -> tuple[Rumour, ...]:
        rumours = self.news(but=listener.id)
        if listener.status is Status.ALIVE:
            return rumours
        return (self._beliefs.rumour_about(listener), *rumours)
