"""Builds the parts of a peer's engine and connects them.

Each part names in its constructor what it uses; only those of this package get `EngineParts`.
They are in `p2p.core`, `p2p.jobs`, `p2p.answers`, `p2p.files` and `p2p.traces`, and `p2p.peer.engine` drives
them. `p2p.peer.extensions` adds the parts for pools and shared folders when they are needed.
"""

from __future__ import annotations

import random
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from math import inf
from pathlib import Path

from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.protocol.lock_protocol import PauseJob, ResumeJob
from mapreduce.engines.protocol.outcome import Failure
from mapreduce.engines.ring.leader.locality import StoredInput
from mapreduce.engines.ring.worker.held import InputWait
from mapreduce.engines.ring.worker.worker import Worker
from mapreduce.packing.specs.spec import InputSplit, JobEnvironment, RingCache
from mapreduce.reports.traces.archive import Archive
from mapreduce.system.resources import Resources
from membership.bounds import NodeId
from membership.consensus.config import RegisterConfig
from membership.swim.swim import Swim
from p2p.answers.kept import KeptQueries
from p2p.answers.kept_search import KeptSearch
from p2p.answers.queries import Gatherings, JobList, ResultQueries
from p2p.answers.releases import JobReleases
from p2p.answers.unfetched import UnfetchedResults
from p2p.answers.watches import JobWatches
from p2p.core.arrivals import JobArrivals
from p2p.core.context import Context
from p2p.core.data_ports import DataPorts
from p2p.core.link_file import LINK_FILE
from p2p.core.part import JobPart
from p2p.core.queue import EffectQueue
from p2p.core.registers import JobRegisters
from p2p.core.ring_clock import RingClock
from p2p.core.table import JobTable
from p2p.files.absent_blocks import absent_for
from p2p.files.blobs.extent_copies import ExtentCopies

# ruff: noqa: PLW0108 - a lambda looks up a part that does not exist yet when it is made
from p2p.files.blobs.side_copies import SideCopies
from p2p.files.blobs.table_copies import TableCopies
from p2p.files.job_room import JobRoom
from p2p.files.listings import Listings
from p2p.files.name_files import NameFiles
from p2p.files.saved_files import saved_bytes
from p2p.files.service import RingFiles
from p2p.files.split_holders import locate_splits
from p2p.files.task_inputs import RingInputs
from p2p.jobs.faults import JobFaults
from p2p.jobs.knowledge import FinalRecords, JobKnowledge
from p2p.jobs.leading import JobLeading
from p2p.jobs.locks import JobLocks
from p2p.jobs.recovery.pair_rules import counted_dead
from p2p.jobs.recovery.pairs import JobPairs
from p2p.jobs.recovery.restarts import JobRestarts
from p2p.jobs.results.lifetimes import JobLifetimes
from p2p.jobs.results.outcomes import JobOutcomes
from p2p.jobs.results.result_holder import ResultHolder
from p2p.jobs.results.result_outputs import ResultOutputs
from p2p.jobs.results.result_records import ResultRecords
from p2p.jobs.results.result_replicator import ResultReplicator
from p2p.jobs.submitting.admission import JobAdmission
from p2p.jobs.submitting.chosen_ids import Known
from p2p.jobs.submitting.code_cache import CodeCache
from p2p.jobs.submitting.packages import JobPackages
from p2p.jobs.submitting.submissions import JobSubmissions, OpenSubmissions
from p2p.jobs.submitting.vetting import JobVetting
from p2p.messages.keys import JOB_KEY
from p2p.peer.effects import EffectPerformer
from p2p.peer.extensions import Extensions
from p2p.storage.job_files import JobFiles
from p2p.storage.reserve import DiskReserve
from p2p.storage.segments import SPEC_STAGE
from p2p.storage.store import Store
from p2p.storage.votes import VoteStore
from p2p.tasks.runner import TaskRunner
from p2p.traces.replicator import TraceReplicator
from p2p.transfers.bulk import Bulk
from p2p.transfers.outgoing import Transfers
from p2p.transport.addresses import host_of


