"""The peer: one loop that lets pure machines talk over a transport.

Theory
------
A turn of the loop is: wait until something arrives or a deadline comes; read what has arrived, a bounded
number of frames; pass each through the gate to the service that speaks its type; tick the services whose
deadline has come; perform, in order, what they want done.  `Peer.turn` is everything but the waiting, so
tests drive peers over the in-memory transport on a clock of their own.

No user code runs here, only the wait blocks, and log lines are dropped if their reader is slow. If the loop
is late anyway (CPU starvation, SIGSTOP), it first reports the lag to membership, because replies that seem
overdue may be unread in the inbox.

Shutdown is graceful. `leave` lets the engine hand over its data for at most `DRAIN_LIMIT_S` (longer if the
leave was requested through `p2p.peer.draining`) and then announces the leave. The loop runs until the
announcement has spread or membership's timeout passes. A process whose id was refused stops with
`IdentityTaken`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import InitVar, dataclass
from math import inf
from typing import Any, Final, assert_never, get_args

import xxhash

from mapreduce.engines.protocol.messages import Offer
from mapreduce.engines.ring.replicas.closed_ports import is_left_out, is_slow
from membership.bounds import NodeId
from membership.consensus.messages import Accept, Birth, Promise
from membership.swim.effects import (
    Announce,
    ConflictingIdentity,
    Event,
    Knock,
    MemberDied,
    MemberLeft,
    MemberReturned,
    Persist,
    SeedSilent,
    Send,
)
from membership.swim.messages import Message
from membership.swim.swim import Swim
from membership.view import Member
from p2p.bounds import Recent
from p2p.core.service import Effect, EngineService, Origin, Reply, Say, Service
from p2p.errors import (
    IdentityTaken,
    MalformedFrame,
    NotAllowed,
    OversizedFrame,
    UnknownMessage,
    WireError,
    WrongVersion,
)
from p2p.messages.pages import MAX_MESSAGE_BYTES, PageMessage
from p2p.messages.questions import Refused
from p2p.messages.refusals import Refusals
from p2p.messages.releases import COMMON_VERSION, in_version, is_work, refusal_of_client
from p2p.messages.roles import Role
from p2p.messages.wire import MAX_CONTROL_BYTES, Envelope, WireFormat, speaking_peer
from p2p.peer.cut_off import CUT_OFF, REFUSED_MEANWHILE, OtherReleases
from p2p.peer.draining import Draining
from p2p.peer.forwarding import FORWARD_ROOM, Forward, Forwarding
from p2p.peer.ring_queries import RingQueries, describe
from p2p.transfers.chunk_codec import compress, decompress
from p2p.transfers.pace import SLOWEST_BYTES_PER_S
from p2p.transport.addresses import bulk_address, host_of
from p2p.transport.gate import FrameGate, worth_telling
from p2p.transport.interface import (
    NOBODY_THERE,
    Arrival,
    BulkArrival,
    HungUp,
    LinkEnded,
    LinkFailed,
    PortClosed,
    StrangerRefused,
    Transport,
)
from p2p.transport.paged_frames import PagedFrames

FRAMES_PER_TURN = 256
BULK_PER_TURN = 8  # of up to a megabyte each: about as long as a turn should take
MAINTENANCE_PERIOD_S = 0.5
LONGEST_WAIT_S = 0.5
DRAIN_LIMIT_S = 20.0
JOIN_PATIENCE_S = 1.0  # for the first answer of a seed, while submissions wait
MAX_REMEMBERED_FAILURES = 256
# Each of these repeats most of the one before, so pages pay long before a frame is full.
REPETITIVE = (Accept, Birth, Promise, Offer)
REPETITIVE_BYTES = 64 << 10


@dataclass(eq=False, repr=False, kw_only=True)
class Peer:
    """Composes membership and other services over a transport.

    Args:
        swim: It must not have been started.
        transport: It must be open and have an inbox. The caller closes it.
        persist: It stores (incarnation, session) for the next start.
        log: It logs one line for the operator, and must not block.
        warn: It does the same for warnings. With None they go to `log`.
        services: The loop drives these state machines too.
        engine: It runs jobs. Without it, bulk messages are dropped.
        machine: It returns the load of the peer's machine, as counters.
        may_leave: See `p2p.process.cache_service.CacheService.may_leave`.
    """

    cluster: str
    swim: Swim
    transport: Transport
    wire: WireFormat
    persist: Callable[[int, int], None]
    log: Callable[[str], None]
    warn: InitVar[Callable[[str], None] | None] = None
    services: InitVar[Sequence[Service]] = ()
    engine: EngineService | None = None
    machine: Callable[[], Mapping[str, int]] = dict
    may_leave: Callable[[float, bool, bool], bool] = lambda _now, _is_drained, _insists: True

    def __post_init__(self, warn: Callable[[str], None] | None, services: Sequence[Service]) -> None:
        self._warn = warn or self.log
        self._gate = FrameGate(self.wire, self.cluster)
        self._refusals = Refusals()
        self._counters: Counter[str] = Counter()
        self._turns = Turns(self._warn)
        self._membership = MembershipService(self.swim)
        self._forwarding = Forwarding(self.swim, self.transport, self._counters)
        self._large_frames = LargeFrames(self.transport)
        self._paged_frames = PagedFrames()
        self._others = OtherReleases(self.wire.version)
        self._release_warning = ""
        self._held_back: list[tuple[Arrival, bool]] = []
        self._decides_at = -inf
        self.answers = RingQueries(
            self.cluster, self.swim, lambda: self._refusals.counts, self.counters, self._others, self.engine
        )
        self._draining = Draining(self.swim, self.engine)
        self._services: tuple[Service, ...] = (
            self._membership,
            self.answers,
            self._draining,
            *services,
            *((self.engine,) if self.engine is not None else ()),
        )
        if self.engine is not None:
            self.engine.set_early(self._perform)
        self._by_message = _routes(self._services)
        self._due_at = inf  # when the coming turn is expected at the latest
        self._maintained_at = -inf
        self._ring_digest = b""
        self._digest_version = -1
        self._failures = Recent[str, str](MAX_REMEMBERED_FAILURES)
        self._is_leaving = False
        self._drain_until = inf
        self._has_said_goodbye = False

    # ---- the life of a peer --------------------------------------------------------------------------------

    def start(self, now: float) -> None:
        """Begin: look for the seeds."""
        self._decides_at = now + JOIN_PATIENCE_S
        for service in self._services:
            self._perform(service.start(now), now)

    def turn(self, now: float) -> None:
        """Do everything that can be done at `now`.

        Raises:
            IdentityTaken: another live process has our node id.
        """
        turns = self._turns
        turns.begin()
        self.swim.observe_lag(now - self._due_at, now)
        for arrival in self.transport.receive(FRAMES_PER_TURN):
            self._take(arrival, now)
        self._take_notices(now)  # after the frames, since a peer may announce its leave and disconnect
        if self._held_back and not self._may_be_cut_off(now):
            held, self._held_back = self._held_back, []
            for arrival, is_joined in held:
                self._take(arrival, now, is_joined=is_joined)
        turns.did("notices")
        self._pump(now)
        turns.did("outputs")
        deadlines: list[float] = []
        for service in self._services:
            deadlines.append(service.next_deadline())
            if deadlines[-1] <= now:
                self._perform(service.tick(now), now)
                turns.did(f"{type(service).__name__}.tick")
        has_acted = min(deadlines) <= now
        if now - self._maintained_at >= MAINTENANCE_PERIOD_S:
            self._maintain(now)
            has_acted = True
        if self._draining.is_wanted:
            self.leave(now, patience_s=inf)
            has_acted = True
        if has_acted:
            deadlines = [service.next_deadline() for service in self._services]
        # Maintenance is worth no turn of its own, unless nothing else happens.
        deadlines += now + LONGEST_WAIT_S, self._forwarding.next_deadline(now)
        self._due_at = max(now, min(deadlines))
        turns.did("maintenance")
        turns.end()

    def cut_off(self, now: float) -> str:
        """Why this peer cannot talk to its ring, and takes no jobs and no files; "" if it can."""
        return self._others.cut_off(self.swim.view, now)

    def _may_be_cut_off(self, now: float) -> bool:
        """Whether it is too early to know, because no seed has answered yet."""
        return now < self._decides_at and self.swim.is_joining and not self.cut_off(now)

    def _pump(self, now: float) -> None:
        if self.engine is None:
            # An unread message would make every wait return immediately.
            self._counters["bulk_unwanted"] += len(self.transport.receive_bulk(FRAMES_PER_TURN))
            return
        arrivals = [
            one
            for one in self.transport.receive_bulk(BULK_PER_TURN)
            if self._may_bring(one, now)
            and not self._take_frame(one, now)
            and not self._forwarding.take_bulk(one, now)
        ]
        self._forwarding.flush(now)
        self._perform(self.engine.pump(arrivals, now), now)

    def _take_frame(self, arrival: BulkArrival, now: float) -> bool:
        """Take a bulk message if it holds a control frame (see "large frames")."""
        frame = frame_in(arrival)
        if frame is not None:
            self._take(frame, now)
        return frame is not None

    def _may_bring(self, arrival: BulkArrival, now: float) -> bool:
        """Whether a bulk message comes from a peer. Clients can connect to the same inbox."""
        if arrival.role >= Role.PEER:
            return True
        refusal = NotAllowed("outputs", arrival.role.label, Role.PEER.label)
        self._count_refusal(refusal.kind, f"from {arrival.remote}: {refusal}", now)
        return False

    def _count_refusal(self, kind: str, detail: str, now: float) -> None:
        if (line := self._refusals.count(kind, detail, now)) is not None:
            self._warn(line)

    def wait_s(self, now: float) -> float:
        """How long the coming wait may last."""
        return min(LONGEST_WAIT_S, max(0.0, self._due_at - now))

    def run(
        self,
        clock: Callable[[], float],
        wanted: Callable[[], bool],
        synced_s: Callable[[], float] = float,
        woken: Callable[[], object] = float,
    ) -> None:
        """Turn until `wanted` says no, then leave.

        Args:
            clock: It returns monotonic seconds.
            wanted: It is called in each turn. Whatever changes its answer must also wake the transport.
            synced_s: It returns how long this thread has waited for disks to sync, which counts as no turn's
                time.
            woken: It is called between a wait and its turn, to clear what has ended the wait. Later, it would
                also clear news that the turn has not seen.

        Raises:
            IdentityTaken: another live process has our node id.
        """
        self._due_at = inf
        self._turns.clock = lambda: clock() - synced_s()
        while True:
            now = clock()
            self.turn(now)
            if self.has_left:
                self.transport.wait(0.0)  # lets the last frames reach the I/O thread
                return
            if not wanted():
                self.leave(now)
            self.transport.wait(self.wait_s(clock()))
            woken()

    def leave(self, now: float, *, patience_s: float = DRAIN_LIMIT_S) -> None:
        """Hand over the stored data, then announce the leave.

        Call this until `has_left`, which becomes true when the announcement has spread or timed out.
        """
        engine = self.engine
        if not self._is_leaving and engine is not None:
            self._perform(engine.drain(now), now)
        self._is_leaving = True
        self._drain_until = min(self._drain_until, now + patience_s)
        is_drained = engine is None or self.swim.stopped or engine.is_drained(now)
        if self._draining.is_wanted and not self.swim.stopped:
            is_drained = self._draining.may_end(now, is_drained=is_drained)
        if not self.swim.stopped and not self.may_leave(now, is_drained, self._draining.is_thorough):
            is_drained = False
        if self._has_said_goodbye or not (is_drained or now >= self._drain_until):
            return
        self._has_said_goodbye = True
        if engine is not None:
            self._perform(engine.leave(now), now)
        if not self.swim.stopped:
            self._perform(self.swim.leave(now), now)
        self._due_at = now

    @property
    def has_left(self) -> bool:
        """Whether the leave is complete."""
        return self._has_said_goodbye and self.swim.stopped

    def counters(self) -> Mapping[str, int]:
        """What the loop, the transport and the engine have counted."""
        engine = self.engine.counters() if self.engine is not None else {}
        own = {**self._counters, **self._turns.counters(), **self.transport.counters()}
        return {**own, **self.machine(), **engine}

    # ---- what arrives --------------------------------------------------------------------------------------

    def _take(self, arrival: Arrival, now: float, *, is_joined: bool = False) -> None:
        try:
            envelope = self._admitted(arrival, is_joined=is_joined)
            if isinstance(envelope.message, Forward):
                self._judge_inner(envelope.message, arrival.role)
        except WireError as refusal:
            self._refuse(arrival, refusal, now)
            return
        self._counters["frames_received"] += 1
        message = envelope.message
        if isinstance(message, Forward):
            self._forwarding.pass_on(message)
            return
        if isinstance(message, PageMessage):
            self._take_pages(envelope, arrival, now)
            return
        if type(message) in REFUSED_MEANWHILE:
            if self._may_be_cut_off(now):
                if len(self._held_back) < FRAMES_PER_TURN:
                    self._held_back.append((arrival, is_joined))
                return
            if (reason := self.cut_off(now)) and arrival.connection is not None:
                refused = Refused(number=message.number, kind=CUT_OFF, text=reason)
                self._reply(Reply(arrival.connection, refused), now)
                return
        service = self._by_message.get(type(message))
        if service is None:  # an answer that only clients expect
            if isinstance(message, Refused) and message.kind != UnknownMessage.kind:
                self._remember_failure(arrival.remote, message.text)
            return
        if envelope.ring_digest != self._digest():
            self._counters["frames_with_another_view"] += 1
        if service is self._membership and arrival.connection is not None:
            # Membership messages are never forwarded, so their sender owns the connection.
            arrival.connection.speaker = envelope.sender
        origin = Origin(envelope.sender, envelope.incarnation, arrival.role, arrival.connection)
        self._perform(service.receive(message, origin, now), now)
        self._turns.did(type(message).__name__)

    def _admitted(self, arrival: Arrival, *, is_joined: bool) -> Envelope:
        """Pass a frame through the gate, by the rules of `p2p.messages.releases`.

        Raises:
            WireError: it may not come in.
        """
        connection = arrival.connection
        if connection is not None:
            connection.is_foreign = False
        try:
            return self._gate.admit(arrival.frame, arrival.role, is_joined=is_joined)
        except WrongVersion as refusal:
            if connection is None or speaking_peer(arrival.frame) is not None:
                raise
            connection.is_foreign = True
            if refusal.theirs != COMMON_VERSION:
                raise
            envelope = self._gate.admit(in_version(arrival.frame, self.wire.version), arrival.role)
            connection.has_foreign_work |= is_work(envelope.message, self.wire)
            if connection.has_foreign_work:
                raise
            return envelope

    def _take_pages(self, envelope: Envelope, arrival: Arrival, now: float) -> None:
        answer, frames = self._paged_frames.receive(envelope.message, envelope.sender, now)
        member = self.swim.get(envelope.sender) if arrival.role >= Role.PEER else None
        if answer is not None and member is not None:  # the connection may be a relay's
            self._say(Say(member.id, member.address, answer), now)
        elif answer is not None and arrival.connection is not None:
            self._reply(Reply(arrival.connection, answer), now)
        for frame in frames:
            self._take(Arrival(frame, arrival.role, arrival.connection, arrival.remote), now, is_joined=True)

    def _judge_inner(self, message: Forward, role: Role) -> None:
        """Validate a frame before forwarding it, since the receiver would blame us for a bad one.

        Raises:
            WireError: it is not sound.
        """
        if isinstance(self._gate.admit(message.frame, role).message, Forward):
            raise MalformedFrame("a forwarded frame cannot be forwarded again")

    def _refuse(self, arrival: Arrival, refusal: WireError, now: float) -> None:
        self._count_refusal(refusal.kind, f"from {arrival.remote}: {refusal}", now)
        refused = Refused(number=0, kind=refusal.kind, text=str(refusal))
        if isinstance(refusal, WrongVersion):
            speaker = speaking_peer(arrival.frame)
            if speaker is None:
                refused = refusal_of_client(refusal.theirs, refusal.ours)
            elif arrival.role >= Role.PEER:
                self._others.hear(speaker, refusal.theirs, arrival.remote, now)
        # A refusal gets no refusal in reply, or two peers would exchange them for ever.
        if arrival.connection is not None and worth_telling(refusal):
            self._reply(Reply(arrival.connection, refused), now)

    # ---- what is to be done --------------------------------------------------------------------------------

    def _perform(self, effects: Iterable[Effect], now: float) -> None:
        for effect in effects:
            match effect:
                case Send():
                    self._send(effect)
                case Reply():
                    self._reply(effect, now)
                case Say():
                    self._say(effect, now)
                case Knock():
                    self.transport.knock(effect.address)
                case Persist():
                    self.persist(effect.incarnation, effect.session)
                case Announce():
                    self._announce(effect.event, now)
                case _:
                    assert_never(effect)

    def _send(self, send: Send) -> None:
        frame = self._framed(send.message)
        if frame is not None:
            self._counters["frames_sent"] += 1
            self.transport.send(send.to_address, frame)

    def _say(self, say: Say, now: float) -> None:
        member = self.swim.get(say.to)
        if member is None:
            frame = self._framed(say.message)
        elif isinstance(say.message, REPETITIVE):
            frame = self._framed_or_paged(say.message, REPETITIVE_BYTES, now)
        else:
            frame = self._framed_or_paged(say.message, MAX_CONTROL_BYTES - FORWARD_ROOM, now)
        if frame is None:
            return
        self._counters["frames_sent"] += 1
        relay = self.swim.detour(say.to)
        if relay is not None and len(frame) + FORWARD_ROOM <= MAX_CONTROL_BYTES:
            wrapped = self._framed(Forward(to=say.to, frame=frame))
            assert wrapped is not None
            self.transport.send(relay.address, wrapped)
        elif not self._large_frames.take(self.swim.me, member, frame, now):
            self.transport.send(say.address, frame)

    def _reply(self, reply: Reply, now: float) -> None:
        is_foreign = reply.connection.is_foreign
        frame = self._framed_or_paged(reply.message, MAX_CONTROL_BYTES, now, is_foreign=is_foreign)
        if frame is not None:
            self._counters["frames_sent"] += 1
            self.transport.reply(reply.connection, frame)

    def _framed_or_paged(
        self, message: object, most_bytes: int, now: float, *, is_foreign: bool = False
    ) -> bytes | None:
        """Return a message's frame, or one that lists its pages if it is longer than `most_bytes`."""
        frame = self._framed(message, MAX_MESSAGE_BYTES, is_foreign=is_foreign)
        if frame is None or len(frame) <= most_bytes:
            return frame
        return self._framed(self._paged_frames.announce(frame, now), is_foreign=is_foreign)

    def _framed(self, message: object, max_bytes: int = 0, *, is_foreign: bool = False) -> bytes | None:
        me = self.swim.me
        envelope = Envelope(
            cluster=self.cluster,
            ring_digest=self._digest(),
            sender=me.id,
            incarnation=me.incarnation,
            message=message,
        )
        try:
            frame = self.wire.encode(envelope, max_bytes)
        except (OversizedFrame, MalformedFrame) as error:
            self._counters["frames_not_sendable"] += 1
            self._warn(f"cannot send {type(message).__name__}: {error}")
            return None
        return in_version(frame, COMMON_VERSION) if is_foreign else frame

    def _announce(self, event: Event, now: float) -> None:
        if isinstance(event, SeedSilent):
            reason = self._failures.get(event.address, "it does not answer")
            self._warn(f"seed {event.address} is not reached: {reason}; retrying")
        else:
            told = describe(event)
            by = f", by {', '.join(told.by)}" if told.by else ""
            self.log(f"{told.event} {told.node or 'this peer'} {told.address} @{told.incarnation}{by}")
        if isinstance(event, MemberDied | MemberLeft | MemberReturned):
            # Also reset the link to a returned member: its reconnect delay may have grown to seconds, longer
            # than the other peers wait for our replies before they declare it dead again.
            self.transport.forget(event.member.address)
            # After a restart it has a different bulk port, so this link is useless.
            if bulk := bulk_address(event.member):
                self.transport.forget(bulk)
        for service in self._services:
            self._perform(service.hear(event, now), now)
        if isinstance(event, ConflictingIdentity):
            raise IdentityTaken(
                f"node id {event.mine.id} belongs to a live peer at {event.holder.address}"
                f" (process {event.holder.pid}): stop that one, or give this one another --data"
            )

    # ---- housekeeping --------------------------------------------------------------------------------------

    def _maintain(self, now: float) -> None:
        self._maintained_at = now
        self.transport.maintain(now)
        self._paged_frames.expire(now)
        for line in self._refusals.due(now):
            self._warn(line)
        warning = self.cut_off(now) or self._others.earlier_peers(self.swim.view, now)
        if warning and warning != self._release_warning:
            self._warn(warning)
        self._release_warning = warning

    def _take_notices(self, now: float) -> None:
        for notice in self.transport.take_notices():
            match notice:
                case HungUp(connection):
                    connection.closed_at = now
                    if connection.speaker:
                        self._perform(self.swim.hung_up(NodeId(connection.speaker), now), now)
                case LinkEnded():
                    pass  # told to clients alone
                case PortClosed(address):
                    self._perform(self.swim.refused(address, now), now)
                case StrangerRefused(kind, remote):
                    self._count_refusal(kind, f"from {remote}" if remote else "", now)
                case LinkFailed(address, reason):
                    self._remember_failure(address, reason)
                case _:
                    assert_never(notice)

    def _remember_failure(self, address: str, reason: str) -> None:
        """Keep why an address cannot be talked to, and say it once, unless it is simply not there."""
        if self._failures.get(address) != reason and reason != NOBODY_THERE:
            self._warn(f"{address} cannot be talked to: {reason}")
        self._failures[address] = reason

    def _digest(self) -> bytes:
        if self._digest_version != self.swim.version:
            self._digest_version = self.swim.version
            self._ring_digest = self.swim.view.digest[:8]
        return self._ring_digest


