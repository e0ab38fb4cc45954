"""The settings for running jobs on a ring, with their validation.

The times are for detection and tidiness, never for safety: a clock that is wrong makes a job slower, or run
a task twice, and changes no answer. The exception is a lock's lease
(`mapreduce.engines.protocol.lock_protocol`).
"""

from __future__ import annotations

from dataclasses import dataclass, fields


@dataclass(frozen=True, slots=True, kw_only=True)
class JobsConfig:
    """Settings of leaders and workers; peers of one cluster should use the same.

    Attributes:
        beat_s: A leader sends beats, and a worker lists its attempts, at this interval.
        lease_s: A task is granted again if its worker has not reported the attempt for this long.
        commit_window_s: Winners are collected for this long, so that one register write commits many.
        commit_window_task_s: Each task of the stage adds this to that window, since the record grows with
            them.
        gather_window_s: Nobody waits for small map outputs before their stage ends. So a busy worker collects
            them for up to this long, and so does the leader with their winners.
        commit_batch: One commit has at most this many winners.
        report_window_s: A busy worker collects its reports for this long.
        push_window_s: A busy worker collects small outputs for one target for at least this long.
        push_batch: One push carries the outputs of at most this many attempts.
        push_pending: A worker claims no task while this many outputs await acknowledgement. Outputs with many
            partitions reach a limit sooner (`mapreduce.engines.ring.worker.claiming`).
        push_retry_s: A failed push is retried after this delay.
        queue_s: A worker keeps this much work queued, once it knows how long tasks take.
        queue_most: A worker queues at most this many tasks per slot.
        asking_s: A slot stays reserved this long for a job that is below its share and has claimed a task.
        local_wait_s: A task that reads a part is reserved this long for the worker that stores the part.
        gather_s: A new leader waits at most this long for live workers to list their outputs.
        lost_grace_s: An output must have had no known copy for this long before it counts as lost.
        retry_s: An unanswered request is repeated after this delay.
        copies_in_flight: It limits the pending copy orders of a job.
        copy_batch: One copy order covers at most this many tasks.
        copy_timeout_s: A copy order is reissued, perhaps to another holder, if it has no answer for this
            long. An order for runs gets more time, according to their size.
        slow_factor: An attempt is slow once it has taken this many times the stage's median.
        slow_least_s: An attempt is never slow before it has run for this long.
        stall_s: After this long without progress, a job reports what it waits for.
        room_wait_s: A job whose outputs find no room waits at least this long before it fails.
        freed_shuffle_bytes: A shuffle below this size keeps all its runs until its last part is committed.
        freed_run_bytes: A shuffle also keeps all its runs if their mean size is below this.
        finish_wait_s: A completed job waits at most this long for the last copies of its result.
        linger_s: A leader stays this long after the job's end, to tell the workers that have missed it.
        orphan_s: After this long without a leader, a worker asks other peers for the job's outcome.
        forget_s: A worker forgets a job if no peer has known of it for this long.
        jobs_most: A worker serves at most this many jobs at once. The others wait.
        lock_renew_s: A worker resends its lock claims at this interval.
        lock_hold_s: A worker ends an attempt whose lock claim has not been confirmed for this long.
        lock_lease_s: The leader drops a lock claim that has not been renewed for this long.
        lock_wait_s: A task fails after it has waited this long for a lock.
    """

    beat_s: float = 1.0
    lease_s: float = 5.0
    commit_window_s: float = 0.025
    commit_window_task_s: float = 10e-6
    gather_window_s: float = 0.5
    commit_batch: int = 2_000
    report_window_s: float = 0.010
    push_window_s: float = 0.040
    push_batch: int = 256
    push_pending: int = 1_024
    push_retry_s: float = 0.5
    queue_s: float = 0.1
    queue_most: int = 256
    asking_s: float = 0.05
    local_wait_s: float = 0.03
    gather_s: float = 1.0
    lost_grace_s: float = 5.0
    retry_s: float = 1.0
    copies_in_flight: int = 8
    copy_batch: int = 256
    copy_timeout_s: float = 30.0
    slow_factor: float = 1.5
    slow_least_s: float = 2.0
    stall_s: float = 10.0
    room_wait_s: float = 60.0
    freed_shuffle_bytes: int = 1 << 20
    freed_run_bytes: int = 512
    finish_wait_s: float = 5.0
    linger_s: float = 10.0
    orphan_s: float = 10.0
    forget_s: float = 7 * 24 * 3600.0
    jobs_most: int = 64
    lock_renew_s: float = 0.5
    lock_hold_s: float = 8.0
    lock_lease_s: float = 10.0
    lock_wait_s: float = 600.0

    def __post_init__(self) -> None:
        for field in fields(self):
            if not getattr(self, field.name) > 0:
                raise ValueError(f"{field.name} must be positive, not {getattr(self, field.name)!r}")
        for holds, message in (
            (
                self.lease_s > 2 * self.beat_s,
                f"lease_s ({self.lease_s}) must outlast two beats (beat_s, {self.beat_s}): one may be lost",
            ),
            (
                self.orphan_s > 2 * self.beat_s,
                f"orphan_s ({self.orphan_s}) must outlast two beats (beat_s, {self.beat_s})",
            ),
            (
                self.lost_grace_s > self.gather_s,
                f"lost_grace_s ({self.lost_grace_s}) must outlast gather_s ({self.gather_s}): a new leader "
                "that has not asked must not think that outputs are gone",
            ),
            (
                self.linger_s > self.beat_s,
                f"linger_s ({self.linger_s}) must outlast a beat (beat_s, {self.beat_s})",
            ),
            (
                self.lock_hold_s > 4 * self.lock_renew_s,
                f"lock_hold_s ({self.lock_hold_s}) must outlast four renewals (lock_renew_s, "
                f"{self.lock_renew_s}): one may be lost, and the leader gathers them",
            ),
            (
                self.lock_lease_s > self.lock_hold_s,
                f"lock_lease_s ({self.lock_lease_s}) must be longer than lock_hold_s ({self.lock_hold_s}): "
                "a holder must have ended before it is evicted",
            ),
            (
                self.slow_factor > 1.0,
                f"slow_factor ({self.slow_factor}) must be above 1: half of all attempts are below it",
            ),
        ):
            if not holds:
                raise ValueError(message)
