"""Decides when a peer announces a full disk (`mapreduce.engines.ring.replicas.placement.FULL`).

A store that is short of space is full. A store with some space may still refuse one large output, whose
sender would retry for ever. So a refusal also marks the peer, for `MARKED_S`, and others become the targets.
The mark ends sooner if space is freed, as when the job that filled the disk has failed.

An output may be too large for every peer, and that must not close the ring to other jobs. So a peer withdraws
a mark of this second kind when no other peer takes copies. It does not raise it again within the same period,
or two peers would flap in step.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from math import inf

MARKED_S = 30.0


class FullMark:
    """Whether a peer counts as full."""

    def __init__(self) -> None:
        self._refusals = 0
        self._until = -inf
        self._was_full = False
        self._is_set = False

    def update(
        self,
        refusals: int,
        now: float,
        *,
        is_full: bool,
        others_take_copies: bool,
        has_recovered: bool = False,
    ) -> bool:
        """Return whether to announce a full disk.

        Args:
            refusals: The store has refused this many outputs so far for lack of room.
            is_full: The store refuses even small outputs.
            others_take_copies: Some other peer accepts copies.
            has_recovered: The store has room again for what it has refused.
        """
        has_refused = refusals > self._refusals and not self._was_full  # a full store refuses any size
        self._was_full = is_full
        self._refusals = refusals
        if has_recovered and not has_refused:
            self._until = -inf
        if is_full or not others_take_copies:
            self._is_set = False
        elif now >= self._until:
            self._is_set = has_refused
            if has_refused:
                self._until = now + MARKED_S
        return is_full or self._is_set
