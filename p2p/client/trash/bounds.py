"""Chooses the bins that the trash must give up.

Bins have an order of worth: originals before later versions, and then the newest first.

=======================================  ==================================================================
when                                     what goes
=======================================  ==================================================================
a pool has added to the trash            bins older than `MAX_AGE_S`; and those of its project that do not
                                         fit into `MAX_BYTES`, which the worthiest fill first
an arriving file does not fit its disk   the least worthy bins on that disk, if that makes it fit
=======================================  ==================================================================

The originals of the current run are exempt from the first row, and do not count there. A run that another
process is using is exempt from both, since a rollback may need its files.

Pure: bins and the time go in, bins come out.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from p2p.client.trash.journal import Bin, Run

MAX_AGE_S = 7 * 24 * 3600
MAX_BYTES = 5 << 30


@dataclass(frozen=True, slots=True)
class BinUse:
    """A bin, the time of its last item, and the bytes that its removal would free."""

    bin: Bin
    changed_at: float
    size_bytes: int

    @property
    def is_original(self) -> bool:
        """Whether the bin holds a run's originals."""
        return self.bin == self.bin.run.originals

    def is_expired(self, now: float) -> bool:
        """Return whether it is older than the trash promises to keep anything."""
        return now - self.changed_at > MAX_AGE_S


def surplus(loads: Iterable[BinUse], current: Run, now: float) -> list[BinUse]:
    """Return the bins beyond the bounds of age and size."""
    removed = []
    free_bytes = MAX_BYTES
    for load in _by_worth(loads, current, now):
        if load.bin == current.originals:
            continue
        if load.is_expired(now):
            removed.append(load)
        elif load.bin.run.project != current.project:
            continue
        elif load.size_bytes > free_bytes:
            removed.append(load)
        else:
            free_bytes -= load.size_bytes
    return removed


def for_room(loads: Iterable[BinUse], current: Run | None, now: float, missing_bytes: int) -> list[BinUse]:
    """Return the bins that must go to free so many bytes; none if all of them would not suffice."""
    loads = _by_worth(loads, current, now)
    surplus_bytes = sum(load.size_bytes for load in loads) - missing_bytes
    if surplus_bytes < 0:
        return []
    removed = []
    for load in loads:
        if load.size_bytes > surplus_bytes:
            removed.append(load)
        else:
            surplus_bytes -= load.size_bytes
    return removed


def _by_worth(loads: Iterable[BinUse], current: Run | None, now: float) -> list[BinUse]:
    def worth(load: BinUse) -> tuple[bool, bool, bool, float]:
        is_current = load.bin.run == current
        return is_current or not load.is_expired(now), load.is_original, is_current, load.changed_at

    return sorted(loads, key=worth, reverse=True)
