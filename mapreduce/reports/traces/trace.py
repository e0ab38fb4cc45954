"""The trace of a job: its attempts, stages, leaders and heavy keys, the same for both engines.

Times named `…_at_s` are seconds since the epoch (on peers: the ring's time), or None if the moment has not
come or is not known.  Names, keys, failures and log lines are user text: escape them where they are shown.
`msgspec.to_builtins` makes JSON of every type here.
"""

from __future__ import annotations

from typing import Literal

from msgspec import Struct, field

__all__ = [
    "AttemptRecord",
    "AttemptState",
    "HeavyKey",
    "HotLine",
    "JobSummary",
    "JobTrace",
    "Leadership",
    "LogLine",
    "PeerCalls",
    "Profile",
    "Quantiles",
    "SampledStack",
    "ShuffleMatrix",
    "Skew",
    "StageTrace",
    "TraceEvent",
]

AttemptState = Literal["queued", "running", "finished", "committed", "failed", "lost", "cancelled"]
"""finished: waits for its commit; lost: its peer died or fell silent; cancelled: no longer needed."""


class AttemptRecord(Struct, kw_only=True):
    """One attempt of a task, or some calls of a pool: then its records are calls, and `status` is a line.

    Attributes:
        task: its name within its step, such as "map-00012".
        attempt: which try of the task, from 1.
        peer: where it ran; in an embedded run "worker-1" and so on.
        stage: index into `JobTrace.stages`.
        index: number of the task in its stage; of a reduce task, its partition.
        granted_at_s: it was assigned to the peer.
        started_at_s: a child process began it; an estimate until the attempt has finished.
        read_at_s: its last input was read.  Reading and mapping overlap, so the time until `mapped_at_s`
            is mostly combining and writing; in a reduce task that fits in memory, it is the reducer.
        mapped_at_s: user code was done and the output written.
        pushed_at_s: all copies of the output were acknowledged.
        ended_at_s: it reached its final state, whichever that is.
        duration_s: from its start until its output was written, it ended, or the trace was taken.
        records_in: records of a map task, keys of a reduce task.  A block of text or bytes counts as one.
        records_out: pairs; of a map task, before its combiner.
        peak_memory_bytes: the most resident memory of its process, without programs that it starts.  An
            estimate if an earlier task in that process, or the parent process, used more.
        failure: one line of at most 500 characters; None unless it failed or was lost.
        attempt_id: unique within the job.
        input: what a map task reads; while it runs, the file that it reads now.  URLs are given without
            password and query.
        cpu_share: processor time per second, 1 for a whole core; while it runs, of its last half second.
        share_done, memory_bytes, memory_limit_bytes, status: only while it runs, from its first half second
            on: how much of its input it has taken, its resident memory and its limit, and the last text that
            it gave to `task.status`.  `records_in`, `bytes_in` and `cpu_s` are then the figures so far.
        leader: the peer that led the job when the attempt ended, or leads it now; "" in an embedded run.
        home: the peer that was to claim its task; another `peer` took it because it had room.  "" if the
            task has no home, or that is not known.
        is_copying: its output is complete and waits for its copies; its state is still "running".
        copied_to: the peers that had acknowledged its output when it finished.
        holders: the peers that store its output now.  A shuffled output is spread: each has some partitions.
    """

    task: str
    attempt: int
    peer: str
    state: AttemptState
    step: str
    kind: str
    stage: int
    index: int
    granted_at_s: float | None = None
    started_at_s: float | None = None
    read_at_s: float | None = None
    mapped_at_s: float | None = None
    pushed_at_s: float | None = None
    committed_at_s: float | None = None
    ended_at_s: float | None = None
    duration_s: float = 0.0
    cpu_s: float = 0.0
    records_in: int = 0
    records_out: int = 0
    bytes_in: int = 0
    bytes_out: int = 0
    peak_memory_bytes: int = 0
    failure: str | None = None
    attempt_id: int = 0
    input: str = ""
    cpu_share: float | None = None
    share_done: float | None = None
    memory_bytes: int = 0
    memory_limit_bytes: int = 0
    status: str = ""
    leader: str = ""
    home: str = ""
    is_copying: bool = False
    copied_to: tuple[str, ...] = ()
    holders: tuple[str, ...] = ()


