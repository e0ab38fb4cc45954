"""Brings an executor's programs and large values to the ring, and removes the programs again.

These errands block, for minutes if peers install packages, so threads run them. They outlast lost peers as
any submission does (`p2p.client.resubmitting`). The owner's limit on batches bounds their number.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import CancelledError, Future
from contextlib import suppress
from dataclasses import replace
from functools import partial
from queue import SimpleQueue
from typing import TYPE_CHECKING, Any, TypeVar

from mapreduce.extensions.calls.call_mapper import Batch
from mapreduce.extensions.calls.call_notices import is_hidden_progress
from mapreduce.interfaces.sessions.job_ownership import owning
from mapreduce.own_inputs import Items, OwnInputs
from mapreduce.packing.specs.options import RunOptions, checked
from mapreduce.plan import CARRIER_LABEL, CARRIER_STEP, DEFAULT_REPLICAS, LAUNCH_VARIABLE
from mapreduce.planned import PlannedJob
from mapreduce.reports.report.waits import Wait
from mapreduce.system.warning_lines import DelayLine, is_warning_or_delay
from p2p.client.contact import Addresses
from p2p.client.resubmitting.draft import Draft, PackedParams
from p2p.client.resubmitting.resubmission import PAUSE_S, Resubmission
from p2p.client.sending.submission import submit_job
from p2p.client.sending.submit_client import SubmitClient, TooFewPeers
from p2p.errors import PeerError
from p2p.extensions.calls.client.originals import CarriedOriginals
from p2p.extensions.calls.client.supplies import CarrierJob
from p2p.transport.keys import KeySet

if TYPE_CHECKING:
    from mapreduce.extensions.calls.large_values import LargeValue
    from mapreduce.extensions.calls.programs import Program
    from mapreduce.interfaces.sessions.session import Session
    from mapreduce.packing.user_code.code import Code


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
