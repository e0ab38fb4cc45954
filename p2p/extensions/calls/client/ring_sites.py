"""The peers of a ring as the `Sites` of an executor.

`links` keeps a channel to each member, over the sockets of `connection`. `batches` sends a batch on one of
them once `supplies` has its program and large values on the ring, where `courier` brings them. `workers`
ends the processes that have run them. `call_log` keeps their trace.
"""

from __future__ import annotations

import os
import time
from contextlib import ExitStack
from math import inf
from typing import TYPE_CHECKING

from mapreduce.extensions.calls.direct.sites import (
    Asked,
    Event,
    Handover,
    Lifetime,
    Notice,
    Outcomes,
    ProgramFailed,
    SiteLost,
    Sites,
)
from mapreduce.interfaces.sessions.job_ownership import cancelled_on_termination, halt_if_terminating
from mapreduce.records.inputs.names import is_ring
from mapreduce.system.peer_names import name_of
from mapreduce.system.plain_text import job_list
from p2p.client.contact import Addresses
from p2p.client.releases import require_this_release
from p2p.errors import NoPeerReached
from p2p.extensions.calls.client.batches import Batches
from p2p.extensions.calls.client.connection import CallConnection
from p2p.extensions.calls.client.courier import Courier
from p2p.extensions.calls.client.links import Links
from p2p.extensions.calls.client.originals import CarriedOriginals
from p2p.extensions.calls.client.supplies import Supplies
from p2p.extensions.calls.client.workers import RingWorkers
from p2p.messages.calls import (
    BatchAsked,
    FinishCarrier,
    OfWorkers,
    ShowCalls,
    Slots,
    StopBatch,
    ToPeer,
)
from p2p.messages.roles import Role
from p2p.transport import saved_ring
from p2p.transport.keys import KeySet

if TYPE_CHECKING:
    from mapreduce.extensions.calls.call_writer import Pickled
    from mapreduce.extensions.calls.direct.call_progress import Contents
    from mapreduce.extensions.calls.large_values import LargeValues
    from mapreduce.extensions.calls.programs import Program
    from mapreduce.interfaces.sessions.session import Session


TICK_S = 1.0
# Waits are counted in ticks, so the time in which this process sleeps is not blamed on the ring.
OUTAGE_TICKS = 4
QUEUED_TICKS = 10
ENDING_TICKS = 10  # of silence; all results have arrived, so the script should not wait for ever
IDLE_TICKS = 300  # then the carrier ends; joblib never shuts its last executor down


def open_ring_sites(
    keys: KeySet, peers: Addresses, session: Session, large: LargeValues, lifetime: Lifetime
) -> Sites | None:
    """Return an executor's sites, or None if its calls must run as jobs.

    Raises:
        NoPeerReached: no peer answers.
        UsageError: a peer runs an earlier release.
    """
    # Only a submission notices that a ring file was replaced, or explains that a key is too weak.
    if any(map(is_ring, session.side_files.values())) or keys.strongest_role < Role.SUBMIT:
        return None
    with ExitStack() as undo:
        sites = RingSites(keys, peers, session, large, lifetime)
        undo.callback(sites.close, kills=True)
        sites.join()
        undo.pop_all()
    return sites


