"""Estimates the disk that a job needs, for the engines' warnings and for `explain`.

Theory
------
While a step runs, a machine stores its share of the job's input, of the earlier parts that are kept or still
to be read, and of the step's shuffle and parts. Peers free a partition's runs when its part is committed, so
they hold both only for the partitions that are being reduced.

Data is spread in whole pieces, and without regard to the size of disks. When a peer is full, the others
replace its copies. So small disks do not add up: a job fits if some number of peers each have their share.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from math import ceil

from mapreduce.plan import DEFAULT_SPLIT_BYTES

MARGIN = 1.25  # for uneven partitions, blocks that tasks fetch, and the files of running tasks
SHUFFLE_GROWTH = 1.2  # a shuffle has keys beside its rows
# Parts are stored plain, and runs compressed. A shuffle that is smaller still has been filtered or combined.
MOST_COMPRESSION = 16
# A peer leaves a little over an eighth of a quota free, up to this.
MOST_RESERVE_BYTES = 264 << 20
RESERVE_PER_BYTE = 0.15
LEAST_INPUT_COPIES = 2
SIDE_COPIES = 2  # each peer has the blocks, and the file


@dataclass(frozen=True, slots=True, kw_only=True)
class StepSize:
    """One copy of what a step writes. It reads the steps with the indexes `after`."""

    shuffle_bytes: float = 0.0
    parts_bytes: float = 0.0
    parts: int = 1
    after: Sequence[int] = ()
    is_kept: bool = False


def assumed_parts_bytes(shuffle_bytes: float, read_bytes: float) -> float:
    """Return the size of a step's parts, if its reducer writes all that it gets."""
    return max(shuffle_bytes, min(read_bytes, MOST_COMPRESSION * shuffle_bytes))


def assumed_step(
    read_bytes: float, parts: int, after: Sequence[int], *, map_only: bool, is_kept: bool
) -> StepSize:
    """Return the size of a step that writes as much as it reads."""
    shuffle_bytes = 0.0 if map_only else SHUFFLE_GROWTH * read_bytes
    return StepSize(
        shuffle_bytes=shuffle_bytes, parts_bytes=read_bytes, parts=max(1, parts), after=after, is_kept=is_kept
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class JobSize:
    """What a job stores.

    Attributes:
        input_bytes, side_bytes: They count one copy, and nothing that is read in place.
        slots: So many partitions are reduced at a time. With None, all runs stay until their step ends.
    """

    steps: Sequence[StepSize]
    input_bytes: int = 0
    side_bytes: int = 0
    replicas: int = 1
    slots: int | None = None

    def peak_bytes(self, peers: int = 1) -> float:
        """Return the most that one of so many machines stores, without a margin."""
        output_bytes = max(self._bytes_during(index, peers) for index in range(len(self.steps)))
        return self._input_share_bytes(peers) + SIDE_COPIES * self.side_bytes + output_bytes

    def enough_bytes(self, peers: int) -> int:
        """Return the room to ask for on each of so many peers. It is enough as a quota too."""
        # Blocks are spread a split at a time, so a peer may have one more than its share.
        uneven_bytes = min(DEFAULT_SPLIT_BYTES, self.input_bytes - self._input_share_bytes(peers))
        room_bytes = MARGIN * (self.peak_bytes(peers) + uneven_bytes)
        return ceil(room_bytes + min(MOST_RESERVE_BYTES, RESERVE_PER_BYTE * room_bytes))

    def fits(self, room_bytes: Iterable[float]) -> bool:
        """Whether the roomiest peers can hold all copies, without a margin."""
        rooms = sorted(room_bytes, reverse=True)
        counts = range(max(1, min(self.replicas, len(rooms))), len(rooms) + 1)
        return any(rooms[peers - 1] >= self.peak_bytes(peers) for peers in counts)

    def _input_share_bytes(self, peers: int) -> float:
        return self.input_bytes * min(1.0, max(self.replicas, LEAST_INPUT_COPIES) / peers)

    def _bytes_during(self, index: int, peers: int) -> float:
        step = self.steps[index]
        read = {before for later in self.steps[index:] for before in later.after}
        earlier = [one for number, one in enumerate(self.steps[:index]) if one.is_kept or number in read]
        earlier_bytes = sum(one.parts_bytes * _share(one.parts, self.replicas, peers) for one in earlier)
        overlap = 1.0 if self.slots is None else min(1.0, self.slots / step.parts)
        less, more = sorted((step.shuffle_bytes, step.parts_bytes))
        return earlier_bytes + (more + overlap * less) * _share(step.parts, self.replicas, peers)


def _share(pieces: int, copies: int, peers: int) -> float:
    """Return the fraction of the pieces that the fullest peer holds."""
    return min(1.0, ceil(pieces * copies / peers) / pieces)
