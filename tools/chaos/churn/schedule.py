"""The job, and which node is lost when. Every engine gets the same.

Each task sleeps and yields its number; the numbers are then grouped. Every `every_s` a node is lost with all
its processes, and an empty one joins.

=========  ================  ===========================================================
way        loses             by
=========  ================  ===========================================================
killed     the oldest node   SIGKILL: its host closes its connections
silent     the oldest node   SIGSTOP: like a power cut or a closed lid
random     any node          either, after 0.75 to 1.25 times `every_s`; by the seed
wiped      all nodes, once   SIGKILL, with their disks, after `every_s`
=========  ================  ===========================================================
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from random import Random

CALM = "calm"
WAYS = ("killed", "silent", "random")
WIPED = "wiped"
SLOTS = 2
TASK_S = 0.5
KEYS = 10


@dataclass(frozen=True, slots=True)
class Blow:
    """A planned loss.

    Attributes:
        at_s, next_at_s: from the job's submission to this loss, and to the next.
        rank: of the node, from 0 for the oldest.
    """

    at_s: float
    next_at_s: float
    rank: int
    is_silent: bool


@dataclass(frozen=True, slots=True)
class Schedule:
    """The size of the cluster and of the job, and the time between losses."""

    peers: int = 5
    tasks: int = 800
    every_s: float = 8.0

    @property
    def limit_s(self) -> float:
        """After so long a run has no answer."""
        return 30.0 + 3 * self.tasks * TASK_S / (SLOTS * self.peers)

    @property
    def answer(self) -> dict[int, list[int]]:
        """The right result."""
        return {key: list(range(key, self.tasks, KEYS)) for key in range(min(KEYS, self.tasks))}

    def blows(self, way: str, seed: int) -> Iterator[Blow]:
        """Yield the losses up to `limit_s`."""
        random, is_random = Random(seed), way == "random"

        def pause_s() -> float:
            return self.every_s * (random.uniform(0.75, 1.25) if is_random else 1.0)

        at_s = pause_s()
        while way != CALM and at_s < self.limit_s:
            rank = random.randrange(self.peers) if is_random else 0
            is_silent = random.random() < 0.5 if is_random else way == "silent"
            blow = Blow(at_s, at_s + pause_s(), rank, is_silent)
            yield blow
            at_s = blow.next_at_s