@dataclass(frozen=True, slots=True, kw_only=True)
class OwnLimits:
    """What this peer gives to jobs.

    Attributes:
        slots: So many attempts run at a time.
        memory_bytes: Each attempt may use this much memory.
        resources: Steps that declare needs draw on these.
        short_circuits: Peers on one machine read each other's outputs from disk.
    """

    slots: int
    memory_bytes: int
    resources: Resources | None = None
    short_circuits: bool = True


class EngineParts:
    """The parts of one peer's engine.

    Args:
        swim: It is only read.
        limits: They bound what jobs may use.
        send_chunk: It sends parts to a peer's bulk inbox, and returns False if the link is full.
        watch: It lets a descriptor wake the peer's loop.
        log: It logs one line for the operator, and must not block.
        warn: It does the same for warnings. With None they go to `log`.
        now: It is in monotonic seconds.
        clock: It gives the ring's time, as this peer knows it.
        names: It stores the entries of the ring's files on disk. With None they stay in memory.
        stopwatch: It returns seconds, to cut long work into turns. Without it, a turn does all the work.
        history: It stores the traces of finished jobs. With None, only the last few stay, in memory.

    Attributes:
        hooked: These parts have the hooks of `JobPart`.
        ticked_at: The engine's last tick was at this time.

    Raises:
        OSError: the votes cannot be read.
    """

    def __init__(
        self,
        *,
        swim: Swim,
        store: Store,
        votes: VoteStore,
        files: JobFiles,
        limits: OwnLimits,
        jobs: JobsConfig,
        registers: RegisterConfig,
        send_chunk: Callable[[NodeId, Sequence[bytes]], bool],
        is_link_idle: Callable[[NodeId], bool] = lambda _node: False,
        watch: Callable[[int], None] = lambda _descriptor: None,
        log: Callable[[str], None],
        now: float,
        clock: RingClock,
        names: NameFiles | None = None,
        warn: Callable[[str], None] | None = None,
        stopwatch: Callable[[], float] = float,
        history: Archive | None = None,
    ) -> None:
        self.me = swim.me.id
        self.swim = swim
        self.store = store
        self.files = files
        self.limits = limits
        self.watch = watch
        self.clock = clock
        self.ticked_at = now
        self.hooked: list[JobPart] = []
        self.deadlines = DeadlineCache(self._next_deadline)
        self.queue = EffectQueue(
            perform=lambda effect, now: self.performer.perform(effect, now),
            caught=lambda error, subject, now: self.faults.caught(error, subject, now),
            stopwatch=stopwatch,
        )
        self.context = Context(swim, clock, log, warn)
        self.table = JobTable(store)
        self.runner = TaskRunner(
            me=self.me,
            slots=limits.slots,
            memory_bytes=limits.memory_bytes,
            files=files,
            store=store,
            resources=limits.resources,
        )
        self.bulk = Bulk(
            me=self.me,
            session=swim.me.session,
            store=store,
            send_chunk=send_chunk,
            is_link_idle=is_link_idle,
            refuse=self._refuse,
            is_beside=self._is_beside if limits.short_circuits else None,
            is_far=lambda node: not self._is_beside(node),
            clock=time.monotonic,
        )
        self.transfers = Transfers(self.bulk)
        link_file = None if names is None else Path(names.directory).with_name(LINK_FILE)
        self.ports = DataPorts(self.context, self.bulk, self.transfers, link_file)
        self.registers = JobRegisters(self.context, self.table, self.queue, votes, registers, now)
        self.worker = Worker(
            me=self.me, session=swim.me.session, slots=limits.slots, view=swim.view, config=jobs
        )
        # Each part is made from earlier ones, and reaches later ones by a callback or the router.
        self._compose_leading_and_storing(jobs, names, votes.reserve, now)
        self._compose_serving(history)

    def _compose_leading_and_storing(
        self, jobs: JobsConfig, names: NameFiles | None, reserve: DiskReserve, now: float
    ) -> None:
        """Make the parts that lead jobs and keep their records, results and files."""
        context = self.context
        table = self.table
        queue = self.queue
        store = self.store
        registers = self.registers
        worker = self.worker
        runner = self.runner
        transfers = self.transfers
        session = self.swim.me.session
        self.arrivals = JobArrivals(context, table, store, self.bulk, transfers)
        self.leading = JobLeading(
            context,
            table,
            queue,
            registers,
            self.arrivals,
            jobs,
            self._keep_only,
            lambda job, record, now: self.locks.lead(job, record, now),
            lambda job, now: self.traces.share(job, now),
            self._locate,
            lambda record, plan, now: absent_for(context, self.ring_files.blocks, record, plan, now),
        )
        self.admission = JobAdmission(context, table, registers, self.leading, self.arrivals)
        records = ResultRecords(store, self._highest_ballot)
        self.finals = FinalRecords(table, registers, worker, self.leading, records)
        self.lifetimes = JobLifetimes(
            context, table, queue, registers, store, runner, worker, self.arrivals, records, self.hooked
        )
        is_over = self.lifetimes.is_over
        repairs = self.bulk.repairs
        rng = random.Random(session)
        self.ring_files = RingFiles(
            context,
            table,
            is_over,
            store,
            transfers,
            repairs,
            names,
            reserve,
            rng,
            self._give_up_dead,
            counted_dead,
            now,
        )
        blocks = self.ring_files.blocks
        context.absent_voters = self.ring_files.confirming.absent
        context.shortfall_of = self.ring_files.shortfalls.of_job
        holder = ResultHolder(
            context, table, store, transfers, self.arrivals, self.lifetimes, records, self._keep_only
        )
        self.results = ResultReplicator(
            context, table, registers, self.lifetimes, self.finals, blocks, holder
        )
        self.lifetimes.remains = self.results
        self.outputs = ResultOutputs(context, table, records, self.ring_files)
        self.results.on_result = self.outputs.take
        self.results.is_output_pending = self.outputs.is_pending
        self.lifetimes.is_needed = self.results.is_needed
        self.lifetimes.saved_bytes = lambda job: saved_bytes(self.ring_files.catalogue, job)
        self.job_room = JobRoom(table, store)
        self.extent_copies = ExtentCopies(context, store, self.arrivals, blocks)
        self.table_copies = TableCopies(
            self.files.tables, store.spares, store.removals, self.ring_files.catalogue.of_file
        )
        side_copies = SideCopies(self.files, self.extent_copies, self.table_copies)
        self.ring_inputs = RingInputs(
            context, runner, self.arrivals, blocks, side_copies, self._task_failed, self._task_waits
        )
        self.locks = JobLocks(context, table, registers, runner, self.leading, jobs, self._pause)
        self.pairs = JobPairs(
            context, table, queue, registers, worker, self.arrivals, records, self._keep_only
        )

    def _compose_serving(self, history: Archive | None) -> None:
        """Make the parts that serve clients, handle jobs' ends and faults, and perform effects."""
        context = self.context
        table = self.table
        queue = self.queue
        store = self.store
        registers = self.registers
        worker = self.worker
        runner = self.runner
        session = self.swim.me.session
        records = self.finals.records
        single = self.ring_files.blocks.has_single_copies
        knowledge = JobKnowledge(
            context,
            table,
            registers,
            self.leading,
            self.finals,
            self.admission,
            self.pairs,
            self.locks,
            single,
        )
        self.watches = JobWatches(context, table, queue, registers, self.leading, knowledge, self.finals)
        self.gatherings = Gatherings(context)
        under_way = OpenSubmissions()
        catalogue = self.ring_files.catalogue
        code = CodeCache(
            self.files,
            store,
            self.ring_files,
            self._unfinished_jobs,
            self._environment_of,
        )
        self.packages = JobPackages(context, self.files, catalogue, self.extent_copies, code)
        self.vetting = JobVetting(
            context,
            table,
            registers,
            store,
            self.files,
            runner,
            self.arrivals,
            self.lifetimes,
            under_way.digest_of,
            self.packages,
        )
        self.submissions = JobSubmissions(
            context, table, registers, self.lifetimes, self.vetting, under_way, self._known_peers
        )
        self.restarts = JobRestarts(
            context, table, registers, store, worker, records, random.Random(f"{self.me} {session}")
        )
        self.traces = TraceReplicator(
            context, table, registers, self.leading, self.finals, runner.logs, store, history
        )
        self.outcomes = JobOutcomes(context, table, registers, worker, self.lifetimes, self.finals)
        self.faults = JobFaults(
            context, table, registers, self.leading, self.lifetimes, tell_fate=self.outcomes.tell
        )
        self.releases = JobReleases(context, store, records, self.lifetimes, table, self.outputs)
        self.unfetched = UnfetchedResults(
            context, store, records, self.lifetimes, table, self.outputs, self.releases
        )
        self.results.on_check = self.releases.repeat
        self.releases.listeners += self.unfetched.on_released, self.traces.on_released
        self.listings = Listings(self.me, self.ring_files.shortfalls.machines)
        kept_search = KeptSearch(self.ring_files.catalogue, store)
        self.ring_files.blocks.on_file_changed = kept_search.file_changed
        self.hooked += [
            self.extent_copies,  # first, so that their owners see in the same tick which are done
            self.packages,
            self.listings,
            *(self.leading, self.admission, self.arrivals, self.submissions, self.vetting, self.finals),
            *(self.watches, self.gatherings, self.pairs),
            *(self.results, self.ring_files, self.ring_inputs, self.locks, self.faults, self.restarts),
            self.table_copies,
            self.outputs,
            self.releases,
            self.unfetched,
            self.traces,
            self.ports,
            self.ports.link,
            kept_search,
        ]
        self.kept = KeptQueries(context, table, store, registers, knowledge, self.lifetimes, kept_search)
        self.job_list = JobList(context, knowledge, self.gatherings, self.traces.history.unseen_failures)
        keepers = self.watches.keepers
        gatherings = self.gatherings
        reads_here = self.limits.short_circuits
        self.queries = ResultQueries(
            context, table, store, knowledge, self.finals, self.results, gatherings, keepers, reads_here
        )
        self.extensions = Extensions(self)
        self.hooked.append(self.extensions)
        self.performer = EffectPerformer(self)

    def _next_deadline(self) -> float:
        """Of all parts but the worker and the runner, whose deadlines change with every call."""
        of_hooked = [part.next_deadline() for part in self.hooked]
        return min(self.registers.next_deadline(), self.bulk.next_deadline(self.ticked_at), *of_hooked)

    def counters(self) -> dict[str, int]:
        """Return what the parts have counted."""
        return {
            "tasks": sum(self.worker.held_count(job) for job in self.worker.jobs),
            "running_tasks": self.worker.running_count(),
            "bytes_held": self.store.bytes_held,
            "disk_free_bytes": self.store.free_bytes(),
            "damaged_segments": self.store.damaged,
            "block_copies_made": self.ring_files.blocks.copies_made,
            "result_copies_made": self.results.copies_made,
            "unexpected_errors": self.faults.count,
        }

    def wanted_caches(self) -> set[RingCache]:
        """Return the caches of the unfinished jobs that this peer has voted on."""
        jobs = (key.removeprefix(JOB_KEY) for key in self.registers.acceptor if key.startswith(JOB_KEY))
        plans = (self.table.plan(job) for job in jobs if not self.lifetimes.is_over(job))
        return {cache for plan in plans if plan for cache in plan.caches}

    def close(self) -> None:
        """End all children, remove all that can be made again."""
        self.extensions.close()
        self.runner.close()
        self.ring_files.blocks.close()
        self.bulk.close()
        self.files.close()

    # ---- what parts ask of the others ----------------------------------------------------------------------

    def _task_failed(self, job: str, attempt: int, failure: Failure, now: float) -> None:
        """An attempt has failed before it was begun."""
        self.extensions.forget_attempt(job, attempt)
        self.extensions.batch_failed(job, attempt, failure, now)
        self.queue.perform(self.worker.on_task_failed(job, attempt, failure, now))

    def _task_waits(self, job: str, attempt: int, wait: InputWait, now: float) -> None:
        self.queue.perform(self.worker.on_input_awaited(job, attempt, wait, now))

    def _locate(self, splits: Sequence[InputSplit], replicas: int) -> list[StoredInput | None]:
        members = [member.id for member in self.context.view.ring_members]
        return locate_splits(self.ring_files.blocks, members, splits, replicas)

    def _unfinished_jobs(self) -> list[str]:
        return self.vetting.unfinished_jobs()

    def _environment_of(self, job: str) -> JobEnvironment | None:
        return self.vetting.environment_of(job)

    def _pause(self, news: PauseJob | ResumeJob, now: float) -> None:
        self.queue.perform(self.worker.on_locks(news, now))

    def _known_peers(self) -> Known:
        voters = self.ring_files.confirming.voters
        parted = [one.node for one in voters.partings.values() if one.shared_at_s < one.dropped_at_s]
        return Known(voters.own.nodes, parted if len(voters.own.nodes) == 1 else ())

    def _give_up_dead(self, now: float) -> list[NodeId]:
        return self.pairs.give_up_dead(now)

    def _keep_only(self, job: str, digest: str) -> None:
        record = self.finals.records.get(job)
        if record is None or record.spec_digest != digest:  # an ended job's spec may have lost its variables
            self.vetting.keep_only(job, digest)

    def _highest_ballot(self, job: str) -> int:
        """Return the highest leadership or generation of a job that this peer knows."""
        group = self.registers.job_group(job)
        return max(self.worker.ballot_of(job), group.place.generation if group is not None else 0)

    def _is_beside(self, node: NodeId) -> bool:
        """Whether a peer is on our machine: then it has our host."""
        member = self.swim.get(node)
        return member is not None and host_of(member.address) == host_of(self.swim.me.address)

    def _refuse(self, job: str, stage: int, sender: NodeId) -> str:
        """Say why an output is not taken from a peer, or "".

        A peer that was paused while its job ended keeps pushing outputs that nobody needs.
        """
        if self.table.is_gone(job):
            return "the job's time to live has expired"
        over = self.worker.fate_of(job)
        if over is None:
            if stage >= 0 and not self.lifetimes.is_over(job):
                # If no leader ever announces the job, ask other peers what became of it.
                self.worker.on_stored(job, self.ticked_at, source=sender)
            return ""
        if stage in (SPEC_STAGE, over.keep_stage, *over.kept_stages):
            return ""
        self.outcomes.tell(job, sender, self.ticked_at)
        return "the job has ended"


