"""Mistakes that can be planted into peers, to show that seeds notice them: each undoes what closed a hole."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from p2p.engine.ring_clock import RingClock
from p2p.files import service as ring_files
from p2p.files.catching_up import CatchingUp
from p2p.files.claim_file import ClaimFile
from p2p.peer import handover
from p2p.process import runner
from tools.simulation.peers.interception import Interception
from tools.simulation.peers.long.stories import STORM

__all__ = ["PLANTS", "Plant"]


@dataclass(frozen=True, slots=True)
class Plant:
    """One mistake: its name, what it is, what makes it, and the story that notices it."""

    name: str
    mistake: str
    patch: Callable[[Interception], None]
    story: str = STORM


class _KnowsEverybody(CatchingUp):
    """Takes part in giving names as soon as it runs."""

    is_done = property(lambda _self: True, lambda _self, _value: None)


def _own_clock(_directory: Path, *, others_known: int) -> RingClock:
    return RingClock(time.time(), time.monotonic(), others_known=others_known, is_sure=True)


PLANTS: dict[str, Plant] = {
    plant.name: plant
    for plant in (
        Plant(
            "leavers-do-not-wait",
            "a peer leaves although a running job needs its vote",
            lambda interception: interception.replace(handover, "is_needed", lambda *_: False),
        ),
        Plant(
            "names-from-the-start",
            "a peer gives names before it has compared catalogues with the others",
            lambda interception: interception.replace(ring_files, "CatchingUp", _KnowsEverybody),
        ),
        Plant(
            "own-clock-counts",
            "a peer deletes what has expired by its own wall clock, however wrong that is",
            lambda interception: interception.replace(runner, "clock_of", _own_clock),
        ),
        Plant(
            "claims-forgotten",
            "a peer that restarts does not know to whom it has granted a name",
            lambda interception: interception.replace(ClaimFile, "load", lambda _self: []),
        ),
        Plant(
            "results-not-synced",
            "blocks and results count as done before they are on disk",
            lambda interception: interception.replace(runner, "SyncThread", lambda _wake: None),
        ),
    )
}
