"""The peers of a ring as the `Sites` of an executor.

`links` keeps a channel to each member, over the sockets of `connection`. `batches` sends a batch on one of
them once `supplies` has its program and large values on the ring, where the section "courier" brings them.
The section "workers" ends the processes that have run them. `call_log` keeps their trace.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import CancelledError, Future
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import partial
from math import inf
from queue import SimpleQueue
from typing import TYPE_CHECKING, Any, TypeVar, assert_never

from mapreduce.extensions.calls.call_mapper import Batch
from mapreduce.extensions.calls.call_notices import is_hidden_progress
from mapreduce.extensions.calls.direct.sites import (
    Asked,
    Event,
    Handover,
    Lifetime,
    Notice,
    Outcomes,
    Output,
    ProgramFailed,
    SiteLost,
    Sites,
    WorkersEnded,
)
from mapreduce.interfaces.sessions.job_ownership import cancelled_on_termination, halt_if_terminating, owning
from mapreduce.own_inputs import Items, OwnInputs
from mapreduce.packing.specs.options import RunOptions, checked
from mapreduce.plan import CARRIER_LABEL, CARRIER_STEP, DEFAULT_REPLICAS, LAUNCH_VARIABLE
from mapreduce.planned import PlannedJob
from mapreduce.records.inputs.names import is_ring
from mapreduce.reports.report.waits import Wait
from mapreduce.system.peer_names import name_of
from mapreduce.system.plain_text import job_list
from mapreduce.system.sharing.lazy_share import LazyShare
from mapreduce.system.warning_lines import DelayLine, is_warning_or_delay
from p2p.client.contact import Addresses
from p2p.client.releases import require_this_release
from p2p.client.resubmitting.draft import Draft, PackedParams
from p2p.client.resubmitting.resubmission import PAUSE_S, Resubmission
from p2p.client.sending.submission import submit_job
from p2p.client.sending.submit_client import SubmitClient, TooFewPeers
from p2p.errors import NoPeerReached, PeerError
from p2p.extensions.calls.client.batches import Batches
from p2p.extensions.calls.client.connection import CallConnection
from p2p.extensions.calls.client.links import Links
from p2p.extensions.calls.client.originals import CarriedOriginals
from p2p.extensions.calls.client.supplies import CarrierJob, Supplies
from p2p.messages import calls as q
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
    from mapreduce.extensions.calls.large_values import LargeValue, LargeValues
    from mapreduce.extensions.calls.programs import Program
    from mapreduce.interfaces.sessions.session import Session
    from mapreduce.packing.user_code.code import Code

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


# -- workers --------------------------------------------------------------------------------------------
#
# An executor's workers on the peers: what they say between batches, and their orderly end.
#
# ==========  =============================================  ================================================
# a site is   when                                           then it is
# ==========  =============================================  ================================================
# unused      it gets a batch                                used
# used        the executor has no more calls                 ending: it is sent `EndWorkers`
# ending      it answers `WorkersEnded`                      done
# any         it is lost, or no peer answers at the end      done; `ExitWorkPending` makes that a loss
# ==========  =============================================  ================================================
#
# When all sites are done, the owner gets `WorkersEnded`. A peer limits the time of each worker's exit, so an
# ending site that keeps answering is done at last.


class RingWorkers:
    """Tracks which peers have workers of one executor, and has those exit.

    Args:
        events: It receives what the owner must know.
        lazy_share: It opens the executor's shared folder.

    Attributes:
        is_ending: Some site has yet to answer `EndWorkers`.
    """

    def __init__(self, links: Links, events: list[Event], lazy_share: LazyShare) -> None:
        self.is_ending = False
        self._links = links
        self._events = events
        self._lazy_share = lazy_share
        self._used: set[int] = set()
        self._with_exit_work: set[int] = set()

    @property
    def have_exit_work(self) -> bool:
        """Whether some worker has threads or finalizers to finish."""
        return bool(self._with_exit_work)

    def use(self, site: int) -> None:
        """Note that a site gets a batch."""
        if site in self._links:
            self._used.add(site)

    def end(self) -> None:
        """Have the workers exit. No batch may be left."""
        self.is_ending = True
        for site in sorted(self._used):
            self._links.send(site, q.EndWorkers())
        self._tell_if_ended()

    def receive(self, site: int, message: q.OfWorkers) -> None:
        """Take a peer's message."""
        match message:
            case q.WorkerPrinted():
                self._events.append(Output(1, message.data))
            case q.ExitFailed():
                self._lazy_share.failures.add(message.text)
            case q.ExitWorkPending(is_pending=True):
                self._with_exit_work.add(site)
            case q.ExitWorkPending():
                self._with_exit_work.discard(site)
            case q.WorkersEnded():
                self._with_exit_work.discard(site)
                self._used.discard(site)
                self._tell_if_ended()
            case _:
                assert_never(message)

    def lose(self, *losses: SiteLost) -> None:
        """Expect nothing more of these sites."""
        for loss in losses:
            self._used.discard(loss.site)
            if loss.site in self._with_exit_work:
                self._with_exit_work.remove(loss.site)
                self._tell_of_lost_work(loss.why)
        self._tell_if_ended()

    def give_up(self) -> None:
        """Wait for no site any longer."""
        self.lose(*(SiteLost(site, "a peer no longer answers") for site in sorted(self._used)))

    def _tell_of_lost_work(self, why: str) -> None:
        text = (
            f"{why}, and its workers had not finished their threads and finalizers; what these had yet to "
            "write is lost, so write it in the call itself"
        )
        self._lazy_share.failures.add(text)

    def _tell_if_ended(self) -> None:
        if self.is_ending and not self._used:
            self.is_ending = False
            self._events.append(WorkersEnded())


