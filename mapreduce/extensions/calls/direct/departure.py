"""The dispatcher of a pool that leaves the ring when a call meets a difference.

It ends the calls there, and takes back their changes. Then it gives them to the standard workers, or fails
them if there is an obstacle or no `Fallback`. `mapreduce.extensions.stand_in.fallback_rule` has the argument.

Shell: waits for sites and for the standard workers, and opens pickles.
"""

from __future__ import annotations

import os
import sys
import threading
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import BrokenExecutor
from contextlib import suppress
from functools import partial
from queue import Empty, SimpleQueue
from typing import Any, Protocol, cast

from mapreduce.errors import ShareFailed, TaskFailed
from mapreduce.extensions.calls import call_endings, call_mapper, repeated_calls
from mapreduce.extensions.calls.direct.decisions import Drop, Fail, Policy
from mapreduce.extensions.calls.direct.dispatcher import Dispatcher, Submission
from mapreduce.extensions.calls.direct.owner import Owner
from mapreduce.extensions.calls.direct.sites import (
    Asked,
    Differed,
    Ended,
    Event,
    Logged,
    Notice,
    Outcomes,
    Output,
    ProgramFailed,
    SiteReady,
    Sites,
    WorkersEnded,
)
from mapreduce.extensions.calls.direct.standing import Standing, StateChanges
from mapreduce.extensions.calls.direct.waiting import Call
from mapreduce.extensions.calls.repeated_calls import Shown
from mapreduce.packing.user_code.state.shared_memory import copies
from mapreduce.system import difference_rule
from mapreduce.system.difference_rule import Difference
from mapreduce.system.next_command import without_ring
from mapreduce.system.sharing.lazy_share import Progress
from mapreduce.system.timed_queues import next_within
from mapreduce.system.warning_lines import warn

CALLS_PER_WORKER = 2  # the others can still be cancelled, and take no memory for their large values
DRAIN_POLL_S = 0.1

OnEnd = Callable[[bool, Any], None]
"""Takes whether a call has returned, and its result or exception. Any thread may call it."""


class Fallback(Protocol):
    """The standard workers of a pool on a ring."""

    def anchor(self) -> object:
        """Return what must be held while calls are unfinished, or the workers might end."""

    def accepts(self, met: Sequence[Difference], standing: Standing) -> bool:
        """Decide whether the pool falls back to this machine, and tell the user either way."""

    def start(self) -> int:
        """Make the workers ready, after those on the ring have ended. Return their number."""

    def prepared(self, values: Sequence[Any], keywords: Mapping[str, Any]) -> Callable[[], object]:
        """Return a function with its arguments in the form that `run` takes. Raises what pickling does."""

    def run(self, call: Callable[[], object], on_end: OnEnd) -> None:
        """Give the workers a call."""

    def close(self, *, kills: bool) -> None:
        """Let the workers end, whether they were started or not."""


class _RingSites(Sites, Protocol):
    @property
    def has_batches(self) -> bool: ...

    @property
    def have_exit_work(self) -> bool: ...


class _Departure(Exception):
    """Ends a step before it has accepted any of its events."""


class _NoSites:
    """Replaces the sites after a fallback, when the owner gets no call. It serves the loop's waits."""

    def __init__(self, workers: int) -> None:
        self._events = SimpleQueue[Event | None]()  # reentrant, since a finalizer may wake it
        self._events.put(SiteReady(0, workers))

    def wait(self, timeout_s: float | None) -> list[Event]:
        with suppress(Empty):
            event = next_within(self._events, timeout_s)
            return [] if event is None else [event]
        return []

    def wake(self) -> None:
        self._events.put(None)

    def end_workers(self) -> None:
        self._events.put(WorkersEnded())

    def resize(self, workers: int) -> None:
        """The standard pool has its own number."""

    def close(self, *, kills: bool) -> None:
        """`Fallback.close` ends the workers."""


