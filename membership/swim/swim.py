"""SWIM with Lifeguard, as one pure machine: messages and time go in, effects come out.

Each peer runs one `Swim`, which tells it who is in the ring and who has failed.

Theory of operation
-------------------
Every period a peer probes one other member (`failure_detector`, `membership.probing.roster`). A member that
answers neither directly nor through relays is suspected, and is declared dead unless it refutes in time
(`beliefs`). It refutes by raising its incarnation, which no other peer may do (`view.supersedes`).
Updates are piggy-backed on messages and also sent between probes (`gossip`). Periodically two peers compare
their whole state (`sync`). A peer that detects its own slowness waits longer before accusing others
(`awareness`).

This module dispatches messages and owns all timing. `beliefs` holds the member table and applies updates,
`outgoing` builds outgoing messages, and `identity` maintains our own record.

    messages ─► receive ─┐                 ┌─► of others: beliefs ─► Announce, the view
                         ├─► _on_… ─► _hear┤
    time ─────► tick ────┘                 └─► of ourselves: identity ─► Persist, Announce
                  └─► detector, identity, gossip, sync, reconnecting ─► outgoing ─► Send
    connections ► hung_up, refused ─► detector ─► outgoing ─► Send, Knock

*Time.* The machine keeps one deadline for each of its concerns; `next_deadline` is their minimum, computed
once at the end of each call. Nothing is due while there is nothing to do: an idle peer wakes once a period to
probe.

*Pauses.* A call long after the deadline means that this process was stopped, starved or suspended, and
replies may still be unread in the inbox. All timeouts on other peers are then extended by the pause, and our
health score rises. So a peer that was stopped for ten seconds accuses no one when it resumes.

*Identity.* See `identity`. *Partitions.* Silent seeds and dead members are retried indefinitely, one of
each per `reconnect_period_s`. When one answers, a state exchange shows each side which members the other
considers dead, and those members refute.

Sources: A. Das, I. Gupta, A. Motivala, "SWIM" (DSN 2002); A. Dadgar, J. Phillips, J. Currey, "Lifeguard:
Local Health Awareness for More Accurate Failure Detection" (2017); behaviour of hashicorp/memberlist where
the papers are silent.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from math import inf
from typing import assert_never

from msgspec.structs import replace

from membership.bounds import NodeId
from membership.errors import InvalidMember, SwimStopped
from membership.swim.awareness import Awareness
from membership.swim.beliefs import Beliefs
from membership.swim.config import SwimConfig
from membership.swim.effects import Announce, Effect, Persist, SeedSilent, Send
from membership.swim.failure_detector import FailureDetector
from membership.swim.history import WhyEntry
from membership.swim.identity import Identity
from membership.swim.messages import (
    Ack,
    Conflict,
    Gossip,
    Message,
    Nack,
    Ping,
    PingRequest,
    Rumour,
    SyncRequest,
    SyncState,
)
from membership.swim.outgoing import MessageBuilder
from membership.swim.sync import better_than, sync_period_s
from membership.swim.table import MemberTable
from membership.view import Member, Status, View, supersedes


class Swim:
    """One peer's membership.

    Args:
        me: It is our own record, and must be ALIVE. The caller sets `incarnation` and `session` to the
            persisted values + 1. The session must also be at least the wall clock in ms, so that the younger
            of two processes has the greater one.
        config: All peers of a cluster should use the same.
        rng: It is the only source of randomness.
        seeds: The peer joins through these "host:port" addresses. They may be down, and may include its own.
        known: These members are known from the start. The peers of a simulation can share one `MemberTable`.

    Raises:
        InvalidMember: `me` has no id or no address, or is not alive.

    Attributes:
        closed: These members have hung up, and were silent since. True means that their host then refused a
            connection.
    """

    def __init__(
        self,
        *,
        me: Member,
        config: SwimConfig,
        rng: random.Random,
        seeds: Sequence[str] = (),
        known: Iterable[Member] = (),
    ) -> None:
        if not me.id or not me.address or me.status is not Status.ALIVE:
            raise InvalidMember(f"a peer starts with an id, an address and the status alive, not as {me}")
        base = known if isinstance(known, MemberTable) else MemberTable(known)
        mine = base.by_id.get(me.id)
        if mine is not None and supersedes(mine, me):
            me = replace(me, incarnation=mine.incarnation + 1)
        self._config = config
        self._rng = rng
        self._awareness = Awareness(config.awareness_max)  # It scores our own health.
        # It holds the member table.
        self._beliefs = Beliefs(me=me, config=config, awareness=self._awareness, base=base)
        # It adds updates to our messages.
        self._outgoing = MessageBuilder(beliefs=self._beliefs, config=config, rng=rng)
        parts = self._beliefs, self._outgoing, self._awareness, config
        is_admitted = mine is not None and mine.session == me.session
        self._identity = Identity(*parts, is_admitted)  # It maintains our own record.
        self._detector = FailureDetector(*parts, rng)  # It probes the members.
        self._seeds = Seeds([address for address in seeds if address != me.address])
        self._known_as_we_are = mine == me  # The others have our record already, so we need not announce it.
        self._started = False  # `start` has been called.
        self._gone = False  # Our leave has spread or timed out.
        self._now = 0.0  # It is the time of the latest call.
        self._gossiped_at = -inf  # We last gossiped then.
        self._gossip_at = inf  # The next gossip is due then.
        self._sync_at = inf  # The next exchange of the whole state is due then.
        self._reconnect_at = inf  # A silent seed and a dead member are next tried then.
        self._leave_at = inf  # Our leave times out then.
        self._deadline = inf  # `next_deadline` returns it.
        self._scheduled_version = -1  # The timers were set for this version of the member table.
        self.closed: dict[NodeId, bool] = {}

    # ------------------------------------------------------------------ what the shell calls

    def start(self, now: float) -> list[Effect]:
        """Announce our record, contact the seeds and schedule the first probe.

        Args:
            now: It is the caller's monotonic time in seconds, as in all other calls.
        """
        self._started = True
        self._now = now
        self._deadline = inf
        out: list[Effect] = [Persist(self.me.incarnation, self.me.session)]
        self._beliefs.start(now)
        if not self._known_as_we_are:
            self._beliefs.queue.put(Rumour(member=self.me))
        for seed in self._silent_seeds():
            self._ask(seed, out)
        self._schedule(now)
        return out

    def add_seed(self, address: str, now: float) -> None:
        """Take a further address to join through; it is tried like a seed that has been silent."""
        if address != self.me.address and not self.stopped:
            self._seeds.add(address)
            self._reconnect_at = min(self._reconnect_at, now)
            self._deadline = min(self._deadline, now)

    def receive(self, message: Message, sender: NodeId, now: float) -> list[Effect]:
        """Handle a message.

        Args:
            sender: The connection must have authenticated it.
        """
        if self.stopped:
            return []
        self._wake(now)
        out: list[Effect] = []
        self.closed.pop(sender, None)
        if sender == self._beliefs.me.id:
            self._on_double(message, out)
        else:
            match message:
                case Ping():
                    self._on_ping(message, sender, now, out)
                case Ack():
                    self._on_ack(message, sender, now, out)
                case Gossip():
                    self._on_gossip(message, sender, now, out)
                case PingRequest():
                    self._hear_all(message.rumours, sender, now, out)
                    if message.target != self.me.id:
                        self._detector.relay(message, sender, now, out)
                case Nack():
                    self._detector.hear_nack(message.number, sender, now, out)
                case SyncRequest():
                    self._on_sync_request(message, sender, now, out)
                case SyncState():
                    self._on_sync_state(message, sender, now, out)
                case Conflict():
                    self._identity.hear_conflict(message, out)
                case _:
                    assert_never(message)
            if sender in self._beliefs.roster:
                self._beliefs.history.heard_at[sender] = now
        self._schedule(now)
        return out

    def hung_up(self, node: NodeId, now: float) -> list[Effect]:
        """Handle a closed connection to a node; see `membership.probing.hints`."""
        if not (self.stopped or self._identity.leaving):
            self.closed = {one: gone for one, gone in {node: False, **self.closed}.items() if self.get(one)}
        return self.doubt(node, now)

    def doubt(self, node: NodeId, now: float) -> list[Effect]:
        """Probe a member at once, since a message that it owes is overdue."""
        if self.stopped or self._identity.leaving:
            return []
        self._wake(now)
        out: list[Effect] = []
        self._detector.hung_up(node, now, out)
        self._schedule(now)
        return out

    def exchanged_data(self, node: NodeId, now: float) -> list[Effect]:
        """Take a sign of life: a member has sent or acknowledged data; see `membership.probing.probe`."""
        if self.stopped or node in self.closed:  # the data of a killed process may still be arriving
            return []
        self._wake(now)
        out: list[Effect] = []
        self._detector.exchanged_data(node, out)
        self._schedule(now)
        return out

    def refused(self, address: str, now: float) -> list[Effect]:
        """Handle the result of a `Knock`: the host refused a connection to this address."""
        if self.stopped:
            return []
        self._wake(now)
        out: list[Effect] = []
        self.closed.update(
            {one.id: True for one in self.view if one.address == address and one.id in self.closed}
        )
        self._detector.refused(address, now, out)
        self._schedule(now)
        return out

    def tick(self, now: float) -> list[Effect]:
        """Do what is due at `now` (seconds); does nothing if nothing is."""
        if self.stopped:
            return []
        self._wake(now)
        out: list[Effect] = []
        if self._detector.deadline_s <= now:
            self._detector.tick(now, out)
        if self._beliefs.suspicions.deadline_s <= now:
            self._beliefs.bury_due(now, out)
        if self._detector.relays.deadline_s <= now:
            self._detector.tell_silence(now, out)
        if self._identity.challenges.deadline_s <= now:
            self._identity.examine_due(now, out)
        if self._sync_at <= now:
            self._sync_with_one(now, out)
        if self._reconnect_at <= now:
            self._reconnect(now, out)
        if self._beliefs.reap_at <= now:
            self._beliefs.reap_due(now)
        if self._gossip_at <= now:
            self._gossip_at = inf
            self._gossiped_at = now
            out.extend(self._outgoing.gossip(now))
        self._schedule(now)
        return out

    def next_deadline(self) -> float:
        """Return when `tick` has something to do, in seconds; infinity when never."""
        return self._deadline

    def leave(self, now: float) -> list[Effect]:
        """Leave the cluster gracefully.

        We keep answering until the leave has been gossiped often enough to reach all members, or until
        `leave_timeout_s` has passed; then `has_left` is true. No member will suspect us. A second call has no
        effect.
        """
        self._refuse_if_stopped()
        if self._identity.leaving:
            return []
        self._wake(now)
        self._identity.leaving = True
        self._beliefs.become(replace(self.me, status=Status.LEFT))
        self._detector.stop()
        self._sync_at = self._reconnect_at = inf
        self._leave_at = now + self._config.leave_timeout_s
        self._schedule(now)
        return []

    def observe_lag(self, lag_s: float, now: float) -> None:
        """Take note that the shell's loop was late by `lag_s` seconds.

        Lag beyond `lag_tolerance_s` raises our health score and extends our timeouts by the same time. Late
        calls are detected automatically; this is for lag that the shell measures in another way.
        """
        if not self.stopped and lag_s > self._config.lag_tolerance_s:
            self._oversleep(lag_s, now)
            self._schedule(now)

    def update_self(
        self,
        now: float,
        *,
        address: str | None = None,
        zone: str | None = None,
        weight: int | None = None,
        slots: int | None = None,
        meta: tuple[tuple[str, str], ...] | None = None,
    ) -> list[Effect]:
        """Update our own record and gossip it. None leaves a field unchanged.

        Increments our incarnation, so that the new record overrides the old one.
        """
        self._refuse_if_stopped()
        self._wake(now)
        given = {"address": address, "zone": zone, "weight": weight, "slots": slots, "meta": meta}
        me = replace(self.me, **{name: value for name, value in given.items() if value is not None})
        if me == self.me or self._identity.leaving:
            return []
        me = replace(me, incarnation=me.incarnation + 1)
        self._beliefs.become(me)
        self._schedule(now)
        return [Persist(me.incarnation, me.session)]

    @property
    def me(self) -> Member:
        """Our own record."""
        return self._beliefs.me

    @property
    def view(self) -> View:
        """All members, including this one. Built lazily and cached until the next change."""
        return self._beliefs.members.view()

    @property
    def version(self) -> int:
        """The version of `view`, without building it."""
        return self._beliefs.members.version

    @property
    def health(self) -> int:
        """Our health score: 0 is healthy, `config.awareness_max` is worst."""
        return self._awareness.score

    @property
    def has_left(self) -> bool:
        """Whether our leave has spread or timed out."""
        return self._gone

    @property
    def stopped(self) -> bool:
        """Whether we have left, were refused, or never started: this machine does nothing."""
        return not self._started or self._gone or self._identity.refused

    def get(self, node: NodeId) -> Member | None:
        """Return a node's record without building the view."""
        return self._beliefs.members.get(node)

    @property
    def refusing(self) -> frozenset[NodeId]:
        """The suspects whose hosts refuse connections; see `membership.probing.hints`."""
        return self._beliefs.suspicions.refusing()

    def detour(self, node: NodeId) -> Member | None:
        """Return the member that passes messages on to a node which we do not reach ourselves.

        None where no detour is needed or known; see `membership.probing.detours`.
        """
        relay = self._detector.detours.to(node)
        if relay is None or node not in self._beliefs.roster or not self._beliefs.is_alive(relay):
            return None
        return self._beliefs.members.get(relay)

    def why(self, node: NodeId) -> tuple[WhyEntry, ...]:
        """Return a node's last `history_max` suspicions, confirmations and refutations, oldest first."""
        return self._beliefs.history.of(node)

    def joined_after(self, node: NodeId) -> set[NodeId]:
        """See `History.joined_after`."""
        return self._beliefs.history.joined_after(node)

    # ------------------------------------------------------------------ time

    def _wake(self, now: float) -> None:
        late_s = now - self._deadline
        if late_s > self._config.lag_tolerance_s:
            self._oversleep(late_s, now)
        elif now < self._now:
            self._postpone(now - self._now, now)  # the clock was set back
        self._now = now

    def _oversleep(self, late_s: float, now: float) -> None:
        self._awareness.worsen(1)
        # Add one timeout to the pause, so that queued messages are read first.
        self._postpone(late_s + self._config.probe_timeout_s, now)

    def _postpone(self, by_s: float, now: float) -> None:
        """Shift the timeouts on other peers, and move our own overdue timers to `now`."""
        self._detector.postpone(by_s, now)
        self._beliefs.suspicions.postpone(by_s)
        self._identity.challenges.postpone(by_s)
        set_back_s = min(0.0, by_s)
        self._gossiped_at += set_back_s
        self._gossip_at = max(now, self._gossip_at + set_back_s)
        self._sync_at = max(now, self._sync_at + set_back_s)
        self._reconnect_at = max(now, self._reconnect_at + set_back_s)
        self._leave_at = max(now, self._leave_at + set_back_s)
        # A deadline left in the past would make the next call count the same pause again.
        self._beliefs.reap_at = max(now, self._beliefs.reap_at)

    def _schedule(self, now: float) -> None:
        """Start any timers that are now needed, and compute the next deadline."""
        beliefs = self._beliefs
        if self._identity.leaving:
            self._gone |= now >= self._leave_at or self.me.id not in beliefs.queue or not beliefs.roster
        if self.stopped:
            self._deadline = inf
            return
        if self._scheduled_version != beliefs.members.version:
            self._scheduled_version = beliefs.members.version
            self._begin_worthwhile(now)
        if self._gossip_at == inf and beliefs.queue and beliefs.roster:
            self._gossip_at = max(now, self._gossiped_at + self._config.gossip_period_s)
        self._deadline = min(
            self._detector.deadline_s,
            self._detector.relays.deadline_s,
            self._gossip_at,
            self._sync_at,
            self._reconnect_at,
            self._leave_at,
            self._identity.challenges.deadline_s,
            beliefs.suspicions.deadline_s,
            beliefs.reap_at,
            beliefs.note_silent(now),
        )

    def _begin_worthwhile(self, now: float) -> None:
        """Start probing or reconnecting if a change in the table has added a target."""
        if self._identity.leaving:
            return
        if self._beliefs.roster:
            self._detector.begin(now)
            if self._sync_at == inf:
                self._sync_at = now + self._rng.random() * self._sync_period_s()
        if self._reconnect_at == inf and (self._beliefs.lost() or self._silent_seeds()):
            self._reconnect_at = now + self._reconnect_period_s()

    # ------------------------------------------------------------------ being probed, and asked to probe

    def _on_ping(self, ping: Ping, sender: NodeId, now: float, out: list[Effect]) -> None:
        if ping.target != self.me.id:
            return
        self._hear_all(ping.rumours, sender, now, out)
        out.append(self._outgoing.ack(ping.number, sender, ping.reply_to))
        if self._beliefs.known(sender) is None:
            # It knows us, we don't know it: we have restarted, or its introduction was lost.
            out.append(Send(ping.reply_to, sender, self._outgoing.sync_request()))

    def _on_ack(self, ack: Ack, sender: NodeId, now: float, out: list[Effect]) -> None:
        if not self._detector.hear_ack(ack.number, sender, out):
            self._identity.hear_holder(ack.number, out)
        self._hear_all(ack.rumours, sender, now, out)
        self._detector.follow_hint(now, out)

    # ------------------------------------------------------------------ hearing

    def _on_gossip(self, gossip: Gossip, sender: NodeId, now: float, out: list[Effect]) -> None:
        self._hear_all(gossip.rumours, sender, now, out)
        known = self._beliefs.known(sender)
        if known is not None and known.status is Status.DEAD:
            # Only the sender can refute this. If each peer considers the other dead, Gossip replies would
            # bounce for ever. A state exchange informs both and terminates.
            out.append(Send(known.address, sender, self._outgoing.sync_request()))

    def _on_double(self, message: Message, out: list[Effect]) -> None:
        """A message under our own id: we talk to ourselves, or to a second process (see `identity`)."""
        if isinstance(message, Conflict):
            self._identity.hear_conflict(message, out)
        elif isinstance(message, SyncRequest | SyncState) and message.me.id == self.me.id:
            if message.me.session == self.me.session:
                self._seeds.answered(message.number, self.me.id)  # a seed turned out to be our own address
            else:
                self._identity.meet_double(message.me, out)

    def _hear_all(self, rumours: tuple[Rumour, ...], sender: NodeId, now: float, out: list[Effect]) -> None:
        for rumour in rumours:
            self._hear(rumour.member, rumour.accusers, sender, now, out)

    def _hear(
        self, record: Member, accusers: tuple[NodeId, ...], sender: NodeId, now: float, out: list[Effect]
    ) -> None:
        if record.id == self._beliefs.me.id:
            self._hear_of_me(record, accusers, now, out)
        elif record.id == sender and self._identity.is_doubtful(record):
            self._identity.challenge(record, now, out)
        else:
            self._beliefs.hear(record, accusers, now, out)

    def _hear_of_me(self, record: Member, by: tuple[NodeId, ...], now: float, out: list[Effect]) -> None:
        self._identity.hear(record, by, now, out)

    # ------------------------------------------------------------------ comparing notes (see `sync`)

    def _sync_with_one(self, now: float, out: list[Effect]) -> None:
        self._sync_at = now + self._sync_period_s() if self._beliefs.roster else inf
        for node in self._beliefs.roster.sample(1, self._rng):
            out.append(self._outgoing.send(node, self._outgoing.sync_request()))

    def _on_sync_request(self, request: SyncRequest, sender: NodeId, now: float, out: list[Effect]) -> None:
        if request.me.id != sender:
            return  # a peer may introduce only itself
        self._seeds.heard_from(request.me.address, sender)
        doubtful = self._identity.is_doubtful(request.me)
        self._hear(request.me, (), sender, now, out)
        # A challenged claimant gets no reply and will retry.
        if not doubtful:
            out.extend(self._outgoing.sync_answer(request))

    def _on_sync_state(self, state: SyncState, sender: NodeId, now: float, out: list[Effect]) -> None:
        if state.me.id != sender:
            return
        self._seeds.answered(state.number, sender)
        self._hear(state.me, (), sender, now, out)
        for member in state.members:
            if member.id == self.me.id:
                self._hear_of_me(member, (sender,), now, out)
            elif member.id != sender:
                self._beliefs.hear_in_state(member, sender, now, out)
        if state.reply_wanted:
            mine = [member for _, some in self._beliefs.members.in_buckets(state.buckets) for member in some]
            out.extend(self._outgoing.sync_reply(state, better_than(mine, (state.me, *state.members))))

    def _sync_period_s(self) -> float:
        return sync_period_s(self._config.sync_period_s, len(self._beliefs.roster) + 1)

    # ------------------------------------------------------------------ reconnecting, so that islands heal

    def _reconnect(self, now: float, out: list[Effect]) -> None:
        silent = self._silent_seeds()
        lost = self._beliefs.lost()
        if silent and self._beliefs.roster:
            silent = [silent[int(self._rng.random() * len(silent))]]
        for seed in silent:
            if seed.number >= 0 and seed.node is None and not seed.announced:
                seed.announced = True
                out.append(Announce(SeedSilent(seed.address)))
            self._ask(seed, out)
        if lost:
            member = self._beliefs.lost_one(int(self._rng.random() * lost))
            if member is not None:
                out.append(Send(member.address, member.id, self._outgoing.sync_request()))
        self._reconnect_at = now + self._reconnect_period_s() if silent or lost else inf

    def _reconnect_period_s(self) -> float:
        alone = not self._beliefs.roster
        return self._config.join_retry_s if alone else self._config.reconnect_period_s

    def _ask(self, seed: Seed, out: list[Effect]) -> None:
        request = self._outgoing.sync_request()
        seed.number = request.number
        out.append(Send(seed.address, None, request))

    @property
    def is_joining(self) -> bool:
        """Whether this peer is alone and waits for a seed's first answer."""
        return not self._beliefs.roster and bool(self._silent_seeds())

    def _silent_seeds(self) -> list[Seed]:
        return self._seeds.silent(lambda node: node == self.me.id or node in self._beliefs.roster)

    # ------------------------------------------------------------------ odds and ends

    def _refuse_if_stopped(self) -> None:
        if self.stopped:
            raise SwimStopped(f"{self.me.id} has not started, has left, or was refused its identity")


