"""The trace of a job: its attempts, stages, leaders and heavy keys, the same for both engines.

Times named `…_at_s` are seconds since the epoch (on peers: the ring's time), or None if the moment has not
come or is not known.  Names, keys, failures and log lines are user text: escape them where they are shown.
`msgspec.to_builtins` makes JSON of every type here.
"""

from __future__ import annotations

from typing import Literal

from msgspec import Struct, field

from mapreduce.reports.traces.run_summary import run_summary

AttemptState = Literal["queued", "running", "finished", "committed", "divided", "failed", "lost", "cancelled"]
"""finished: waits for its commit; lost: its peer died or fell silent; cancelled: no longer needed;
divided: it has done some rows, whose results the task's last attempt takes."""


class AttemptRecord(Struct, kw_only=True):
    """One attempt of a task, or some calls of a pool: then its records are calls, and `status` is a line.

    Attributes:
        task: It names the task within its step, such as "map-00012".
        attempt: The attempts of a task are numbered from 1. Those with `rows` use up no number.
        peer: The attempt ran on this peer. An embedded run has "worker-1" and so on.
        stage: It is an index into `JobTrace.stages`.
        index: The task has this number in its stage. For a reduce task, that is its partition.
        granted_at_s: The attempt was assigned to the peer at this time.
        started_at_s: A child process began it. This is an estimate until the attempt has finished.
        read_at_s: Its last input was read. Reading and mapping overlap, so the time until `mapped_at_s` is
            mostly combining and writing; in a reduce task that fits in memory, it is the reducer.
        mapped_at_s: User code had finished, and the output was written.
        pushed_at_s: All copies of the output were acknowledged.
        ended_at_s: The attempt reached its final state, whichever that is.
        duration_s: It counts from the start until the output was written, the attempt ended, or the trace was
            taken.
        records_in: A map task counts records, and a reduce task keys. A block of text or bytes counts as one.
        records_out: It counts pairs. A map task counts them before its combiner.
        peak_memory_bytes: It is the peak resident memory of the process, without programs that it starts. It
            is an estimate if an earlier task in that process, or the parent process, used more.
        failure: It is one line of at most 500 characters, or None unless the attempt failed or was lost.
        attempt_id: It is unique within the job.
        input: It names a map task's input or, while the task runs, its current file. URLs are given without
            password and query.
        cpu_share: It is processor time per second; 1 is a whole core. For a running attempt, it covers the
            last half second.
        share_done, memory_bytes, memory_limit_bytes, status: These are set only while the attempt runs, after
            its first half second. They give the share of its input that it has taken, its resident memory and
            its limit, and the last text that it gave to `task.status`. `records_in`, `bytes_in` and `cpu_s`
            are then the figures so far.
        leader: This peer led the job when the attempt ended, or leads it now. It is "" in an embedded run.
        home: This peer was meant to claim the task. If `peer` differs, that one took the task because it had
            room. It is "" if there is no such peer, or it is unknown.
        is_copying: The output is complete and waits for its copies. The state is still "running".
        copied_to: These peers had acknowledged the output when the attempt finished.
        holders: These peers store the output now. Of a shuffled output, each has some partitions.
        rows: Of a divided task, it has only the rows from the first number up to the second, counted from 0.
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
    rows: tuple[int, int] | None = None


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
        key: It is shown as Python writes it, shortened.
        pairs: The mappers yielded about this many pairs with the key, before any combiner.
        share: The key has this share of the stage's pairs, from 0 to 1.
    """

    key: str
    pairs: int
    share: float
    partition: int


class Skew(Struct, frozen=True, kw_only=True):
    """A partition that gets far more than the others.

    Attributes:
        key: This key causes the skew. It is None if no single key does.
        text: It describes the skew in one line.
    """

    partition: int
    key: HeavyKey | None
    text: str


class ShuffleMatrix(Struct, frozen=True, kw_only=True):
    """Bytes that a map stage shuffled: a row for each peer that mapped, a column for each partition.

    Attributes:
        partitions_per_column: With over 64 partitions, this many neighbours share a column. Otherwise it is
            1.
    """

    peers: tuple[str, ...]
    size_bytes: tuple[tuple[int, ...], ...]
    partitions_per_column: int = 1


