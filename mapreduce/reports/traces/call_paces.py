"""How fast each peer runs a pool's calls, which one is slow, and why.

Peers are compared by the median call of the function that takes most time. So one long call blames no peer.
A call computes, sleeps, or is ready but has no core. The part that has grown most is named as the cause.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from itertools import accumulate

from mapreduce.reports.traces.call_spans import Span
from mapreduce.reports.traces.trace import PeerCalls

SLOW_FACTOR = 2.0
LEAST_CALLS = 3
LEAST_BUSY_S = 2.0  # below that, the start of a process decides


def call_time_s(spans: Iterable[Span], share: float) -> float:
    """Return a quantile of the time of a call. The calls of a span all count with their mean."""
    ordered = sorted((span.calls_s / span.calls, span.calls) for span in spans if span.calls)
    if not ordered:
        return 0.0
    ranks = list(accumulate(calls for _, calls in ordered))
    return ordered[bisect_left(ranks, share * ranks[-1])][0]


def peer_calls(spans: Sequence[Span]) -> tuple[PeerCalls, ...]:
    """Return the figures of each peer, the slowest first."""
    function = _longest(spans, lambda span: span.function)
    alike = _by_peer(span for span in spans if span.function == function and span.calls)
    compared = {peer: one for peer, one in alike.items() if one.calls >= LEAST_CALLS and one.call_s > 0}
    peers = _by_peer(spans)
    for peer, one in compared.items():
        fastest = min(compared.values(), key=lambda other: other.call_s)
        if one.call_s >= SLOW_FACTOR * fastest.call_s and one.busy_s >= LEAST_BUSY_S:
            peers[peer].times_slower = round(one.call_s / fastest.call_s, 1)
            peers[peer].cause = _cause(one, fastest)
    return tuple(sorted(peers.values(), key=lambda one: -one.call_s))


def _by_peer(spans: Iterable[Span]) -> dict[str, PeerCalls]:
    groups: defaultdict[str, list[Span]] = defaultdict(list)
    for span in spans:
        groups[span.peer].append(span)
    return {peer: _summed(peer, group) for peer, group in groups.items()}


def _summed(peer: str, spans: Sequence[Span]) -> PeerCalls:
    busy_s = sum(span.busy_s for span in spans)
    divisor_s = busy_s or 1.0
    return PeerCalls(
        peer=peer,
        calls=sum(span.calls for span in spans),
        call_s=call_time_s(spans, 0.5),
        busy_s=round(busy_s, 3),
        cpu_share=round(sum(span.cpu_s for span in spans) / divisor_s, 3),
        waiting_share=round(min(1.0, sum(span.waiting_s for span in spans) / divisor_s), 3),
        line=_longest(spans, lambda span: span.line),
    )


def _longest(spans: Iterable[Span], text_of: Callable[[Span], str]) -> str:
    times_s: defaultdict[str, float] = defaultdict(float)
    for span in filter(text_of, spans):
        times_s[text_of(span)] += span.busy_s
    return max(times_s, key=times_s.__getitem__, default="")


def _cause(slow: PeerCalls, fast: PeerCalls) -> str:
    more_cpu_s = slow.call_s * slow.cpu_share - fast.call_s * fast.cpu_share
    more_waiting_s = slow.call_s * slow.waiting_share - fast.call_s * fast.waiting_share
    more_ready_s = slow.call_s - fast.call_s - more_cpu_s - more_waiting_s
    if more_cpu_s >= max(more_waiting_s, more_ready_s):
        return "they need more CPU time: its processor is slower, or it got harder calls"
    if not slow.line:  # only samples tell the other two apart
        return "they wait, or get no core"
    if more_waiting_s >= more_ready_s:
        return f"they wait, mostly at {slow.line}"
    return "they get too little CPU: other work uses its cores, or it has too many slots"
