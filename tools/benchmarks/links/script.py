"""The jobs of the benchmark, as a user writes them: `python script.py JOB OUTPUT INPUT…`.

This file is copied to the laptop. It uses only public names, so that any checkout runs it.
`RINGREDUCE_ON=ring` sends the jobs to the peers.
"""

from __future__ import annotations

import json
import os
import sys
import time
from collections.abc import Callable, Iterator
from functools import partial
from math import fsum
from typing import Any

import ringreduce as rr

KEY_LENGTH = 10
DAMPING = 0.85
ROUNDS = 10
SLOW_ROW_S = 0.25
SLOW_TASKS = 64

State = tuple[float, list[str]]  # a node's rank, with a mean of 1, and its links


def search(needle: str, inputs: list[str], output: str) -> None:
    rr.read(inputs).filter(lambda line: needle in line).write(output)


def convert(inputs: list[str], output: str) -> None:
    rr.read(inputs).map(lambda line: line[::-1]).write(output)


def sort(inputs: list[str], output: str) -> None:
    rr.read(inputs).sort(lambda line: line[:KEY_LENGTH]).write(output)


def sort_again(inputs: list[str], output: str) -> None:
    rr.read(inputs).sort(lambda line: line[-KEY_LENGTH:]).write(output)


@rr.batch("split")
def keyed(lines: Iterator[str]) -> Iterator[tuple[str, str]]:
    return ((line[:KEY_LENGTH], line) for line in lines)


def without_key(_key: str, lines: Iterator[str]) -> Iterator[tuple[None, str]]:
    for line in lines:
        yield None, line


def sort_job(inputs: list[str], output: str) -> None:
    job = rr.Job(keyed, without_key, partitioner=rr.TotalOrder())
    with rr.session() as session:
        session.run(job, inputs=inputs, output=output, out_format="lines")


def postings(path: str, line: str) -> list[tuple[str, str]]:
    document = os.path.basename(path)
    return [(word, document) for word in line.split()]


def united(one: str, other: str) -> str:
    return one if one == other else " ".join(sorted({*one.split(" "), *other.split(" ")}))


def index(inputs: list[str], output: str) -> None:
    rr.read(inputs, with_path=True).flat_map(postings).reduce_by_key(united).write(output)


def join(inputs: list[str], output: str) -> None:
    customers, orders = map(rr.read_csv, inputs)
    orders.join(customers, "customer").write_csv(output)


def join_job(inputs: list[str], output: str) -> None:
    job = rr.steps.join("*orders.csv", "*customers.csv", on="customer", reader=rr.Csv())
    with rr.session() as session:
        session.run(job, inputs=inputs, output=output, out_format="csv-header")


def scored(row: dict[str, str]) -> dict[str, Any]:
    """It needs both texts in full, so no plan can leave them out of the shuffle."""
    both = row["name"] + row["note"]
    return {"letter": both[0], "score": both.count(both[0]) + both.count(both[-1])}


def write_scores(customers: rr.Dataset[Any], orders: rr.Dataset[Any], output: str) -> None:
    sums = orders.join(customers, "customer").map(scored).aggregate({"score": ("sum", "score")}, by="letter")
    sums.map(lambda row: (row["letter"], row["score"])).write(output)


def join_sum(inputs: list[str], output: str) -> None:
    customers, orders = map(rr.read_csv, inputs)
    write_scores(customers, orders, output)


def parsed(path: str, column: str) -> rr.Dataset[Any]:
    lines = rr.read(path).filter(lambda line: not line.startswith("customer,"))
    return lines.map(lambda line: dict(zip(("customer", column), line.split(","), strict=True)))


def join_sum_lines(inputs: list[str], output: str) -> None:
    write_scores(parsed(inputs[0], "name"), parsed(inputs[1], "note"), output)


def ends(line: str) -> Iterator[tuple[str, str | None]]:
    if line.strip() and not line.startswith("#"):
        source, target = line.split()
        yield source, target
        yield target, None


def start(node: str, targets: Iterator[str | None]) -> Iterator[tuple[str, State]]:
    yield node, (1.0, sorted({target for target in targets if target is not None}))


def unlinked_rank(_node: str, state: State) -> dict[str, float]:
    rank, targets = state
    return {"rank": 0.0 if targets else rank}


def spread(node: str, state: State) -> Iterator[tuple[str, list[str] | float]]:
    rank, targets = state
    yield node, targets
    for target in targets:
        yield target, rank / len(targets)


def gather(base: float, node: str, received: Iterator[list[str] | float]) -> Iterator[tuple[str, State]]:
    values = list(received)
    targets = next(value for value in values if not isinstance(value, float))
    yield node, (base + DAMPING * fsum(value for value in values if isinstance(value, float)), targets)


def pagerank(inputs: list[str], output: str) -> None:
    sums = {"nodes": ("count", "rank"), "unlinked": ("sum", "rank")}
    with rr.session():
        state = rr.read(inputs).flat_map(ends).group(start).keep()
        for _ in range(ROUNDS):
            (found,) = state.map(unlinked_rank).aggregate(sums).collect()
            base = 1 - DAMPING + DAMPING * found["unlinked"] / found["nodes"]
            state = state.flat_map(spread).group(partial(gather, base)).keep()
        state.map(lambda node, state: (node, f"{state[0]:.9f}")).write(output)


def slow_function() -> Callable[[str], str]:
    """It sleeps, since all machines share this computer's cores. `SLOWNESS` has factors by host name."""
    slowness = json.loads(os.environ.get("SLOWNESS", "{}"))

    def reverse(line: str) -> str:
        time.sleep(SLOW_ROW_S * slowness.get(os.uname().nodename, 0))
        return line[::-1]

    return reverse


def slow_map(inputs: list[str], output: str) -> None:
    rr.read(inputs).map(slow_function()).write(output)


def slow_reduce(inputs: list[str], output: str) -> None:
    reverse = slow_function()
    pairs = rr.read(inputs).map(lambda line: (line[:KEY_LENGTH], line))
    pairs.group(lambda _key, lines: (reverse(line) for line in lines), partitions=SLOW_TASKS).write(output)


JOBS: dict[str, Callable[[list[str], str], None]] = {
    "search": partial(search, "404"),
    "search-again": partial(search, "500"),
    "convert": convert,
    "sort": sort,
    "sort-again": sort_again,
    "sort-job": sort_job,
    "index": index,
    "join": join,
    "join-job": join_job,
    "join-sum": join_sum,
    "join-sum-lines": join_sum_lines,
    "pagerank": pagerank,
    "slow-map": slow_map,
    "slow-reduce": slow_reduce,
}

if __name__ == "__main__":
    JOBS[sys.argv[1]](sys.argv[3:], sys.argv[2])
