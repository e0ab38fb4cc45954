"""Placement of outputs: which peers should hold them, and how that changes with membership.

Theory of operation
-------------------
A *target* is a peer that should hold an output; records and messages list targets in their field `places`. A
step has up to `MAX_TARGET_LISTS` *target lists*, like Dynamo's preference lists. Item i (a shuffle partition
or a part) belongs to list i modulo their number. The state to agree on and re-plan thus stays small however
many tasks there are. A step's map and reduce stages use the same lists, so a part is written where its
partition is stored.

A list consists of the ring owner of the key (job, step, the list's number) and the next R-1 peers, with even
loads and in distinct zones if possible. When a target dies or drains, the next peer clockwise is appended, by
the same rule for zones, so the first survivor moves to the front of the list. A live target is never
displaced: a returning peer does not get its position back, and its data serves as an extra copy.

Loads follow the speeds of links (`mapreduce.engines.ring.replicas.link_shares`). A peer that is flagged as
slow is never a target, unless a copy or a zone would be missing without it.

A *silent* target (`membership.view.View.silent`) gets a substitute by the same rule, so commits and copies
do not wait for its verdict. It gets its position back if it refutes, so a pause leaves the load even.

A peer that accepts copies keeps the parts which it computes, in place of the list's last peer or of the one
in its own zone (`output_targets`). So a part crosses the network once for each further copy.
`mapreduce.engines.ring.replicas.run_targets` has the like rule for a shuffle.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import lru_cache

from msgspec.structs import replace

from mapreduce.engines.ring.replicas.broken_disks import FAILING, why_broken
from mapreduce.engines.ring.replicas.closed_ports import CLOSED, is_slow
from mapreduce.engines.ring.replicas.link_shares import shares_of
from membership.bounds import NodeId
from membership.ring import Ring
from membership.ring_loads import assign
from membership.ring_types import RingPeer, zone_of
from membership.view import Member, View

MAX_TARGET_LISTS = 256
NAMED = 4
# Flags in a member's meta, which membership gossips.
DRAINING = "draining"
FULL = "full"
KEEPS_RECORDS = "records"  # the value of `FULL` while specs and votes still fit; otherwise it is "1"
MAKE_ROOM = "free some space there, raise --max-disk, or start a peer with its --data on another disk"

TargetList = tuple[NodeId, ...]
Zone = tuple[NodeId, ...]


def can_hold(member: Member) -> bool:
    """Whether a member takes copies: it is here, stays, can write, and has a weight above 0."""
    flags = {name for name, _ in member.meta}
    return member.status.in_ring and member.weight > 0 and flags.isdisjoint((DRAINING, FULL, FAILING, CLOSED))


def can_work(member: Member) -> bool:
    """Whether a member takes tasks."""
    is_staying = member.status.in_ring and all(name != DRAINING for name, _ in member.meta)
    return is_staying and not why_broken(member)


def lacks_room(member: Member) -> bool:
    """Whether a member's disk is nearly full, or fails."""
    return any(name in (FULL, FAILING) for name, _ in member.meta)


def failing_disks(view: View) -> dict[NodeId, str]:
    """Return {member: error message} for the failing disks."""
    return {
        member.id: value for member in view.ring_members for name, value in member.meta if name == FAILING
    }


def why_no_holder(view: View) -> str:
    """Explain why no peer accepts copies, and the remedy."""
    full = [one.address for one in view.ring_members if lacks_room(one)]
    if not full:
        return "no peer takes copies: all are leaving, or have weight 0; start another one"
    more = f" and {len(full) - NAMED} more" if len(full) > NAMED else ""
    where = ", ".join(sorted(full)[:NAMED]) + more
    return f"no peer takes copies: the disk is nearly full or fails at {where}; {MAKE_ROOM}"


def holders_ring(view: View, *, with_silent: bool = False) -> Ring:
    """Return the ring of the peers that accept copies. Silent ones are left out if two others remain."""
    able = [RingPeer(one.id, one.weight, one.zone) for one in view if can_hold(one)]
    heard = [one for one in able if one.id not in view.silent]
    return _ring_of(tuple(able if with_silent or len(heard) < 2 else heard))


def avoided_links(view: View, replicas: int) -> list[NodeId]:
    """Return the slow members, except those without which a copy or a zone would be missing."""
    slow = [one.id for one in view.ring_members if is_slow(one)]
    if not slow:
        return []
    holders = holders_ring(view).peers
    others = [peer for peer in holders if peer.id not in slow]
    if len(others) < replicas:
        return []
    zones = set(map(zone_of, others))
    needed = {peer.id for peer in holders if len(zones) < replicas and zone_of(peer) not in zones}
    return [node for node in slow if node not in needed]


