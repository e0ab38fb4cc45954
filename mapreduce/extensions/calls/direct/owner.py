"""The owner of an executor's calls: it decides where each one runs, and ends each one once.

Theory
------
A future dies with its process, so no other process needs a record of it. The owner sends batches of calls to
*sites* (`mapreduce.extensions.calls.direct.sites`), and holds on to each call until it has an outcome.

=========  ==========================================  ==================================================
a call is  when                                        then it is
=========  ==========================================  ==================================================
waiting    one of its candidates has room              sent, in a batch with a new number
waiting    it is urgent, and a candidate has slots     sent alone, also beyond `max_workers`
waiting    the same, but its user has cancelled it     ended: `Drop`
waiting    every site keeps refusing its program       ended: `Fail`
sent       `Outcomes` has its index                    ended: `Settle`
sent       `Cut` before its index, `Ended`, `Refused`  waiting; it has not run
sent       `Died`, with other calls in the batch       waiting, to run alone
sent       `Died`, alone                               waiting, or if it is at fault ended: `Fail`
sent       it has run for `max_runtime_s`              still sent: `Stop` asks for a `Died`
sent       `Died` after `Stop`, as the only one left   ended: `Fail`, since it is `Overdue`
sent       `Doubted` has its index                     waiting, or with no better site ended: `Settle`
sent       `Doubted` has an earlier index              waiting; it has not run
sent       `SiteLost`, and the site has closed         waiting, or after `MAX_LOSSES` ended: `Fail`
sent       `SiteLost`, and it may run on there         held, or after `MAX_LOSSES` ended: `Fail`
held       there is a quorum, or none is asked for     waiting
sent       it has not begun, and another site is idle  still sent: `Recall` asks for an `Ended`
any        `Aborted`, `abandon`                        ended: `Fail`
=========  ==========================================  ==================================================

The section "fitness" chooses the candidates. A call that dies is *at fault* after
`tries_alone` failures, if one was on a site that has run other calls, or if no site is left to try. So unfit
sites alone do not fail it, up to `MAX_FAILURES`. A site is named in a `Warn` once another has done better.
If the last site cannot even begin a call, the call returns to one that could. It then ends with an error of
its own, and not with that of one site's initializer, which would break the pool.

`mapreduce.extensions.calls.direct.site_room` picks one of the candidates.
The section "quorum" says when calls are held.
`mapreduce.extensions.calls.direct.site_speeds` keeps the last calls from a slow site, for a limited time.

Why it is safe
--------------
*A call ends at most once.* It is in one place: the queue, the held calls, or one index of one batch. Every
row removes it from there, or leaves it alone. Batch numbers are never used again and a batch never gains a
call, so a doubled or late event finds that place empty, and an outcome cannot reach another call.

*A call runs twice only after `Died`, `Doubted` or `SiteLost`.* Every other way back to the queue is the
site's word that the call has not run and will not. In particular, `Recall` moves nothing.

*A time limit that no call reaches changes nothing.* A call's time begins when its batch has, or with the
outcome before its own. So neither its wait for a slot nor the age of the pool counts. `Stop` moves nothing,
and the site checks the time again. So an outcome counts that was merely late, as after a network outage.

*Every call ends*, given a site that answers, and a quorum if one is asked for. A site ends each batch or is
lost, and a batch that begins runs its first call. Failures and losses are counted. A call has a candidate
unless all sites refuse, and then it fails. Each recall doubles the time until the next, so on a busy ring a
call finally stays long enough to get its turn.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Iterable
from dataclasses import dataclass
from math import ceil, inf
from typing import TYPE_CHECKING, assert_never

from mapreduce.engines.protocol.rests import Rests
from mapreduce.extensions.calls.direct.decisions import (
    Drop,
    Effect,
    Fail,
    Forget,
    Overdue,
    Policy,
    Recall,
    Send,
    Settle,
    Stop,
    Warn,
)
from mapreduce.extensions.calls.direct.site_room import SiteRoom, best_site, unless_passed_over
from mapreduce.extensions.calls.direct.site_speeds import Outlook, SiteLoad, SiteSpeeds
from mapreduce.extensions.calls.direct.sites import (
    Aborted,
    BatchEvent,
    Began,
    Cut,
    Died,
    Doubted,
    Ended,
    Outcomes,
    Refused,
    SiteLost,
    SiteReady,
)
from mapreduce.extensions.calls.direct.waiting import Call, WaitingCalls

if TYPE_CHECKING:
    from mapreduce.extensions.calls.call_mapper import Outcome

MAX_LOSSES = 16  # generous, since most losses are not the call's fault
ALONE_AFTER_LOSSES = MAX_LOSSES // 2
RECALL_AFTER_S = 0.1
MAX_DOUBLINGS = 24
MAX_FAILURES = 10
STOP_AGAIN_S = 1.0  # a site ignores `Stop` while the batch has a slot, but no process yet


@dataclass(slots=True)
class _Batch:
    site: SiteRoom
    program: int
    calls: dict[int, Call]  # by index; only those without an outcome
    length: int
    recall_at: float
    charged: list[SiteRoom]  # it counts among the batches of each
    has_begun: bool = False
    stop_at: float = inf
    is_stopped: bool = False  # since its last outcome


class Owner:
    """The state machine that assigns an executor's calls to sites, and ends each call once.

    It takes calls and events in any order. After them, and at `next_deadline`, `advance` gives the effects.

    Args:
        may_start: whether a call is still wanted. From then on its user cannot cancel it.

    Attributes:
        max_workers: the most batches at all sites together, or None.
        counts_processes: that also limits the worker processes, idle or not.
        shares_objects: calls may wait for each other, so `max_runtime_s` only causes a warning.
        next_deadline: when `advance` is due without an event, or infinity.
    """

    def __init__(self, policy: Policy, may_start: Callable[[Call], bool]) -> None:
        self.max_workers: int | None = None
        self.counts_processes = False
        self.shares_objects = False
        self.next_deadline = inf
        self._policy = policy
        self._site_limit: int | None = None
        self._may_start = may_start
        self._waiting = WaitingCalls()
        self._held: list[Call] = []
        self._quorum = Quorum(resubmits=policy.resubmits)
        self._has_told_of_holding = False
        self._max_runtime_s = policy.max_runtime_s or inf
        self._sites: dict[int, SiteRoom] = {}
        self._batches: dict[int, _Batch] = {}
        self._last_batch = 0
        self._references: defaultdict[int, int] = defaultdict(int)  # by program: calls, batches, being newest
        self._newest_program: int | None = None
        self._next_recall_at = -inf
        self._fitness: defaultdict[int, Fitness] = defaultdict(Fitness)  # by program
        self._speeds = SiteSpeeds(policy.batches_per_slot)
        self._supply = CallSupply()
        self._effects: list[Effect] = []

    @property
    def slots(self) -> int:
        """Those of all sites, as far as they may be used."""
        return sum(site.usable_slots for site in self._sites.values())

    @property
    def all_slots(self) -> int:
        """Those of all sites, also beyond `limit_sites`."""
        return sum(site.slots for site in self._sites.values())

    @property
    def workers(self) -> int:
        """How many calls can run at a time."""
        return min(self.slots, self.max_workers) if self.max_workers else self.slots

    @property
    def has_waiting_calls(self) -> bool:
        """Whether a call waits for a slot."""
        return bool(self._waiting)

    @property
    def is_idle(self) -> bool:
        """Whether every call and every batch has ended."""
        return not (self._waiting or self._held or self._batches)

    def call_at(self, batch: int, index: int) -> Call | None:
        """Return a call of a batch, unless it has an outcome or was taken back."""
        return self._batches[batch].calls.get(index) if batch in self._batches else None

    def first_unfinished(self, batch: int) -> Call | None:
        """Return the first call of a batch that has no outcome."""
        return next(iter(self._batches[batch].calls.values()), None) if batch in self._batches else None

    def running_calls(self, site: int | None = None) -> list[Call]:
        """Return the first unfinished call of each batch that a site has begun, or that any has."""
        begins_at_once = self._policy.batches_per_slot == 1
        sent = (batch for batch in self._batches.values() if site in (None, batch.site.number))
        begun = (batch for batch in sent if batch.has_begun or begins_at_once)
        return [batch.calls[min(batch.calls)] for batch in begun if batch.calls]

    def sent_calls(self) -> list[Call]:
        """Return the calls that sites have. Any of them may have begun, since reports take time."""
        return [call for batch in self._batches.values() for call in batch.calls.values()]

    def finished_counts(self) -> dict[int, int]:
        """Return how many calls have an outcome, for each batch that has further ones."""
        return {number: min(batch.calls) for number, batch in self._batches.items() if batch.calls}

    def sites_of_batches(self) -> dict[int, int]:
        """Return the site of each batch that has not ended."""
        return {number: batch.site.number for number, batch in self._batches.items()}

    def limit_sites(self, limit: int | None) -> None:
        """Use at most so many slots of each site."""
        self._site_limit = limit
        for site in self._sites.values():
            site.limit = limit

    def submit(self, call: Call) -> None:
        """Take a new call."""
        self._supply.note_call(call.function, is_first=not self._batches and not self._waiting)
        self._waiting.add(call)
        self._references[call.program] += 1
        if call.program != self._newest_program:
            self._references[call.program] += 1
            if self._newest_program is not None:
                self._release(self._newest_program)
            self._newest_program = call.program

    def abandon(self, program: int | None, error: BaseException) -> None:
        """Fail all calls of a program, or with None of all programs."""
        for number, batch in list(self._batches.items()):
            if program in (None, batch.program):
                self._waiting.put_back(self._close(number))
        self.fail_waiting(lambda call: program in (None, call.program), error)

    def fail_waiting(self, is_chosen: Callable[[Call], bool], cause: Refused | BaseException) -> None:
        """End some of the calls that wait or are held."""
        held = list(filter(is_chosen, self._held))
        self._held = [call for call in self._held if not is_chosen(call)]
        for call in held + self._waiting.remove(is_chosen):
            self._end(Fail(call, cause) if self._may_start(call) else Drop(call))

    def receive(self, event: SiteReady | SiteLost | BatchEvent, now: float) -> None:
        """Take a site's event."""
        if isinstance(event, SiteReady):
            self._quorum.see(event)
            site = self._sites.setdefault(event.site, SiteRoom(event.site, event.slots, self._site_limit))
            site.slots = event.slots
        elif isinstance(event, SiteLost):
            self._quorum.see(event)
            self._lose_site(event)
        elif event.batch in self._batches:
            self._update_batch(self._batches[event.batch], event, now)

    def advance(self, now: float) -> list[Effect]:
        """Fill the free slots, and return all effects since the last time, to be performed in order."""
        for fitness in self._fitness.values():
            fitness.rests.wake(now)
        self._release_held()
        verdicts_due_at = self._judge_speeds(now)
        if self._waiting:
            self._give_up_if_refused(now)
            self._dispatch(now)
        deadlines = [verdicts_due_at, self._recall_stalled(now), self._stop_overdue(now)]
        if self._waiting:
            deadlines += [self._give_up_at(call.program, now) for call in self._waiting.heads()]
        deadlines += [fitness.rests.next_deadline for fitness in self._fitness.values()]
        self.next_deadline = min(deadlines)
        effects = self._effects
        self._effects = []
        return effects

    # -- events ------------------------------------------------------------------------------------------

    def _update_batch(self, batch: _Batch, event: BatchEvent, now: float) -> None:
        match event:
            case Outcomes():
                self._note_begun(batch, now)
                self._settle(batch, event, now)
            case Ended():
                if not batch.has_begun:
                    batch.site.stalled_at = now
                    for call in batch.calls.values():
                        call.recalls += 1
                self._waiting.put_back(self._close(event.batch))
            case Began():
                self._note_begun(batch, now)
            case Cut():
                self._note_begun(batch, now)
                batch.length = min(batch.length, event.length)
                behind = [index for index in batch.calls if index >= event.length]
                self._waiting.put_back([batch.calls.pop(index) for index in behind])
            case Died() if batch.is_stopped and len(batch.calls) == 1:
                (call,) = self._close(event.batch)
                self._end(Fail(call, Overdue(self._max_runtime_s, event)))
            case Died():
                self._blame(batch, event, now)
            case Doubted():
                self._doubt(batch, event, now)
            case Aborted():
                self._waiting.put_back(self._close(event.batch))
                self.fail_waiting(lambda call: call.program == batch.program, event.error)
            case Refused():
                self._fitness[batch.program].note_refusal(batch.site.number, event, now)
                self._waiting.put_back(self._close(event.batch))
            case _:
                assert_never(event)

    def _note_begun(self, batch: _Batch, now: float) -> None:
        if not batch.has_begun:
            batch.stop_at = now + self._max_runtime_s
            batch.site.workers = max(batch.site.workers, min(batch.site.batches, batch.site.slots))
        batch.has_begun = True
        batch.recall_at = inf
        batch.site.stalled_at = -inf

    def _settle(self, batch: _Batch, event: Outcomes, now: float) -> None:
        settled = []
        times_s: dict[Hashable, list[float]] = {}
        for index, outcome in enumerate(event.outcomes, event.first_index):
            call = batch.calls.pop(index, None)
            if call is not None:
                settled.append((call, outcome))
                if call.failures:
                    self._judge_failures(call, outcome, batch.site)
                times_s.setdefault(call.function, []).append(outcome.took_s)
        for function, measured_s in times_s.items():
            self._waiting.measure(function, measured_s)
            self._speeds.measure(batch.site.number, function, sum(measured_s) / len(measured_s))
        if settled:
            self._supply.note_outcome(now)
            self._note_fit(batch)
            batch.stop_at = now + self._max_runtime_s
            batch.is_stopped = False
        self._effects.append(Settle(settled))
        self._release(batch.program, len(settled))

    def _judge_failures(self, call: Call, outcome: Outcome, last_site: SiteRoom) -> None:
        if not outcome.has_returned:
            self._fitness[call.program].acquit_sites(call)
            return
        for site, why in call.failures:
            if site != last_site.number:
                self._warn_once(site, f"a call has succeeded on another peer after {why}")

    def _note_fit(self, batch: _Batch) -> None:
        fitness = self._fitness[batch.program]
        fitness.note_outcome(batch.site.number)
        for site, refusal in fitness.refusals.items():
            if refusal.is_news:
                self._warn_once(site, f"other peers take the calls of {refusal.why}")

    def _warn_once(self, number: int, text: str) -> None:
        site = self._sites.get(number)
        if site is not None and not site.is_reported:
            site.is_reported = True
            self._effects.append(Warn(text))

    def _blame(self, batch: _Batch, death: Died, now: float) -> None:
        """Outcomes may have died with the process, so only a call that ran alone is known to be the cause."""
        fitness = self._fitness[batch.program]
        for call in reversed(self._close(death.batch)):
            call.runs_alone = True
            if batch.length == 1:
                fitness.note_failure(batch.site.number, call, death.reason, now)
                call.began_on = batch.site.number
            if self._is_at_fault(call, fitness):
                fitness.acquit_sites(call)
                self._end(Fail(call, death))
            else:
                self._waiting.put_back([call])

    def _is_at_fault(self, call: Call, fitness: Fitness) -> bool:
        if len(call.failures) < self._policy.tries_alone:
            return False
        has_failed_on_fit_site = any(site in fitness.proven for site, _ in call.failures)
        return has_failed_on_fit_site or not self._may_move(call, fitness)

    def _may_move(self, call: Call, fitness: Fitness) -> bool:
        return len(call.failures) < MAX_FAILURES and bool(fitness.untried(call, self._sites))

    def _doubt(self, batch: _Batch, doubt: Doubted, now: float) -> None:
        fitness = self._fitness[batch.program]
        call = batch.calls[doubt.index]
        fitness.note_failure(batch.site.number, call, doubt.reason, now)
        call.avoids |= doubt.no_better
        if doubt.outcome.has_begun:
            call.began_on = batch.site.number
        elif call.began_on is not None and not fitness.untried(call, self._sites):
            call.avoids -= {call.began_on}
            call.began_on = None
        if not self._may_move(call, fitness):
            fitness.acquit_sites(call)
            self._effects.append(Settle([(batch.calls.pop(doubt.index), doubt.outcome)]))
            self._release(call.program)
        self._waiting.put_back(self._close(doubt.batch))

    def _lose_site(self, loss: SiteLost) -> None:
        site = self._sites.pop(loss.site, None)
        self._speeds.forget(loss.site)
        for fitness in self._fitness.values():
            fitness.forget(loss.site)
        lost = [number for number, batch in self._batches.items() if batch.site is site]
        calls = [call for number in lost for call in self._close(number)]
        for call in reversed(calls):
            call.losses += 1
            if call.losses >= ALONE_AFTER_LOSSES:
                call.runs_alone = True
            if call.losses >= MAX_LOSSES:
                self._end(Fail(call, loss))
            elif loss.may_run_on:
                self._held.append(call)
            else:
                self._waiting.put_back([call])

    def _close(self, number: int) -> list[Call]:
        """Remove a batch, and return its calls without an outcome."""
        batch = self._batches.pop(number)
        for site in batch.charged:
            site.batches -= 1
        self._release(batch.program)
        return list(batch.calls.values())

    def _end(self, effect: Fail | Drop) -> None:
        self._effects.append(effect)
        self._release(effect.call.program)

    def _release(self, program: int, references: int = 1) -> None:
        self._references[program] -= references
        if not self._references[program]:
            del self._references[program]
            self._fitness.pop(program, None)
            self._effects.append(Forget(program))

    # -- decisions ---------------------------------------------------------------------------------------

    def _release_held(self) -> None:
        obstacle = self._quorum.review()
        if not obstacle:
            self._waiting.put_back(self._held[::-1])
            self._held.clear()
            self._has_told_of_holding = False
        elif self._held and not self._has_told_of_holding:
            self._has_told_of_holding = True
            self._effects.append(Warn(f"{obstacle}; start the lost ones or others, or press Ctrl-C"))

    def _stop_overdue(self, now: float) -> float:
        """Ask sites to stop the batches whose present call is over its time. Return when to look again."""
        limit_s = self._max_runtime_s
        if limit_s == inf:
            return inf
        running = {number: batch for number, batch in self._batches.items() if batch.calls}
        overdue = {number: batch for number, batch in running.items() if batch.stop_at <= now}
        if overdue and self.shares_objects:
            self._max_runtime_s = inf
            problem = (
                f"a call goes on beyond {limit_s:g} s (--max-runtime), as it may wait for shared objects"
            )
            self._effects.append(Warn(f"{problem}; --task-timeout ends such calls"))
            return inf
        for number, batch in overdue.items():
            batch.is_stopped = True
            batch.stop_at = now + STOP_AGAIN_S
            self._effects.append(Stop(batch.site.number, number, limit_s))
        return min((batch.stop_at for batch in running.values()), default=inf)

    def _judge_speeds(self, now: float) -> float:
        """Give each site its verdict. Return when one of them ends."""
        supply = self._supply
        call_s = self._speeds.usual_s(supply.function)
        is_fed = supply.advance(now, call_s or 0.0)
        sites = self._sites.values()
        # Quick calls come in batches of equal time. Calls that share objects may all have to run at once.
        are_quick = call_s is not None and call_s < self._policy.batch_s / 4
        matters = len(sites) > 1 and not are_quick and not self.shares_objects
        verdicts = {}
        if matters and self._has_movable_calls() and self.slots:
            loads = [SiteLoad(site.number, site.usable_slots, site.batches) for site in sites if site.slots]
            outlook = Outlook(len(self._waiting) + len(self._batches), is_fed, supply.progress_at)
            verdicts = self._speeds.verdicts(loads, outlook, now)
        for site in sites:
            site.verdict = verdicts.get(site.number)
        return min((verdict.until for verdict in verdicts.values()), default=inf)

    def _has_movable_calls(self) -> bool:
        return bool(self._waiting) or any(batch.recall_at < inf for batch in reversed(self._batches.values()))

    def _dispatch(self, now: float) -> None:
        workers = self.workers
        if not self._waiting or not workers:
            return
        fair_share = ceil(len(self._waiting) / workers)
        max_calls = min(fair_share, self._policy.max_batch_calls)
        budget_s = self._policy.batch_s + self._policy.batch_s_per_slot * workers
        while self._waiting and (placement := self._next_placement()):
            first, site = placement
            # All calls of a batch that dies must run alone, which is slow.
            is_suspect = self._fitness[first.program].rests.has_strikes(site.number)
            wanted = []
            for call in self._waiting.take_batch(first, 1 if is_suspect else max_calls, budget_s):
                if self._may_start(call):
                    wanted.append(call)
                else:
                    self._end(Drop(call))
            if wanted:
                self._send(site, wanted, budget_s, now)

    def _next_placement(self) -> tuple[Call, SiteRoom] | None:
        is_at_limit = len(self._batches) >= (self.max_workers or inf)
        depth = self._policy.batches_per_slot
        max_processes = self.max_workers if self.counts_processes else None
        for call in self._waiting.urgent if is_at_limit else self._waiting.heads():
            site = best_site(self._candidates(call), depth, max_processes, is_urgent=call.is_urgent)
            if site is not None:
                return call, site
        return None

    def _candidates(self, call: Call) -> list[SiteRoom]:
        """Sites without slots count, since each of them returns or is lost."""
        fitness = self._fitness[call.program]
        if len(self._sites) == 1 and not fitness.refusals:
            return list(self._sites.values())
        numbers = fitness.candidates(call, self._sites)
        return [site for site in self._sites.values() if site.number in numbers]

    def _send(self, site: SiteRoom, calls: list[Call], budget_s: float, now: float) -> None:
        program = calls[0].program
        recall_at = now + RECALL_AFTER_S * 2 ** min(calls[0].recalls, MAX_DOUBLINGS)
        self._last_batch += 1
        # An urgent call needs no room, so an unfit site that got its slot back would pass on ever more.
        left = dict(calls[0].failures) if calls[0].is_urgent else {}
        charged = [one for one in self._sites.values() if one is site or one.number in left]
        batch = _Batch(site, program, dict(enumerate(calls)), len(calls), recall_at, charged)
        self._batches[self._last_batch] = batch
        self._references[program] += 1
        for one in charged:
            one.batches += 1
        self._effects.append(Send(site.number, self._last_batch, calls, budget_s))

    def _recall_stalled(self, now: float) -> float:
        """Recall at most one batch for each free slot. Return when to look again."""
        if len(self._sites) == 1:
            return inf
        welcome = unless_passed_over(self._sites.values())
        free_slots = sum(max(0, site.usable_slots - site.batches) for site in welcome)
        if not free_slots:
            return inf
        if now < self._next_recall_at:
            return self._next_recall_at
        self._next_recall_at = now + RECALL_AFTER_S
        due_at = inf
        for number, batch in reversed(self._batches.items()):  # the newest would wait longest
            if batch.recall_at == inf or not self._has_slot_elsewhere(batch):
                continue
            if free_slots and batch.recall_at <= now:
                free_slots -= 1
                batch.recall_at = inf
                self._effects.append(Recall(batch.site.number, number))
            due_at = min(due_at, batch.recall_at)
        return max(due_at, self._next_recall_at)

    def _has_slot_elsewhere(self, batch: _Batch) -> bool:
        welcome = unless_passed_over(self._candidates(batch.calls[0]))
        return any(site is not batch.site and not site.is_full for site in welcome)

    def _give_up_at(self, program: int, now: float) -> float:
        return self._fitness[program].review_refusals(self._sites, now)

    def _give_up_if_refused(self, now: float) -> None:
        programs = [call.program for call in self._waiting.heads()]
        refused = [program for program in programs if self._give_up_at(program, now) <= now]
        if refused:  # for the others, `next_deadline` is due at once
            refusals = self._fitness.pop(refused[0]).refusals  # a later call asks again
            refusal = next(iter(refusals.values()))
            self.fail_waiting(lambda call: call.program == refused[0], refusal)


