"""Chooses the peers that store a map task's output. The mapper's own copy counts as one of the R replicas.

A *run* is the output of one map task for one partition. Workers push runs by these rules, and the leader
finds missing copies by them.

Theory
------
The first peer of a partition's target list (`mapreduce.engines.ring.replicas.placement`) is its *owner*. It
gets every run, since it is to reduce them. The mapper stores its runs too, in place of one of the owner's
successors. With two copies, a shuffled byte thus crosses the network once.

========================================================  ===============================================
the mapper                                                targets of its run
========================================================  ===============================================
is in the list, or the list has no successor              the list
accepts no copies: it is full, leaving or of weight 0     the list
is short of room, or a peer of the list is                the list
would leave the run in fewer zones than the list has      the list
otherwise                                                 the list, with the mapper in place of a successor
========================================================  ===============================================

Why no committed task runs again (G2, G4)
-----------------------------------------
1. *At the commit*, a run has as many targets as its list, in at least as many zones. The mapper is a target
   like any other: its store acknowledges the copy, and a restart voids that. Worker and leader derive the
   targets from the same version of the offer. So a copy outlives the loss of any R-1 peers.
2. *Afterwards*, `lacking_runs` orders copies until the owner has every run, and each run again has as many
   copies and zones as its list. Only copies on peers that accept copies count. So the runs of a mapper that
   dies, falls silent, fills up or drains go to the successors. A draining peer stays until they have.
3. *A new leader* needs to know no mapper: step 2 uses only the lists and the inventories.
4. No copy is deleted until its partition is spent (`mapreduce.engines.ring.replicas.spent_runs`). A reduce
   task needs all runs on its own peer.

The price is paid after a loss. The next owner must collect a partition from the mappers before it can
reduce. And any R peers together hold some run alone, so losing R at once repeats tasks almost surely.

Room
----
Runs accumulate on the peers that map most, and collecting a partition takes room too. Neither may fail a job
that would finish if every run went to its whole list. So a peer is short of room unless its lists' fraction
of the whole shuffle would still fit `ROOM_FACTOR` times: for the runs to come, for the parts, and for the
copies after a loss. That only steers new runs. Those that a mapper has stored itself count as before.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from math import inf

from mapreduce.bitmaps import in_at_least, union
from mapreduce.engines.ring.replicas.placement import TargetList, TargetLists, Zone
from membership.bounds import NodeId

ROOM_FACTOR = 3


def with_ample_room(
    zones: Sequence[Zone], target_lists: TargetLists, shuffle_bytes: float, free_bytes: Mapping[NodeId, int]
) -> tuple[Zone, ...]:
    """Return the zones without the peers that are known to be short of room."""
    list_counts = Counter(node for target_list in target_lists.lists for node in target_list)
    list_bytes = shuffle_bytes / max(1, len(target_lists.lists))

    def has_room(node: NodeId) -> bool:
        # A peer in no list may enter one after a loss.
        return free_bytes.get(node, inf) >= ROOM_FACTOR * max(1, list_counts[node]) * list_bytes

    roomy = (tuple(filter(has_room, zone)) for zone in zones)
    return tuple(zone for zone in roomy if zone)


def run_duties(
    target_lists: TargetLists, partitions: int, mapper: NodeId, zones: Sequence[Zone]
) -> dict[NodeId, tuple[int, ...]]:
    """Return the partitions of a map output by target, ascending.

    Args:
        zones: These peers, grouped by zone, keep the runs that they compute.
    """
    zone_of = {node: number for number, zone in enumerate(zones) for node in zone}
    targets = TargetLists(tuple([_targets(listed, mapper, zone_of) for listed in target_lists.lists]))
    duties: dict[NodeId, list[int]] = {}
    for partition in range(partitions):
        for node in targets.of(partition):
            duties.setdefault(node, []).append(partition)
    return {node: tuple(duty) for node, duty in duties.items()}


def _targets(listed: TargetList, mapper: NodeId, zone_of: Mapping[NodeId, int]) -> TargetList:
    if mapper in listed or any(node not in zone_of for node in (mapper, *listed)):
        return listed

    def zone_count(nodes: Iterable[NodeId]) -> int:
        return len({zone_of[node] for node in nodes})

    with_mapper = [(*listed[:index], *listed[index + 1 :], mapper) for index in range(len(listed) - 1, 0, -1)]
    return max([*with_mapper, listed], key=zone_count)  # the first of the best


def lacking_runs(
    target_list: TargetList, need: int, held: Mapping[NodeId, int], zones: Sequence[Zone]
) -> dict[NodeId, int]:
    """Return the tasks whose run of one partition each peer of its list has yet to get.

    Args:
        need: It has a bit for each task with an output.
        held: It maps each peer to the tasks whose run it holds, also as bits.
        zones: These peers, grouped by zone, keep the runs that they compute.
    """
    planned = {node: held.get(node, 0) for zone in zones for node in zone}
    if not target_list or any(node not in planned for node in target_list):
        return {node: need & ~held.get(node, 0) for node in target_list}
    owner, *successors = target_list
    planned[owner] = need

    # Zones come first, since a copy for a further zone counts as a copy too.
    zone_count = sum(any(node in zone for node in target_list) for zone in zones)
    if any(len(zone) > 1 for zone in zones):
        for node in successors:
            by_zone = {zone: union(planned[one] for one in zone) for zone in zones}
            in_own_zone = next(tasks for zone, tasks in by_zone.items() if node in zone)
            planned[node] |= need & ~in_at_least(zone_count, by_zone.values()) & ~in_own_zone
    for node in successors:
        planned[node] |= need & ~in_at_least(len(target_list), planned.values())
    return {node: planned[node] & ~held.get(node, 0) for node in target_list}
