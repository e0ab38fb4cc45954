"""Makes one peer verify all its segments, and waits for the result.

Waits.
"""

from __future__ import annotations

import time
from collections.abc import Callable

from p2p.client.connection import Client
from p2p.errors import NoPeerReached
from p2p.messages.ring import AskScrub, ScrubIs

PAUSE_S = 0.1
# Longer than the largest segment takes at a share of the pace of repairs.
STALLED_S = 600.0


def scrub_all(
    client: Client,
    clock: Callable[[], float] = time.monotonic,
    pause: Callable[[float], None] = time.sleep,
) -> ScrubIs:
    """Have the peer that a client talks to read all that it holds, and return what came of it.

    The time is bounded by the data that the peer holds at the start. The call fails if the peer dies or
    completes no segment for `STALLED_S`.

    Args:
        clock: It returns monotonic seconds.
        pause: It waits for the given seconds between two questions.

    Raises:
        NoPeerReached: the peer does not answer, has restarted, or makes no progress.
        RequestRefused: the peer refuses.
    """
    told = client.ask(AskScrub(number=0, begins=True), ScrubIs)
    moved_at = clock()
    while told.waiting:
        pause(PAUSE_S)
        before, told = told, client.ask(AskScrub(number=0, begins=False), ScrubIs)
        if told.checked < before.checked:
            raise NoPeerReached("the peer restarted before it had checked everything")
        if (told.checked, told.waiting) != (before.checked, before.waiting):
            moved_at = clock()
        elif clock() - moved_at > STALLED_S:
            raise NoPeerReached(f"the peer has read nothing for {STALLED_S:g} s: look at its open files")
    return told