class RingSites:
    """The `Sites` of an executor on a ring: one for each peer. Call `join` first."""

    def __init__(
        self, keys: KeySet, peers: Addresses, session: Session, large: LargeValues, lifetime: Lifetime
    ) -> None:
        self._session = session
        self._large = large
        self._lifetime = lifetime
        self._events: list[Event] = []
        self._links = Links(1 + int.from_bytes(os.urandom(7)), self._events, time.monotonic())
        self._connection = CallConnection(keys, peers, self._links)
        self._originals = CarriedOriginals(session)
        self._courier = Courier(keys, peers, session, self._originals, self._on_errand_done)
        self._supplies = Supplies(self._courier, self._broadcast)
        self._batches = Batches(
            self._links,
            self._supplies,
            large,
            self._events,
            lifetime,
            session.lazy_share,
            self._courier.has_warned_of,
        )
        self._workers = RingWorkers(self._links, self._events, session.lazy_share)
        self._is_untidy = False
        self._is_news_due = False
        self._may_have_calls = False
        self._ticked_at = time.monotonic()
        self._silent_ticks = self._waiting_ticks = self._idle_ticks = 0
        self._told = ""
        self._waits_behind: tuple[str, ...] = ()  # the jobs that held the slots when the present wait began
        self._closing = ExitStack()
        self._closing.enter_context(cancelled_on_termination(self._on_termination))
        self._closing.callback(self._connection.close)
        self._closing.callback(self._leave_ring)

    @property
    def has_batches(self) -> bool:
        """Whether a batch has not ended."""
        return bool(self._batches)

    @property
    def have_exit_work(self) -> bool:
        """Whether some worker has threads or finalizers to finish."""
        return self._workers.have_exit_work

    def join(self) -> None:
        """Learn the ring's members."""
        self._connection.join()
        require_this_release(self._connection.contact.members, "no call can run")

    def send(
        self,
        site: int,
        batch: int,
        program: Program,
        calls: list[Pickled],
        budget_s: float,
        *,
        is_urgent: bool = False,
    ) -> None:
        """Queue a batch, which leaves with the next `wait` after its supplies."""
        if self._originals.have_changed(is_busy=bool(self._batches)):
            self._supplies.forget()
        self._may_have_calls = True
        self._idle_ticks = 0
        self._workers.use(site)
        self._batches.add(site, batch, program, calls, budget_s, is_urgent=is_urgent)

    def answer(
        self, site: int, batch: int, ticket: int, data: bytes, handover: Handover = Handover.NONE
    ) -> None:
        """Answer a batch's question."""
        self._batches.answer(site, batch, ticket, data, handover)

    def describe(self, batch: int, contents: Contents) -> None:
        """Learn what a batch holds, for the trace."""
        self._batches.describe(batch, contents)

    def remark(self) -> str:
        """Name a slow peer, for the bar."""
        slow = self._batches.log.slow_peer()
        return "" if slow is None else f"{name_of(slow.peer)} is {slow.times_slower}x slower"

    def recall(self, site: int, batch: int) -> None:
        """Ask for a batch back."""
        self._batches.recall(site, batch)

    def stop(self, site: int, batch: int, limit_s: float) -> None:
        """Tell a batch's peer of its time limit. While no peer answers, repetitions would pile up."""
        if not self._silent_ticks:
            self._links.send(site, StopBatch(batch, limit_s))

    def forget(self, program: Program) -> None:
        """End a program's carrier."""
        self._supplies.forget(program)
        self._is_untidy = True

    def resize(self, workers: int) -> None:
        """Do nothing: peers have their own slots."""

    def end_workers(self) -> None:
        """Have the peers let the workers exit."""
        self._workers.end()

    def wait(self, timeout_s: float | None) -> list[Event]:
        """Exchange frames with the peers, and return the events that follow."""
        if self._is_untidy:
            self._is_untidy = False
            self._supplies.tidy()
        if self._is_news_due:  # only now has the owner counted the events of the tick
            self._is_news_due = False
            for job in self._batches.log.jobs:
                self._links.send_to_any(ShowCalls(job, self._batches.log.news(job, time.monotonic())))
        self._batches.send_supplied()
        if self._events:
            timeout_s = 0.0
        tick_in_s = self._ticked_at + TICK_S - time.monotonic()
        self._connection.wait(min(tick_in_s, inf if timeout_s is None else timeout_s))
        halt_if_terminating()
        now = time.monotonic()
        for site, message in self._connection.messages(now):
            if isinstance(message, OfWorkers):
                self._workers.receive(site, message)
            elif isinstance(message, BatchAsked):
                self._events.append(Asked(site, message.batch, message.ticket, message.data))
            elif isinstance(message, Slots):
                self._batches.note_slots(site, message)
                self._waits_behind = self._waits_behind or message.taken_by
            else:
                self._batches.receive(message)
        if losses := [event for event in self._events if isinstance(event, SiteLost)]:
            self._batches.lose(*losses)
            self._workers.lose(*losses)
        if any(isinstance(event, Outcomes) for event in self._events):
            self._waiting_ticks = 0
            self._waits_behind = ()
            self._told = ""
        if now >= self._ticked_at + TICK_S:
            self._tick(now)
        events = list(self._events)
        self._events.clear()
        return events

    def wake(self) -> None:
        """End a `wait`."""
        self._may_have_calls = True
        self._connection.wake()

    def close(self, *, kills: bool) -> None:  # noqa: ARG002  # peers kill the workers of a closed channel
        """Close the channels, which ends their batches, and remove the supplies from the ring."""
        with self._closing:
            self._supplies.forget()
            self._supplies.tidy()  # carriers without batches end as a success
            for job in self._batches.log.jobs:
                self._send_last_news(job)
            self._connection.close_channels()

    def _broadcast(self, message: ToPeer) -> None:
        if isinstance(message, FinishCarrier) and message.job in self._batches.log.jobs:
            self._send_last_news(message.job)
        self._links.broadcast(message)

    def _send_last_news(self, job: str) -> None:
        """Every peer gets them, so that they reach the leader before any peer's word of the end."""
        self._links.broadcast(ShowCalls(job, self._batches.log.last_news(job, time.monotonic())))

    def _on_errand_done(self) -> None:
        self._is_untidy = True
        self._connection.wake()

    def _on_termination(self) -> None:
        self._courier.releases = False  # the script prints nothing, so the list of jobs tells its end
        self._leave_ring()

    def _leave_ring(self) -> None:
        self._supplies.remove_all()
        self._courier.close()

    def _tick(self, now: float) -> None:
        has_slots = bool(self._links.ready_addresses)
        if has_slots:  # otherwise calls may wait in the owner
            self._may_have_calls = bool(self._batches)
        is_waiting = self._may_have_calls and not self._batches.is_under_way
        self._waiting_ticks = self._waiting_ticks + 1 if is_waiting else 0
        if not is_waiting:
            self._waits_behind = ()
        self._silent_ticks = self._silent_ticks + 1 if self._links.heard_at <= self._ticked_at else 0
        self._idle_ticks = 0 if self._batches else self._idle_ticks + 1
        self._ticked_at = now
        self._is_untidy = True
        self._is_news_due = not self._silent_ticks  # or news would pile up
        if self._idle_ticks == IDLE_TICKS:
            self._supplies.forget()
        if self._workers.is_ending:
            if self._silent_ticks >= ENDING_TICKS or self._connection.contact.is_gone():
                self._workers.give_up()
        elif self._connection.contact.is_gone():
            self._events.append(ProgramFailed(None, NoPeerReached("no peer reached: all peers have ended")))
        elif self._silent_ticks >= OUTAGE_TICKS and self._may_have_calls:
            is_ring_of_up = any(map(saved_ring.is_saved, self._connection.addresses))
            remedy = "; if the hosts have rebooted, run 'ringreduce up' in another terminal"
            problem = f"no peer answers; calls wait for one, until Ctrl-C{remedy if is_ring_of_up else ''}"
            self._tell(problem, self._connection.trouble)
        elif self._waiting_ticks >= QUEUED_TICKS and has_slots and self._waits_behind:
            self._tell(f"calls wait for peers that run {job_list(self._waits_behind)}; see 'ringreduce jobs'")
        elif self._waiting_ticks >= QUEUED_TICKS and has_slots:
            self._tell("calls wait for peers that run other work or fetch data; see 'ringreduce jobs'")
        elif self._waiting_ticks >= QUEUED_TICKS:
            self._tell("calls wait, as no reachable peer takes work; see 'ringreduce members'")

    def _tell(self, problem: str, detail: str = "") -> None:
        if problem != self._told:
            self._told = problem
            self._events.append(Notice(f"warning: {problem} ({detail})" if detail else f"warning: {problem}"))