# -- courier --------------------------------------------------------------------------------------------
#
# Brings an executor's programs and large values to the ring, and removes the programs again.
#
# These errands block, for minutes if peers install packages, so threads run them. They outlast lost peers as
# any submission does (`p2p.client.resubmitting`). The owner's limit on batches bounds their number.

ResultT = TypeVar("ResultT")

THREADS = 4
CLOSE_LIMIT_S = 3.0  # peers end a carrier that nobody holds, and files have a time to live


class _StoppableClient(SubmitClient):
    def __init__(self, keys: KeySet, addresses: Sequence[str], stop: threading.Event) -> None:
        super().__init__(keys, addresses)
        self._stop = stop

    def _arrived(self, timeout_s: float) -> list[Any]:
        if self._stop.is_set():
            raise CancelledError
        return super()._arrived(timeout_s)


class _Lane:
    """Runs errands on daemon threads. Those of a thread pool would hold up the script's exit in an outage."""

    def __init__(self, size: int) -> None:
        self._errands: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
        self._threads = [
            threading.Thread(target=self._serve, name="ringreduce-courier", daemon=True) for _ in range(size)
        ]
        for thread in self._threads:
            thread.start()

    def add(self, errand: Callable[[], None]) -> None:
        self._errands.put(errand)

    def finish(self) -> None:
        for _ in self._threads:
            self._errands.put(None)

    def join(self, limit_s: float) -> None:
        deadline = time.monotonic() + limit_s
        for thread in self._threads:
            thread.join(max(0.0, deadline - time.monotonic()))

    def _serve(self) -> None:
        while errand := self._errands.get():
            errand()
            del errand  # it may hold large values


