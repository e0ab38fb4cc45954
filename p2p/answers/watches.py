"""Jobs that clients follow, through a peer that need not know them.

Theory
------
The clients that follow a job share one *watch*. While it has followers, the peer polls for the job's state
and sends them each change. It asks the leader if it knows one, otherwise the record keepers. Occasionally it
asks all peers, since its information may be stale. A leader also reports each commit to the peers that have
lately asked. So while it answers, they need to ask only for the figures of running tasks.

The view never regresses. A final view stays, and a vote that is no newer than the leader's answer can only
add that the quorum is lost. If no peer reports on the job within `ASK_LIMIT_S`, it is reported as unknown.

Watches and followers are bounded; the oldest go first.  The more there are, the less often each is asked
about.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial
from math import inf
from typing import Any

from msgspec.structs import replace

from mapreduce.engines.protocol.outcome import NOBODY
from membership.bounds import NodeId
from p2p.bounds import Recent
from p2p.core.context import Context
from p2p.core.part import JobPart
from p2p.core.queue import EffectQueue
from p2p.core.registers import JobRegisters
from p2p.core.table import JobTable
from p2p.jobs.knowledge import NOBODY_ANSWERS, FinalRecords, JobKnowledge
from p2p.jobs.leading import JobLeading
from p2p.jobs.views import MOVES, Waits, age_s, quorum_lost
from p2p.messages import inquiries as iq
from p2p.messages import jobs as q
from p2p.messages.keys import JOB_KEY
from p2p.transport.interface import Connection

ASK_EVERY_S = 0.2
ASK_LEADER_EVERY_S = 1.0
READER_LEASE_S = 3.0
ASKS_PER_S = 100  # of all watches together
TELL_EVERY_S = 0.1
ASK_LIMIT_S = 1.0
SILENCE_S = 3.0
LED_S = 1.5
CANCEL_LIMIT_S = 8.0
MAX_LEASE_S = 30.0
LEAST_LEASE_S = 1.5  # so that a one-time query also gets other peers' answers
MAX_WATCHES = 1_024
MAX_FOLLOWERS = 64


@dataclass(frozen=True, slots=True)
class _Client:
    """A client's request and its deadline."""

    connection: Connection
    number: int
    until: float


@dataclass(slots=True)
class _Watch:
    """A job that clients of this peer follow.

    Attributes:
        followers: The key is a client and the number of its question.
        cancels: These clients have cancelled the job, and wait for it to end.
        unknown_at: At this time the followers are told that no peer knows the job.
        rounds: This peer has asked so many times since the leader last answered.
        heard_at, led_at: They are the times of the last answer from any peer, and from the leader.
        leader_waits: The leader last gave this reason why the job does not advance.
        answered: These peers have replied, even if they do not know the job.
        due_at: The watch has nothing to do before this time.
    """

    job: str
    leader: NodeId = NOBODY
    view: q.JobView | None = None
    followers: Recent[tuple[NodeId, int], _Client] = field(default_factory=lambda: Recent(MAX_FOLLOWERS))
    cancels: Recent[tuple[NodeId, int], _Client] = field(default_factory=lambda: Recent(MAX_FOLLOWERS))
    ask_at: float = 0.0
    asked_at: float = -inf
    tell_at: float = inf
    unknown_at: float = inf
    rounds: int = 0
    heard_at: float = inf
    led_at: float = -inf
    leader_waits: Waits = MOVES
    answered: set[NodeId] = field(default_factory=set)
    due_at: float = -inf


