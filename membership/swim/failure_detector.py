"""Decides when a silent peer is suspected: schedules probes and acts on their results.

It combines four modules of `membership.probing`: `probe` (the steps of one probe), `roster` (the order of
targets), `hints` (probes out of turn) and `detours` (broken links). One probe runs at a time, and each period
starts the next. Pings relayed for other peers run independently.

Source: SWIM, sections 3.1 and 4.3; Lifeguard, section IV-A.
"""

from __future__ import annotations

import random
from dataclasses import dataclass
from math import inf

from membership.bounds import NodeId
from membership.probing.detours import Detours
from membership.probing.hints import Hints
from membership.probing.probe import Probe, Relay, Relays
from membership.swim.awareness import Awareness
from membership.swim.beliefs import Beliefs
from membership.swim.config import SwimConfig
from membership.swim.effects import Effect, Knock, Send
from membership.swim.messages import Nack, PingRequest
from membership.swim.outgoing import MessageBuilder
from membership.view import Member, Status


@dataclass(eq=False, repr=False)
class FailureDetector:
    """Probes others, for ourselves and on request.

    Args:
        beliefs: Our accusations go into this member table.
        awareness: Failed probes raise this health score, and it stretches our timeouts.
        rng: It chooses targets and relays.

    Attributes:
        relays: We have sent these pings for other peers.
        detours: They lead to the members that are reachable only through another.
    """

    _beliefs: Beliefs
    _outgoing: MessageBuilder
    _awareness: Awareness
    _config: SwimConfig
    _rng: random.Random

    def __post_init__(self) -> None:
        self._probe: Probe | None = None
        self._next_at = inf  # when its period ends
        self._hints = Hints(self._config.hints_max)
        self._followed_hint = False  # by the last probe
        self.relays = Relays(self._config.relays_max)
        self.detours = Detours()

    # ------------------------------------------------------------------ time

    @property
    def deadline_s(self) -> float:
        """When `tick` has something to do, in seconds; infinity when never."""
        return self._next_at if self._probe is None else min(self._next_at, self._probe.next_s)

    def begin(self, now: float) -> None:
        """Begin to probe at a random time of the coming period, unless we do already."""
        if self._next_at == inf:
            self._next_at = now + self._rng.random() * self._config.probe_period_s

    def stop(self) -> None:
        """Stop probing. Pings relayed for other peers continue."""
        self._probe = None
        self._next_at = inf

    def tick(self, now: float, out: list[Effect]) -> None:
        """Do what is due at `now` (seconds)."""
        if self._probe is not None and self._probe.direct_until_s <= now:
            self._ask_relays(self._probe, out)
        if self._probe is not None and self._probe.witnesses_until_s <= now:
            self._judge_early(now, out)
        if self._next_at <= now and self._probe is not None and self._probe.deserves_more_time:
            self._probe.is_extended = True
            self._next_at = now + self._config.probe_timeout_s
        if self._next_at <= now:
            self._probe_next(now, out)

    def postpone(self, by_s: float, now: float) -> None:
        """Shift all deadlines after a process pause or a clock change."""
        if self._probe is not None:
            self._probe.postpone(by_s)
            self._next_at += by_s
        else:
            self._next_at += min(0.0, by_s)
        self._next_at = max(now, self._next_at)
        self.relays.postpone(by_s)

    # ------------------------------------------------------------------ what we hear

    def hear_ack(self, number: int, sender: NodeId, out: list[Effect]) -> bool:
        """Handle an ack; return False if it matches none of our pings."""
        probe = self._probe
        if probe is not None and number == probe.number:
            if not probe.answered:
                self._awareness.improve()
            probe.answer(sender)
        elif (relay := self.relays.pop(number)) is not None:
            out.append(self._outgoing.ack(relay.number, relay.requester, relay.reply_to))
        else:
            return False
        return True

    def hear_nack(self, number: int, sender: NodeId, now: float, out: list[Effect]) -> None:
        """A relay does not reach the target either."""
        probe = self._probe
        if probe is not None and number == probe.number and sender in probe.silent_relays:
            probe.silent_relays.remove(sender)
            self._judge_early(now, out)

    def exchanged_data(self, node: NodeId, out: list[Effect]) -> None:
        """A member has sent or acknowledged data."""
        member = self._beliefs.members.get(node)
        if member is None:
            return
        if self._probe is not None and self._probe.direct_until_s == inf:
            self._probe.partners.add(node)
        for number in self.relays.numbers_for(member.address):
            self.hear_ack(number, node, out)

    def hung_up(self, node: NodeId, now: float, out: list[Effect]) -> None:
        """A connection with a node has ended."""
        if node in self._beliefs.roster:
            self._hints.add(node)
            self.follow_hint(now, out)

    def refused(self, address: str, now: float, out: list[Effect]) -> None:
        """Handle a refused connection to an address."""
        self.relays.refused(address, now)
        probe = self._probe
        target = None if probe is None else self._beliefs.members.get(probe.target)
        if probe is not None and target is not None and target.address == address and not probe.answered:
            probe.refused = True
            probe.witnesses_until_s = now + self._awareness.scale(self._config.probe_timeout_s)
            if probe.direct_until_s < inf:
                self._ask_relays(probe, out)
            self._judge_early(now, out)

    # ------------------------------------------------------------------ on others' behalf

    def relay(self, request: PingRequest, sender: NodeId, now: float, out: list[Effect]) -> None:
        """Ping a target for another peer."""
        number = self._outgoing.next_number()
        relay = Relay(
            number=request.number,
            requester=sender,
            reply_to=request.reply_to,
            target_address=request.target_address,
            nack_at_s=now + self._config.probe_timeout_s * self._config.nack_fraction,
            drop_at_s=now + self._config.probe_period_s,
        )
        if self.relays.add(number, relay):
            target = self._beliefs.members.get(request.target)
            if target is None or target.address != request.target_address:
                target = Member(id=request.target, address=request.target_address)
            out.append(self._outgoing.ping(target, number))
            out.append(Knock(request.target_address))

    def tell_silence(self, now: float, out: list[Effect]) -> None:
        """Send the nacks that are due for relayed pings."""
        for relay in self.relays.pop_silent(now):
            out.append(Send(relay.reply_to, relay.requester, Nack(number=relay.number)))

    # ------------------------------------------------------------------ on our own

    def follow_hint(self, now: float, out: list[Effect]) -> None:
        """Probe a member whose connection closed, unless the current probe still awaits a reply."""
        probe = self._probe
        if probe is not None and not probe.answered:
            target = self._beliefs.members.get(probe.target)
            if target is not None and self._hints.drop(probe.target):
                out.append(Knock(target.address))
        elif self._hints and not self._followed_hint and (probe is None or probe.answered_by == probe.target):
            self._probe_next(now, out)

    def _probe_next(self, now: float, out: list[Effect]) -> None:
        if self._probe is not None:
            self._end_probe(self._probe, now, out)
        hinted = None if self._followed_hint else self._hints.take(self._beliefs.roster)
        self._followed_hint = hinted is not None
        target = hinted or self._beliefs.roster.next(self._rng)
        member = None if target is None else self._beliefs.members.get(target)
        if member is None:
            self._next_at = inf
            return
        self._next_at = now + self._awareness.scale(self._config.probe_period_s)
        self._probe = Probe(
            number=self._outgoing.next_number(),
            target=member.id,
            incarnation=member.incarnation,
            accused=member.status is Status.SUSPECT,
            direct_until_s=now + self._awareness.scale(self._config.probe_timeout_s),
        )
        out.append(self._outgoing.ping(member, self._probe.number))
        if hinted is not None:
            out.append(Knock(member.address))

    def _end_probe(self, probe: Probe, now: float, out: list[Effect]) -> None:
        self._probe = None
        if probe.is_excused:
            return
        self.detours.probed(probe, self._beliefs.roster)
        if probe.answered:
            return
        member = self._beliefs.members.get(probe.target)
        # A new incarnation shows that the target was alive during the probe.
        if member is not None and member.incarnation == probe.incarnation:
            self._beliefs.accuse(probe.target, now, out, refused=probe.witnessed)
        self._awareness.worsen(probe.ill_health(self._beliefs.is_alive))

    def _judge_early(self, now: float, out: list[Effect]) -> None:
        """Accuse a lost target early and follow the next hint, since other peers may have died too."""
        probe = self._probe
        if probe is not None and probe.is_lost(now):
            self._end_probe(probe, now, out)
            self._followed_hint = False
            self.follow_hint(now, out)
        elif probe is not None and probe.witnesses_until_s <= now:
            probe.witnesses_until_s = inf  # no relay replied, so we may be the one cut off

    def _ask_relays(self, probe: Probe, out: list[Effect]) -> None:
        probe.direct_until_s = inf
        target = self._beliefs.members.get(probe.target)
        if target is None:
            return
        k = self._config.indirect_probes
        # Twice as many are drawn as needed, as a suspect makes a poor relay.
        drawn = self._beliefs.roster.sample(2 * k, self._rng, without=target.id)
        if (detour := self.detours.to(target.id)) is not None:
            drawn = list(dict.fromkeys((detour, *drawn)))
        relays = [node for node in drawn if self._beliefs.is_alive(node)][:k]
        probe.alone = len(self._beliefs.roster) == 1
        probe.relays = len(relays)
        probe.silent_relays = relays.copy()
        if not probe.refused:
            out.append(Knock(target.address))
        out.extend(self._outgoing.ping_request(relay, target, probe.number) for relay in relays)
        if len(relays) < k:
            out.append(self._outgoing.ping(target, probe.number))
