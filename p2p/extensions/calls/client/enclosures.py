"""Chooses the large arguments that travel inside their batch, and so reach only the peer that needs them.

Any other value is stored on the ring (`p2p.extensions.calls.client.supplies`), with replicas and for later
runs. That costs the peers more, and pays only if the value is used again. The next call may not be submitted
yet, so enclosing a value is a guess. Three rules limit the price of a wrong one:

- An executor's first values are stored. What all its calls share is usually among them.
- A value is enclosed once. If it comes again, also for a retry, it is stored.
- Enclosing stops once too many values have come again in other calls.

Client, peer and worker hold enclosed values in memory, so whatever exceeds a limit on size is stored too.

Shell: reads the files of values.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING
from weakref import WeakSet

from mapreduce.extensions.calls.pickle_pieces import filled_in

if TYPE_CHECKING:
    from mapreduce.extensions.calls.call_writer import Pickled
    from mapreduce.extensions.calls.large_values import LargeValue


FIRST_STORED = 8
MAX_REPEATED_SHARE = 0.25
MAX_VALUE_BYTES = 4 << 20
MAX_BATCH_BYTES = 32 << 20
MAX_UNFINISHED_BYTES = 256 << 20
WORKER_MEMORY_SHARE = 1 / 32  # a worker holds several copies of its batch
MAX_REMEMBERED = 65_536  # beyond this, the oldest value counts as new


class Enclosures:
    """Chooses which large values the batches of one executor enclose."""

    def __init__(self) -> None:
        self._was_enclosed: OrderedDict[str, bool] = OrderedDict()  # by digest, when it was last sent
        self._enclosed: WeakSet[LargeValue] = WeakSet()
        self._enclosed_count = 0
        self._repeated_count = 0
        self._unfinished_bytes = 0

    def choose(self, calls: Sequence[Pickled], worker_bytes: int) -> list[LargeValue]:
        """Return what a batch encloses. `worker_bytes` is its worker's memory limit, or 0."""
        values = [value for call in calls for value in call.large if not self._is_retried(value)]
        if not values:
            return []
        room_bytes = min(MAX_BATCH_BYTES, MAX_UNFINISHED_BYTES - self._unfinished_bytes)
        if worker_bytes:
            room_bytes = min(room_bytes, int(worker_bytes * WORKER_MEMORY_SHARE))
        room_bytes -= sum(call.size_bytes for call in calls)
        chosen = []
        for value in values:
            is_enclosed = self._seems_used_once(value) and value.size_bytes <= min(
                room_bytes, MAX_VALUE_BYTES
            )
            self._remember(value.digest, is_enclosed=is_enclosed)
            if is_enclosed:
                chosen.append(value)
                self._enclosed.add(value)
                room_bytes -= value.size_bytes
                self._unfinished_bytes += value.size_bytes
        return chosen

    def release(self, values: Sequence[LargeValue]) -> None:
        """Note that the batch which has enclosed these is over."""
        self._unfinished_bytes -= sum(value.size_bytes for value in values)

    def _is_retried(self, value: LargeValue) -> bool:
        """Whether its only call is sent again, which says nothing about later values."""
        return value.uses == 1 and value in self._enclosed

    def _seems_used_once(self, value: LargeValue) -> bool:
        if len(self._was_enclosed) < FIRST_STORED or value.digest in self._was_enclosed:
            return False
        has_guessed_well = self._repeated_count <= self._enclosed_count * MAX_REPEATED_SHARE
        return has_guessed_well and value.uses == 1

    def _remember(self, digest: str, *, is_enclosed: bool) -> None:
        if self._was_enclosed.pop(digest, False):
            self._repeated_count += 1
        if is_enclosed:
            self._enclosed_count += 1
        self._was_enclosed[digest] = is_enclosed
        if len(self._was_enclosed) > MAX_REMEMBERED:
            self._was_enclosed.popitem(last=False)


def with_enclosed(calls: list[Pickled], values: Sequence[LargeValue]) -> list[Pickled]:
    """Return calls whose pieces hold the bytes of these values instead of their digests."""
    if not values:
        return calls
    contents = {value.digest: Path(value.path).read_bytes() for value in values}
    return [call._replace(pieces=filled_in(call.pieces, contents)) for call in calls]