def blocks_ring(view: View, replicas: int) -> Ring:
    """Return the ring on which new copies of blocks are placed: that of the holders, weighted by links."""
    holders = holders_ring(view)
    shares = shares_of(view)
    avoided = avoided_links(view, replicas)
    used = [peer for peer in holders.peers if peer.id not in avoided]
    return _ring_of(tuple([replace(peer, weight=peer.weight * shares.get(peer.id, 1)) for peer in used]))


def with_reserves(view: View) -> View:
    """Return the view in which jobs are placed: if no peer takes copies, the full ones count as not full.

    Their stores still take the outputs of small jobs, and refuse all others.
    """
    if any(map(can_hold, view)):
        return view
    return View.of([_without_full_flag(member) for member in view], view.version, view.silent)


def keepers_ring(view: View) -> Ring:
    """Return the ring of the peers that can keep a job's record, which needs far less room than copies."""
    members = [_without_full_flag(one) if (FULL, KEEPS_RECORDS) in one.meta else one for one in view]
    return holders_ring(with_reserves(View.of(members, view.version, view.silent)))


def _without_full_flag(member: Member) -> Member:
    return replace(member, meta=tuple(pair for pair in member.meta if pair[0] != FULL))


def workers_ring(view: View) -> Ring:
    """Return the ring of the peers that may run tasks."""
    return _ring_of(
        tuple([RingPeer(one.id, one.weight, one.zone) for one in view if one.weight and can_work(one)])
    )


_ring_of = lru_cache(maxsize=8)(Ring.of)  # every stage needs one, and members seldom change


@dataclass(frozen=True, slots=True)
class TargetLists:
    """A stage's target lists.

    Attributes:
        lists: They are indexed by their numbers.
    """

    lists: tuple[TargetList, ...]

    def of(self, item: int) -> TargetList:
        """The targets of a partition or a part, the preferred one first."""
        return self.lists[item % len(self.lists)] if self.lists else ()

    @property
    def nodes(self) -> tuple[NodeId, ...]:
        """All targets, in the order of the lists."""
        return tuple(dict.fromkeys(node for target_list in self.lists for node in target_list))


def draw_target_lists(
    job: str, step: int, items: int, replicas: int, ring: Ring, shares: Mapping[NodeId, float] | None = None
) -> TargetLists:
    """Return fresh lists; all are empty if no peer accepts copies.

    Args:
        items: The stage has this many partitions or parts.
        replicas: A list has this many targets, or fewer if there are too few peers.
        shares: It gives each peer with a slower link its relative load, which is below 1. All others have 1.
    """
    count = min(items, MAX_TARGET_LISTS)
    keys = [_key(job, step, number) for number in range(count)]
    owners = assign(ring, keys, replicas, shares)  # the stage ends when its busiest link is done
    return TargetLists(tuple([owners[key] for key in keys]))


def repair_target_lists(
    job: str, step: int, target_lists: TargetLists, replicas: int, ring: Ring, present: frozenset[NodeId]
) -> TargetLists:
    """Replace targets that are gone, and fill lists that are too short.

    Args:
        ring: Its peers accept copies.
        present: These are all current members. One that accepts no more copies stays in its list until it can
            be replaced.
    """
    repaired: list[TargetList] = []
    for number, target_list in enumerate(target_lists.lists):
        staying = tuple([node for node in target_list if node in ring])
        if len(staying) < min(replicas, len(ring)):
            preferred = ring.owners(_key(job, step, number), replicas + len(staying))
            staying += tuple(ring.apart(preferred, staying)[: replicas - len(staying)])
        # Without a replacement, a full or draining peer is better than none.
        repaired.append(staying or tuple([node for node in target_list if node in present]))
    return TargetLists(tuple(repaired))


def zones_of(ring: Ring) -> tuple[Zone, ...]:
    """Return the peers that accept copies, grouped by zone."""
    zones: dict[str, Zone] = {}
    for peer in ring.peers:
        zones[zone_of(peer)] = (*zones.get(zone_of(peer), ()), peer.id)
    return tuple(zones.values())


def output_targets(
    target_list: TargetList, runner: NodeId, replicas: int, zones: Iterable[Zone] = ()
) -> TargetList:
    """Return the targets of a part.

    The peer that computed it comes first if it is in the list or in `zones`, or if the list is empty.

    Args:
        zones: These peers, grouped by zone, keep the parts that they compute.
    """
    own_zone = next((zone for zone in zones if runner in zone), ())
    if target_list and runner not in target_list and not own_zone:
        return target_list
    others = sorted([node for node in target_list if node != runner], key=own_zone.__contains__)
    return (runner, *others[: replicas - 1])


def _key(job: str, step: int, number: int) -> str:
    return f"{job}/{step}/{number}"
