"""Requests for a job's logs. Each peer keeps those of its own tasks, so they go to all members."""

from __future__ import annotations

import time
from functools import cached_property
from math import inf
from typing import Any

from membership.view import Member
from p2p.client.results import PartClient
from p2p.messages import jobs as q

MEMBERS_LAST_S = 0.25  # about as long as gossip takes


class LogClient(PartClient):
    """A client that asks for logs; see `Client` for its arguments."""

    _members: tuple[float, tuple[Member, ...]] = (-inf, ())

    def _arrived(self, timeout_s: float) -> list[Any]:
        """Set logs aside for `arrived_logs`, since they come while other answers are awaited."""
        messages = super()._arrived(timeout_s)
        for message in messages:
            if isinstance(message, q.LogsAre):
                self._last_logs[message.node] = message
        return messages

    @cached_property
    def _last_logs(self) -> dict[str, q.LogsAre]:
        return {}

    def request_logs(self, address: str, question: q.AskLogs) -> int:
        """Ask a peer without waiting, and return the number under which `arrived_logs` has its answer."""
        numbered: q.AskLogs = self._numbered(question)
        self._send(address, numbered)
        return numbered.number

    def arrived_logs(self) -> dict[int, q.LogsAre]:
        """Take each peer's last answer, by its number."""
        answers = {answer.number: answer for answer in self._last_logs.values()}
        self._last_logs.clear()
        return answers

    def known_members(self) -> tuple[Member, ...]:
        """Return the ring's members as last heard, without waiting; `JobClient.follow` keeps them current."""
        return self._members[1]

    def members(self) -> tuple[Member, ...]:
        """Return the ring's members as they were at most `MEMBERS_LAST_S` ago."""
        if time.monotonic() - self._members[0] > MEMBERS_LAST_S:
            self._members = time.monotonic(), self.ask_members().members
        return self._members[1]

    def logs(self, job: str) -> list[q.LogsAre]:
        """Return what user code of a job has printed, peer by peer."""
        question = q.AskLogs(number=0, job=job)
        asked = [(member.address, question) for member in self.members() if member.status.in_ring]
        return sorted(filter(None, self.gather(asked, q.LogsAre)), key=lambda logs: logs.node)
