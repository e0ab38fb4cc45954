"""Finds the longest chain of dependent steps in a job, for its report."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import networkx as nx


def critical_path(steps: Sequence[Mapping[str, Any]]) -> list[Any]:
    """Return the chain of steps that takes longest: no order of the others makes the job shorter than it.

    Args:
        steps: They come from a job's report. Each has a "name", "seconds", and in "after" the steps it reads.
    """
    # The time of a step stands on the edges that lead to it; so the first ones need something before them.
    graph = nx.DiGraph()
    for step in steps:
        for before in step["after"] or [None]:
            graph.add_edge((before,) if before is not None else (), (step["name"],), weight=step["seconds"])
    return [name for node in nx.dag_longest_path(graph) for name in node]