# -- call supply ----------------------------------------------------------------------------------------
#
# Tells whether a script has submitted all its calls, or feeds further ones as results arrive.
#
# joblib and `imap` keep only a few calls waiting. A short queue then says little about the end of the run.


class CallSupply:
    """How the calls of one executor arrive.

    Attributes:
        function: that of the newest call.
        progress_at: when a call last ended, or the present work began.
    """

    def __init__(self) -> None:
        self.function: Hashable = None
        self.progress_at = -inf
        self._is_beginning = False
        self._has_outcome = False  # since the present work began
        self._has_later_call = False  # since the last `advance`
        self._fed_at = -inf

    def note_call(self, function: Hashable, *, is_first: bool) -> None:
        """Take a submit. The first one finds no other call unfinished."""
        self.function = function
        if is_first:
            self._is_beginning = True
            self._has_outcome = False
        self._has_later_call = self._has_outcome

    def note_outcome(self, now: float) -> None:
        """A call has ended."""
        self._has_outcome = True
        self.progress_at = now

    def advance(self, now: float, call_s: float) -> bool:
        """Return whether the script has followed a result with a call, within about the time of a call."""
        if self._is_beginning:
            self.progress_at = now
            self._fed_at = -inf
        if self._has_later_call:
            self._fed_at = now
        self._is_beginning = self._has_later_call = False
        return now - self._fed_at <= 1.5 * call_s


