"""The PageRank of every node, as a loop that ends when the ranks have converged.

python -m mapreduce.examples.datasets.pagerank edges.txt ranks/

Edges are read as by the example `degrees`, and a repeated edge counts once. The ranks stay on the workers:
only three sums reach this program in each round. A node without links gives its rank to all nodes alike.
The job `pagerank` computes a fixed number of rounds, and is faster as it works on blocks of nodes.
"""

import sys
from collections.abc import Iterator
from functools import partial
from math import fsum

import ringreduce as rr

from mapreduce.examples.degrees import edge_of

DAMPING = 0.85

State = tuple[float, float, list[str]]  # a node's rank, with a mean of 1; its last change; its links


def ends(line: str) -> Iterator[tuple[str, str | None]]:
    if edge := edge_of(line):
        yield edge
        yield edge[1], None


def start(node: str, targets: Iterator[str | None]) -> Iterator[tuple[str, State]]:
    yield node, (1.0, 1.0, sorted({target for target in targets if target is not None}))


def spread(node: str, state: State) -> Iterator[tuple[str, State | float]]:
    rank, _, targets = state
    yield node, state
    for target in targets:
        yield target, rank / len(targets)


def gather(base: float, node: str, received: Iterator[State | float]) -> Iterator[tuple[str, State]]:
    values = list(received)
    before, _, targets = next(value for value in values if isinstance(value, tuple))
    rank = base + DAMPING * fsum(value for value in values if isinstance(value, float))
    yield node, (rank, abs(rank - before), targets)


def measure(_node: str, state: State) -> dict[str, float]:
    rank, change, targets = state
    return {"change": change, "unlinked": 0.0 if targets else rank}


def pagerank(edges: str, tolerance: float = 1e-6) -> rr.Dataset[tuple[str, float]]:
    state = rr.read(edges).flat_map(ends).group(start).keep()
    results = {"nodes": ("count", "change"), "change": ("mean", "change"), "unlinked": ("mean", "unlinked")}
    while (found := state.map(measure).aggregate(results).collect()) and (
        found[0]["change"] or 0
    ) > tolerance:
        base = 1 - DAMPING + DAMPING * found[0]["unlinked"]
        state = state.flat_map(spread).group(partial(gather, base)).keep()
    return state.map(lambda node, state: (node, state[0] / found[0]["nodes"]))


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    pagerank(sys.argv[1]).write(sys.argv[2], overwrite=True)
