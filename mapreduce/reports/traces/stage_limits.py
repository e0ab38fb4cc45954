"""Finds what a stage has waited for, from the times of its attempts.

If one peer went on long after all others, the stage waited for what that peer did meanwhile: computing, or
copying its outputs. Otherwise copying was the limit if outputs waited for it most of the time, and longer
than they were computed. A trace does not show why a copy was slow: a link, a disk and a busy machine at
either end look alike. So the text names no cause, although the kind is called "link".

An attempt is overtaken if a later one on another peer has won. The stage then waited for the first peer, so
the winner's time is not held against the second. A backup that has lost delayed nothing.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from statistics import median
from typing import Literal, NamedTuple

from msgspec import Struct

from mapreduce.reports.traces.trace import AttemptRecord
from mapreduce.system.plain_text import seconds_text

LEAST_S = 1.0
TAIL_SHARE = 0.25  # of the stage's time
SENDING_SHARE = 0.6
LARGE_FACTOR = 2  # an input so much larger than the median explains a long task by itself


class Limit(Struct, frozen=True, kw_only=True):
    """What a stage has waited for, and for how many seconds. `text` says all of it in one line."""

    kind: Literal["machine", "link", "task"]
    peer: str
    seconds: float
    text: str


class _Times(NamedTuple):
    began_at_s: float
    computed_at_s: float
    sent_at_s: float
    attempt: AttemptRecord


def limit_of(attempts: Sequence[AttemptRecord], now_s: float) -> Limit | None:
    """Return the limit of the stage with these attempts; None if no peer stands out."""
    by_peer: dict[str, list[_Times]] = {}
    overtaken = _overtaken(attempts)
    repeated = {one.index for one in overtaken}
    for one in attempts:
        if one.index in repeated:
            continue
        if one.started_at_s is not None and one.state in ("running", "finished", "committed", "divided"):
            computed_at_s = one.mapped_at_s or one.started_at_s + one.duration_s
            if one.is_copying:  # since when is not recorded
                computed_at_s = one.started_at_s
            sent_at_s = now_s if one.state == "running" else one.pushed_at_s or computed_at_s
            by_peer.setdefault(one.peer, []).append(_Times(one.started_at_s, computed_at_s, sent_at_s, one))
    every = [times for of_peer in by_peer.values() for times in of_peer]
    if limit := _overtaken_limit(overtaken, every):
        return limit
    if not every:
        return None
    last = max(every, key=lambda times: times.sent_at_s)
    stage_s = last.sent_at_s - min(times.began_at_s for times in every)
    others = [times for times in every if times.attempt.peer != last.attempt.peer]
    tail_s = last.sent_at_s - max((times.sent_at_s for times in others), default=last.sent_at_s)
    if tail_s >= max(LEAST_S, TAIL_SHARE * stage_s):
        return _tail(last, others, tail_s)
    sending_s, peer = max((_sending_s(of_peer), peer) for peer, of_peer in by_peer.items())
    waited_s = sum(times.sent_at_s - times.computed_at_s for times in by_peer[peer])
    computed_s = sum(times.computed_at_s - times.began_at_s for times in by_peer[peer])
    if sending_s < max(LEAST_S, SENDING_SHARE * stage_s) or waited_s < computed_s:
        return None
    text = f"copying: outputs of {peer} waited for their copies for {sending_s / stage_s:.0%} of the stage"
    return Limit(kind="link", peer=peer, seconds=sending_s, text=text)


def _overtaken(attempts: Sequence[AttemptRecord]) -> list[AttemptRecord]:
    winners = {one.index: one for one in attempts if one.state == "committed"}
    return [
        one
        for one in attempts
        if one.state == "cancelled" and one.started_at_s is not None and one.rows is None
        if (winner := winners.get(one.index)) and winner.peer != one.peer and winner.attempt > one.attempt
    ]


def _overtaken_limit(overtaken: Sequence[AttemptRecord], rest: Sequence[_Times]) -> Limit | None:
    """Name the peer that was overtaken last, if that was long after the other peers' own tasks."""
    if not overtaken:
        return None
    ended_at_s, peer = max((one.ended_at_s or 0.0, one.peer) for one in overtaken)
    starts = [one.started_at_s for one in overtaken if one.started_at_s is not None]
    began_at_s = min(starts + [times.began_at_s for times in rest])
    ends = [times.sent_at_s for times in rest if times.attempt.peer != peer]
    tail_s = ended_at_s - max(ends, default=began_at_s)
    if tail_s < max(LEAST_S, TAIL_SHARE * (ended_at_s - began_at_s)):
        return None
    text = f"the machine {peer}: the stage waited {seconds_text(tail_s)} until others had repeated its work"
    return Limit(kind="machine", peer=peer, seconds=tail_s, text=text)


def _tail(last: _Times, others: Sequence[_Times], tail_s: float) -> Limit:
    peer = last.attempt.peer
    longer = f"{seconds_text(tail_s)} longer than all others"
    if last.attempt.bytes_in > LARGE_FACTOR * median(times.attempt.bytes_in for times in others) > 0:
        text = f"the large input of {last.attempt.task}: {peer} worked {longer}"
        return Limit(kind="task", peer=peer, seconds=tail_s, text=text)
    if last.sent_at_s - last.computed_at_s > min(tail_s / 2, last.computed_at_s - last.began_at_s):
        text = f"copying: outputs of {peer} waited for their copies {longer}"
        return Limit(kind="link", peer=peer, seconds=tail_s, text=text)
    return Limit(kind="machine", peer=peer, seconds=tail_s, text=f"the machine {peer}: it computed {longer}")


def _sending_s(of_peer: Iterable[_Times]) -> float:
    """Return for how long at least one output was on its way."""
    total_s = until_s = 0.0
    for times in sorted(of_peer, key=lambda times: times.computed_at_s):
        total_s += max(0.0, times.sent_at_s - max(until_s, times.computed_at_s))
        until_s = max(until_s, times.sent_at_s)
    return total_s