class Quantiles(Struct, frozen=True, kw_only=True):
    """The distribution of one measure over the committed attempts of a stage."""

    min: float
    p25: float
    median: float
    p75: float
    p95: float
    max: float


class HeavyKey(Struct, frozen=True, kw_only=True):
    """One of the most frequent keys of a map stage.

    Attributes:
        key: as Python writes it, shortened.
        pairs: about how many the mappers gave, before any combiner.
        share: of all pairs of the stage, 0 to 1.
    """

    key: str
    pairs: int
    share: float
    partition: int


class Skew(Struct, frozen=True, kw_only=True):
    """A partition that gets far more than the others.

    Attributes:
        key: the key that causes it, None if no single key does.
        text: all of it as one line.
    """

    partition: int
    key: HeavyKey | None
    text: str


class ShuffleMatrix(Struct, frozen=True, kw_only=True):
    """Bytes that a map stage shuffled: a row for each peer that mapped, a column for each partition.

    Attributes:
        partitions_per_column: more than 1 where there are over 64 partitions; neighbours share a column.
    """

    peers: tuple[str, ...]
    size_bytes: tuple[tuple[int, ...], ...]
    partitions_per_column: int = 1


class PeerCalls(Struct, kw_only=True):
    """The calls of a pool on one peer.

    Attributes:
        call_s: the median time of a call.
        busy_s: the time of all, running ones included.
        cpu_share, waiting_share: the parts of that time in which they computed, and slept.
        line: of the user's code, where they spent most time.
        times_slower, cause: than on the fastest peer, and why; None and "" unless the peer is slow.
    """

    peer: str
    calls: int
    call_s: float
    busy_s: float
    cpu_share: float
    waiting_share: float
    line: str
    times_slower: float | None = None
    cause: str = ""


class StageTrace(Struct, kw_only=True):
    """One stage, begun or not.

    Attributes:
        kind: "sample", "map" or "reduce".
        after: indexes of the stages that it waits for: the edges of the job's graph.
        tasks: how many; -1 while that is not known.
        quantiles: by field of `AttemptRecord`: duration_s, records_in, records_out, bytes_in, bytes_out,
            peak_memory_bytes.  Empty until a task is committed.
        heavy_keys, skew, shuffle: of a map stage that a reduce stage follows; the heaviest key first.
        peers: of a pool, the slowest first. Its tasks are calls, and `duration_s` is that of one call.
        claimed_at_home, claimed_elsewhere: how many committed attempts ran on their task's home, and not.
        copying: how many attempts wait for the copies of their outputs.
        copied_to, holders: by peer, of how many committed attempts it is one; see `AttemptRecord`.
    """

    index: int
    step: str
    kind: str
    after: tuple[int, ...] = ()
    tasks: int = -1
    done: int = 0
    partitions: int = 0
    started_at_s: float | None = None
    ended_at_s: float | None = None
    quantiles: dict[str, Quantiles] = field(default_factory=dict)
    heavy_keys: tuple[HeavyKey, ...] = ()
    skew: Skew | None = None
    shuffle: ShuffleMatrix | None = None
    peers: tuple[PeerCalls, ...] = ()
    claimed_at_home: int = 0
    claimed_elsewhere: int = 0
    copying: int = 0
    copied_to: dict[str, int] = field(default_factory=dict)
    holders: dict[str, int] = field(default_factory=dict)

    @property
    def name(self) -> str:
        """What `status` calls it, such as "map count"."""
        return f"{self.kind} {self.step}"


class Leadership(Struct, frozen=True, kw_only=True):
    """One leader of a job; each but the first began with a takeover.

    Attributes:
        last_seen_at_s: its last entry before any takeover; a killed leader died after that.
        job: in the trace of a session, which of its jobs it led, from 1.
    """

    peer: str
    ballot: int
    began_at_s: float
    last_seen_at_s: float
    job: int = 1


class TraceEvent(Struct, frozen=True, kw_only=True):
    """A line of the job's event log.

    Attributes:
        kind: "leader", "lost" (a peer died), "left", "came", "restarted", "again", "failed", "stage", ….
    """

    at_s: float
    kind: str
    peer: str
    text: str


