"""How the jobs on one peer share its slots.

Theory of operation
-------------------
A free slot goes to the job that is furthest below its share, and each step of priority doubles a share. A job
with nothing to run leaves its share to the others. A slot is briefly reserved (`asking_s`) for a job that has
just claimed tasks, so that the round trip does not cost it its share. A job claims according to its share and
the free slots. Busy workers therefore queue few tasks that idle ones could run, and these can be revoked.

A slot is given more than one attempt at a time where tasks are so short that it would wait for the next one
(`WorkerJob.depth`); a job's attempts count against its share by that measure.

An attempt with needs (`mapreduce.needs`) begins when these are free, counted over all jobs, and may take
several slots. While such a job is the furthest below its share, slots that become free are reserved for it.

A job that gets no slot may run beside the others (see "extra slots"). While it
waits, its leader or client hears which jobs hold the slots. In an extra slot it hears only of stalled ones.

A launched script waits for other jobs, so it begins at once and counts against no limit.

A carrier job claims nothing. Its attempts are the batches of calls that a client sends to this peer. They may
come without end, so beside a carrier, jobs of equal rank take turns.

Jobs beyond `jobs_most` wait, and no tasks are claimed for them. Small jobs go first
(`mapreduce.packing.specs.job_sizes`), then the order of arrival decides.

A job whose locks cannot be reached waits too (`mapreduce.engines.protocol.lock_protocol`).
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from math import ceil, inf

from mapreduce.engines.protocol.effects import WorkerEffect
from mapreduce.engines.ring.replicas.eligibility import resources_of
from mapreduce.engines.ring.worker.worker_job import WorkerJob
from mapreduce.needs import CPU, MEMORY, slots_taken
from membership.view import Member


class WorkerSlots:
    """The slots of one worker, which adds and removes the `jobs`.

    Attributes:
        fill_at: The worker must call `fill` at this time, because a reserved slot becomes free or a job gets
            an extra one.
    """

    def __init__(self, jobs: Mapping[str, WorkerJob], count: int, jobs_most: int) -> None:
        self.count = count
        self.fill_at = inf
        self._jobs = jobs
        self._jobs_most = jobs_most
        self._has = {CPU: count}
        self._turn = 1  # grows with each attempt that gets a slot
        self._extra = ExtraSlots()

    def learn_resources(self, me: Member | None) -> None:
        """Take what this peer has beside slots from its record in the view."""
        resources = {} if me is None else resources_of(me)
        self._has = {**resources, CPU: self.count}

    def share_out(self, *, is_draining: bool) -> None:
        """Say how many slots each job should claim for."""
        known = [job for job in self._jobs.values() if job.plan is not None and not job.is_paused]
        known = [job for job in known if not (job.is_launch or job.is_carrier)]
        served = sorted(known, key=lambda job: not job.is_small)[: self._jobs_most]
        total = sum(map(_weight, served))
        for job in self._jobs.values():
            is_served = job in served or (job.is_launch and not job.is_paused)
            job.claiming.may_claim = is_served and not is_draining
            if job in served:
                job.claiming.job_slots = max(1, ceil(self.count * _weight(job) / total))

    def fill(self, now: float) -> list[WorkerEffect]:
        """Give free slots to the jobs that have the least of their share."""
        out: list[WorkerEffect] = []
        for job in self._jobs.values():
            if job.is_launch and not job.is_paused and job.run_next(is_extra=True):
                out += job.take_out()
        load = sum(job.attempts.running * self._width(job) for job in self._jobs.values())
        kept: dict[str, int] = {}
        self.fill_at = inf
        ready = self._ready_jobs()
        if any(not job.attempts.running for job in ready):
            load = sum(self._occupied(job, now) for job in self._jobs.values())
        empty = (job for job in self._jobs.values() if not (job.attempts.queue or job.needs))
        asking = [job for job in empty if job.asks(now)] if ready else []
        while ready and load < self.count:
            job = self._first(ready + asking, kept)
            if job.needs and not self._free_for(job):
                ready.remove(job)
                continue
            if job.needs and load + self._width(job) > self.count + 1e-9:
                load = self.count  # narrower attempts would keep it waiting for ever
                break
            if job.attempts.queue:
                load += job.run_next() * self._width(job)
                self._turn += 1
                job.last_turn = self._turn
                job.last_turn_at = now
            else:  # its task may come in a moment: keep the slot
                kept[job.job] = kept.get(job.job, 0) + 1
                load += 1 / job.claiming.depth
                self.fill_at = min(self.fill_at, job.claiming.ask_at_once(now))
            if not job.attempts.queue and job in ready:
                ready.remove(job)
            out += job.take_out()
        out += self._fill_extra(now)
        self._note_earlier_jobs()
        load -= sum(count / self._jobs[name].claiming.depth for name, count in kept.items())
        idle = max(0, int(self.count - load + 1e-9))
        for job in self._jobs.values():
            if job.is_carrier:
                continue
            usable = min(idle // int(self._width(job)), self._free_for(job)) if job.needs else idle
            job.claiming.may_use(usable, now)
        return out

    def _first(self, rivals: list[WorkerJob], kept: Mapping[str, int]) -> WorkerJob:
        """Return the job that gets the next slot. `kept` counts the slots that are reserved for each."""
        if len(rivals) == 1:
            return rivals[0]
        if any(job.is_carrier for job in rivals):
            rivals = sorted(rivals, key=lambda job: job.last_turn)
        return min(rivals, key=lambda job: self._rank(job, kept.get(job.job, 0)))

    def _rank(self, job: WorkerJob, kept: int) -> tuple[float, int, float]:
        """Order jobs by the part of their share that they use.

        One with needs wins every other tie. Priority decides the rest: on a single slot, all are ties.
        """
        if not job.needs:
            turn = 0
        elif job.last_turn == self._turn:
            turn = 1
        else:
            turn = -1
        return (job.attempts.running + kept) * self._width(job) / _weight(job), turn, -_weight(job)

    def _width(self, job: WorkerJob) -> float:
        """Return how many slots one attempt of a job counts as."""
        if job.is_launch:
            return 0.0
        return slots_taken(job.needs, self._has) if job.needs else 1 / job.claiming.depth

    def _occupied(self, job: WorkerJob, now: float) -> float:
        """Return how many slots a job holds. Attempts that were expected to be quick may turn out slow."""
        expected = job.attempts.running * self._width(job)
        if job.is_launch or now < job.last_turn_at + PATIENCE_S:
            return expected
        return max(expected, min(job.attempts.running, self.count))

    def _free_for(self, job: WorkerJob) -> int:
        """Return for how many more attempts of a job the resources are free, slots aside."""
        counts = [self.count]
        for name, amount in job.needs.items():
            used = sum(other.attempts.running * other.needs.get(name, 0) for other in self._jobs.values())
            if name not in (CPU, MEMORY):
                counts.append((self._has.get(name, 0) - used) // amount)
        return max(0, min(counts))

    def _ready_jobs(self) -> list[WorkerJob]:
        """Return the jobs that can start an attempt. Of the isolated jobs, only one runs at a time."""
        jobs = [job for job in self._jobs.values() if not (job.is_paused or job.is_launch)]
        jobs = [job for job in jobs if not job.awaits_room()]
        isolated = [job for job in jobs if job.is_isolated]
        chosen = max(isolated, key=lambda job: (job.attempts.running, bool(job.attempts.queue)), default=None)
        return [job for job in jobs if job.attempts.queue and (job is chosen or not job.is_isolated)]

    def _fill_extra(self, now: float) -> list[WorkerEffect]:
        """Give extra slots to the jobs that have no slot, and tell the remaining ones whom they wait for."""
        jobs = self._jobs.values()
        waiting = self._without_slot()
        self._extra.observe(jobs, waiting, now)
        out: list[WorkerEffect] = []
        taken = self._extra_taken(now) if waiting else 0
        for job in sorted(waiting, key=lambda job: (-_weight(job), self._extra.ran_s(job))):
            due_at = self._extra.due_at(job, taken=taken)
            if now < due_at:
                self.fill_at = min(self.fill_at, due_at)
                continue
            job.stalled_jobs = tuple(
                [one.job for one in self._holders() if one.reports.has_stalled_attempt()]
            )
            taken += job.run_next(is_extra=True)
            job.last_turn_at = now
            out += job.take_out()
            waiting.remove(job)
            self._extra.observe(jobs, waiting, now)
        holders = tuple([job.job for job in self._holders()])
        for job in jobs:
            job.waits_behind = holders if job in waiting else ()
        return out

    def _holders(self) -> list[WorkerJob]:
        return [job for job in self._jobs.values() if job.attempts.running and not job.is_launch]

    def _note_earlier_jobs(self) -> None:
        """Tell each job whether an earlier one runs here. Scripts and pools may be waiting for that job."""
        runs_earlier_job = False
        for job in self._jobs.values():
            job.runs_earlier_job = runs_earlier_job
            if job.attempts.running and not (job.is_launch or job.is_carrier):
                runs_earlier_job = True

    def _without_slot(self) -> list[WorkerJob]:
        """Return the jobs that could start an attempt, and run none."""
        if len(self._jobs) == 1:
            return []
        return [job for job in self._ready_jobs() if not job.attempts.running]

    def _extra_taken(self, now: float) -> int:
        """Return how many processes work beyond the slots. Jobs share no process."""
        used = sum(min(ceil(self._occupied(job, now)), self.count) for job in self._jobs.values())
        return max(0, used - self.count)


def _weight(job: WorkerJob) -> float:
    """A job's share of the slots relative to others': each step of priority doubles it."""
    return 2.0 ** (job.plan.priority if job.plan is not None else 0)


# -- extra slots ----------------------------------------------------------------------------------------
#
# Lets a job start on a peer whose slots are all taken by other work.
#
# Theory of operation
# -------------------
# Attempts are never preempted, and one may take hours. So a job that has no slot on this peer may run one
# attempt at a time in an *extra* slot. Its input does not tell how long a job takes, so the peer measures it:
#
# ====================================  =================================================================
# a job that has run on this peer for   gets
# ====================================  =================================================================
# less than `SHORT_S`                   one of `EXTRA_SLOTS`: by priority, then the job that has run least
# longer                                only the first of them, and only if no other job has begun an
#                                       attempt for `SHORT_S`
# ====================================  =================================================================
#
# Extra attempts use memory beyond the slots' shares. The second row therefore keeps a queue of long jobs
# within the slots while these change hands, and leaves room for a short job while they do not.
#
# A job first waits for `PATIENCE_S` in total. Meanwhile a slot may become free, or its leader may move the
# task to an idle peer. An attempt that needs more than one core, or any other resource, gets no extra slot.
#
# An attempt may fail only because it runs beside another, which holds a port, a device or the memory. So a
# failure in an extra slot is reported as discarded, which the leader does not count, and the rest of that
# stage waits for this peer's ordinary slots. That bounds the free attempts: one for each stage and peer. A
# step with `max_attempts=1` must not be repeated, so it gets no extra slot.

EXTRA_SLOTS = 2
PATIENCE_S = 0.5
SHORT_S = 10.0


@dataclass(slots=True)
class _Stopwatch:
    """Adds up the times during which a condition holds."""

    earlier_s: float = 0.0
    since: float = inf

    def set(self, now: float, *, is_on: bool) -> None:
        if is_on:
            self.since = min(self.since, now)
        elif self.since < inf:
            self.earlier_s += now - self.since
            self.since = inf

    def reaches_at(self, total_s: float) -> float:
        """Return when it shows so much, if it is on."""
        return self.since + (total_s - self.earlier_s)


class ExtraSlots:
    """Measures how long the jobs of one worker run and wait, and chooses who gets an extra slot."""

    def __init__(self) -> None:
        self._running: dict[WorkerJob, _Stopwatch] = {}
        self._waiting: dict[WorkerJob, _Stopwatch] = {}

    def observe(self, jobs: Collection[WorkerJob], waiting: Sequence[WorkerJob], now: float) -> None:
        """Note which jobs run from now on, and which wait without any slot. Forget all but `jobs`."""
        self._running = {job: self._running.get(job) or _Stopwatch() for job in jobs}
        self._waiting = {job: self._waiting.get(job) or _Stopwatch() for job in jobs}
        for job in jobs:
            self._running[job].set(now, is_on=job.attempts.running > 0)
            self._waiting[job].set(now, is_on=job in waiting)

    def ran_s(self, job: WorkerJob) -> float:
        """Return for how long a waiting job has run here."""
        return self._running[job].earlier_s

    def due_at(self, job: WorkerJob, *, taken: int) -> float:
        """Return when a waiting job gets an extra slot, if `taken` are in use and nothing changes."""
        if job.needs not in ({}, {CPU: 1}) or taken >= EXTRA_SLOTS or not job.may_use_extra_slot:
            return inf
        has_waited_at = self._waiting[job].reaches_at(PATIENCE_S)
        if self.ran_s(job) < SHORT_S:
            return has_waited_at
        if taken:
            return inf
        others_began_at = max(other.last_turn_at for other in self._running if other is not job)
        return max(has_waited_at, others_began_at + SHORT_S)