def _routes(services: Iterable[Service]) -> dict[type, Service]:
    routes: dict[type, Service] = {}
    for service in services:
        for message in service.handles:
            assert message not in routes, f"two services handle {message.__name__}"
            routes[message] = service
    return routes


# -- membership service ---------------------------------------------------------------------------------
#
# Adapts `membership.swim.swim.Swim` to the service interface of the peer's loop.


class MembershipService(Service):
    """Runs a `Swim` as a service."""

    handles = frozenset(get_args(Message))

    def __init__(self, swim: Swim) -> None:
        self._swim = swim

    def start(self, now: float) -> Sequence[Effect]:
        """See `Service.start`."""
        return self._swim.start(now)

    def receive(self, message: Any, origin: Origin, now: float) -> Sequence[Effect]:
        """See `Service.receive`."""
        return self._swim.receive(message, origin.node, now)

    def tick(self, now: float) -> Sequence[Effect]:
        """See `Service.tick`."""
        return self._swim.tick(now)

    def next_deadline(self) -> float:
        """See `Service.next_deadline`."""
        return self._swim.next_deadline()


# -- turns ----------------------------------------------------------------------------------------------
#
# How long the turns of the peer's loop take, and what the longest one was busy with.
#
# A *turn* is one pass through the loop.
#
# During a turn the peer reads no messages. After a few seconds clients give up on it and other peers suspect
# it. Long work must therefore be split into steps, and these measurements show whether it is.
#
# CPU contention also makes turns long.