class JobSummary(Struct, frozen=True, kw_only=True):
    """A job in short: a line of the history.

    Attributes:
        state: "RUNNING", "COMMITTED", "FAILED" or "CANCELLED".
        engine: "swarm", "embedded", "dask", "ray" or "spark".
        wall_s: from its start to its end, or to the moment when the trace was taken.
        is_evicted: the ring needed the room, and deleted the result before anybody had fetched it.
    """

    job_id: str
    name: str
    state: str
    engine: str
    started_at_s: float
    ended_at_s: float | None = None
    wall_s: float = 0.0
    input_bytes: int = 0
    shuffle_bytes: int = 0
    output_bytes: int = 0
    output_records: int = 0
    map_tasks: int = 0
    reduce_tasks: int = 0
    attempts: int = 0
    failed_attempts: int = 0
    maps_run_again: int = 0
    leader_changes: int = 0
    peers_lost: int = 0
    failure: str | None = None
    is_evicted: bool = False

    @property
    def has_failed_script(self) -> bool:
        """Whether it is a launch whose script has a result, but an exit code other than 0."""
        return self.state == "COMMITTED" and self.name.startswith("launch ") and self.failure is not None


class HotLine(Struct, frozen=True, kw_only=True):
    """A line of the user's code, with the time of the libraries that it calls.

    Attributes:
        share: of all sampled time, 0 to 1.
        waiting_s: the part of `seconds` in which it did not compute.
    """

    file: str
    line: int
    function: str
    share: float
    seconds: float
    waiting_s: float


class SampledStack(Struct, frozen=True, kw_only=True):
    """The time of one call stack in one stage.

    Attributes:
        part: as in `Profile.parts_s`, but never "waiting": `waiting_s` is a part of `seconds`.
        frames: indexes into `Profile.frames`, outermost first; only user code has any.
    """

    stage: int
    part: str
    frames: tuple[int, ...]
    seconds: float
    waiting_s: float


class Profile(Struct, frozen=True, kw_only=True):
    """Where a job's attempts spent their time, from samples of their stacks.

    Attributes:
        sampled_s: summed over all attempts, failed and running ones included.
        parts_s: that time divided into "user", "reading", "shuffle", "writing", "other" and "waiting".
        lines: the hottest first.
        frames: file, line, function, and whether that is the user's own code rather than a library.
    """

    sampled_s: float = 0.0
    parts_s: dict[str, float] = field(default_factory=dict)
    lines: tuple[HotLine, ...] = ()
    frames: tuple[tuple[str, int, str, bool], ...] = ()
    stacks: tuple[SampledStack, ...] = ()


class JobTrace(Struct, frozen=True, kw_only=True):
    """All that was recorded of a job, running or finished.

    Attributes:
        attempts: by stage, task and attempt.
        leaders: oldest first; none in an embedded run.
        versions: {"ringreduce": …, "python": …} of the process that ran or led it.
        is_complete: False if records are missing: there were too many, or their peers are gone.
        traceback: of a failed job: the frames of user code, and the last that the task printed.
        share_done, left_s: of a running job, over all stages: how much is done, 0 to 1, and an estimate of
            the seconds left; None where that cannot be told.
        earlier_leaders: of a session, those of all its jobs but the last, oldest first.
        unanswered: the peers that did not say which outputs they hold.
    """

    summary: JobSummary
    stages: tuple[StageTrace, ...] = ()
    attempts: tuple[AttemptRecord, ...] = ()
    leaders: tuple[Leadership, ...] = ()
    events: tuple[TraceEvent, ...] = ()
    counters: dict[str, int] = field(default_factory=dict)
    versions: dict[str, str] = field(default_factory=dict)
    is_complete: bool = True
    traceback: str = ""
    profile: Profile = field(default_factory=Profile)
    share_done: float | None = None
    left_s: float | None = None
    earlier_leaders: tuple[Leadership, ...] = ()
    unanswered: tuple[str, ...] = ()


class LogLine(Struct, frozen=True, kw_only=True):
    """A line that user code printed on a peer; `task` is "" for a notice and for what an import printed."""

    peer: str
    step: str
    task: str
    attempt: int
    text: str
