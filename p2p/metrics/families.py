"""All metrics by name, and how answers of peers become samples.

Names follow Prometheus conventions: base units, the unit last, `_total` on counters and nowhere else. The
label of a job is `job_id`, because Prometheus sets `job` itself.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from prometheus_client import generate_latest
from prometheus_client.metrics_core import Metric

from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.engines.ring.replicas.broken_disks import FAILING, broken_disks
from mapreduce.engines.ring.replicas.placement import DRAINING, FULL
from mapreduce.reports.traces.run_summary import FAILURES, REPLACED
from mapreduce.system.plain_text import plain_lines
from membership.features import release_of
from membership.view import Member, Status
from p2p.messages.jobs import JobRow, JobView
from p2p.messages.questions import MembersAre
from p2p.messages.shortfall import Shortfall
from p2p.reasons import Condition

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"
PREFIX = "ringreduce_"
MARKS = {"full": FULL, "failing": FAILING, "draining": DRAINING}
SPACE_COUNTERS = ("files_bytes", "results_bytes", "spare_bytes", "free_bytes")

HELP: Mapping[str, str] = {
    "up": "1 if the dashboard reaches a peer.",
    "members": "Peers by membership status.",
    "slots": "Task slots of all peers in the ring.",
    "absent_peer": "Address and host of a peer that the ring misses; always 1.",
    "absent_peers": "Peers that the ring misses, including those from before a restart.",
    "broken_disks": "Peers that cannot read their disks, so that their copies do not count.",
    "majority_missing": "1 if too few peers are here to store or remove files.",
    "peer_info": "Address, zone and version of the peer; always 1.",
    "peer_slots": "Tasks that the peer can run at a time.",
    "peer_tasks": "Attempts that run on the peer or wait there for a slot.",
    "peer_marked": "1 if the peer has the mark: full, failing or draining.",
    "peer_cut_off": "1 if the peer cannot talk to its ring.",
    "peer_health_score": "Lifeguard's score; 0 is healthy, more means that the peer is slow.",
    "peer_stored_bytes": "Size of the blocks, outputs and results on the peer.",
    "peer_files_bytes": "Size of the peer's copies of ring files.",
    "peer_results_bytes": "Size of what the peer must keep for running and ended jobs.",
    "peer_spare_bytes": "Size of fetched results, packages and caches, which yield when room is short.",
    "peer_free_bytes": "What the peer can store before it drops spare data.",
    "peer_cpu_ratio": "Busy share of all cores of the peer's machine, since it was last asked.",
    "peer_memory_bytes": "Memory of the peer's machine.",
    "peer_free_memory_bytes": "Memory that the peer's tasks can still get.",
    "peer_links": "Connections to other peers.",
    "peer_longest_turn_seconds": "Longest turn of the peer's event loop.",
    "peer_last_turn_timestamp_seconds": "When the peer's event loop last updated these metrics.",
    "peer_sent_frames_total": "Control messages sent.",
    "peer_received_frames_total": "Control messages received.",
    "peer_dropped_frames_total": "Messages that could not be sent.",
    "peer_refusals_total": "Messages and connections refused, by reason.",
    "peer_damaged_segments_total": "Stored segments that were found damaged.",
    "peer_block_copies_total": "Copies of file blocks made for repair or handover.",
    "peer_result_copies_total": "Copies of results made for repair or handover.",
    "peer_messages_shed_total": "Messages discarded because the work queue was full; senders repeat them.",
    "peer_unexpected_errors_total": "Internal errors; the peer's log has the tracebacks.",
    "jobs": "Jobs that run or whose results are still kept, by state. A failed script counts as failed.",
    "jobs_waiting": "Running jobs that make no progress, by condition.",
    "last_job_end_timestamp_seconds": "When the last job ended, by state.",
    "job_tasks": "Tasks of a stage.",
    "job_committed_tasks": "Committed tasks of a stage.",
    "job_duration_seconds": "Time from submission to the end, or to now.",
    "job_attempts_total": "Attempts granted.",
    "job_failed_attempts_total": "Attempts that failed.",
    "job_takeovers_total": "Changes of the leader.",
    "job_rerun_maps_total": "Committed map tasks that had to run again.",
    "job_shuffle_bytes_total": "Output of committed map tasks.",
    "job_cpu_seconds_total": "CPU time of committed tasks.",
    "files": "Files on the ring.",
    "files_size_bytes": "Size of all files on the ring, without copies.",
    "files_under_replicated": "Listed files with a block that has too few copies on peers that answer.",
    "files_unavailable": "Listed files with a block that has no copy on a peer that answers.",
}

_PEER_COUNTERS = {
    "tasks": "peer_tasks",
    "bytes_held": "peer_stored_bytes",
    "links": "peer_links",
    "frames_sent": "peer_sent_frames_total",
    "frames_received": "peer_received_frames_total",
    "frames_dropped": "peer_dropped_frames_total",
    "damaged_segments": "peer_damaged_segments_total",
    "block_copies_made": "peer_block_copies_total",
    "result_copies_made": "peer_result_copies_total",
    "messages_shed": "peer_messages_shed_total",
    "unexpected_errors": "peer_unexpected_errors_total",
}


class Samples:
    """The samples of one scrape."""

    def __init__(self) -> None:
        self._families: dict[str, Metric] = {}

    def add(self, name: str, value: float, /, **labels: str) -> None:
        """Add a sample of a metric that `HELP` names."""
        if name not in self._families:
            kind = "counter" if name.endswith("_total") else "gauge"
            self._families[name] = Metric(PREFIX + name.removesuffix("_total"), HELP[name], kind)
        self._families[name].add_sample(
            PREFIX + name, {key: plain_lines(labels[key]) for key in labels}, value
        )

    def add_ring(self, members: Sequence[Member]) -> None:
        """Add one peer's view of the ring."""
        counts = Counter(member.status for member in members)
        for status in Status:
            self.add("members", counts[status], status=status.value)
        self.add("slots", sum(member.slots for member in members if member.status.in_ring))
        self.add("broken_disks", len(broken_disks(members)))

    def add_peer(self, answer: MembersAre) -> None:
        """Add what a peer reports about itself."""
        peer = answer.me
        me = next(member for member in answer.members if member.id == peer)
        self.add("peer_info", 1, peer=peer, address=me.address, zone=me.zone, version=release_of(me))
        self.add("peer_slots", me.slots, peer=peer)
        for mark, key in MARKS.items():
            self.add("peer_marked", key in dict(me.meta), peer=peer, mark=mark)
        self.add("peer_cut_off", bool(answer.cut_off), peer=peer)
        self.add("peer_health_score", answer.health, peer=peer)
        self.add("peer_longest_turn_seconds", answer.counters.get("longest_turn_ms", 0) / 1000, peer=peer)
        if "cpu_permille" in answer.counters:
            self.add("peer_cpu_ratio", answer.counters["cpu_permille"] / 1000, peer=peer)
            self.add("peer_memory_bytes", answer.counters.get("memory_bytes", 0), peer=peer)
            self.add("peer_free_memory_bytes", answer.counters.get("memory_free_bytes", 0), peer=peer)
        for counter, name in _PEER_COUNTERS.items():
            self.add(name, answer.counters.get(counter, 0), peer=peer)
        for counter in SPACE_COUNTERS:
            if counter in answer.counters:  # a peer of an earlier release must not look full
                self.add(f"peer_{counter}", answer.counters[counter], peer=peer)
        for reason, count in sorted(answer.refused.items()):
            self.add("peer_refusals_total", count, peer=peer, reason=reason)

    def add_jobs(self, jobs: Sequence[JobRow]) -> None:
        """Add the numbers of jobs."""
        for state in JobStatus:
            ends = [job.ended_at_s for job in jobs if _counted_as(job) is state]
            self.add("jobs", len(ends), state=state.lower())
            if ends and state.is_final:
                self.add("last_job_end_timestamp_seconds", max(ends), state=state.lower())
        waiting = Counter(job.condition for job in jobs if not job.state.is_final)
        for condition in Condition:
            if condition is not Condition.NONE:
                self.add("jobs_waiting", waiting[condition], condition=condition.lower())

    def add_job(self, view: JobView) -> None:
        """Add the progress and totals of one job."""
        labels = {"job_id": view.job, "name": view.name}
        for stage in view.stages:
            if stage.total >= 0:
                self.add("job_tasks", stage.total, stage=stage.name, **labels)
                self.add("job_committed_tasks", stage.done, stage=stage.name, **labels)
        totals = view.totals
        self.add("job_duration_seconds", max(0.0, view.age_s), **labels)
        self.add("job_attempts_total", totals.attempts, **labels)
        self.add("job_failed_attempts_total", totals.failed_attempts, **labels)
        self.add("job_takeovers_total", totals.leader_changes, **labels)
        self.add("job_rerun_maps_total", totals.maps_run_again, **labels)
        self.add("job_shuffle_bytes_total", totals.shuffle_bytes, **labels)
        self.add("job_cpu_seconds_total", totals.cpu_ms / 1000, **labels)

    def add_shortfall(self, shortfall: Shortfall) -> None:
        """Add what the ring lacks, and the numbers of files if they were counted."""
        self.add("absent_peers", len(shortfall.absent))
        for peer in shortfall.absent:
            self.add("absent_peer", 1, peer=peer.node, address=peer.address, host=peer.host)
        self.add("majority_missing", shortfall.lacks_majority)
        if shortfall.files is not None:
            self.add("files", shortfall.files.total)
            self.add("files_size_bytes", shortfall.files.size_bytes)
            self.add("files_under_replicated", shortfall.files.under_replicated)
            self.add("files_unavailable", shortfall.files.unreadable)

    def collect(self) -> Iterable[Metric]:
        """Return the metric families, as a collector of `prometheus_client` does."""
        return self._families.values()

    def text(self) -> bytes:
        """Return the samples in the text exposition format."""
        return generate_latest(self)


def _counted_as(job: JobRow) -> JobStatus:
    if job.shown_state == REPLACED:
        return JobStatus.CANCELLED
    return JobStatus.FAILED if job.shown_state in FAILURES else job.state
