"""The batches that an executor has given to its ring, from their supplies to their last event.

==========  ==========================================  ===================================================
a batch is  when                                        then it is
==========  ==========================================  ===================================================
new         it is too large for a message               over: `Died`, so the owner finds the call at fault
waiting     its supplies are on the ring                sent
waiting     an errand has failed                        over: `Aborted`
waiting     it is recalled                              over: `Ended`
sent        its last report arrives, or it comes back   over: `Ended`
sent        a file that it wrote was not stored         over: `Aborted`
sent        it comes back, and its reads keep failing   over: `Aborted`
sent        its process dies, or is stopped             over: `Died`
sent        another peer may better its last outcome    over: `Doubted`
sent        the peer cannot run or load its program     over: `Refused`
sent        its carrier was cancelled                   over: `Aborted`
sent        the peer lacks its carrier or a value       over: `Ended`; the next batch brings a successor
sent        the same, `MAX_LOSSES_IN_A_ROW` times       over: `Refused`, since that peer may be cut off
either      its site is lost                            over; the owner has `SiteLost`
==========  ==========================================  ===================================================
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from time import monotonic
from typing import TYPE_CHECKING, assert_never

from mapreduce.engines.protocol.outcome import FailureKind
from mapreduce.errors import JobError
from mapreduce.extensions.calls.direct.codec import BatchReader, pack_calls
from mapreduce.extensions.calls.direct.sites import (
    Aborted,
    Began,
    Died,
    Differed,
    Doubted,
    Ended,
    Event,
    Handover,
    Lifetime,
    Logged,
    Notice,
    Output,
    Refused,
    SiteLost,
)
from mapreduce.system.difference_rule import catching
from mapreduce.system.peer_names import name_of, named
from mapreduce.system.sharing.lazy_share import LazyShare
from mapreduce.tasks.common.orders import CallReport, unpack_report
from mapreduce.tasks.common.worker_numbers import ASK_FOR_NUMBER
from p2p.extensions.calls.client.batch_files import BatchFiles
from p2p.extensions.calls.client.call_log import CallLog, LoggedBatch
from p2p.extensions.calls.client.doubts import with_doubt
from p2p.extensions.calls.client.enclosures import Enclosures, with_enclosed
from p2p.extensions.calls.client.links import Links
from p2p.extensions.calls.client.repeats import Repeats
from p2p.extensions.calls.client.supplies import Loan, Supplies
from p2p.extensions.calls.peer.channel import MAX_TO_PEER_BYTES
from p2p.messages import calls as q

if TYPE_CHECKING:
    from mapreduce.extensions.calls.call_writer import Pickled
    from mapreduce.extensions.calls.direct.call_progress import Contents
    from mapreduce.extensions.calls.large_values import LargeValue, LargeValues
    from mapreduce.extensions.calls.programs import Program


MAX_LOSSES_IN_A_ROW = 5
MAX_VALUES = 16_384  # the bound of `RunBatch.values`
MAX_PIECES_BYTES = MAX_TO_PEER_BYTES - MAX_VALUES * 1024  # the rest of the message names the values


@dataclass(slots=True)
class _Batch:
    number: int
    site: int
    node: str
    calls: list[Pickled]
    shortened: list[Pickled]  # as they travel
    budget_s: float
    loan: Loan
    reader: BatchReader
    enclosed: Sequence[LargeValue] = ()
    is_urgent: bool = False
    has_begun: bool = False
    is_complete: bool = False  # its last report has arrived
    contents: Contents | None = None
    logged: LoggedBatch | None = None


class Batches:
    """The unfinished batches of one executor on a ring.

    Args:
        large: It holds the executor's large values.
        events: It receives what the owner must know.
        lifetime: It limits the life of a worker process.
        lazy_share: It opens the executor's shared folder.
        has_warned_of: It tells whether the submission of the program has warned of a peer.
    """

    def __init__(
        self,
        links: Links,
        supplies: Supplies,
        large: LargeValues,
        events: list[Event],
        lifetime: Lifetime = Lifetime(),  # noqa: B008  # frozen
        lazy_share: LazyShare | None = None,
        has_warned_of: Callable[[str], bool] = lambda _: False,
    ) -> None:
        self.log = CallLog()
        self._links = links
        self._supplies = supplies
        self._events = events
        self._lifetime = lifetime
        self._has_warned_of = has_warned_of
        self._limits_bytes: dict[int, int] = {}  # the memory of a worker, by site
        self._lazy_share = lazy_share or LazyShare()
        self._files = BatchFiles(self._lazy_share)
        self._enclosures = Enclosures()
        self._repeats = Repeats(large)
        self._batches: dict[int, _Batch] = {}
        self._waiting: dict[int, _Batch] = {}
        self._losses: Counter[int] = Counter()  # by site, since its last report
        self._older_than_loss: set[int] | None = None  # batches; None once a younger one has begun

    def __bool__(self) -> bool:
        return bool(self._batches)

    @property
    def is_under_way(self) -> bool:
        """Whether a batch runs, or this machine is sending its supplies."""
        return bool(self._waiting) or any(batch.has_begun for batch in self._batches.values())

    def add(
        self,
        site: int,
        number: int,
        program: Program,
        calls: list[Pickled],
        budget_s: float,
        *,
        is_urgent: bool = False,
    ) -> None:
        """Take a batch, which a later `send_supplied` sends."""
        if site not in self._links:
            return
        shortened, repeated = self._repeats.shortened(calls)
        values = [*program.large, *repeated, *(value for call in calls for value in call.large)]
        if excess := _excess_of(calls, values):
            self._events.append(Died(number, f"{excess}; split the call, or join its values into fewer"))
            return
        enclosed = self._enclosures.choose(calls, self._limits_bytes.get(site, 0))
        stored = [value for call in calls for value in call.large if value not in enclosed]
        loan = self._supplies.borrow(program, [*program.large, *repeated, *stored])
        node = self._links.node_of(site)
        batch = _Batch(number, site, node, calls, shortened, budget_s, loan, BatchReader(number))
        batch.enclosed = enclosed
        batch.is_urgent = is_urgent
        self._batches[number] = self._waiting[number] = batch

    def describe(self, number: int, contents: Contents) -> None:
        """Have a batch that waits appear in `log` once it is sent."""
        if number in self._waiting:
            self._waiting[number].contents = contents

    def answer(self, site: int, number: int, ticket: int, data: bytes, handover: Handover) -> None:
        """Answer a batch's question."""
        self._links.send(site, q.AnswerBatch(number, ticket, data, self._files.hand_over(number, handover)))

    def recall(self, site: int, number: int) -> None:
        """Ask for a batch back."""
        if number in self._waiting:
            self._end(self._waiting[number], Ended(number))
        elif number in self._batches:
            self._links.send(site, q.RecallBatch(number))

    def send_supplied(self) -> None:
        """Send the batches whose supplies are on the ring."""
        for batch in [batch for batch in self._waiting.values() if batch.loan.is_decided]:
            try:
                job, values = batch.loan.places()
                calls = pack_calls(with_enclosed(batch.shortened, batch.enclosed))
            except Exception as error:
                self._supplies.replace_carrier(batch.loan)
                self._supplies.replace_values(batch.loan)
                self._end(batch, Aborted(batch.number, error.with_traceback(None)))
                continue
            del self._waiting[batch.number]
            generation = self._files.begin(batch.number, batch.calls)
            order = q.RunBatch(
                batch.number,
                job,
                calls,
                batch.budget_s,
                values,
                max_calls=self._lifetime.max_calls,
                generation=generation,
                is_urgent=batch.is_urgent,
                worker_number=ASK_FOR_NUMBER,
                exit_timeout_s=self._lifetime.exit_timeout_s,
            )
            self._links.send(batch.site, order)
            if batch.contents is not None:
                batch.logged = self.log.add(job, batch.node, batch.contents, len(calls), monotonic())

    def lose(self, *losses: SiteLost) -> None:
        """Drop the batches of sites."""
        sites = {loss.site for loss in losses}
        for site in sites:
            del self._losses[site]
            self._limits_bytes.pop(site, None)
        lost = [batch for batch in self._batches.values() if batch.site in sites]
        for batch in lost:
            self._end(batch)
        if lost and len(losses) == 1:
            self._tell_loss(f"{losses[0].why}; its unfinished calls run again")
        elif lost:
            self._tell_loss(f"{len(losses)} peers are lost; their unfinished calls run again")

    def note_slots(self, site: int, slots: q.Slots) -> None:
        """Learn how much memory a site's workers have, which its first message tells."""
        self._limits_bytes.setdefault(site, slots.memory_bytes)

    def receive(self, message: q.OfBatches) -> None:
        """Take a peer's message."""
        match message:
            case q.Slots():
                pass  # see `Links` and `note_slots`
            case q.CallsPrinted():
                self._events.append(Output(2, message.text.encode(errors="replace")))
            case q.CallsLogged():
                self._events.append(Logged(message.record))
            case _ if message.batch not in self._batches:
                pass
            case q.BatchReport():
                self._take_report(self._batches[message.batch], message.data)
            case q.BatchSampled():
                if (logged := self._batches[message.batch].logged) is not None:
                    logged.take_sample(message.live, message.stacks, monotonic())
            case q.BatchBegan():
                self._note_begun(self._batches[message.batch])
                self._events.append(Began(message.batch))
            case q.BatchEnded():
                self._take_back(self._batches[message.batch])
            case q.BatchFailed():
                self._take_failure(self._batches[message.batch], message)
            case q.BatchDeclined():
                self._take_decline(self._batches[message.batch], message)
            case _:
                assert_never(message)

    def _note_begun(self, batch: _Batch) -> None:
        if batch.logged is not None:
            batch.logged.begin(monotonic())
        batch.has_begun = True
        if self._older_than_loss is not None and batch.number not in self._older_than_loss:
            self._older_than_loss = None

    def _tell_loss(self, text: str) -> None:
        """Warn once until the work runs again: peers take the carrier and the values with them."""
        if self._older_than_loss is None:
            self._events.append(Notice(named(f"warning: {text}")))
        self._older_than_loss = set(self._batches)

    def _take_report(self, batch: _Batch, data: bytes) -> None:
        report = unpack_report(data)
        assert isinstance(report, CallReport), "peers forward no other report"
        self._note_begun(batch)
        del self._losses[batch.site]
        failure = self._files.failure_of(batch.number)
        if failure is not None:
            self._end(batch, Aborted(batch.number, failure))
            return
        events = self._events_of(batch, report)
        if batch.logged is not None:
            batch.logged.take_report(report, monotonic())
        if not report.is_last:
            self._pass_on(batch, events)
            return
        events = with_doubt(events, batch.site, name_of(batch.node), self._limits_bytes)
        if isinstance(events[-1], Doubted):  # its files are undone before it runs again, as after a crash
            batch.reader.outcome_count -= 1
        else:
            batch.is_complete = True
        self._end(batch, *events)

    def _events_of(self, batch: _Batch, report: CallReport) -> list[Event]:
        if not report.notices:
            return batch.reader.events(report)
        # Without a shared folder, what compiled code has written may show only at the batch's end.
        may_be_late = batch.reader.outcome_count > 0 and self._lazy_share.share is None
        with catching() as met:
            events = batch.reader.events(report)
        if met:
            late = (
                one._replace(outlasts_fallback=True) if may_be_late and one.options.share else one
                for one in met
            )
            self._events.append(Differed(list(late)))
        return events

    def _take_back(self, batch: _Batch) -> None:
        failure = self._files.failure_of_returned(batch.number, batch.calls[batch.reader.outcome_count :])
        self._end(batch, Ended(batch.number) if failure is None else Aborted(batch.number, failure))

    def _take_failure(self, batch: _Batch, failure: q.BatchFailed) -> None:
        if failure.kind == FailureKind.DIED:
            reason = f"{failure.message} (on peer {name_of(batch.node)})"
            self._end(batch, Died(batch.number, reason, failure.details))
        else:
            self._refuse(batch, f"{failure.message}\n{failure.details}".rstrip())

    def _take_decline(self, batch: _Batch, decline: q.BatchDeclined) -> None:
        match decline.obstacle:
            case q.Obstacle.UNABLE:
                self._refuse(batch, decline.reason)
            case q.Obstacle.CANCELLED:
                self._supplies.replace_carrier(batch.loan)
                self._end(batch, Aborted(batch.number, JobError("the job of these calls was cancelled")))
            case q.Obstacle.NO_CARRIER:
                self._bring_again(batch, decline, "the program of these calls")
            case q.Obstacle.VALUE_LOST:
                self._bring_again(batch, decline, "a large value or file of these calls")
            case _:
                assert_never(decline.obstacle)

    def _bring_again(self, batch: _Batch, decline: q.BatchDeclined, what: str) -> None:
        """Also a lost file needs a new carrier: it may be a side file or a package."""
        cut_off = {site for site, losses in self._losses.items() if losses >= MAX_LOSSES_IN_A_ROW}
        # Such a peer is asked again after each rest, and a new carrier would restart the others' workers.
        if batch.site in cut_off and not cut_off.issuperset(self._limits_bytes):
            self._refuse(batch, decline.reason)
            return
        if decline.obstacle is q.Obstacle.VALUE_LOST:
            self._supplies.replace_values(batch.loan)
        if self._supplies.replace_carrier(batch.loan):
            self._losses[batch.site] += 1
            self._tell_loss(f"the ring has lost {what}, so it is sent again")
        if self._losses[batch.site] < MAX_LOSSES_IN_A_ROW:
            self._end(batch, Ended(batch.number))
        else:
            self._refuse(batch, decline.reason)

    def _refuse(self, batch: _Batch, reason: str) -> None:
        why = named(f"peer {batch.node}: {reason}")
        self._end(batch, Refused(batch.site, batch.number, why, is_news=not self._has_warned_of(batch.node)))

    def _end(self, batch: _Batch, *events: Event) -> None:
        del self._batches[batch.number]
        self._waiting.pop(batch.number, None)
        self._files.finish(batch.calls[: batch.reader.outcome_count])
        if not batch.is_complete:
            finished = batch.reader.outcome_count
            self._files.interrupt(batch.number, batch.calls[finished:], finished)
        self._supplies.give_back(batch.loan)
        self._enclosures.release(batch.enclosed)
        self._pass_on(batch, events)
        if batch.logged is not None:
            batch.logged.end(events[-1] if events else SiteLost(batch.site, "its peer was lost"), monotonic())

    def _pass_on(self, batch: _Batch, events: Sequence[Event]) -> None:
        if batch.logged is not None:
            batch.logged.take_events(events)
        self._events += events


def _excess_of(calls: list[Pickled], values: list[LargeValue]) -> str:
    """Say which limit of a `RunBatch` calls exceed, or return "". A peer would close the channel."""
    count = len({value.digest for value in values})
    if count > MAX_VALUES:
        return f"it has {count:,} large values, and a ring takes at most {MAX_VALUES:,}"
    size_bytes = sum(len(piece) for call in calls for piece in call.pieces)
    if size_bytes > MAX_PIECES_BYTES:
        return (
            f"it has {size_bytes >> 20:,} MiB of small values between its large ones, "
            f"and a ring takes at most {MAX_PIECES_BYTES >> 20} MiB"
        )
    return ""
