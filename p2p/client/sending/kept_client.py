"""The questions about kept steps that a client puts to all peers; see `p2p.client.sending.kept`.

Asks peers.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, TypeVar

from mapreduce.engines.protocol.record import JobRecord
from membership.bounds import NodeId
from p2p.client.files import FileClient
from p2p.messages.kept import (
    ATTEMPT_BYTES,
    MAX_SEARCH_KEYS,
    AskKeptJob,
    AskKeptSize,
    FindKept,
    KeptFound,
    KeptJobIs,
    KeptSizeIs,
)
from p2p.messages.leader_worker import unpack_record

REJOIN_LIMIT_S = 10.0
JOBS_AT_A_TIME = 16
MAX_SIZE_BYTES = (1 << 64) - 1  # that a message can hold

_AnswerT = TypeVar("_AnswerT", KeptFound, KeptSizeIs)


@dataclass(slots=True)
class KeptJobState:
    """What the peers have answered about a job."""

    record: JobRecord | None = None
    holders: dict[int, list[NodeId]] = field(default_factory=dict)
    idle_s: float = -1.0
    stamps: Sequence[str] | None = None

    def take(self, answer: KeptJobIs) -> None:
        self.stamps = answer.stamps
        for at in range(0, len(answer.attempts), ATTEMPT_BYTES):
            attempt = int.from_bytes(answer.attempts[at : at + ATTEMPT_BYTES], "little")
            self.holders.setdefault(attempt, []).append(answer.node)
        records = [self.record, unpack_record(answer.record) if answer.record else None]
        self.record = max(filter(None, records), key=lambda one: (one.ballot, one.applied), default=None)
        self.idle_s = min((one for one in (self.idle_s, answer.idle_s) if one >= 0), default=-1.0)


class KeptClient(FileClient):
    """Asks all peers about jobs; see `Client` for its arguments.

    Attributes:
        peers: It maps each peer to its address, as of the last question.
        has_heard_all: All those peers answered the last question.
    """

    topics = frozenset({"jobs", "files", "kept"})
    peers: Mapping[NodeId, str] = {}
    has_heard_all = True

    def look_around(self) -> None:
        """Learn the peers. One that has just restarted knows only itself, and is given time to rejoin."""
        answer = self.ask_members()
        deadline = time.monotonic() + REJOIN_LIMIT_S
        while len(answer.members) == 1 < len(self.peers) and time.monotonic() < deadline:
            time.sleep(0.1)
            answer = self.ask_members()
        self._learn_all(answer)
        self.peers = {member.id: member.address for member in answer.members if member.status.in_ring}

    def search(self, question: FindKept) -> list[KeptFound] | None:
        """Have every peer search its indexes; None unless all give a complete answer."""
        if len(question.keys) > MAX_SEARCH_KEYS:
            return None
        answers = self._ask_each(question, KeptFound)
        return answers if answers and all(answer.is_complete for answer in answers) else None

    def shares(self, max_bytes: int) -> list[KeptSizeIs] | None:
        """Return each peer's share of the kept parts, to compare with a limit; None unless all answer."""
        self.look_around()
        allowed_bytes = min(max_bytes // max(1, len(self.peers)), MAX_SIZE_BYTES)
        return self._ask_each(AskKeptSize(number=0, allowed_bytes=allowed_bytes), KeptSizeIs)

    def _ask_each(
        self, question: FindKept | AskKeptSize, answer_type: type[_AnswerT]
    ) -> list[_AnswerT] | None:
        if not self.peers:
            return None
        answers = self.gather([(address, question) for address in self.peers.values()], answer_type)
        return None if None in answers else list(filter(None, answers))

    def ask_all(
        self, jobs: Collection[str], *, only: NodeId | None = None, **what: Any
    ) -> dict[str, KeptJobState]:
        """Ask every peer, or `only` one, about some jobs; `what` are fields of `AskKeptJob`."""
        found = self._ask_all(jobs, what, only)
        if self.has_heard_all or not self.outlast():
            return found
        return self._ask_all(jobs, what, only)  # our own outage must not pass for lost parts

    def _ask_all(
        self, jobs: Collection[str], what: Mapping[str, Any], only: NodeId | None
    ) -> dict[str, KeptJobState]:
        found = {job: KeptJobState() for job in jobs}
        if found and only is None:
            self.look_around()
        asked = {one: it for one, it in self.peers.items() if only in (None, one)}
        self._failed = {}
        for start in range(0, len(found), JOBS_AT_A_TIME):
            waiting: dict[tuple[int, NodeId], str] = {}
            for job in list(found)[start : start + JOBS_AT_A_TIME]:
                question = self._numbered(AskKeptJob(number=0, job=job, **what))
                for node, address in asked.items():
                    self._send(address, question)
                    waiting[question.number, node] = job
            heard_at = time.monotonic()
            while any(asked[node] not in self._failed for _, node in waiting):
                if (left_s := self._left_s(heard_at)) <= 0:
                    break
                for one in self._arrived(left_s):
                    if isinstance(one, KeptJobIs) and (about := waiting.pop((one.number, one.node), None)):
                        found[about].take(one)
                        heard_at = time.monotonic()
            for node in {node for _, node in waiting}:
                del asked[node]
        self.has_heard_all = len(asked) == len(self.peers)
        return found