LONG_TURN_S = 0.5


class Turns:
    """Measures the turns of one loop.

    Args:
        log: It is told of each turn above `LONG_TURN_S`.

    Attributes:
        clock: It returns monotonic seconds, and is set when the loop starts to run.
    """

    def __init__(self, log: Callable[[str], None]) -> None:
        self.clock: Callable[[], float] = float
        self._log = log
        self._began_at = 0.0
        self._at = 0.0
        # The longest step of this turn.
        self._step_s = 0.0
        self._step = ""
        self._longest_s = 0.0
        self._longest = ""

    def begin(self) -> None:
        """A turn begins."""
        self._began_at = self._at = self.clock()
        self._step_s = 0.0

    def did(self, step: str) -> None:
        """Name what was done since the last call."""
        now = self.clock()
        if now - self._at > self._step_s:
            self._step_s = now - self._at
            self._step = step
        self._at = now

    def end(self) -> None:
        """The turn is over."""
        took_s = self._at - self._began_at
        if took_s > self._longest_s:
            self._longest_s = took_s
            self._longest = self._step
        if took_s > LONG_TURN_S:
            self._log(f"heard nothing for {took_s:.2f} s: {self._step} took {self._step_s:.2f} s")

    def counters(self) -> Mapping[str, int]:
        """Return the longest turn, once by itself and once under the name of its longest step."""
        if not self._longest:
            return {}
        longest_ms = round(self._longest_s * 1000)
        return {"longest_turn_ms": longest_ms, f"longest_turn_{self._longest}_ms": longest_ms}


