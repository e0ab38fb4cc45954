"""The state of one probe, and of the pings relayed for other peers.

A *probe* checks whether one member is alive. `membership.swim.failure_detector` runs one at a time. A *relay*
is a third peer that pings the member for us.

SWIM, section 3.1, with Lifeguard's nacks:

    0               probe_timeout_s                          probe_period_s
    ping target ─────► no ack: ask k others to ping it ─────► still no ack: suspect it
                            │        nack_fraction · probe_timeout_s
                            └─────► relay: ping target ─────► no ack: tell the requester "nack"

If the target's host refuses connections and no relay reaches the target, it is suspected before the period
ends; see `membership.probing.hints`.

Our health score stretches all three times. If fewer than k relays are available, we also ping again directly.
This costs one message and keeps a single lost packet from causing an accusation in a cluster of two.

A full link delays and drops pings, but the data that fills it is a sign of life. Data flows only while it is
acknowledged, so it shows that both directions work. It counts once the ack is overdue, since earlier data
may be the last of a peer that has crashed:

data moves between                       effect
---------------------------------------  ----------------------------------------------------------------
us and the target                        no accusation and no new detour, unless its host has refused us
a relay and the target                   the relay acks for it
us and others, and no relay has replied  our own link may be full: wait one more timeout
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from math import inf

from membership.bounds import NodeId


@dataclass(slots=True)
class Probe:
    """The probe under way.

    Attributes:
        number: Acks and nacks repeat it.
        incarnation: The target had it when the probe began. If it has raised it since, it is not accused.
        accused: The target was already a suspect when the probe began.
        direct_until_s: Relays are asked at this time. It is infinity once they are, or an ack has come.
        silent_relays: These relays have sent neither ack nor nack.
        relays: This many relays were asked.
        answered_by: It names the target, or else the first relay that forwarded an ack. It is None until
            then.
        alone: The ring has no other member to use as a relay.
        refused: The target's host has refused a connection.
        witnesses_until_s: After a refusal, the relays have until this time to reply. Otherwise it is
            infinity.
        partners: Data has moved between us and these members since the ack was due.
        is_extended: The probe has been given one more timeout, because our own link may be full.
    """

    number: int
    target: NodeId
    incarnation: int
    accused: bool
    direct_until_s: float
    relays: int = 0
    silent_relays: list[NodeId] = field(default_factory=list)
    answered_by: NodeId | None = None
    alone: bool = False
    refused: bool = False
    witnesses_until_s: float = inf
    partners: set[NodeId] = field(default_factory=set)
    is_extended: bool = False

    @property
    def answered(self) -> bool:
        """Whether the target answered, directly or through a relay."""
        return self.answered_by is not None

    def answer(self, by: NodeId) -> None:
        """Record an ack. A direct one takes precedence over a relayed one."""
        if self.answered_by is None or by == self.target:
            self.answered_by = by
        self.direct_until_s = self.witnesses_until_s = inf

    @property
    def witnessed(self) -> bool:
        """Whether we were refused, and have heard from others that it is not our own fault."""
        confirmed = self.alone or len(self.silent_relays) < self.relays
        return self.refused and confirmed and not self.answered

    @property
    def is_excused(self) -> bool:
        """Whether the target's data stands in for its own ack."""
        return self.target in self.partners and not self.refused and self.answered_by != self.target

    @property
    def deserves_more_time(self) -> bool:
        """Whether all replies may still wait behind the data on our own link."""
        is_settled = self.answered or self.refused or self.accused or self.is_excused or self.is_extended
        return not is_settled and bool(self.partners) and len(self.silent_relays) == self.relays

    def is_lost(self, now: float) -> bool:
        """Return whether the target can be accused before the period ends."""
        return self.witnessed and (not self.silent_relays or self.witnesses_until_s <= now)

    @property
    def next_s(self) -> float:
        """When something is due before the period's end."""
        return min(self.direct_until_s, self.witnesses_until_s)

    def postpone(self, by_s: float) -> None:
        """Shift all deadlines after a process pause or a clock change."""
        self.direct_until_s += by_s
        self.witnesses_until_s += by_s

    def ill_health(self, is_alive: Callable[[NodeId], bool]) -> int:
        """Return how much the failed probe raises our health score; see `membership.swim.awareness`.

        A silent suspect does not count, nor does a relay that is now accused itself: when many peers die at
        once, the survivors are healthy. A refusal also shows that we can receive.
        """
        deaf = not self.relays and not self.witnessed
        return int(not self.accused and (deaf or any(map(is_alive, self.silent_relays))))


@dataclass(frozen=True, slots=True)
class Relay:
    """A ping relayed for another peer.

    Attributes:
        number: It identifies the requester's probe.
        requester, reply_to: The ack or nack goes to this node at this address.
        nack_at_s: At this time we report that the target is silent. It is infinity once we have. A later ack
            is still passed on.
        drop_at_s: At this time we forget the ping.
    """

    number: int
    requester: NodeId
    reply_to: str
    target_address: str
    nack_at_s: float
    drop_at_s: float

    @property
    def next_s(self) -> float:
        """When something is due."""
        return min(self.nack_at_s, self.drop_at_s)


class Relays:
    """The pings on others' behalf under way, by the number of our own ping; oldest first.

    Args:
        relays_max: While this many pings are in progress, further ones are refused.

    Attributes:
        deadline_s: At this time the next nack is sent or ping is dropped. It is infinity without pings.
    """

    __slots__ = ("_by_number", "_relays_max", "deadline_s")

    def __init__(self, relays_max: int) -> None:
        self._relays_max = relays_max
        self._by_number: dict[int, Relay] = {}
        self.deadline_s = inf

    def __len__(self) -> int:
        return len(self._by_number)

    def add(self, number: int, relay: Relay) -> bool:
        """Begin a relayed ping; return False if there are too many."""
        if len(self._by_number) >= self._relays_max:
            return False
        self._by_number[number] = relay
        self.deadline_s = min(self.deadline_s, relay.next_s)
        return True

    def pop(self, number: int) -> Relay | None:
        """End the relayed ping with this number, if there is one, and return it."""
        relay = self._by_number.pop(number, None)
        if relay is not None:
            self._note_deadline()
        return relay

    def numbers_for(self, address: str) -> list[int]:
        """Return the numbers of the pings to a target."""
        return [number for number, relay in self._by_number.items() if relay.target_address == address]

    def pop_silent(self, now: float) -> list[Relay]:
        """Return the relays whose nack is due now, and drop those whose time is over."""
        silent = []
        for number, relay in list(self._by_number.items()):
            if relay.nack_at_s <= now:
                silent.append(relay)
                self._by_number[number] = replace(relay, nack_at_s=inf)
            if relay.drop_at_s <= now:
                del self._by_number[number]
        self._note_deadline()
        return silent

    def refused(self, address: str, now: float) -> None:
        """Make the nacks for a target due now, because its host refused a connection."""
        for number, relay in self._by_number.items():
            if relay.target_address == address and now < relay.nack_at_s < inf:
                self._by_number[number] = replace(relay, nack_at_s=now)
        self._note_deadline()

    def postpone(self, by_s: float) -> None:
        """Shift all deadlines after a process pause or a clock change."""
        for number, relay in self._by_number.items():
            self._by_number[number] = replace(
                relay, nack_at_s=relay.nack_at_s + by_s, drop_at_s=relay.drop_at_s + by_s
            )
        self._note_deadline()

    def _note_deadline(self) -> None:
        self.deadline_s = min((relay.next_s for relay in self._by_number.values()), default=inf)
