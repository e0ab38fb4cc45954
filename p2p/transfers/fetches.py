"""Fetches whole outputs from other peers: specs, and parts that a later step reads.

A holder is asked to send the output as a transfer (`p2p.transfers.bulk`), which arrives in the store like any
other. The next holder is asked if this one lacks the output, dies or sends nothing for `PATIENCE_S`. The
fetch fails after each holder has been asked `ROUNDS` times. While bytes are arriving no other holder is
asked, since that would congest a slow link further. If this peer has no room for the output, the fetch fails
at once: another holder would not help.

Until bytes arrive the request is repeated, at doubling intervals. It is easily lost in a peer's first
moments, when it and the holder do not yet know each other.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from math import inf

from membership.bounds import NodeId
from p2p.messages.inquiries import FetchSegment, NotHeld

PATIENCE_S = 10.0
PAUSE_S = 0.2
REPEAT_S = 0.25
ROUNDS = 2

Sought = Callable[[str, float], None]
"""A callback that takes the reason for a failure ("" on success) and the time."""


@dataclass(slots=True)
class _Wanted:
    job: str
    stage: int
    attempt: int
    holders: list[NodeId]  # those still to be asked, in order
    sought: list[Sought]
    asked: NodeId | None = None
    next_at: float = 0.0
    asked_at: float = 0.0
    repeat_at: float = inf
    is_kept: bool = False


class Fetches:
    """This peer's pending fetches. Pure: `due` returns the requests to send."""

    def __init__(self) -> None:
        self._wanted: dict[int, _Wanted] = {}
        self._number = 0

    def want(
        self,
        job: str,
        stage: int,
        attempt: int,
        holders: Sequence[NodeId],
        sought: Sought,
        now: float,
        *,
        is_kept: bool = False,
    ) -> None:
        """Start a fetch whose outcome is for `sought`. Requests for one output share a fetch.

        With `is_kept` a later job reads the output, so the end of its own job does not cancel the fetch.
        """
        for wanted in self._wanted.values():
            if (wanted.job, wanted.stage, wanted.attempt) == (job, stage, attempt):
                wanted.sought.append(sought)
                wanted.is_kept |= is_kept
                wanted.holders += [node for node in holders if node not in wanted.holders]
                return
        self._number += 1
        self._wanted[self._number] = _Wanted(
            job, stage, attempt, list(holders) * ROUNDS, [sought], next_at=now, is_kept=is_kept
        )

    def comes(self, job: str, stage: int, attempts: Sequence[int], now: float) -> None:
        """Extend the timeout of these outputs, because bytes have just arrived."""
        for wanted in self._wanted.values():
            is_asked = wanted.asked is not None and (wanted.job, wanted.stage) == (job, stage)
            if is_asked and wanted.attempt in attempts:
                wanted.next_at, wanted.repeat_at = max(wanted.next_at, now + PATIENCE_S), inf

    def arrived(self, holds: Callable[[str, int, int], bool]) -> Iterator[Sought]:
        """Complete the fetches of the (job, stage, attempt) that are now here; yield their callbacks."""
        for number, wanted in list(self._wanted.items()):
            if number in self._wanted and holds(wanted.job, wanted.stage, wanted.attempt):
                del self._wanted[number]
                yield from wanted.sought

    def give_up(self, job: str, stage: int, attempts: Sequence[int]) -> list[Sought]:
        """End the fetches of these outputs; return their callbacks."""
        ended: list[Sought] = []
        for number, wanted in list(self._wanted.items()):
            if (wanted.job, wanted.stage) == (job, stage) and wanted.attempt in attempts:
                del self._wanted[number]
                ended += wanted.sought
        return ended

    def on_not_held(self, message: NotHeld, sender: NodeId, now: float) -> None:
        """Handle a peer's reply that it lacks the output."""
        wanted = self._wanted.get(message.number)
        if wanted is not None and wanted.asked == sender:
            wanted.next_at = now if wanted.holders else now + PAUSE_S
            wanted.repeat_at = inf

    def peer_is_gone(self, node: NodeId, now: float) -> None:
        """Move the fetches from this peer to the next holder."""
        for wanted in self._wanted.values():
            wanted.holders = [holder for holder in wanted.holders if holder != node]
            if wanted.asked == node:
                wanted.next_at = now

    def due(
        self, now: float, answers: Callable[[NodeId], bool] = lambda _node: True
    ) -> tuple[list[tuple[NodeId, FetchSegment]], list[Sought]]:
        """Return the requests to send and the callbacks of failed fetches.

        Holders of which `answers` is false are asked last, and are not waited for while another remains.
        """
        asked: list[tuple[NodeId, FetchSegment]] = []
        ended: list[Sought] = []
        for number, wanted in list(self._wanted.items()):
            heard = [holder for holder in wanted.holders if answers(holder)]
            if wanted.asked is None or wanted.next_at <= now or (heard and not answers(wanted.asked)):
                if not wanted.holders:
                    del self._wanted[number]
                    ended += wanted.sought
                    continue
                wanted.asked = (heard or wanted.holders)[0]
                wanted.holders.remove(wanted.asked)
                wanted.asked_at = now
                wanted.next_at = now + PATIENCE_S
            elif now < wanted.repeat_at:
                continue
            wanted.repeat_at = now + max(REPEAT_S, now - wanted.asked_at)
            question = FetchSegment(number=number, job=wanted.job, stage=wanted.stage, attempt=wanted.attempt)
            asked.append((wanted.asked, question))
        return asked, ended

    def drop_job(self, job: str) -> None:
        """Cancel a job's fetches without events."""
        self._wanted = {number: one for number, one in self._wanted.items() if one.job != job or one.is_kept}

    def next_deadline(self) -> float:
        """When to be ticked again."""
        return min((min(one.next_at, one.repeat_at) for one in self._wanted.values()), default=inf)
