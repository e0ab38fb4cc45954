"""What a job must move if two peers hold everything that it stores. Pure.

With n peers, and the sizes as a link carries them, that is compressed:

    input      from the laptop, its second copy: 1 × input. A `ring:` file has its copies already.
    shuffle    the mapper's own copy counts, and the other goes to the partition's owner: 1 × shuffle.
    output     it is made on one holder, and copied to the other: 1 × output.

PageRank shuffles its graph once and stores it. In each round a peer then sends one sum to each node that its
nodes link to, and the new ranks are stored.

With one copy, as in Spark, only (1 − 1/n) × shuffle remains.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

RANK_BYTES = 8
NODE_BYTES = 4


@dataclass(frozen=True, slots=True, kw_only=True)
class Volumes:
    """The compressed sizes of what a job reads and makes.

    Attributes:
        stored_bytes: what it must store besides its output.
        rounds, nodes_by_indegree: of PageRank; the pairs are an indegree and how many nodes have it.
    """

    input_bytes: int
    output_bytes: int
    shuffle_bytes: int = 0
    stored_bytes: int = 0
    rounds: int = 0
    nodes_by_indegree: tuple[tuple[int, int], ...] = ()


def least_bytes(volumes: Volumes, peers: int, *, uploads: bool, copies: int = 2) -> int:
    """Return the bytes that peers must send each other. `uploads`: the input is not on the ring yet."""
    copies = min(copies, peers)
    degrees = volumes.nodes_by_indegree
    # So many peers are expected to have one of a node's incoming links.
    sums = sum(nodes * peers * (1 - (1 - 1 / peers) ** degree) for degree, nodes in degrees)
    shuffled = volumes.shuffle_bytes + volumes.rounds * sums * (NODE_BYTES + RANK_BYTES)
    ranks = volumes.rounds * RANK_BYTES * sum(nodes for _, nodes in degrees)
    stored = volumes.output_bytes + volumes.stored_bytes + ranks + (volumes.input_bytes if uploads else 0)
    return round((copies - 1) * stored + max(copies - 1, 1 - 1 / peers) * shuffled)


def least_s(
    between_bytes: int, up_bytes: int, down_bytes: int, bytes_per_s: int, factors: Sequence[float]
) -> float:
    """Return the time of the busiest link, if peers share by their speeds and links work both ways at once.

    Args:
        bytes_per_s: of the laptop's link.
        factors: how many times as fast each peer's link is.
    """
    if not bytes_per_s:
        return 0.0
    laptop_bytes = max(up_bytes, down_bytes)
    return max(laptop_bytes, (between_bytes + laptop_bytes) / sum(factors)) / bytes_per_s
