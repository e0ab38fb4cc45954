"""Tells a function's own time from the time that a busy machine has taken from it.

The clock is read whenever the function is entered or left. A *stall* is an interval between two readings that
takes a millisecond or more. On a busy machine a single one outweighs thousands of quick calls. So:

1. After a stall, the kernel says how long the thread has waited for a core, and that does not count. Linux
   includes the waits for a CPU quota, but not sleeping, nor waiting for a service or a process.
2. What remains may still be a wait. macOS and gVisor have no such figure. Linux does not see a host that
   pauses its virtual machine, or a thread that holds the GIL while it waits for a core. Such waits are far
   apart. So stalls set the pace only if they come close together, or add up to more than the quick intervals
   between them could have suffered. A function with rare slow rows divides later for that, but it keeps its
   tape meanwhile.

Shell: reads /proc.
"""

from __future__ import annotations

from contextlib import suppress

from mapreduce.system.core_waits import ran_and_waited_s

# Asking the kernel costs a hundredth of this.
STALL_S = 0.001
# Two stalls with no more quick intervals between them are the function's own.
CLOSE_INTERVALS = 16
# A quick interval of a microsecond waits this long on average, if fifty threads share its core.
WAIT_PER_INTERVAL_S = 5e-5
# Chance can add this much to that average: with the kernel's figure, and without.
CHANCE_S = 0.5
BLIND_CHANCE_S = 2.0


class Stalls:
    """The stalls of the calling thread, from now on.

    Attributes:
        quick: `Taping` counts the function's other intervals here, since a method would cost more.
        unproven_s: So much of the function's time has gone by in stalls that may have been waits.
    """

    __slots__ = ("_chance_s", "_surplus_s", "_waited_s", "quick", "unproven_s")

    def __init__(self) -> None:
        self.quick = 0
        # The thread had waited this long for a core when the kernel was last asked.
        ran_s, self._waited_s = ran_and_waited_s()
        # A surplus up to this may be chance.
        self._chance_s = CHANCE_S if ran_s or self._waited_s else BLIND_CHANCE_S
        self._surplus_s = 0.0  # The stalls have taken this much beyond the waits that are to be expected.
        self.unproven_s = 0.0

    def without_waits(self, now: float) -> float:
        """Outside the function, turn the time into that of a clock which stops while the thread waits."""
        self.outside()
        return now - self._waited_s

    def outside(self) -> None:
        """Take a stall outside the function, so that its wait is not deducted from the next one inside."""
        self._new_wait_s()

    def inside(self, took_s: float) -> float:
        """Take a stall of the function, and return how much of it counts."""
        own_s = max(0.0, took_s - self._new_wait_s())
        if own_s < STALL_S:
            self.quick += 1
            return own_s
        self._surplus_s = max(0.0, self._surplus_s - self.quick * WAIT_PER_INTERVAL_S) + own_s
        if self.quick > CLOSE_INTERVALS and self._surplus_s <= self._chance_s:
            self.unproven_s += own_s
        self.quick = 0
        return own_s

    def _new_wait_s(self) -> float:
        before_s = self._waited_s
        # The function may have used up the memory, or the descriptors. In the second case we read zeros.
        with suppress(MemoryError):
            self._waited_s = max(before_s, ran_and_waited_s()[1])
        return self._waited_s - before_s