# -- large frames ---------------------------------------------------------------------------------------
#
# Sends large control frames between machines over the data connection, compressed.
#
# Theory
# ------
# A connection delivers in order. On a slow link, a frame of half a megabyte (a sample of keys, a spec, a
# job's record) would hold up the pings and votes behind it for seconds, and the peer would be declared dead.
# So such frames go to the bulk inbox, as a message of two parts: a mark and the frame. Small frames may
# overtake them, which every protocol between peers allows for.
#
# =====================  =====================================  ==============================================
# link                   goes aside from                        if the data connection takes no more
# =====================  =====================================  ==============================================
# one end is `SLOW`      `LARGE_IF_SLOW_BYTES`; a repeat that   dropped: the sender repeats it, or sends newer
#                        may still be on its way is dropped     state
# other machines         `LARGE_BYTES`                          the control connection
# =====================  =====================================  ==============================================
#
# Nothing goes aside within one machine, or while a data port of either end is closed.

LARGE_BYTES: Final = 64 << 10
LARGE_IF_SLOW_BYTES: Final = 8 << 10
PLAIN = b"frame"
COMPRESSED = b"packed frame"


class LargeFrames:
    """The large frames that one peer sends."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._on_its_way: dict[tuple[str, int, int], float] = {}  # until when, by receiver, session and hash

    def take(self, me: Member, to: Member | None, frame: bytes, now: float) -> bool:
        """Send a frame aside or drop it; False if it is to take the control connection."""
        if len(frame) < LARGE_IF_SLOW_BYTES or to is None:
            return False
        address = bulk_address(to)
        is_slow_link = is_slow(me) or is_slow(to)
        if not address or host_of(to.address) == host_of(me.address) or is_left_out(me) or is_left_out(to):
            return False
        if not is_slow_link and len(frame) < LARGE_BYTES:
            return False
        self._on_its_way = {key: until for key, until in self._on_its_way.items() if until > now}
        key = to.id, to.session, xxhash.xxh3_64_intdigest(frame)
        if key in self._on_its_way:
            return True
        compressed = compress(frame)
        is_sent = self._transport.send_bulk(
            address, (COMPRESSED, compressed) if compressed else (PLAIN, frame)
        )
        if is_sent and is_slow_link:
            self._on_its_way[key] = now + len(compressed or frame) / SLOWEST_BYTES_PER_S
        return is_sent or is_slow_link


def frame_in(arrival: BulkArrival) -> Arrival | None:
    """Return the control frame that a bulk message holds, if any. A malformed one is empty."""
    if len(arrival.parts) != 2 or arrival.parts[0] not in (PLAIN, COMPRESSED):
        return None
    mark, data = arrival.parts
    frame = decompress(data, MAX_CONTROL_BYTES) if mark == COMPRESSED else bytes(data)
    return Arrival(frame, arrival.role, None, arrival.remote)
