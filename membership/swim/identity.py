"""Our own member record: refuting accusations, and keeping each node id to one process.

Records about us return through gossip, and only we can correct them. If one overrides ours, we raise our
incarnation to one above it. The section "duplicate ids" defines which process keeps an id; this module sends
the challenges and acts on their outcome.

This process is in one of three states:

* *Not yet admitted,* until a peer that we contacted holds our record. A live process with our id takes
  precedence. If that process is dead, we continue from its record.
* *Admitted.* A process with our id and a smaller session is a zombie and is sent a `Conflict`.
* *Refused,* once a rival is shown to be alive and to take precedence. The state machine stops, and the peer
  must exit.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from hashlib import blake2b
from math import inf

from msgspec import structs

from membership.bounds import NodeId
from membership.swim.awareness import Awareness
from membership.swim.beliefs import Beliefs
from membership.swim.config import SwimConfig
from membership.swim.effects import Announce, ConflictingIdentity, Effect, Persist, SelfRefuted, Send
from membership.swim.history import Cause
from membership.swim.messages import Conflict
from membership.swim.outgoing import MessageBuilder
from membership.view import Member, Status, supersedes

SESSION_JITTER = 1024


def _jitter(me: Member) -> int:
    """Separate two processes that override the same record: with equal sessions they would count as one."""
    data = f"{me.address} {me.pid} {me.session}".encode()
    return int.from_bytes(blake2b(data, digest_size=2).digest(), "big") % SESSION_JITTER


@dataclass(eq=False, repr=False)
class Identity:
    """Maintains our own record and checks other processes' claims to an id.

    Args:
        beliefs: Our own record is stored there.
        awareness: This health score rises when we have to refute an accusation.
        admitted: Other peers already hold our record at the start.

    Attributes:
        refused: Our id belongs to another process, so we must send nothing more.
        leaving: We have announced that we leave, so we refute nothing.
    """

    _beliefs: Beliefs
    _outgoing: MessageBuilder
    _awareness: Awareness
    _config: SwimConfig
    _admitted: bool

    def __post_init__(self) -> None:
        self.challenges = IdChallenges(self._config.challenges_max)
        self.refused = False
        self.leaving = False

    # Records about us.

    def hear(self, record: Member, accusers: tuple[NodeId, ...], now: float, out: list[Effect]) -> None:
        """Handle a record with our id, which may belong to another process or override ours."""
        me = self._beliefs.me
        if self.refused:
            return
        if record.session == me.session and record.address == me.address:
            self._admitted = True
        if self.leaving or record == me:
            return
        if record.incarnation < me.incarnation:
            # Some peer still has a stale record of us, so gossip the current one again.
            self._beliefs.repeat(me)
            return
        is_rival = record.session > me.session and record.status.in_ring and supersedes(record, me)
        if is_rival and self._admitted:
            self._begin(me, record, now, out)  # a rumour says that a younger process holds our id
            return
        # Only we may raise our incarnation, which overrides any record about us. A greater session belongs to
        # a former holder of our id, dead or not yet challenged, and we continue from it.
        self._outbid(record, out)
        if record.status is not Status.ALIVE:
            if record.session == me.session:
                self._awareness.worsen(1)  # this process was accused, not an earlier one
            me = self._beliefs.me
            out.append(Announce(SelfRefuted(me.incarnation, record.status, accusers)))
            self._beliefs.write(me, Cause.REFUTED, accusers, now)

    def _outbid(self, record: Member, out: list[Effect]) -> None:
        me = self._beliefs.me
        session = me.session if record.session <= me.session else record.session + 1 + _jitter(me)
        me = structs.replace(me, incarnation=max(me.incarnation, record.incarnation) + 1, session=session)
        self._beliefs.become(me)
        out.append(Persist(me.incarnation, me.session))

    # Other processes with our id.

    def meet_double(self, double: Member, out: list[Effect]) -> None:
        """Handle a message from another process that uses our id."""
        me = self._beliefs.me
        if double.address == me.address:
            return  # a delayed message from our previous process: no other can have our address
        if double.session < me.session and not self._admitted:
            self._give_way(double, out)
        else:
            out.append(Send(double.address, double.id, Conflict(session=double.session, holder=me)))

    def hear_conflict(self, conflict: Conflict, out: list[Effect]) -> None:
        """Handle a report that our id belongs to another live process."""
        me = self._beliefs.me
        holder = conflict.holder
        if conflict.session != me.session or holder.id != me.id or self.leaving or self.refused:
            return
        if self._admitted and holder.session < me.session:
            # We were admitted while it was unreachable, so it is a zombie and must stop.
            out.append(Send(holder.address, holder.id, Conflict(session=holder.session, holder=me)))
        elif holder.session != me.session:
            self._give_way(holder, out)

    def _give_way(self, holder: Member, out: list[Effect]) -> None:
        self.refused = True
        out.append(Announce(ConflictingIdentity(self._beliefs.me, holder)))

    # Claims of other peers.

    def is_doubtful(self, claimant: Member) -> bool:
        """Return whether a claim must wait until the id's current holder has failed to answer."""
        holder = self._beliefs.members.get(claimant.id)
        return must_be_challenged(claimant, holder) and supersedes(claimant, holder)

    def challenge(self, claimant: Member, now: float, out: list[Effect]) -> None:
        """Start checking a claim, unless a challenge for this id is pending."""
        holder = self._beliefs.members.get(claimant.id)
        assert holder is not None, "a claim to an id that nobody holds is not doubtful"
        self._begin(claimant, holder, now, out)

    def _begin(self, claimant: Member, holder: Member, now: float, out: list[Effect]) -> None:
        if claimant.id in self.challenges:
            return
        due_s = now + self._config.probe_timeout_s
        examination = Challenge(claimant, holder, self._outgoing.next_number(), 1, due_s)
        if self.challenges.put(examination):
            out.append(self._ask(examination))

    def _ask(self, examination: Challenge) -> Send:
        holder = examination.holder
        if holder.id == self._beliefs.me.id:
            # It answers a message under its own id not with an ack, but with a `Conflict`.
            return Send(holder.address, holder.id, self._outgoing.sync_request())
        return self._outgoing.ping(holder, examination.number)

    def hear_holder(self, number: int, out: list[Effect]) -> None:
        """The holder of an id has answered: the claimant is refused. Other numbers are ignored."""
        examination = self.challenges.answered(number)
        if examination is not None:
            claimant = examination.claimant
            refusal = Conflict(session=claimant.session, holder=examination.holder)
            out.append(Send(claimant.address, claimant.id, refusal))

    def examine_due(self, now: float, out: list[Effect]) -> None:
        """Ping silent holders again, and admit the claimants whose holders never answered."""
        for examination in self.challenges.pop_due(now):
            if examination.pings < self._config.challenge_pings:
                due_s = now + self._config.probe_timeout_s
                self.challenges.put(replace(examination, pings=examination.pings + 1, due_s=due_s))
                out.append(self._ask(examination))
            elif examination.claimant.id == self._beliefs.me.id:
                self._outbid(examination.holder, out)
            else:
                claimant = examination.claimant
                self._beliefs.hear(claimant, (), now, out)
                out.append(Send(claimant.address, claimant.id, self._outgoing.sync_request()))


