"""Answers `ringreduce jobs`: merges the lists of all peers, and names those that did not reply in time."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial

from msgspec.structs import replace

from membership.view import NodeId
from p2p.answers.gatherings import Gathering, Gatherings
from p2p.answers.knowledge import MAX_ROWS, JobKnowledge
from p2p.answers.views import age_s
from p2p.engine.context import Context
from p2p.messages import inquiries as iq
from p2p.messages import jobs as q
from p2p.transport.interface import Connection

__all__ = ["JobList"]


@dataclass(frozen=True, slots=True)
class JobList:
    """Lists jobs for clients and for other peers."""

    context: Context
    knowledge: JobKnowledge
    gatherings: Gatherings

    def ask(self, ask: q.AskJobs, connection: Connection, now: float) -> None:
        """A client asks which jobs there are."""
        done = partial(self._answer, ask, connection)
        self.gatherings.ask(self.context.here(), iq.FindJobs(number=0, prefix=ask.prefix), done, now)

    def tell_peer(self, find: iq.FindJobs, sender: NodeId) -> None:
        """A peer asks which records this one keeps."""
        self.context.say(
            sender, iq.JobsFound(number=find.number, jobs=tuple(self.knowledge.rows(find.prefix)))
        )

    def _answer(self, ask: q.AskJobs, connection: Connection, gathering: Gathering, now: float) -> None:
        best: dict[str, q.JobRow] = {}
        for reply in gathering.replies.values():
            for row in reply.jobs:
                if row.job not in best or _rank(row) > _rank(best[row.job]):
                    best[row.job] = row
        newest = sorted(best.values(), key=lambda row: (-row.born_at_s, row.job))[:MAX_ROWS]
        time_s = self.context.clock.at(now)
        rows = tuple(replace(row, age_s=age_s(row, time_s)) for row in newest)
        silent = tuple(sorted(gathering.waiting))
        self.context.answer(connection, q.JobsAre(number=ask.number, jobs=rows, silent=silent))


def _rank(row: q.JobRow) -> tuple[bool, bool, float, int]:
    """An authoritative row wins, otherwise the one with more progress."""
    return row.is_fresh, row.state.is_final, row.ended_at_s, row.done
