"""The results that a peer maintains, and when it checks each of them.

See `p2p.jobs.results.result_replicator` for the protocol.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import inf

from p2p.core.deadlines import Deadlines
from p2p.jobs.results.result_peers import ResultPeers
from p2p.jobs.results.result_state import Check, ResultState

SETTLE_S = 0.5
REST_S = 10.0
RETRY_S = 2.0
MAX_TRIES = 30


@dataclass(eq=False, repr=False)
class CheckSchedule:
    """Records, by job, which checks are scheduled and which are under way. A result can have one of each.

    Attributes:
        due: It holds the time of each scheduled check.
        handing_over: This peer may not leave until it has finished checking these results.
    """

    _peers: ResultPeers

    def __post_init__(self) -> None:
        self.results: dict[str, ResultState] = {}
        self.due = Deadlines()
        self.running: dict[str, Check] = {}
        self.handing_over: set[str] = set()

    def add(self, job: str, at: float) -> None:
        """Schedule a check no later than `at`. One that is under way may have missed the reason."""
        self.due[job] = min(at, self.due.get(job, inf))

    def add_soon(self, job: str, now: float) -> None:
        """Schedule a check for a new reason, so that earlier tries no longer count."""
        self.results[job].tries = 0
        self.add(job, now + SETTLE_S + self._peers.stagger_s(job))

    def retry(self, job: str, now: float) -> bool:
        """Schedule another check; return False if there have been too many."""
        result = self.results[job]
        result.tries, result.is_short = result.tries + 1, True
        if result.tries >= MAX_TRIES:
            self.finish(job)
            return False
        self.add(job, now + RETRY_S)
        return True

    def finish(self, job: str) -> None:
        """Note that a result's checks have succeeded or given up. It no longer delays a leave."""
        self.results[job].tries = 0
        self.handing_over.discard(job)

    def forget(self, job: str) -> None:
        """Forget an expired job."""
        for by_job in (self.results, self.due, self.running):
            by_job.pop(job, None)
        self.handing_over.discard(job)
