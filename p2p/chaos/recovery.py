"""Asks a ring whether it has noticed a loss, and whether it could survive the next one.

The guarantees hold for losses one after another if the ring has time to heal between them. So the next fault
waits until the ring is *whole*:

- every peer sees exactly our peers alive;
- every running job has a live leader and all its record keepers, and that leader names no risk;
- every part of a finished job and every block of a file has all its copies.
"""

from __future__ import annotations

from collections.abc import Sequence

from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.errors import JobError
from membership.view import Status
from p2p.client.files import FileClient
from p2p.client.job_client import JobUnknown
from p2p.client.local_peers import PeerProcess
from p2p.client.results import ResultGone
from p2p.errors import PeerError
from p2p.messages.jobs import JobRow, JobView
from p2p.messages.questions import AskMembers, MembersAre
from p2p.reasons import Condition
from p2p.transport.keys import KeySet

ANSWER_LIMIT_S = 2.0


class Observer:
    """A client of some peers, which should be the whole ring. Close it when they change."""

    def __init__(self, keys: KeySet, peers: Sequence[PeerProcess], replicas: int) -> None:
        self._ids = {peer.id for peer in peers}
        self._addresses = [peer.address for peer in peers]
        self._replicas = replicas
        self._client = FileClient(keys, self._addresses, timeout_s=ANSWER_LIMIT_S)

    def close(self) -> None:
        """Hang up."""
        self._client.close()

    def view(self, job: str) -> JobView | None:
        """Return a job's state; None if no peer tells."""
        try:
            return self._client.view(job)
        except PeerError:
            return None

    def disagreement(self) -> str:
        """Say which peer sees another ring than this one; "" if none does."""
        questions = [(address, AskMembers(number=0)) for address in self._addresses]
        for address, answer in zip(self._addresses, self._client.gather(questions, MembersAre), strict=True):
            if answer is None:
                return f"the peer at {address} does not answer"
            present = [member for member in answer.members if member.status.in_ring]
            if {member.id for member in present} - self._ids:
                return f"the peer at {address} has not noticed the loss"
            if {member.id for member in present if member.status is Status.ALIVE} != self._ids:
                return f"the peer at {address} does not see all others alive"
        return ""

    def lack_of_leader(self, job: str) -> str:
        """Say why a job is not led by one of these peers; "" if it is, or has ended."""
        view = self.view(job)
        if view is not None and (view.state.is_final or (view.is_fresh and view.leader in self._ids)):
            return ""
        return "no peer has taken the job over"

    def weakness(self) -> str:
        """Say why the ring is not whole; "" if it is."""
        try:
            if reason := self.disagreement():
                return reason
            listing = self._client.jobs()
            if listing.silent:
                return "a peer does not list its jobs"
            for row in listing.jobs:
                if reason := self._weakness_of(row):
                    return reason
            files = self._client.files()  # an output's raw entry would name a block that no peer holds
        except (PeerError, JobError) as error:
            return str(error)
        is_short = any(file.copies < min(file.replicas, len(self._ids)) for file in files)
        return "an uploaded file lacks copies" if is_short else ""

    def _weakness_of(self, row: JobRow) -> str:
        try:
            if row.state is JobStatus.RUNNING:
                return self._risk(self._client.view(row.job))
            parts = self._client.parts(row.job) if row.state is JobStatus.COMMITTED else []
        except (JobUnknown, ResultGone):  # its script has released it
            return ""
        is_short = any(part.attempt and len(part.holders) < self._replicas for part in parts)
        return "the result of an earlier job lacks copies" if is_short else ""

    def _risk(self, view: JobView) -> str:
        if view.state.is_final:
            return "a job has just ended"
        if len(self._ids.intersection(view.members)) < max(len(view.members), 2 * self._replicas - 1):
            return "the job lacks a record keeper"
        if view.condition is Condition.QUEUED:
            return ""
        if not view.is_fresh or view.leader not in self._ids:
            return "the job has no leader"
        return view.risk