class DepartingDispatcher(Dispatcher):
    """A `Dispatcher` that looks for differences before it accepts outcomes.

    Attributes:
        packing: is held while a call is prepared for the ring, which needs the shared folder.
        has_left: further calls fail if it is `broken`, and else must come with `Submission.for_fallback`.
            It changes only under `packing`.
    """

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.fallback: Fallback | None = None
        self.packing = threading.RLock()
        self.has_left = False
        self._has_fallen_back = False
        self._anchor: object = None
        self._met: deque[Difference] = deque()
        self._state = StateChanges()
        self._newness = StateChanges()  # here any worker counts as changed that is not as new
        self._have_held_files = False  # some workers, between two batches
        self._shown: dict[Call, Shown] = {}
        self._waiting: deque[Call] = deque()  # on this machine, like the next
        self._taken: set[Call] = set()
        self._running_count = 0
        self._room = 0

    def meet(self, differences: Sequence[Difference]) -> None:
        """Take differences that the next call to be added would meet. Any thread may call it."""
        self._met.extend(differences)

    def add(self, calls: dict[Call, Submission], *, is_followed: bool = False) -> None:
        """See `Dispatcher.add`."""
        anchor = None if self.fallback is None else self.fallback.anchor()
        super().add(calls, is_followed=is_followed)
        self._anchor = anchor

    def close(self) -> None:
        """See `Dispatcher.close`."""
        try:
            if self.fallback is not None:
                self.fallback.close(kills=not self._have_workers_ended)
        finally:
            self.fallback = self._anchor = None
            super().close()

    def _step(self, deadline: float) -> float:
        try:
            deadline = super()._step(deadline)
        except _Departure:
            return 0.0
        if self._has_fallen_back:
            self._start_waiting()
        if not self._unfinished:
            anchor, self._anchor = self._anchor, None
            if self._unfinished:  # another thread has just added a call
                self._anchor = anchor
        return deadline

    # -- on the ring -------------------------------------------------------------------------------------

    def _screened(self, events: list[Event]) -> list[Event]:
        met = [one for event in events if isinstance(event, Differed) for one in event.differences]
        met += [self._met.popleft() for _ in range(len(self._met))]
        if not met:
            return events
        is_over = self._is_ending_workers or self._is_stopped or self.broken is not None
        if is_over or self.has_left:
            _report(met)
            return events
        with self.packing:  # a submit waits until it is known what becomes of its call
            self._depart(met, events)
        self._arrive()
        raise _Departure

    def _depart(self, met: list[Difference], events: list[Event]) -> None:
        """Leave the ring. The pool is `broken` afterwards, unless it can go on here."""
        failures = self._session.lazy_share.failures
        earlier_count = failures.count
        standing = self._standing(events)
        fallback = self.fallback
        if fallback is None:
            _report(met)
        falls_back = fallback is not None and fallback.accepts(met, standing)
        self.has_left = True
        self._leave_ring(events, standing)
        if falls_back and failures.count == earlier_count:
            return
        if falls_back:  # an obstacle has shown only during the move
            _report(met)
        # Another pool that has ended meanwhile may have taken the report.
        self.broken = failures.unanswered() or ShareFailed(difference_rule.reason_to_stay(met))

    def _receive(self, event: Event, now: float) -> None:
        self._observe(event)
        super()._receive(event, now)

    def _observe(self, event: Event) -> None:
        match event:
            case Outcomes():
                call = self._owner.call_at(event.batch, event.first_index)
                if call is not None and self._unfinished[call].items:  # the trial call is none of the user's
                    self._state.finish_calls(event.batch)
                    self._newness.finish_calls(event.batch)
            case Ended():
                self._have_held_files |= event.holds_files
                self._state.end_batch(event.batch, has_changed_state=event.may_have_changed_state)
                self._newness.end_batch(event.batch, has_changed_state=not event.leaves_worker_as_new)
            case Output(batch=int() as batch) if call := self._owner.first_unfinished(batch):
                self._shown[call] = self._shown.get(call, Shown()).extended(event.data)

    def _remove(self, call: Call, *, has_failed: bool | None) -> Any:
        self._shown.pop(call, None)
        self._taken.discard(call)
        return super()._remove(call, has_failed=has_failed)

    def _standing(self, events: list[Event]) -> Standing:
        share = self._session.lazy_share.share
        have_work = (
            self._have_held_files
            or any(isinstance(event, Ended) and event.holds_files for event in events)
            or cast(_RingSites, self._sites).have_exit_work
            or (share is not None and share.has_open_files())
        )
        progress = Progress(self._owner.finished_counts(), self._state.has_finished_calls, have_work)
        return Standing(
            has_finished_calls=self._state.has_finished_calls,
            lost_calls_changed_objects=self._exchange is not None and self._exchange.has_lasting_changes(),
            lost_call_count=sum(self._unfinished[call].items for call in self._owner.sent_calls()),
            doubtful_path="" if share is None else share.doubtful_path(progress),
            has_changed_files=bool(self._changed_files()),
            workers_have_work=have_work,
            finished_calls_changed_state=self._state.by_finished_calls,
            workers_are_as_new=not self._newness.by_finished_calls,
            lost_calls_changed_state=any(map(_may_change_state, events)),
        )

    def _leave_ring(self, events: list[Event], standing: Standing) -> None:
        lazy_share = self._session.lazy_share
        finished_counts = self._owner.finished_counts()
        progress = Progress(finished_counts, standing.has_finished_calls, standing.workers_have_work)
        self._show(events)
        if self._progress is not None:
            self._progress.close()
            self._progress = None
        lets_workers_exit = standing.workers_have_work and standing.has_finished_calls
        if self._exchange is not None:
            if lets_workers_exit:
                self._exchange.abandon_all()  # or a batch that waits for an answer would never end
            self._exchange.close()
            self._exchange = None
        if lets_workers_exit:
            self._let_workers_exit(events)
        sites, self._sites = self._sites, cast(Sites, _NoSites(0))
        sites.close(kills=True)
        lazy_share.leave(progress, lambda: self._is_stopped)

    def _let_workers_exit(self, events: list[Event]) -> None:
        """Wait for the lost batches, and then for what the workers write at their exit."""
        from mapreduce.extensions.calls.objects.agents import packed_error

        lazy_share = self._session.lazy_share
        for batch, site in self._owner.sites_of_batches().items():
            self._sites.recall(site, batch)
        files_before = self._changed_files()
        may_be_spoiled = False
        is_ending = False
        while not self._is_stopped and not any(
            isinstance(one, WorkersEnded | ProgramFailed) for one in events
        ):
            for event in events:
                if isinstance(event, Asked):
                    refusal = packed_error(TaskFailed("the pool has left the ring"))
                    self._sites.answer(event.site, event.batch, event.ticket, refusal)
            may_be_spoiled |= any(map(_may_change_state, events))
            if not is_ending and not cast(_RingSites, self._sites).has_batches:
                is_ending = True
                # So that no lost batch counts as an author afterwards.
                lazy_share.collect(lambda: self._is_stopped)
                self._sites.end_workers()
            events = self._sites.wait(DRAIN_POLL_S)
            self._show(events)
        lazy_share.collect(lambda: self._is_stopped)
        if may_be_spoiled:
            text = "an unfinished call may have used the open files or finalizers of its worker"
            paths = sorted(path for path, _ in self._changed_files().items() - files_before.items())
            lazy_share.failures.add(f"{text}, so check {', '.join(paths)}" if paths else text)

    def _changed_files(self) -> dict[str, str]:
        share = self._session.lazy_share.share
        return {} if share is None else share.changed_files()

    def _show(self, events: list[Event]) -> None:
        """Pass on all but the standard output of lost calls."""
        for event in events:
            if isinstance(event, Notice | Logged) or (isinstance(event, Output) and event.batch is None):
                super()._receive(event, 0.0)

    # -- on this machine ---------------------------------------------------------------------------------

    def _arrive(self) -> None:
        self._owner = Owner(Policy(), self._may_start)
        self._programs.clear()
        self.backlog.on_lasting = None
        self._has_fallen_back = True
        if self._is_stopped:
            return
        fallback = self.fallback
        # One place is enough for failing each call in turn.
        workers = 1 if fallback is None or self.broken is not None else fallback.start()
        self._room = CALLS_PER_WORKER * workers
        self._sites = cast(Sites, _NoSites(workers))
        self._submit(self._unfinished.copy())

    def _submit(self, calls: dict[Call, Submission]) -> None:
        if not self._has_fallen_back:
            super()._submit(calls)
            return
        new = [call for call in calls if call in self._unfinished and call not in self._taken]
        self._taken.update(new)
        self._waiting.extend(new)

    def _start_waiting(self) -> None:
        while self._waiting and self._running_count < self._room and not self._is_stopped:
            call = self._waiting.popleft()
            if not self._may_start(call):
                self._perform(Drop(call))
            elif self.broken is not None:
                self._perform(Fail(call, self.broken))
            else:
                self._start(call)

    def _start(self, call: Call) -> None:
        assert self.fallback is not None, "the pool has fallen back"
        submission = self._unfinished[call]
        self._running_count += 1
        on_end: OnEnd = partial(self._note_end, call)
        try:
            prepared = submission.for_fallback or self.fallback.prepared(*_opened(submission))
            if call in self._shown and sys.stdout is sys.__stdout__:
                prepared = partial(repeated_calls.run_after_shown, self._shown[call], prepared)
                on_end = partial(self._note_repetition, submission.name, on_end)
            self.fallback.run(prepared, on_end)
        except Exception as error:
            self._running_count -= 1
            if isinstance(error, BrokenExecutor):
                self.broken = error
            self._perform(Fail(call, error))

    def _note_repetition(self, name: str, on_end: OnEnd, has_returned: bool, value: Any) -> None:
        if has_returned:
            is_repeated, has_returned, value = value
            if not is_repeated and not os.isatty(1):
                warn(f"the output holds lines that {name}() printed on a peer, and did not print again here")
        on_end(has_returned, value)

    def _note_end(self, call: Call, has_returned: bool, value: Any) -> None:
        self._request(partial(self._end, call, has_returned, value))

    def _end(self, call: Call, has_returned: bool, value: Any) -> None:
        self._running_count -= 1
        receiver = self._remove(call, has_failed=not has_returned)
        self.deliveries.add(partial(call_endings.pass_on, receiver, has_returned, value))


def _report(met: Sequence[Difference]) -> None:
    for difference in met:
        difference_rule.report(difference)


def _may_change_state(event: Event) -> bool:
    return isinstance(event, Ended) and event.may_have_changed_state


def _opened(submission: Submission) -> tuple[list[Any], dict[str, Any]]:
    """Return the function and arguments of a call that was pickled for the ring."""
    assert submission.program is not None, "it is not for home"
    runner = cast(call_mapper.Runner, submission.program.step.mapper)
    paths = {value.digest: value.path for value in submission.pickled.large}
    earlier_copies = set(copies)
    values, keywords = runner.open_call(submission.pickled.pieces, paths.__getitem__)
    if set(copies) - earlier_copies:
        raise ShareFailed(without_ring("a call has only a copy of an array in shared memory"))
    return values, keywords
