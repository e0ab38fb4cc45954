"""Fetches the blocks of ring files that a task reads: those of its split first, others on request.

Most tasks run where their blocks are stored (`mapreduce.engines.ring.leader.locality`). A peer that took a
task from a busier one, or whose split spans several runs, fetches the missing blocks from any holder. It
keeps them as extra copies until `p2p.files.block_replicator` drops them.

A reader may turn out to need another block, for a long record, a row group or a header, or may find one
damaged. Its read then waits until that block is here, and goes on, so user code sees each record once (G17).
Nothing is fetched ahead of a read, since a reader of columns skips most bytes. The wait does not count
against the task's time limit, nor towards a backup.

A job may begin before its blobs have arrived (`p2p.client.sending.upload`). While a client sends a blob, a
task waits until some peer reports the block that it needs. That does not count against its time limit.

If no peer supplies a block, the fetch is retried `TRIES` times, since its holders may be starting. Then the
attempt fails; a running one is killed, whatever its code would catch. If this peer has no room for a block,
it gives the task back at once (`mapreduce.engines.ring.leader.suitability`).

The first task of a job also waits for the blocks of its side files (`p2p.files.blobs.side_copies`).

Pure, except for look-ups in the store.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial
from math import inf

from mapreduce.engines.protocol.effects import RunTask
from mapreduce.engines.protocol.failures import NO_ROOM
from mapreduce.engines.protocol.outcome import Failure, FailureKind
from mapreduce.engines.ring.worker.held import InputWait
from mapreduce.errors import Cause
from mapreduce.packing.specs.spec import InputSplit
from membership.bounds import NodeId
from p2p.blobs import is_blob
from p2p.blocks import RingPath, attempt_of, block_count
from p2p.core.arrivals import JobArrivals
from p2p.core.context import Context
from p2p.core.part import JobPart
from p2p.files.blobs.side_copies import SideCopies
from p2p.files.block_replicator import BlockReplicator
from p2p.packs import index_of, is_packed, pack_of
from p2p.storage.segments import FILE_STAGE
from p2p.tasks.events import BlockWanted
from p2p.tasks.runner import TaskRunner

TRIES = 8
# Of one task. A holder's transfers take turns, so with many more, none would arrive in time.
MAX_FETCHES = 16
PAUSE_S = 2.0
# After fetches of a job's blobs have failed for so long, its tasks ask only once. Otherwise a job whose
# client has died would hold all slots while task after task waits in vain.
MISSING_LIMIT_S = 45.0
AWAITED_POLL_S = 0.05
UPLOAD_BEGINS_S = 5.0  # the first tasks may be granted before their client announces its blobs


_Blocks = Mapping[int, tuple[RingPath, int]]
"""{number: (file, block)}: the blocks that a task reads. For a single file, number equals block.
Those of side files have negative numbers."""


@dataclass(slots=True)
class _Waiting:
    """A task that waits for blocks.

    Attributes:
        lacking: The blocks with these numbers in `blocks` are being fetched.
        later: These blocks wait for their turn, in order.
        awaited: No peer has these waiting blocks yet, and a client is expected to send them.
        read: The running task has made this request for a block. It is None if the task has not begun.
    """

    task: RunTask
    blocks: _Blocks
    lacking: set[int]
    since: float
    later: deque[int] = field(default_factory=deque)
    awaited: set[int] = field(default_factory=set)
    again_at: float = inf
    tries: dict[int, int] = field(default_factory=dict)
    read: BlockWanted | None = None


@dataclass(eq=False, repr=False)
class RingInputs(JobPart):
    """The tasks of this peer that read files of the ring.

    Args:
        arrivals: It fetches blocks.
        block_replicator: It knows which blocks are here, and their holders.
        side_copies: It makes the side files that a task needs.
        failed: It takes a job's attempt that could not begin, and why.
        waits: It takes a job's attempt, and whether it now waits for blocks.
    """

    _context: Context
    _runner: TaskRunner
    _arrivals: JobArrivals
    _block_replicator: BlockReplicator
    _side_copies: SideCopies
    _failed: Callable[[str, int, Failure, float], None]
    _waits: Callable[[str, int, InputWait, float], None]

    def __post_init__(self) -> None:
        self._waiting: dict[tuple[str, int], _Waiting] = {}
        self._missing_since: dict[str, float] = {}  # by job: no fetch of a blob has succeeded since
        self._poll_at = inf

    def run(self, task: RunTask, now: float) -> None:
        """Run a task once the blocks of its split are here; immediately if it needs none."""
        blocks = _blocks_of(task.split) if task.split is not None else {}
        of_side_files = self._side_copies.wanted(task.setup.job)
        more = _distinct_blocks(of_side_files)
        blocks.update(enumerate(more, -len(more)))
        if blocks:
            self._wait_for(task, blocks, now)
        else:
            self._begin(task, now)

    def bring(self, read: BlockWanted, now: float) -> None:
        """Give a running task the block that it waits for; immediately if it is here."""
        self._block_replicator.use(read.path.file, now)
        if self._holds(read.path, read.block):
            self._runner.supply(read)
            return
        key = read.task.setup.job, read.task.attempt
        self._runner.throttle(*key, is_throttled=True)  # suspends its time limit
        blocks = {read.block: (read.path, read.block)}
        waiting = self._waiting[key] = _Waiting(read.task, blocks, set(), now, deque(blocks), read=read)
        self._waits(*key, InputWait.IN_READ, now)
        self._go_on(waiting, now)

    def cancel(self, job: str, attempt: int) -> None:
        """The attempt is not wanted any more."""
        self._waiting.pop((job, attempt), None)
        self._side_copies.cancel(job, attempt)

    def drop_job(self, job: str) -> None:
        """Stop fetching for a job's tasks."""
        self._side_copies.drop_job(job)
        self._missing_since.pop(job, None)
        for key in [key for key in self._waiting if key[0] == job]:
            del self._waiting[key]

    forget_job = drop_job

    def fetched(self, job: str, attempt: int, block: int, reason: str, now: float) -> None:
        """Handle the outcome of a fetch; `reason` is "" on success."""
        waiting = self._waiting.get((job, attempt))
        if waiting is None or block not in waiting.lacking:
            return
        if not reason:
            self._missing_since.pop(job, None)
            waiting.lacking.discard(block)
            waiting.awaited.discard(block)
            self._go_on(waiting, now)
            return
        waiting.tries[block] = waiting.tries.get(block, 0) + 1
        path, index = waiting.blocks[block]
        if is_blob(path.file) and reason != NO_ROOM:
            self._missing_since.setdefault(job, now)
        has_patience = now - self._missing_since.get(job, now) < MISSING_LIMIT_S
        if waiting.tries[block] < TRIES and reason != NO_ROOM and has_patience:
            waiting.again_at = min(waiting.again_at, now + PAUSE_S)
            return
        del self._waiting[job, attempt]
        name = f"side file {path.name}"
        if block >= 0 and (split := waiting.task.split) is not None:
            name = next((file.name for file in split.each if file.path == str(path)), split.name)
        if reason == NO_ROOM:
            kind = FailureKind.INPUT_GONE if waiting.read is None else FailureKind.ENVIRONMENT_FAILED
            cause = Cause.NO_ROOM
            text = f"{name} cannot be fetched: {NO_ROOM}"
        else:
            kind = FailureKind.ENVIRONMENT_FAILED
            cause = Cause.BLOCK_LOST
            count = block_count(path.size_bytes, path.block_bytes)
            text = f"{name}: block {index} of {count} is on no running peer"
            if is_blob(path.file):
                text += ": its upload was interrupted, or its holders are lost; run the job again"
        failure = Failure(kind=kind, message=text, node=self._context.me, cause=cause)
        if waiting.read is None:
            self._failed(job, attempt, failure, now)
        else:
            self._runner.abandon(job, attempt, failure)

    def tick(self, now: float) -> None:
        """Retry the failed fetches, and look for the awaited blocks and side files."""
        for task, problem in self._side_copies.finished():
            if problem:
                self._fail_for_side_files(task, problem, now)
            else:
                self.run(task, now)
        polls = self._poll_at <= now
        if polls:
            self._poll_at = inf
        for waiting in list(self._waiting.values()):
            if waiting.again_at <= now:
                waiting.again_at = inf
                for block in sorted(waiting.lacking):
                    self._fetch(waiting, block, now)
            elif polls:
                for block in sorted(waiting.awaited):
                    self._fetch(waiting, block, now)

    def next_deadline(self) -> float:
        """When to be ticked again."""
        if self._side_copies.has_news:
            return 0.0
        return min([self._poll_at, *(waiting.again_at for waiting in self._waiting.values())])

    # -- inside ----------------------------------------------------------------------------------------

    def _wait_for(self, task: RunTask, blocks: _Blocks, now: float) -> None:
        for file in dict.fromkeys(path.file for path, _ in blocks.values()):
            self._block_replicator.use(file, now)
        lacking = sorted(number for number, block in blocks.items() if not self._holds(*block))
        if not lacking:
            self._begin(task, now)
            return
        waiting = self._waiting[task.setup.job, task.attempt] = _Waiting(
            task, blocks, set(), now, deque(lacking)
        )
        self._waits(task.setup.job, task.attempt, InputWait.AT_START, now)
        self._go_on(waiting, now)

    def _go_on(self, waiting: _Waiting, now: float) -> None:
        """Fetch a task's next blocks, or let it run if it has all."""
        key = waiting.task.setup.job, waiting.task.attempt
        while waiting.later and len(waiting.lacking) < MAX_FETCHES and key in self._waiting:
            number = waiting.later.popleft()
            if not self._holds(*waiting.blocks[number]):
                waiting.lacking.add(number)
                self._fetch(waiting, number, now)
        if waiting.lacking or self._waiting.pop(key, None) is None:
            return
        self._waits(*key, InputWait.OVER, now)
        if waiting.read is None:
            self._begin(waiting.task, now)
        else:
            self._runner.supply(waiting.read)

    def _holds(self, path: RingPath, block: int) -> bool:
        return self._block_replicator.holds(path.file, block)

    def _begin(self, task: RunTask, now: float) -> None:
        if not self._side_copies.holds(task, now):
            self._runner.run(task)

    def _fail_for_side_files(self, task: RunTask, problem: str, now: float) -> None:
        text = f"the job's side files cannot be written: {problem}"
        cause = Cause.NO_ROOM if problem == NO_ROOM else Cause.OTHER
        failure = Failure(
            kind=FailureKind.ENVIRONMENT_FAILED, message=text, node=self._context.me, cause=cause
        )
        self._failed(task.setup.job, task.attempt, failure, now)

    def _fetch(self, waiting: _Waiting, number: int, now: float) -> None:
        path, block = waiting.blocks[number]
        task = waiting.task
        sought = partial(self.fetched, task.setup.job, task.attempt, number)
        waiting.awaited.discard(number)
        if self._holds(path, block):
            sought("", now)
        elif self._is_expected(path.file, block, waiting, now):
            waiting.awaited.add(number)
            self._poll_at = min(self._poll_at, now + AWAITED_POLL_S)
        elif number not in waiting.tries and (holders := self._holders_of_pack(path.file)):
            self._arrivals.want(pack_of(path.file), FILE_STAGE, attempt_of(0), holders, sought, now)
        else:
            holders = self._whom(path, block)
            self._arrivals.want(path.file, FILE_STAGE, attempt_of(block), holders, sought, now)

    def _holders_of_pack(self, file: str) -> list[NodeId]:
        """Return the peers from which to fetch a file's whole pack, since the next files are in it too."""
        replicator = self._block_replicator
        if not is_packed(file) or replicator.holds(pack_of(file), 0):
            return []
        holders = replicator.holders(pack_of(file), index_of(file))
        return [node for node in holders if node != self._context.me]

    def _is_expected(self, file: str, block: int, waiting: _Waiting, now: float) -> bool:
        """Whether a block is still to come from a client."""
        if not is_blob(file) or self._block_replicator.holders(file, block):
            return False
        is_early = now - waiting.since < UPLOAD_BEGINS_S and waiting.task.setup.job not in self._missing_since
        return is_early or self._block_replicator.is_leased(file, now)

    def _whom(self, path: RingPath, block: int) -> list[NodeId]:
        """Return the peers to ask: the known holders, or else all peers, intended holders first."""
        me = self._context.me
        known = [node for node in self._block_replicator.holders(path.file, block) if node != me]
        if known:
            return known
        count = block_count(path.size_bytes, path.block_bytes)
        targets = self._block_replicator.targets(path.file, count, 2)[block]
        everybody = [*targets, *[member.id for member in self._context.view.ring_members]]
        return [node for node in dict.fromkeys(everybody) if node != me]


def _blocks_of(split: InputSplit) -> dict[int, tuple[RingPath, int]]:
    """Return the blocks that a split spans; none if it is not in a ring file."""
    if not split.files:
        path = RingPath.parse(split.path)
        return {block: (path, block) for block in path.needed_blocks(split.start, split.end)} if path else {}
    paths = [path for file in split.files if (path := RingPath.parse(file.path)) is not None]
    return dict(enumerate(_distinct_blocks(paths)))


def _distinct_blocks(paths: Iterable[RingPath]) -> list[tuple[RingPath, int]]:
    """Return the blocks of whole files. One that the files of a bale share is listed once."""
    found = {(path.file, block): (path, block) for path in paths for block in path.blocks(0, -1)}
    return list(found.values())