@dataclass(eq=False, repr=False)
class JobWatches(JobPart):
    """The watches of one peer.

    Args:
        queue: It receives the leaders' effects.
    """

    _context: Context
    _table: JobTable
    _queue: EffectQueue
    _registers: JobRegisters
    _leading: JobLeading
    _knowledge: JobKnowledge
    _finals: FinalRecords

    def __post_init__(self) -> None:
        self._watches = Recent[str, _Watch](MAX_WATCHES)
        self._members = Recent[str, tuple[NodeId, ...]](MAX_WATCHES)
        self._readers = Recent[str, dict[NodeId, float]](MAX_WATCHES)  # of jobs that we lead: until when
        self._report_at: dict[str, float] = {}
        self._due_at = inf

    def follow(self, follow: q.Follow, client: NodeId, connection: Connection, now: float) -> None:
        """Handle a client's request for a job's state, once or for a lease."""
        if self._table.is_gone(follow.job):
            self._context.answer(connection, q.JobIs(number=follow.number, view=None))
            return
        watch = self._watch(follow.job)
        lease_s = min(MAX_LEASE_S, max(follow.lease_s, LEAST_LEASE_S))
        follower = _Client(connection, follow.number, now + lease_s)
        watch.followers[client, follow.number] = follower
        view = self._knowledge.view(follow.job)
        view = watch.view if view is None else self._best(watch, view, now)
        if view is not None and (view.is_fresh or follow.lease_s > 0):
            watch.view = view
            self._tell(watch, [follower], now)
            if not view.state.is_final and now >= watch.led_at + LED_S:
                watch.ask_at = min(watch.ask_at, now)
        else:
            watch.ask_at = now
            watch.unknown_at = now + ASK_LIMIT_S
        self._go_on(watch, now)

    def cancel(self, cancel: q.CancelJob, client: NodeId, connection: Connection, now: float) -> None:
        """A client wants a job to end, and to hear when it has."""
        watch = self._watch(cancel.job)
        watch.cancels[client, cancel.number] = _Client(connection, cancel.number, now + CANCEL_LIMIT_S)
        leader = self._leading.get(cancel.job)
        if leader is None:
            self._ask_about(watch, iq.EndJob(number=0, job=cancel.job, by="its user"))
        else:
            self._queue.perform(leader.cancel("its user", now))
            self.job_moved(cancel.job, now)
        watch.ask_at = min(watch.ask_at, now)
        self._go_on(watch, now)

    def learn(self, job: str, members: tuple[NodeId, ...]) -> None:
        """Record the members of a job's group."""
        self._members[job] = members

    def job_moved(self, job: str, now: float) -> None:
        """The record of a job that we lead has changed, or a job has ended somewhere."""
        if job in self._readers and (leader := self._leading.get(job)) is not None:
            due_at = now if leader.has_ended else now + TELL_EVERY_S
            self._report_at[job] = min(due_at, self._report_at.get(job, inf))
            self._due_at = min(self._due_at, due_at)
        watch = self._watches.get(job)
        if watch is None:
            return
        view = self._knowledge.view(job)
        if view is None or not view.is_fresh:
            # The leader, if there is one, was just heard.
            watch.ask_at = now
            watch.rounds = 0
        else:
            watch.view = view
            watch.tell_at = now if view.state.is_final else min(watch.tell_at, now + TELL_EVERY_S)
        self._go_on(watch, now)

    def peer_is_gone(self, node: NodeId, now: float) -> None:
        """Do not take it for a leader."""
        for watch in self._watches.values():
            if watch.leader == node:
                watch.leader = NOBODY
                watch.ask_at = watch.due_at = self._due_at = now

    def forget_job(self, job: str) -> None:
        """Report the job as unknown to all waiting clients."""
        self._members.pop(job, None)
        self._readers.pop(job, None)
        watch = self._watches.pop(job, None)
        if watch is not None:
            for client in watch.followers.values():
                self._context.answer(client.connection, q.JobIs(number=client.number, view=None))
            for client in watch.cancels.values():
                self._context.answer(client.connection, q.Cancelled(number=client.number, view=None))

    # ---- whom to ask --------------------------------------------------------------------------------------

    def _watch(self, job: str) -> _Watch:
        watch = self._watches[job] = self._watches.get(job) or _Watch(job)
        return watch

    def _whom(self, watch: _Watch) -> list[NodeId]:
        """Return the peers to ask about a job: its leader, its record keepers, or all."""
        here = self._context.member_ids()
        heard = self._table.heard.get(watch.job)
        if watch.rounds % 4 < 2:
            for leader in (watch.leader, heard.leader if heard is not None else NOBODY):
                if leader in here:
                    return [leader]
        keepers = self.keepers(watch.job)
        # After several unanswered rounds, our list of keepers may be stale.
        return keepers if keepers and watch.rounds % 4 < 3 else sorted(here)

    def keepers(self, job: str) -> list[NodeId]:
        """Return the peers that should know a job: its known group and its last leader."""
        here = self._context.member_ids()
        heard = self._table.heard.get(job)
        group = self._registers.group(JOB_KEY + job)
        watch = self._watches.get(job)
        found = [member.node for member in group.members] if group is not None else []
        if heard is not None:
            found += (heard.leader, *heard.members)
        found += self._members.get(job, ())
        if watch is not None:
            found += (watch.leader, *(watch.view.members if watch.view is not None else ()))
        return [node for node in dict.fromkeys(found) if node in here]

    def _ask_about(self, watch: _Watch, question: Any) -> None:
        for node in self._whom(watch):
            self._context.send(node, question)

    def tell_peer(self, read: iq.ReadJob, sender: NodeId, now: float) -> None:
        """Answer a peer: at once, or for an ended job when its record is known to be chosen."""
        if self._leading.get(read.job) is not None:
            self._readers[read.job] = {**self._readers.get(read.job, {}), sender: now + READER_LEASE_S}
        self._finals.when_known(read.job, partial(self._report, read.job, [sender], read.number), now)

    def _report(self, job: str, readers: Sequence[NodeId], number: int = 0) -> None:
        leader = self._registers.leader(JOB_KEY + job) or NOBODY
        report = iq.JobRead(number=number, job=job, leader=leader, view=self._knowledge.view(job))
        for node in readers:
            self._context.send(node, report)

    def _report_moves(self, now: float) -> None:
        for job in [job for job, due_at in self._report_at.items() if due_at <= now]:
            del self._report_at[job]
            readers = [node for node, until in self._readers.get(job, {}).items() if now < until]
            if readers and self._leading.get(job) is not None:
                self._report(job, readers)

    def on_read(self, message: iq.JobRead, sender: NodeId, now: float) -> None:
        """A peer says how a job is, as far as it knows."""
        watch = self._watches.get(message.job)
        if watch is None:
            return
        watch.answered.add(sender)
        if message.leader and message.leader != sender:
            watch.leader = message.leader
        view = message.view
        if view is None:
            return
        known = watch.view
        if known is not None and known.state.is_final:
            return
        if view.is_fresh:
            watch.leader = sender
            watch.rounds = 0
            watch.ask_at = max(watch.ask_at, watch.asked_at + ASK_LEADER_EVERY_S)
        view = self._best(watch, view, now)
        watch.unknown_at = inf
        watch.heard_at = now
        if view != known:
            watch.view = view
            watch.tell_at = now if view.state.is_final else min(watch.tell_at, now + TELL_EVERY_S)
        elif watch.followers:
            watch.tell_at = min(watch.tell_at, now + 1.0)  # a sign of life
        self._go_on(watch, now)

    def _best(self, watch: _Watch, view: q.JobView, now: float) -> q.JobView:
        """Merge a received view of a job with the one we have."""
        known = watch.view
        if view.is_fresh:
            watch.leader_waits = (view.condition, view.waiting_for)
            watch.led_at = now
            return view
        if known is None or known.ballot < view.ballot:
            watch.leader_waits = MOVES
            return view
        best = known if known.is_fresh else view
        if best.state.is_final:
            return best
        # A record keeper does not know why the job is stalled. It may report a lost quorum, but a responsive
        # leader takes precedence.
        is_news = view.waiting_for and now - watch.led_at > LED_S
        waits = (view.condition, view.waiting_for) if is_news else watch.leader_waits
        return replace(best, condition=waits[0], waiting_for=waits[1])

    # ---- time ----------------------------------------------------------------------------------------------

    def tick(self, now: float) -> None:
        """Do what is due."""
        if now < self._due_at:
            return
        self._report_moves(now)
        for watch in list(self._watches.values()):
            if watch.due_at <= now:
                self._go_on(watch, now)
        self._due_at = min(
            [*(watch.due_at for watch in self._watches.values()), *self._report_at.values(), inf]
        )

    def next_deadline(self) -> float:
        """When to be ticked again."""
        return self._due_at

    def _go_on(self, watch: _Watch, now: float) -> None:
        """Do what is due for a job, and note what will be."""
        self._look_after(watch, now)
        clients = (*watch.followers.values(), *watch.cancels.values())
        watch.due_at = min(
            watch.ask_at, watch.tell_at, watch.unknown_at, *(client.until for client in clients), inf
        )
        self._due_at = min(self._due_at, watch.due_at)

    @property
    def _ask_every_s(self) -> float:
        return max(ASK_EVERY_S, len(self._watches) / ASKS_PER_S)

    def _look_after(self, watch: _Watch, now: float) -> None:
        if watch.tell_at <= now:
            watch.tell_at = inf
            self._tell(watch, watch.followers.values(), now)
        view = watch.view
        final = view is not None and view.state.is_final
        if final:
            watch.ask_at = inf  # nothing is to be asked any more, and nothing to be woken for
        for key, client in list(watch.cancels.items()):
            if final or client.until <= now:
                del watch.cancels[key]
                self._context.answer(
                    client.connection, q.Cancelled(number=client.number, view=self._dated(view, now))
                )
        if watch.unknown_at <= now:
            watch.unknown_at = inf
            watch.view = view = view or self._knowledge.hearsay(watch.job)
            self._tell(watch, watch.followers.values(), now)
        for key in [key for key, client in watch.followers.items() if client.until <= now]:
            if watch.unknown_at == inf:
                del watch.followers[key]
        if not watch.followers and not watch.cancels:
            self._watches.pop(watch.job, None)
        elif watch.ask_at <= now:
            watch.asked_at = now
            watch.ask_at = now + self._ask_every_s
            leader = self._leading.get(watch.job)
            if leader is None:
                watch.rounds += 1
                if view is not None and now - watch.heard_at > SILENCE_S + 2 * self._ask_every_s:
                    condition, text = quorum_lost(watch.job, NOBODY_ANSWERS)
                    watch.view = replace(view, condition=condition, waiting_for=text, is_fresh=False)
                    watch.tell_at = min(watch.tell_at, now + 1.0)
                self._ask_about(watch, iq.ReadJob(number=0, job=watch.job))
                if watch.cancels:  # the first recipient may no longer lead
                    self._ask_about(watch, iq.EndJob(number=0, job=watch.job, by="its user"))
            else:
                watch.ask_at = max(watch.ask_at, now + ASK_LEADER_EVERY_S)
                if (fresh := self._knowledge.view(watch.job)) != view:
                    watch.view = fresh
                    watch.tell_at = min(watch.tell_at, now + TELL_EVERY_S)

    def _tell(self, watch: _Watch, clients: Iterable[_Client], now: float) -> None:
        view = self._dated(watch.view, now)
        if view is not None:
            view = replace(view, shortfall=self._context.shortfall_of(view, now))
        is_sure = view is not None or watch.answered.issuperset(
            self._context.member_ids() - {self._context.me}
        )
        for client in clients:
            answer = q.JobIs(number=client.number, view=view, is_sure=is_sure)
            self._context.answer(client.connection, answer)

    def _dated(self, view: q.JobView | None, now: float) -> q.JobView | None:
        return None if view is None else replace(view, age_s=age_s(view, self._context.clock.at(now)))
