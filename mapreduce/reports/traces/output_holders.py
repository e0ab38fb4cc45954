"""Adds to a ring's trace which peers hold each output, and sums up claims and copies by stage.

A journal says where an output was copied before its commit. That goes stale: peers die, copies are made
again, shuffled outputs are deleted once they are reduced, and results expire. So the present holders come
from the peers themselves, each of which lists what it stores.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping

from msgspec.structs import replace

from mapreduce.reports.traces.trace import AttemptRecord, JobTrace


def with_holders(trace: JobTrace, held: Mapping[str, Collection[int]], unanswered: Iterable[str]) -> JobTrace:
    """Fill in the attempts and stages of one job's trace, and return it.

    Args:
        held: It maps each peer to the ids of the attempts whose outputs it stores.
        unanswered: These peers did not say what they store.
    """
    peers = sorted(held)
    winners: defaultdict[int, list[AttemptRecord]] = defaultdict(list)
    for one in trace.attempts:
        if one.state in ("running", "finished", "committed"):
            one.holders = tuple([peer for peer in peers if one.attempt_id in held[peer]])
        if one.state == "committed":
            winners[one.stage].append(one)
    copying = Counter(one.stage for one in trace.attempts if one.is_copying)
    for stage in trace.stages:
        some = winners[stage.index]
        stage.copying = copying[stage.index]
        stage.claimed_at_home = sum(one.home == one.peer for one in some)
        stage.claimed_elsewhere = sum(one.home not in ("", one.peer) for one in some)
        stage.holders = _counted(peer for one in some for peer in one.holders)
        stage.copied_to = _counted(peer for one in some for peer in one.copied_to)
    return replace(trace, unanswered=tuple(sorted(unanswered)))


def _counted(peers: Iterable[str]) -> dict[str, int]:
    return dict(sorted(Counter(peers).items()))
