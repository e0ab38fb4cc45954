"""Which faults a run gets, and when.

The first four victims are a peer that runs a task, the leader, a holder of outputs and the peer that took the
job. Fewer faults take the first of that list, and further ones any role. Every third fault is a freeze, but
never the first of the list: only a kill is sure to make work run twice.

A fault's moment is a number of units of `p2p.chaos.turnstile`, so a seed means the same on a fast machine and
a slow one. Which peer then has a role follows from the peers' ids, and so differs from run to run.

Pure: the plan follows from its arguments.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum
from random import Random

FREEZE_EVERY = 3
LAST_SHARE = 0.95  # a second run may need a few calls less, as when a script stops at the first hit


class Role(Enum):
    """What a victim is to the job."""

    WORKER = "runs a task"
    LEADER = "leads the job"
    HOLDER = "holds outputs"
    TAKER = "took the job"
    ANY = "any"


@dataclass(frozen=True, slots=True)
class Fault:
    """A kill or a freeze, which is due when `after` units have passed."""

    role: Role
    after: int
    freezes: bool = False


def draw_plan(seed: int, count: int, units: int, before_last_stage: int = 0) -> list[Fault]:
    """Return `count` faults in order, one in each equal section of a run of so many units.

    Three or more meet both sides of the last shuffle, however few tasks either has. The sure kill comes
    before it, while copies of outputs are made, and another fault after it, when they are read.
    """
    chance = Random(seed)
    roles = [*Role][:-1][:count]
    roles += chance.choices([*Role], k=count - len(roles))
    frozen = chance.sample(range(1, count), count // FREEZE_EVERY)
    order = list(range(count))
    chance.shuffle(order)
    moments = {}
    for section, index in enumerate(order):
        after = int(units * LAST_SHARE * (section + chance.random()) / count)
        moments[index] = max(after, int(roles[index] is Role.HOLDER))  # at first there are no outputs
    if count >= 3 and before_last_stage:
        moments[0] = min(moments[0], before_last_stage - 1)
        last = next(index for index in reversed(order) if index)
        moments[last] = max(moments[last], before_last_stage)
    faults = (Fault(roles[index], min(after, units - 1), index in frozen) for index, after in moments.items())
    return sorted(faults, key=lambda fault: fault.after)
