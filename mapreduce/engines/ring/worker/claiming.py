"""Decides when a worker claims tasks of a job, how many, and which.

A worker claims enough for its free slots, plus a few more if tasks are shorter than the time to ask for them.
It first claims its own tasks: those assigned by `mapreduce.engines.protocol.claims`, or by the leader for
data locality. After that it claims without naming tasks and gets those that other workers have not started.

While many tasks wait, it keeps `BRIDGE_S` of work queued, so that its slots stay busy while a lost leader is
replaced. That queue is at most half of the waiting tasks per worker, so it is gone before the stage ends.
No slot idles while it lasts, so claims and small pushes are collected for a fraction of that time
(`slack_s`).

Outputs wait for the link, and a finished task cannot move to another worker. So a worker holds no more
attempts than its link can send within one task's time and `LINK_WAIT_S`. Where links limit a stage, tasks
thus follow links instead of slots. While no output waits, every slot gets a task.

A claim is a snapshot: the total room, how much of it could start immediately, and the last grant it accounts
for. It is resent when the room changes, and periodically in case it was lost.
`mapreduce.engines.ring.leader.workers` is the other end.

With short tasks the room changes every few milliseconds. So a worker that has claimed all its own, and holds
at least as many as wait for each worker, claims again only when a slot becomes idle. In a loop, the first
claim can cover all its tasks (`mapreduce.engines.ring.worker.short_stages`).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from math import ceil, inf
from typing import NamedTuple

from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.ring.worker.held import HeldAttempts

NOTHING_CLAIMED = (-1, False)
SMOOTHING = 0.3
BRIDGE_S = 3.0  # the takeover from a silent leader on a LAN
LINK_WAIT_S = 3.0  # on full links, a claim and a push each take a second or more
LEAST_FOR_LINK = 2  # attempts beyond that, however large: one is sent while the next is computed
SLACK_FRACTION = 0.125
SHORT_PER_QUEUE = 2  # tasks are short if so many fit into `queue_s`
MAX_MISSING_GRANTS = 1_024  # in a row; a restarted worker has missed all that its former process got
MAX_BRIDGE = 8  # tasks for each slot; more short ones could not be taken back from a slow worker in time
# All held attempts must fit in one message, however many slots there are.
MAX_QUEUED = 2_048
# Of outputs that await acknowledgement. Each run takes some hundred bytes for each target until it is sent.
MAX_PENDING_RUNS = 32_768


class Wanted(NamedTuple):
    """What is claimed: `room` tasks in all, `idle` of them to begin at once, by name `tasks`; see `Claim`."""

    room: int
    idle: int
    tasks: tuple[int, ...]


class GrantArrivals:
    """The numbers of one leader's grants that have arrived. A small one may overtake a large one.

    Attributes:
        latest: The highest number.
    """

    def __init__(self, lease_s: float) -> None:
        self.latest = 0
        self._lease_s = lease_s
        self._missing_since: dict[int, float] = {}  # in the order of the numbers

    def note(self, number: int, now: float) -> None:
        """A grant has arrived."""
        self._missing_since.pop(number, None)
        skipped = range(self.latest + 1, number)[-MAX_MISSING_GRANTS:]
        self._missing_since.update(dict.fromkeys(skipped, now))
        self.latest = max(self.latest, number)

    def complete_to(self, now: float) -> int:
        """Return the number up to which each grant has arrived, or has outlasted its lease."""
        missing = self._missing_since.items()
        self._missing_since = {number: at for number, at in missing if now - at <= self._lease_s}
        return next(iter(self._missing_since), self.latest + 1) - 1


class Claiming:
    """What one job claims of its leader on one worker.

    Args:
        attempts: It holds the job's attempts on this worker.
        slots: The worker has this many slots for all jobs together.

    Attributes:
        may_claim: It is False while the worker takes no more tasks of the job.
        job_slots: The job should claim tasks for this many slots.
        most_at_once: This peer has the resources for this many attempts at once. It is None if the stage
            declares no needs.
        arrivals: They tell which grants of the present leader have come.
        due_at: The next claim is due at this time.
        task_s, output_bytes: They are moving averages of the stage's tasks; infinity and 0 before the first.
        depth: A slot is given this many attempts at a time, so that it never waits for the next.
        link_bytes_per_s: This peer sends at this speed, which is 0 while unknown; see `Claim`.
    """

    def __init__(self, attempts: HeldAttempts, slots: int, config: JobsConfig) -> None:
        self.may_claim = True
        self.job_slots = slots
        self.most_at_once: int | None = None
        self.arrivals = GrantArrivals(config.lease_s)
        self.due_at = inf
        self.link_bytes_per_s = 0
        self._attempts = attempts
        self._config = config  # It has the limits of the queue.
        self._own: deque[int] = deque()  # These tasks are claimed by name, in this order.
        self._idle = slots  # So many slots are available to any job.
        self._backlog = 0  # So many tasks per worker were waiting at the latest grant.
        self._claimed = NOTHING_CLAIMED  # It is the room of the latest claim, and whether slots were idle.
        self._claimed_by_name = False  # That claim has named tasks.
        self._claimed_at = -inf  # It was sent then.
        self._asks_until = -inf  # An answer is expected until then.
        self.task_s = inf
        self.output_bytes = 0.0
        self._queued_per_slot = 0.0  # So many tasks fill `queue_s`.
        self.depth = 1
        self._most_pending = config.push_pending  # With so many outputs unacknowledged, it claims nothing.

    # -- what is known -------------------------------------------------------------------------------------

    def begin_stage(self) -> None:
        """Another stage: how long its tasks take is not known yet."""
        self.task_s = inf
        self.output_bytes = 0.0
        self._queued_per_slot = 0.0
        self.depth = 1
        self._most_pending = self._config.push_pending

    def expect(self, task_s: float) -> None:
        """Queue tasks as if they took so long, until one is measured."""
        self._queued_per_slot = min(self._config.queue_s / max(task_s, 1e-6), MAX_BRIDGE)

    def anew(self, now: float) -> None:
        """Claim immediately, since earlier claims may have been lost."""
        self._claimed = NOTHING_CLAIMED
        self.due_at = now

    def own(self, tasks: Iterable[int]) -> None:
        """Claim these by name, in this order."""
        self._own = deque(tasks)

    def took(self, took_s: float, runs: int = 0, size_bytes: int = 0) -> None:
        """Record the duration of a task, and how many runs and bytes it wrote."""
        if runs:
            self._most_pending = min(self._most_pending, max(self.job_slots + 1, MAX_PENDING_RUNS // runs))
        before_bytes = self.output_bytes or size_bytes
        self.output_bytes = (1 - SMOOTHING) * before_bytes + SMOOTHING * size_bytes
        before_s = self.task_s
        self.task_s = took_s if before_s == inf else (1 - SMOOTHING) * before_s + SMOOTHING * took_s
        self._queued_per_slot = self._config.queue_s / max(self.task_s, 1e-6)
        if self.most_at_once is None:
            self.depth = max(1, min(self._config.queue_most, int(self._queued_per_slot / 2)))

    def granted(self, *, is_empty: bool, backlog: int = 0) -> None:
        """A claim is answered; see `Grant`."""
        self._backlog = backlog
        self._asks_until = -inf
        if self._own or self._claimed_by_name or not is_empty:
            self._claimed = NOTHING_CLAIMED  # the leader may have more

    def may_use(self, idle: int, now: float) -> None:
        """Set the number of slots available to any job, and claim immediately if it is new."""
        self._idle = idle
        room = self.room
        has_idle = self._idle_slots > 0
        if self._has_its_share:
            is_new = has_idle and not self._claimed[1]
        else:
            is_new = (room, has_idle) != self._claimed
        if room > 0 and is_new:
            batch_s = self._config.report_window_s
            # Short tasks end in quick succession: claim for all of them together.
            at_once = has_idle and now - self._claimed_at >= batch_s
            self.due_at = min(self.due_at, now if at_once else now + max(batch_s, self.slack_s))

    # -- what is wanted ------------------------------------------------------------------------------------

    @property
    def room(self) -> int:
        """How many more attempts the job could use here."""
        room = self._room_in_slots
        if not self.link_bytes_per_s or self.output_bytes < 1:
            return room
        attempts = self._attempts
        most = LEAST_FOR_LINK + int(self.link_bytes_per_s * (self.task_s + LINK_WAIT_S) / self.output_bytes)
        if not attempts.pushing:
            most = max(most, self.job_slots, attempts.running + self._idle)
        return max(0, min(room, most - attempts.queued - attempts.running - attempts.pushing))

    @property
    def _room_in_slots(self) -> int:
        attempts = self._attempts
        if not self.may_claim or attempts.pushing >= self._most_pending:
            return 0
        if self.most_at_once is not None:  # one more, so that a device need not wait for the leader
            return (
                max(0, self.most_at_once + 1 - attempts.queued - attempts.running) if self.most_at_once else 0
            )
        used = ceil(attempts.running / self.depth)
        slots = max(self.job_slots - used, self._idle)
        return max(0, slots + used + self._queue_goal - attempts.queued - attempts.running)

    @property
    def uncommitted_bytes(self) -> float:
        """The estimated size of the outputs that wait for their copies or their commit."""
        attempts = self._attempts
        return (len(attempts.by_number) - attempts.queued - attempts.running) * self.output_bytes

    @property
    def slack_s(self) -> float:
        """How long messages may wait for each other; 0 unless more than one task for each slot is queued."""
        rounds = max(0.0, self._attempts.queued / self.job_slots - 1)
        return SLACK_FRACTION * min(rounds * self.task_s, BRIDGE_S) if self.task_s < inf else 0.0

    @property
    def gathering_s(self) -> float:
        """How long small map outputs may wait for each other, while this worker has more tasks.

        Each push becomes a file that every reduce task opens. Half of what may be pending stays free.
        """
        outputs = self._most_pending / 4  # as many are on their way
        longest_s = self._config.gather_window_s
        each_s = self.task_s / self.job_slots
        return min(outputs * each_s, longest_s) if each_s < longest_s else 0.0

    @property
    def _queue_goal(self) -> int:
        """How many attempts to keep queued behind the running ones."""
        bridge = min(BRIDGE_S / max(self.task_s, 1e-6), self._backlog / 2 / self.job_slots, MAX_BRIDGE)
        per_slot = min(max(self._queued_per_slot, bridge), self._config.queue_most)
        return max(1, min(int(per_slot * self.job_slots), MAX_QUEUED))

    @property
    def _has_its_share(self) -> bool:
        """Whether tasks are short, and more of them would only be taken from other workers."""
        if self._own or self._queued_per_slot < SHORT_PER_QUEUE:
            return False
        return self._backlog <= self._attempts.queued + self._attempts.running

    @property
    def _idle_slots(self) -> int:
        """How many slots are idle and not covered by incoming work."""
        return max(0, self._idle - max(0, self._attempts.queued - len(self._attempts.queue)))

    def asks(self, now: float, *, has_offer: bool) -> bool:
        """Whether it has asked for tasks a moment ago, or is about to; without an offer it cannot."""
        if now < self._asks_until:
            return True
        return has_offer and self.room not in (0, self._claimed[0])

    def ask_at_once(self, now: float) -> float:
        """Claim at once, because a slot is reserved for this job. Return when the reservation ends."""
        if now >= self._asks_until:
            self.due_at = now
            self._asks_until = now + self._config.asking_s
        return self._asks_until

    def claim(self, now: float) -> Wanted | None:
        """Claim what there is room for; None when there is none."""
        room = self.room
        idle = self._idle_slots
        self.due_at = now + self._config.retry_s
        if room <= 0:
            return None
        tasks = tuple([self._own.popleft() for _ in range(min(room, len(self._own)))])
        self._claimed = (room, idle > 0)
        self._claimed_by_name = bool(tasks)
        self._claimed_at = now
        self._asks_until = now + self._config.asking_s
        return Wanted(room, min(idle, room), tasks)