# -- quorum ---------------------------------------------------------------------------------------------
#
# Decides when a lost site's calls may run again, if only one side of a network partition may go on.
#
# Theory
# ------
# A site that has fallen silent may still run its calls behind a network partition. By default they run again
# at once. With `--no-resubmit`, or on peers with `--when-alone wait`, they run again only where a job would
# go on: while more than half of the sites answer. Otherwise they are *held*, also on one of two.
#
# A lost site counts as *absent* until a new site takes its place, or until the others have a quorum without
# it. So losses one after another do not add up. A cut silences its sites together, and a silent site has no
# slots before it is lost. So a minority cannot reach a quorum by losing the others one at a time.


class Quorum:
    """Counts the sites of one executor that answer, and those that should."""

    def __init__(self, *, resubmits: bool) -> None:
        self._resubmits = resubmits
        self._waits_when_alone = False
        self._slots: dict[int, int] = {}  # by site
        self._absent = 0

    def see(self, event: SiteReady | SiteLost) -> None:
        """Take a site's event."""
        if isinstance(event, SiteReady):
            if event.site not in self._slots:
                self._absent = max(0, self._absent - 1)
            self._slots[event.site] = event.slots
            self._waits_when_alone |= event.waits_when_alone
        elif self._slots.pop(event.site, None) is not None and event.may_run_on:
            self._absent += 1

    def review(self) -> str:
        """Say why the calls of lost sites are held. Otherwise forget the absent sites, and return ""."""
        if self._resubmits and not self._waits_when_alone:
            self._absent = 0
            return ""
        total = len(self._slots) + self._absent
        answering = sum(1 for slots in self._slots.values() if slots)
        needed = total // 2 + 1
        if answering >= needed:
            self._absent = 0
            return ""
        option = "--when-alone wait" if self._waits_when_alone else "--no-resubmit"
        return f"with {option}, the calls of lost peers wait until {needed} of {total} peers answer"


