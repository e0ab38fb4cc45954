"""Which seed has which story, and what all long stories share."""

from __future__ import annotations

from collections.abc import Callable

from p2p.messages import paged_records
from p2p.peer import loop
from tools.simulation.chance import child_random
from tools.simulation.peers.interception import Interception
from tools.simulation.peers.kinds import Fault
from tools.simulation.peers.long import (
    bad_disks,
    churn,
    cuts,
    disasters,
    launches,
    links,
    loops,
    mapped,
    month,
    names,
    outages,
    outputs,
    pairs,
    power,
    results,
    returns,
    standstill,
)
from tools.simulation.peers.long.ring import Ring
from tools.simulation.peers.long.users import TASKS, Tasks, Users
from tools.simulation.peers.world import PeersWorld

STORM, STORM_OF_TWO = "storm", "storm-of-two"
"""The stories of `tools.simulation.peers.story`."""
DIVIDED = "divided"
"""The storm of `tools.simulation.peers.divided`."""
SAVED = "saved"
"""The story of `tools.simulation.peers.saved`."""
WHOLE_MONTH = "whole-month"
"""It is too long to take turns with the others, and runs only when it is named."""
PAGED_SEEDS = 1_000_000
"""From this seed on, the records of a long story are sent and stored in pages, as those of large jobs are."""

Plot = Callable[[Ring, Users], None]

_LONG: dict[str, Plot] = {
    "behind": names.behind,
    "absence": names.absence,
    "outage": names.outage,
    "repeat": names.repeat,
    "traffic": names.traffic,
    "conflict": names.conflict,
    "succession": results.succession,
    "shrink": results.shrink,
    "changes": results.changes,
    "inputs": results.inputs,
    "backup": results.backup,
    "pair": pairs.pair,
    "apart": pairs.apart,
    "pair-lock": pairs.pair_lock,
    "minority": pairs.minority,
    "directory": names.directory,
    "output-apart": outputs.output_apart,
    "output-kept": outputs.output_kept,
    "same-id": cuts.same_id,
    "holder": cuts.holder,
    "waiting": cuts.waiting,
    "killer": cuts.killer,
    "keepers": cuts.keepers,
    "triple": cuts.triple,
    "loop": loops.loop,
    "resumed": loops.resumed,
    "offline": outages.offline,
    "churn": churn.churn,
    "launch": launches.launched_script,
    "output-twice": outputs.output_twice,
    "disaster": disasters.disaster,
    "rival": disasters.rival,
    "cut-off": disasters.cut_off,
    "links": links.links,
    "standstill": standstill.standstill,
    "month": month.month,
    "power": power.power,
    "mapped": mapped.mapped,
    "dead-disk": bad_disks.dead_disk,
    "read-errors": bad_disks.read_errors,
    "damage": bad_disks.damage,
    "returns": returns.returns,
    WHOLE_MONTH: month.whole_month,
}
NAMES = (STORM, STORM_OF_TWO, DIVIDED, SAVED, *_LONG)
ROTA = (
    *[name for name in _LONG if name != WHOLE_MONTH],
    *[STORM_OF_TWO] * 2,
    *[STORM] * 5,
    *[DIVIDED] * 3,
    *[SAVED] * 3,
)
_WEATHER = (Fault.LOST, Fault.DELAYED, Fault.DOUBLED, Fault.REORDERED, Fault.FORMER)


def story_of(seed: int) -> str:
    """Return a seed's own story. The stories take turns, as in `ROTA`."""
    return ROTA[seed % len(ROTA)]


def draw_weather(seed: int) -> frozenset[Fault]:
    """Return the faults that last throughout a long story; half of the seeds have none of messages."""
    random = child_random(seed, "weather")
    of_messages = random.sample(_WEATHER, random.choice((0, 0, 1, 2)))
    of_machines = [fault for fault in (Fault.CLOCKS, Fault.SLOW_SYNC) if random.random() < 0.25]
    return frozenset((*of_messages, *of_machines))


def tell(story: str | Plot, world: PeersWorld, interception: Interception) -> None:
    """Run a long story.

    Raises:
        Violation: the first promise that was broken.
    """
    if world.seed >= PAGED_SEEDS:
        interception.replace(paged_records, "LARGE_BYTES", 0)
        interception.replace(loop, "REPETITIVE_BYTES", 0)
    ring = Ring(world, interception)
    plot = _LONG[story] if isinstance(story, str) else story
    try:
        plot(ring, Users(ring))
    finally:
        Tasks.__init__(
            TASKS
        )  # its callbacks would keep the world, with the files that its processes had open
    world.raise_if_broken()
