"""The least time that a case's links allow, and the least that its slots allow.

A shuffled byte and a byte of output each need R - 1 copies on other machines. At best all links are full
all the time, except that no machine can send more than the others receive. No job reaches that limit:
stages are barriers, so links idle while the first tasks of each compute.
"""

from __future__ import annotations

from tools.simulation.unlike.rings import Case


def least_bytes(case: Case) -> int:
    """Return what the peers must send each other."""
    stages = 2 if case.partitions else 1
    return stages * (min(case.replicas, len(case.hosts)) - 1) * case.size_bytes


def links_s(case: Case) -> float:
    """Return the time in which the links can carry `least_bytes`."""
    speeds = [host.bytes_per_s for host in case.hosts]
    return least_bytes(case) / sum(min(speed, sum(speeds) - speed) for speed in speeds)


def slots_s(case: Case) -> float:
    """Return the time of the computing, if every slot is busy from when its machine joins."""
    missed_s = sum(host.slots * host.speed * host.joins_after_s for host in case.hosts)
    return (case.map_s + case.reduce_s + missed_s) / sum(host.slots * host.speed for host in case.hosts)