# -- fitness --------------------------------------------------------------------------------------------
#
# Which sites get the calls of one program, after some have refused it or have failed on its calls.
#
# A call prefers the sites where it has not failed, and among those the ones that do not rest
# (`mapreduce.engines.protocol.rests`). It waits for them even if they are busy.
#
# A refusal stands until the site has run a call, and the site is asked again after each rest. Once all sites
# refuse, only those with an old refusal are asked, once more. So calls fail on fresh refusals only, and they
# do fail, however long each refusal takes.

REFUSED_FOR_S = 3.0  # a site that can run the program may still be connecting
FRESH_FOR_S = 3.0


class Fitness:
    """Remembers which sites have refused one program, or have failed on its calls.

    Attributes:
        proven: the sites that have given an outcome.
        refusals: those that stand, by site.
    """

    def __init__(self) -> None:
        self.rests: Rests[int] = Rests()
        self.proven: set[int] = set()
        self.refusals: dict[int, Refused] = {}
        self._refused_at: dict[int, float] = {}
        self._all_refuse_since = inf

    def note_outcome(self, site: int) -> None:
        """A site has run a call to its end."""
        self.forget(site)
        self.proven.add(site)

    def note_failure(self, site: int, call: Call, why: str, now: float) -> None:
        """A call has failed in a way that may be the site's fault."""
        self._withdraw_refusal(site)
        if not call.failures:
            self.rests.strike(site, now)
        call.failures += ((site, why),)
        call.avoids |= {site}

    def note_refusal(self, site: int, refusal: Refused, now: float) -> None:
        """A site cannot run the program just now."""
        self.refusals[site] = refusal
        self._refused_at[site] = now
        self.rests.rest(site, now)

    def acquit_sites(self, call: Call) -> None:
        """A call has failed for good, so its failures say nothing about the sites."""
        for site, _ in call.failures:
            self.rests.clear(site)

    def forget(self, site: int) -> None:
        """Drop all that is known of a site."""
        self._withdraw_refusal(site)
        self.rests.clear(site)
        self.proven.discard(site)

    def untried(self, call: Call, sites: Iterable[int]) -> frozenset[int]:
        """Return the sites where a call that has failed may still succeed."""
        return frozenset(sites).difference(call.avoids, self.refusals)

    def candidates(self, call: Call, sites: Collection[int]) -> frozenset[int]:
        """Return the sites that may get a call now."""
        if call.avoids and (untried := self.untried(call, sites)):
            return self.rests.preferred(untried)
        return self.rests.preferred(frozenset(filter(self._may_ask, sites)))

    def review_refusals(self, sites: Collection[int], now: float) -> float:
        """Take all sites, while a call waits. Return when to give up, or infinity."""
        if not sites or any(site not in self.refusals for site in sites):
            self._all_refuse_since = inf
            return inf
        self._all_refuse_since = min(self._all_refuse_since, now)
        return inf if any(map(self._may_ask, sites)) else self._all_refuse_since + REFUSED_FOR_S

    def _may_ask(self, site: int) -> bool:
        if site not in self.refusals:
            return True
        if self._all_refuse_since == inf:
            return not self.rests.is_resting(site)
        return self._refused_at[site] < self._all_refuse_since - FRESH_FOR_S

    def _withdraw_refusal(self, site: int) -> None:
        self.refusals.pop(site, None)
        self._refused_at.pop(site, None)
        self._all_refuse_since = inf
