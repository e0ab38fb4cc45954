"""Reads records from many spots of a split, for the sample of a sort (`inputs.sample_plan`).

Each spot stands for an equal share of the split's bytes, and holds some records from there, in random order.
A file that can be entered anywhere is read in a small window at each spot. Any other is read through, and
only the batches with a spot are decoded, if its reader allows that. Its unpacked length is unknown. So
whenever there are too many spots, their distance doubles, and each two become one.

Shell: reads files, through the functions that it is given.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain, groupby, pairwise, zip_longest
from random import Random
from typing import Any, NamedTuple

from mapreduce.plan import Split
from mapreduce.records.inputs.running_split import reading_split
from mapreduce.records.readers.batches import Batch

MAX_HELD_BYTES = 16 << 20
WINDOW_GROWTH = 4


class Spot(NamedTuple):
    """Records as a list or as a table, and roughly the bytes that they take."""

    rows: Any
    size_bytes: int


@dataclass(slots=True, kw_only=True)
class SpotReader:
    """Collects the spots of one split.

    Attributes:
        rows_of: It returns a batch's records as a list or as a table.
        chance: All random positions are drawn from it.
        most_rows: A spot holds at most this many rows.
        decoded_bytes, decoded_rows: They sum up the batches from which rows were taken.
    """

    rows_of: Callable[[Batch], Any]
    chance: Random
    most_rows: int
    spots: list[Spot] = field(default_factory=list)
    decoded_bytes: int = 0
    decoded_rows: int = 0

    def read_windows(
        self, split: Split, read: Callable[[Split], Iterable[Batch]], count: int, window_bytes: int
    ) -> None:
        """Read a window at a random offset in each of so many equal ranges of a split."""
        ends = [split.start + (split.end - split.start) * number // count for number in range(count + 1)]
        for first, end in pairwise(ends):
            start = first + int(self.chance.random() * max(0, end - first - window_bytes))
            while start < end:
                stop = min(end, start + window_bytes)
                window = replace(split, start=start, end=stop, size_bytes=stop - start)
                with reading_split(window):  # so a server is asked for little more
                    found = [spot for batch in read(window) for spot in self._spots_in(batch, 1)]
                if any(len(spot.rows) for spot in found):
                    self.spots.append(max(found, key=lambda spot: len(spot.rows)))
                    break
                # No record begins here, so records are long.
                start = stop
                window_bytes = min(end - first, WINDOW_GROWTH * window_bytes)

    def read_through(
        self, batches: Iterable[Batch], distance_bytes: float, most: int, stop_bytes: float
    ) -> int:
        """Take spots at about this distance, but `most` in all, until `stop_bytes`; return the bytes read."""
        read_bytes = held_bytes = 0
        offset = self.chance.random() * distance_bytes
        last = None
        for last in batches:
            read_bytes += max(1, last.size_bytes)
            while read_bytes > most * distance_bytes or (held_bytes > MAX_HELD_BYTES and len(self.spots) > 1):
                distance_bytes *= 2
                self._halve(may_join=held_bytes <= MAX_HELD_BYTES)
                held_bytes = sum(spot.size_bytes for spot in self.spots)
                offset = (len(self.spots) + self.chance.random()) * distance_bytes
            count = 0
            while offset < read_bytes:
                count += 1
                offset = (len(self.spots) + count + self.chance.random()) * distance_bytes
            if count:
                self.spots += self._spots_in(last, count)
                held_bytes += sum(spot.size_bytes for spot in self.spots[-count:])
            if read_bytes >= stop_bytes:
                break
        if last is not None and not self.spots:
            self.spots += self._spots_in(last, 1)
        return read_bytes

    def draws(self) -> Iterator[tuple[int, int]]:
        """Yield (spot, row) for all rows, one of each spot in turn. So any beginning is a fair sample."""
        order = self._shuffled(len(self.spots), len(self.spots))
        rows = [[(at, row) for row in range(len(self.spots[at].rows))] for at in order]
        return filter(None, chain.from_iterable(zip_longest(*rows)))

    def _halve(self, *, may_join: bool) -> None:
        """Keep one of each two spots. Small ones are joined, or they would run out before later ones do."""
        halved = []
        for at in range(0, len(self.spots), 2):
            pair = self.spots[at : at + 2]
            if self.chance.random() < 0.5:
                pair.reverse()
            rows = list(joined(spot.rows for spot in pair))
            is_joined = may_join and len(rows) == 1 and len(rows[0]) <= self.most_rows
            halved.append(Spot(rows[0], sum(spot.size_bytes for spot in pair)) if is_joined else pair[0])
        self.spots = halved

    def _spots_in(self, batch: Batch, count: int) -> list[Spot]:
        """Divide a batch among so many spots. They copy their rows, so that the batch can be freed."""
        rows = self.rows_of(batch)
        self.decoded_bytes += batch.size_bytes
        self.decoded_rows += len(rows)
        size_bytes = getattr(rows, "nbytes", batch.size_bytes)
        spots = []
        for start, end in pairwise(len(rows) * number // count for number in range(count + 1)):
            chosen = [start + at for at in self._shuffled(end - start, self.most_rows)]
            spots.append(Spot(_taken(rows, chosen), size_bytes * len(chosen) // max(1, len(rows))))
        return spots

    def _shuffled(self, count: int, most: int) -> list[int]:
        """Return up to `most` distinct numbers below `count`. `Random.sample` may differ between Pythons."""
        random = self.chance.random
        if count > 4 * most:
            return list(dict.fromkeys([int(random() * count) for _ in range(most)]))
        ranks = [random() for _ in range(count)]
        return sorted(range(count), key=ranks.__getitem__)[:most]


def joined(pieces: Iterable[Any]) -> Iterator[Any]:
    """Join neighbouring lists, and neighbouring tables of one schema."""
    for schema, alike in groupby(pieces, lambda piece: getattr(piece, "schema", None)):
        if schema is None:
            yield list(chain.from_iterable(alike))
            continue
        import pyarrow as pa

        yield pa.concat_tables(alike).combine_chunks()


def _taken(rows: Any, positions: Sequence[int]) -> Any:
    if isinstance(rows, list):
        return [rows[at] for at in positions]
    import numpy as np

    from mapreduce.records.columns.arrays import taken

    return taken(rows, np.array(positions, np.int64))
