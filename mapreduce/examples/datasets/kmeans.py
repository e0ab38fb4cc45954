"""Prints the k centres of points, given as lines of numbers with commas, by Lloyd's algorithm. Needs numpy.

python -m mapreduce.examples.datasets.kmeans points/ 3

The points are parsed once and kept as arrays. The centres travel with each round's function. The first k
points are the first centres, and a centre without points stays where it is.
"""

import sys
from collections.abc import Iterator
from functools import partial
from typing import Any

import numpy as np
import ringreduce as rr

MAX_ROUNDS = 300

Sum = tuple[Any, int]  # of some points, and their number


def parse(lines: list[str]) -> list[Any]:
    return [np.loadtxt(lines, delimiter=",", ndmin=2)]


def assign(centres: Any, block: Any) -> Iterator[tuple[int, Sum]]:
    nearest = np.argmin([((block - centre) ** 2).sum(axis=1) for centre in centres], axis=0)
    for number in np.unique(nearest).tolist():
        points = block[nearest == number]
        yield number, (points.sum(axis=0), len(points))


def add(number: int, parts: Iterator[Sum]) -> Iterator[tuple[int, Sum]]:
    totals, counts = zip(*parts, strict=True)
    yield number, (np.sum(totals, axis=0), sum(counts))


def kmeans(inputs: str, k: int, tolerance: float = 1e-4) -> Any:
    lines = rr.read(inputs).filter(str.strip)
    points = lines.map_batches(parse).keep()
    (centres,) = parse(lines.take(k))
    for _ in range(MAX_ROUNDS):
        before, centres = centres, centres.copy()
        for number, (total, count) in (
            points.flat_map(partial(assign, before)).group(add, combiner=add).collect()
        ):
            centres[number] = total / count
        if np.abs(centres - before).max() < tolerance:
            return centres
    raise RuntimeError(f"the centres still move after {MAX_ROUNDS} rounds")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    np.savetxt(sys.stdout, kmeans(sys.argv[1], int(sys.argv[2])), fmt="%g", delimiter=",")
