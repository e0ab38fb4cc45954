"""Decides which runs the peers may free while their step is still reducing.

Theory
------
A partition is *spent* while the record has its part, R peers are known to hold that part, and no pending copy
reads its runs. If fewer than R peers accept copies, that many holders are enough. A part without stored bytes
needs none. The leader lists the spent partitions in its beats, and beats after each commit.

=========  =====================================  =========  =================================================
partition  event                                  next       effect
=========  =====================================  =========  =================================================
needed     its part is committed                  reduced    its runs are no longer repaired
reduced    the part has its holders               spent      workers end its attempts, then free its runs
spent      a holder of the part goes              reduced    the part is copied; the remaining runs stay
either     the part is taken back                 needed     the leader forgets who held its runs, and asks
needed     no peer has one of its runs            needed     that map task runs again, as after any loss
=========  =====================================  =========  =================================================

Why this is safe
----------------
1. *R-1 losses repeat no task (G2, G4).* Only a partition's reduce task reads its runs. Later steps and keeps
   read parts. That task runs again only if some output loses all its copies. A part has R synced copies
   before its runs go, and is repaired like any output.
2. *A takeover needs no new state.* Spent partitions follow from the record and the inventories. Inventories
   omit freed runs. A leader that knows too little frees too little.
3. *Peers that return cost only time (G19).* A part on awaited peers is not taken back. A peer that restarts
   keeps its other runs (`p2p.storage.freed_runs`), and the next beat tells it all that it has missed.
4. *A freed run is never used (G5).* The store calls it missing, never empty. A backup that still reads it is
   ended first. A transfer that still reads it fails its digest.
5. *A late beat never frees new work.* It counts only for the offer that it names, and each loss makes a new
   offer. A worker that lacks the new offer still leaves the segments of later attempts alone.
6. *After greater losses the job recomputes.* A late beat may free runs that the leader counts on again. The
   reduce task or the copy that needs them then reports them as missing.
7. *Recomputing ends.* Nothing is spent while an output is missing. Its loss would take back all parts, so the
   runs freed meanwhile would be the next loss, and so on for ever.

The price is paid when an output loses all its copies in the reduce stage: every map task of the step runs
again, because each had a run in the freed partitions.
"""

from __future__ import annotations

from collections.abc import Iterable

from mapreduce.bitmaps import bitmap_bytes, bitmap_from, bits_of, in_at_least, numbers_in
from mapreduce.engines.ring.replicas.holdings import WHOLE
from mapreduce.engines.ring.replicas.restoring import StageOutputs


def spent_bitmap(runs: StageOutputs, parts: StageOutputs, copies: int, in_transit: Iterable[int]) -> bytes:
    """Return a step's spent partitions, for a beat.

    Args:
        copies: A part needs so many holders.
        in_transit: Pending copies read these partitions.
    """
    held = (parts.holdings.held_all(node, WHOLE) for node in parts.holdings.nodes)
    lacking_copies = parts.need & ~in_at_least(max(1, copies), held)
    spent = bits_of(runs.reduced.difference(in_transit)) & ~lacking_copies
    return bitmap_bytes(spent)


def spent_partitions(bitmap: bytes) -> frozenset[int]:
    """Return the partitions that a beat lists."""
    return frozenset(numbers_in(bitmap_from(bitmap)))