# -- duplicate ids --------------------------------------------------------------------------------------
#
# Admission: decides which process keeps a node id when two claim it.
#
# Node ids are stored in data directories, which get copied, restored and mounted twice. The second process
# may be legitimate (the peer restarted on another host) or not (the first still runs). The record alone
# cannot distinguish the two cases, so these rules apply:
#
#     claim                            verdict
#     -------------------------------  ---------------------------------------------------------------------
#     same session                     one process; the incarnation decides
#     other session, same address      a restart: two processes cannot listen at one address
#     other session, other address,    a restart: the old one said so
#       the holder has LEFT
#     other session, other address     the holder is pinged at its own address (`challenge_pings` times).
#                                      If it answers, the claimant gets a `Conflict` and stops; if not, it
#                                      is admitted
#
# Every peer that receives a claim directly from the claimant makes this check, called the *door*. Once any
# peer has admitted a record, it spreads like any other. So the process that loses is the one that asks for
# admission while the other still answers.
#
# An unreachable holder (partitioned, or stopped by a debugger) may return as a *zombie*: its id now has an
# admitted holder with a greater session. When the zombie learns this from any peer, it contacts the new
# holder directly, up to `challenge_pings` times. If the holder replies with a `Conflict`, the zombie stops.
# Without a reply the zombie overrides the record, because the new holder may be gone: one peer may have
# admitted it while another, which could reach the older process, rejected it. If a rumour were enough, both
# processes would stop.
#
# Sessions order processes by start time. The shell uses max(persisted + 1, wall clock in ms), so the
# processes of one data directory are ordered even if the clock is wrong. A claimant that finds a dead holder
# with a greater session raises its own session above it.


def must_be_challenged(claimant: Member, holder: Member | None) -> bool:
    """Return whether the holder must be pinged before the claim is admitted; see the table above."""
    return (
        holder is not None
        and claimant.session != holder.session
        and claimant.address != holder.address
        and holder.status is not Status.LEFT
    )


@dataclass(frozen=True, slots=True)
class Challenge:
    """A claim to an id that is being checked.

    Attributes:
        claimant, holder: These two records have the same id.
        number: It identifies the pings to the holder.
        pings: This many pings have been sent.
        due_s: At this time the holder is pinged again, or the claimant is admitted.
    """

    claimant: Member
    holder: Member
    number: int
    pings: int
    due_s: float


class IdChallenges:
    """The pending challenges, by id.

    Args:
        challenges_max: While this many are pending, further claims are ignored. Their claimants retry.

    Attributes:
        deadline_s: The next challenge is due at this time. It is infinity if there is none.
    """

    __slots__ = ("_by_node", "_challenges_max", "deadline_s")

    def __init__(self, challenges_max: int) -> None:
        self._challenges_max = challenges_max
        self._by_node: dict[NodeId, Challenge] = {}
        self.deadline_s = inf

    def __len__(self) -> int:
        return len(self._by_node)

    def __contains__(self, node: NodeId) -> bool:
        return node in self._by_node

    def put(self, challenge: Challenge) -> bool:
        """Add or update a challenge; return False if there are too many."""
        node = challenge.claimant.id
        if node not in self._by_node and len(self._by_node) >= self._challenges_max:
            return False
        self._by_node[node] = challenge
        self._note_deadline()
        return True

    def answered(self, number: int) -> Challenge | None:
        """Remove and return the challenge whose ping the holder has answered."""
        for node, challenge in self._by_node.items():
            if challenge.number == number:
                del self._by_node[node]
                self._note_deadline()
                return challenge
        return None

    def pop_due(self, now: float) -> list[Challenge]:
        """Remove and return the challenges that are due, oldest first."""
        due = [challenge for challenge in self._by_node.values() if challenge.due_s <= now]
        for challenge in due:
            del self._by_node[challenge.claimant.id]
        self._note_deadline()
        return due

    def postpone(self, by_s: float) -> None:
        """Shift all deadlines after a process pause or a clock change."""
        for node, challenge in self._by_node.items():
            self._by_node[node] = replace(challenge, due_s=challenge.due_s + by_s)
        self._note_deadline()

    def _note_deadline(self) -> None:
        self.deadline_s = min((challenge.due_s for challenge in self._by_node.values()), default=inf)