class PeerCalls(Struct, kw_only=True):
    """The calls of a pool on one peer.

    Attributes:
        call_s: The median call took this long.
        busy_s: All calls together took this long, including the running ones.
        cpu_share, waiting_share: The calls computed and slept for these shares of `busy_s`.
        line: The calls spent most time in this line of user code.
        times_slower, cause: They say how much slower calls are here than on the fastest peer, and why. They
            are None and "" unless the peer is slow.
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
        kind: It is "sample", "map" or "reduce".
        after: The stage waits for the stages with these indexes. They are the edges of the job's graph.
        tasks: It is -1 while the number of tasks is unknown.
        quantiles: Its keys are these fields of `AttemptRecord`: duration_s, records_in, records_out,
            bytes_in, bytes_out, peak_memory_bytes. It is empty until a task is committed.
        heavy_keys, skew, shuffle: They are set for a map stage that a reduce stage follows. The most frequent
            key comes first.
        peers: A pool's stage lists its peers, the slowest first. Its tasks are calls, and `duration_s` is
            that of one call.
        claimed_at_home, claimed_elsewhere: They count the committed attempts that ran on the peer in
            `AttemptRecord.home`, and on another one.
        copying: This many attempts wait for the copies of their outputs.
        copied_to, holders: For each peer, they count the committed attempts that list it in the same field of
            `AttemptRecord`.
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
        last_seen_at_s: The leader then wrote its last entry before any takeover. A killed leader died later.
        job: In the trace of a session, it led the job with this number, from 1.
    """

    peer: str
    ballot: int
    began_at_s: float
    last_seen_at_s: float
    job: int = 1


class TraceEvent(Struct, frozen=True, kw_only=True):
    """A line of the job's event log.

    Attributes:
        kind: Examples are "leader", "lost" (a peer died), "left", "came", "restarted", "again", "failed" and
            "stage".
    """

    at_s: float
    kind: str
    peer: str
    text: str


class JobSummary(Struct, frozen=True, kw_only=True):
    """A job in short: a line of the history.

    Attributes:
        state: It is "RUNNING", "COMMITTED", "FAILED" or "CANCELLED".
        engine: It is "swarm", "embedded", "dask", "ray" or "spark".
        wall_s: It counts from the job's start until its end, or until the trace was taken.
        is_evicted: The ring needed the disk space, and deleted the result before anybody had fetched it.
        is_unseen: It has failed, and stays listed until a client has followed or removed it.
        tallies: These counters say what became of its rows, calls and commands.
        condition, waiting_for: They say why a running job does not advance, as a code and in words.
        script_state, script_error: The script or command whose last job this was has ended so. They are ""
            unless that differs from the job's own end.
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
    is_unseen: bool = False
    tallies: dict[str, int] = field(default_factory=dict)
    condition: str = ""
    waiting_for: str = ""
    script_state: str = ""
    script_error: str = ""

    @property
    def has_failed_script(self) -> bool:
        """Whether it is a script that has a result, but an exit code other than 0."""
        return self.state == "COMMITTED" and self.failure is not None

    @property
    def shown_state(self) -> str:
        """Its `state`, or one that says more, such as "SCRIPT_FAILED" or "QUEUED"."""
        return run_summary(self).state


class HotLine(Struct, frozen=True, kw_only=True):
    """A line of the user's code, with the time of the libraries that it calls.

    Attributes:
        share: The line took this share of all sampled time, from 0 to 1.
        waiting_s: For this part of `seconds`, the line did not compute.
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
        part: It is a key of `Profile.parts_s`, but never "waiting": `waiting_s` is included in `seconds`.
        frames: They are indexes into `Profile.frames`, outermost first. Only user code has any.
    """

    stage: int
    part: str
    frames: tuple[int, ...]
    seconds: float
    waiting_s: float


class Profile(Struct, frozen=True, kw_only=True):
    """Where a job's attempts spent their time, from samples of their stacks.

    Attributes:
        sampled_s: It is summed over all attempts, including failed and running ones.
        parts_s: It divides that time into "user", "reading", "shuffle", "writing", "other" and "waiting".
        lines: The line that took most time comes first.
        frames: Each is (file, line, function, whether that is the user's own code rather than a library).
    """

    sampled_s: float = 0.0
    parts_s: dict[str, float] = field(default_factory=dict)
    lines: tuple[HotLine, ...] = ()
    frames: tuple[tuple[str, int, str, bool], ...] = ()
    stacks: tuple[SampledStack, ...] = ()


class JobTrace(Struct, frozen=True, kw_only=True):
    """All that was recorded of a job, running or finished.

    Attributes:
        attempts: They are sorted by stage, task and attempt.
        leaders: The oldest comes first. An embedded run has none.
        versions: The versions of "ringreduce" and "python" in the process that ran or led the job.
        is_complete: It is False if records are missing: there were too many, or their peers are gone.
        traceback: For a failed job, it holds the frames of user code, and what the task printed last.
        share_done, left_s: Like `job_fraction` and `left_s` of `Progress`, or None if unknown.
        earlier_leaders: For a session, it lists the leaders of all jobs but the last, oldest first.
        unanswered: These peers did not say which outputs they hold.
        output: A launched script has printed this last.
        warnings: The job's tasks have given these.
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
    output: str = ""
    warnings: tuple[str, ...] = ()


class LogLine(Struct, frozen=True, kw_only=True):
    """A line that user code printed on a peer; `task` is "" for a notice and for what an import printed."""

    peer: str
    step: str
    task: str
    attempt: int
    text: str