class Courier:
    """The `Errands` of one executor. `on_done` is called, in any thread, when a future has ended.

    Attributes:
        releases: A cancelled carrier also leaves the list of jobs.
    """

    def __init__(
        self,
        keys: KeySet,
        peers: Addresses,
        session: Session,
        originals: CarriedOriginals,
        on_done: Callable[[], None],
    ) -> None:
        self.releases = True
        self._keys = keys
        self._peers = peers
        self._session = session
        self._originals = originals
        self._on_done = on_done
        self._patience = peers.contact.sibling()
        self._warned_of: tuple[str, ...] = ()
        self._was_accepted = False
        self._latest: tuple[Code | None, PackedParams | None] = (None, None)  # for a carrier's successor
        self._stop_bringing = threading.Event()
        self._stop_removing = threading.Event()
        self._bringing = _Lane(THREADS)
        self._removing = _Lane(THREADS)

    def submit(self, program: Program) -> Future[CarrierJob]:
        """Submit a program's carrier."""
        return self._start(partial(self._submit, program))

    def upload(self, values: Sequence[LargeValue]) -> Future[dict[str, str]]:
        """Put values on the ring; the result has each one's blob by its digest."""
        return self._start(partial(self._upload, values))

    def remove(self, files: Sequence[str], job: str = "") -> None:
        """Remove ring files and cancel a carrier, as far as peers answer."""
        self._removing.add(partial(self._remove, files, job))

    def has_warned_of(self, node: str) -> bool:
        """Whether the latest submission has warned of a peer. It only avoids a repeated line."""
        return node in self._warned_of

    def close(self) -> None:
        """Interrupt what is being brought, and give the removals a little time."""
        self._stop_bringing.set()
        self._patience.give_up()
        for lane in (self._bringing, self._removing):
            lane.finish()
            lane.join(CLOSE_LIMIT_S)
        self._stop_removing.set()
        self._removing.join(PAUSE_S)

    def _start(self, errand: Callable[[RunOptions, Draft, SubmitClient], ResultT]) -> Future[ResultT]:
        def run() -> None:
            try:
                future.set_result(self._through_losses(errand))
            except BaseException as error:
                future.set_exception(error.with_traceback(None))
            self._on_done()

        future: Future[ResultT] = Future()
        self._bringing.add(run)
        return future

    def _through_losses(self, errand: Callable[[RunOptions, Draft, SubmitClient], ResultT]) -> ResultT:
        self._check_open()
        options = checked(self._session.options)
        # These two are rules for the calls. A carrier runs none, and lasts as long as its pool.
        options["max_runtime_s"] = None
        options["resubmit"] = True
        resubmission = Resubmission(options, self._tell)
        addresses = Addresses.of(self._addresses(), self._patience)
        with self._patience.patient(), _StoppableClient(self._keys, addresses, self._stop_bringing) as client:
            try:
                return resubmission.run(client, partial(errand, options, resubmission.draft))
            except BaseException:
                if client.submitting:
                    self.remove((), client.submitting)
                raise

    def _submit(
        self, program: Program, options: RunOptions, draft: Draft, client: SubmitClient
    ) -> CarrierJob:
        no_calls = OwnInputs(items=Items([Batch(0, [], 0.0, is_retried=True)], 1))
        step = replace(program.step, inputs=no_calls)
        job = PlannedJob(steps={CARRIER_STEP: step}, side_files=self._session.side_files)
        options["name"] = self._session.watch.names.take(CARRIER_LABEL)
        options["code"] = program.code
        options["on_bad_record"] = None  # it would pack the program again, and calls have no records
        options["skip_damaged_files"] = False
        if LAUNCH_VARIABLE in os.environ:
            from p2p.client.sending.launched import of_launch

            job = of_launch(job, options)
        latest_code, latest_params = self._latest
        if latest_code is program.code:
            draft.params = latest_params
        workers = self._session.warm_workers
        workers.stays_loaded = True
        has_told = False
        while True:
            try:
                with owning(), workers.named(lambda: False), self._session.lazy_share.submitting():
                    submitted = submit_job(client, job, (), options, self._tell, draft=draft)
            except TooFewPeers as error:
                if not self._was_accepted:
                    raise
                if not has_told:
                    self._tell(f"warning: waiting for more peers: {error}")
                has_told = True
                self._stop_bringing.wait(PAUSE_S)
            else:
                self._was_accepted = True
                self._warned_of = submitted.warned_of
                self._latest = (program.code, draft.params)
                self._originals.watch(draft.own_paths, draft.began_at_ns)
                if (share := self._session.lazy_share.share) is not None:
                    share.program_files.update(draft.own_paths)
                return CarrierJob(submitted.handle.id, draft.uploads)

    def _upload(
        self, values: Sequence[LargeValue], options: RunOptions, _draft: Draft, client: SubmitClient
    ) -> dict[str, str]:
        from p2p.client.blobs.client import BlobClient
        from p2p.client.blobs.planning import plan_blobs

        def report(sent_bytes: int, total_bytes: int) -> None:
            self._check_open()
            wait.reach(sent_bytes, total_bytes)

        with Wait("sending large values") as wait, BlobClient.beside(client) as files:
            plan = plan_blobs([value.path for value in values], bale_bytes=0, on_progress=self._check_open)
            files.send(plan.blobs, replicas=options["replicas"] or DEFAULT_REPLICAS, on_progress=report)
        return {value.digest: str(plan.extents[value.path].blob) for value in values}

    def _remove(self, files: Sequence[str], job: str) -> None:
        if self._stop_removing.is_set():
            return
        addresses = Addresses.of(self._addresses(), self._peers.contact)
        with (
            suppress(PeerError, OSError, CancelledError),
            _StoppableClient(self._keys, addresses, self._stop_removing) as client,
        ):
            if job:
                with suppress(PeerError):
                    client.cancel(job)
                    if self.releases:
                        client.release(job)
            if files:
                from p2p.client.sending.inputs import remove_all

                remove_all(client, files)

    def _addresses(self) -> list[str]:
        return [*self._peers, *self._peers.contact.learned]

    def _check_open(self, *_progress: int) -> None:
        if self._stop_bringing.is_set():
            raise CancelledError

    def _tell(self, text: str) -> None:
        self._check_open()
        # The line of waits tells of delays, and leaves the script's own bar whole.
        is_drawn = isinstance(text, DelayLine) and self._session.options.get("on_message") is None
        if is_warning_or_delay(text) and not is_hidden_progress(text) and not is_drawn:
            self._session.tell(text)