# -- seeds ----------------------------------------------------------------------------------------------
#
# Seed addresses, which are used to join and are retried indefinitely.
#
# Once a node answers at a seed's address, the seed counts as answered while that node is in the ring. If the
# node dies, the address is retried, because it may be the only link to another partition. A seed that has
# never answered is reported once and retried.


@dataclass(slots=True)
class Seed:
    """One address.

    Attributes:
        address: It has the form "host:port".
        number: It identifies the last `SyncRequest` sent there, and is -1 before the first.
        node: This node answered there last.
        announced: The seed's silence has been reported.
    """

    address: str
    number: int = -1
    node: NodeId | None = None
    announced: bool = False


class Seeds:
    """All seeds of a peer, in the order given, each once."""

    __slots__ = ("_seeds",)

    def __init__(self, addresses: Sequence[str]) -> None:
        self._seeds = [Seed(address) for address in dict.fromkeys(addresses)]

    def add(self, address: str) -> None:
        """Take a further seed."""
        if all(seed.address != address for seed in self._seeds):
            self._seeds.append(Seed(address))

    def answered(self, number: int, node: NodeId) -> None:
        """Note that `node` answered the request with this number, if it went to a seed."""
        for seed in self._seeds:
            if seed.number == number:
                seed.node = node

    def heard_from(self, address: str, node: NodeId) -> None:
        """Note that `node` uses this address, if it is a seed's."""
        for seed in self._seeds:
            if seed.address == address:
                seed.node = node

    def silent(self, is_here: Callable[[NodeId], bool]) -> list[Seed]:
        """Return the seeds at which no current member is known."""
        return [seed for seed in self._seeds if seed.node is None or not is_here(seed.node)]