# -- deadline cache -------------------------------------------------------------------------------------
#
# Lets routine turns skip the search for the engine's next deadline.
#
# A *routine* input is a direct call, a chunk of a transfer, or a chunk's acknowledgement. Asking every part
# takes a quarter of such a turn, and these inputs seldom change the answer. So it is reused for `REUSE_S`,
# and the loop wakes by then to ask again. A deadline that they do create, such as for a lock or a fetch, is
# therefore met at most that late. Any other message or report ends the reuse, as does the end of a transfer.
#
# A turn that has reached the last deadline needs no search before its tick. At worst that tick is idle.

REUSE_S = 0.02


class DeadlineCache:
    """Remembers what `search` has returned."""

    def __init__(self, search: Callable[[], float]) -> None:
        self._search = search
        self._due_at = -inf  # the deadline, or the end of its reuse
        self._routine_at: float | None = None
        self._found = inf
        self._is_reached = False

    def note_turn(self, now: float) -> None:
        """The loop takes a turn."""
        self._is_reached = self._found <= now

    def note_input(self, now: float, *, is_routine: bool) -> None:
        """The engine has taken an input."""
        if is_routine:
            self._routine_at = now
        else:
            self._due_at = -inf

    def deadline(self) -> float:
        """Return when to look again. Only the first answer after a turn's inputs can be an old one."""
        now = self._routine_at
        self._routine_at = None
        if self._is_reached:
            self._is_reached = False
            return self._found
        if now is not None and now < self._due_at:
            return self._due_at
        found = self._found = self._search()
        self._due_at = -inf if now is None else min(found, now + REUSE_S)
        return found
