"""From a map task's pairs to a run for each partition: the map side of the shuffle.

Theory of operation
-------------------
*Collecting.*  Pairs are grouped by hash while they come (`mapreduce.records.shuffle.groups`), or kept
ungrouped where that would be in vain (`mapreduce.records.shuffle.piling`).  With a combiner they are combined
in rounds (`mapreduce.records.shuffle.combiner`).  Where a round ends depends on the pairs alone, never on
memory or time: combining floats in another order would give other last bits, and any two runs must be
comparable byte for byte.  A round's results are kept apart from the next round's pairs and combined with each
other once, at the end.

*Encoding early.*  Ungrouped pairs are partitioned and encoded as they come
(`mapreduce.records.shuffle.open_runs`).  Those of a total order are not even collected, up to the first that
is large or not plain.  Nor are hashed pairs with long values, once their first keys have hardly repeated.
Rows cost most as objects, so those of a join are encoded from the first on, until their keys repeat.

*Spilling.*  What is grouped so far may at any moment (round boundary, with a combiner) go to disk as a sorted
run for each partition (`mapreduce.records.shuffle.partitioner`).  Spills are merged or copied in the order
they were written (`mapreduce.records.shuffle.merging`), so whether and when a task spilled cannot be seen in
the reducer's input; only this makes it right to let memory decide.  Where an engine takes several runs for a
partition, and no combiner is left to run, spills are the output as they are.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from itertools import chain
from math import inf
from typing import Any, BinaryIO

from mapreduce.records.shuffle.combiner import Combine, combined, recombined
from mapreduce.records.shuffle.groups import Groups, Pile, Rows
from mapreduce.records.shuffle.merging import MAX_FAN_IN, merge_pairs, merge_runs
from mapreduce.records.shuffle.open_runs import OpenRuns
from mapreduce.records.shuffle.partitioner import Splitter
from mapreduce.records.shuffle.piling import SAMPLE_PAIRS, GroupsOrPile
from mapreduce.records.shuffle.run_format import PLAIN_CODEC, decode_block
from mapreduce.records.shuffle.run_ranges import (
    KEY_OVERHEAD_BYTES,
    VALUE_OVERHEAD_BYTES,
    OpenFiles,
    RunRange,
    Spills,
    write_copies,
    write_merged,
    write_rows,
)
from mapreduce.records.values.columns import encoded_size, is_constant
from mapreduce.records.values.keys import Pair, in_key_order
from mapreduce.records.values.memory_sizes import large_bytes, next_chunk, weight_of
from mapreduce.records.values.value_order import ValueOrder, sort_values

# Estimated bytes of pairs in one combiner round.  A constant: see above.
ROUND_BYTES = 96 << 20
# Of large pairs a round holds less, since a combiner may copy all of them at once.
ROUND_LARGE_BYTES = 32 << 20
CHUNK_PAIRS = 16_384
# Between two checks of the memory there are no more pairs than this, to begin with, and then no more than
# take about so many bytes: a reader of documents gives pairs a thousand times as large as one of words.
# Large pairs are weighed one by one (`mapreduce.records.values.memory_sizes`); small ones are estimated from
# a sample.
FIRST_CHUNK_PAIRS = 256
CHUNK_BYTES = 8 << 20
SMALL_BYTES = 4 << 20
# Ungrouped pairs are encoded once there are so many for each partition: fewer do not repay the cost of a
# block.
EARLY_PAIRS = 512
# Whoever sorts a run may have to decode all of it, and objects are many times as large as their encoding.
# So the largest run counts as objects. That is an estimate from samples: once a run has this fraction of
# `spill_bytes`, pairs stay objects, whose real size can be seen.
EARLY_ROOM = 32
# A pair that is encoded by itself takes three bytes more for each tuple, which shorter values would feel.
LONG_VALUE_BYTES = 32
# Rows are grouped after a chunk with a smaller fraction of distinct keys: a group has its key only once.
LEAST_DISTINCT_SHARE = 0.75


@dataclass(frozen=True, slots=True)
class EncodedPairs:
    """A block of small pairs with one value for each key, and those keys."""

    keys: list[Any]
    payload: bytes

    def __iter__(self) -> Iterator[Pair]:
        return zip(self.keys, decode_block(PLAIN_CODEC, self.payload)[2], strict=True)


class MapOutput:
    """Collects a map task's pairs and writes them as one run for each partition.

    Args:
        splitter: It assigns keys to partitions.
        grouped: False keeps the pairs ungrouped, for a step that only sorts.
        combine: It runs the job's combiner over keys and their values. It is None if the job has none.
        adds: The combiner is that of `reduce_by_key(operator.add)`, or of an aggregate; see `Groups`.
        value_order: Each key's values are sorted by it. None keeps their order of arrival.
        files, output, most_spills: They decide where spills are written; see `Spills`.
        label: It names the runs in their headers.
        spill_bytes: The task spills when the estimated memory of its pairs exceeds this.
        memory_is_short: It is called after every chunk. True forces a spill, whatever the estimate says.
        fan_in: This many spills are merged at once. Each holds a decoded block in memory.
        sample_pairs: After this many pairs, `GroupsOrPile` decides whether grouping pays.
        observe: It is called with the `KeyCounts` of the mapper's pairs, each pair once, before any combiner.
        early_pairs: Ungrouped pairs are encoded once there are this many per partition, or with None at the
            end.
        sorts_large_runs: False allows unsorted runs of any size, whose blocks depend on the spills.
        holds_rows: The values are the rows of a join.

    Attributes:
        spills: It has the runs that were written early.
    """

    def __init__(
        self,
        *,
        partitions: int,
        splitter: Splitter,
        grouped: bool,
        combine: Combine | None,
        adds: bool | bytes = False,
        value_order: ValueOrder | None,
        files: OpenFiles,
        output: Callable[[], tuple[str, BinaryIO]] | None = None,
        most_spills: float = inf,
        label: str,
        spill_bytes: int,
        memory_is_short: Callable[[], bool],
        round_bytes: int = ROUND_BYTES,
        chunk_pairs: int = CHUNK_PAIRS,
        fan_in: int = MAX_FAN_IN,
        sample_pairs: int = SAMPLE_PAIRS,
        observe: Callable[[Collection[Any], Collection[int] | None], None] | None = None,
        early_pairs: int | None = EARLY_PAIRS,
        sorts_large_runs: bool = True,
        holds_rows: bool = False,
    ) -> None:
        self._partitions = partitions  # The output has a run for each.
        self._splitter = splitter
        self._combine = combine
        self._value_order = value_order
        self._label = label
        self._spill_bytes = spill_bytes
        self._memory_is_short = memory_is_short
        self._round_bytes = round_bytes  # A combiner's round ends at this estimated size.
        self._max_chunk_pairs = chunk_pairs  # A chunk has at most so many pairs.
        self._chunk_pairs = min(FIRST_CHUNK_PAIRS, chunk_pairs)  # The next chunk has so many.
        self._fan_in = fan_in
        self._observe = observe
        # These pairs are not combined, encoded or spilled yet.
        self._fresh: Groups | GroupsOrPile | Pile = Groups(adds=adds)
        if not grouped:
            self._fresh = Pile()
        elif combine is None and value_order is None:
            self._fresh = GroupsOrPile(sample_pairs)
        self._early_pairs = None if splitter.sorts else early_pairs
        self._encoded = OpenRuns(partitions, splitter, label)  # These pairs were encoded early.
        # Spills may be copied into the output without a merge.
        self._copies_spills = not sorts_large_runs and combine is None
        takes_pairs = not sorts_large_runs and self._encoded.takes_pairs
        # A join's rows are encoded before it is known whether grouping pays.
        self._skips_sample = holds_rows and takes_pairs and isinstance(self._fresh, GroupsOrPile)
        # The next pairs bypass `_fresh`.
        self._encodes_at_once = self._skips_sample or (takes_pairs and splitter.sorts and not grouped)
        # The first ungrouped pairs will decide whether later ones bypass it.
        self._may_skip_pile = takes_pairs and self._early_pairs is not None
        self._decoded_bytes = 0  # what the encoded pairs would take as objects
        self._combined = Groups()  # It has the results of the finished rounds.
        # They count the finished rounds and all pairs; the third is the size of the last sampled value.
        self._rounds = self._pairs = self._last_size = 0
        # They estimate all of `_fresh`, its small values, its large pairs, and the large ones of `_combined`.
        self._fresh_bytes = self._value_bytes = self._large_bytes = self._combined_large_bytes = 0
        self._key_bytes = KEY_OVERHEAD_BYTES  # It estimates one key.
        self.spills = Spills(files, None if combine else output, most_spills)

    def add(self, pairs: Iterator[Pair], check_first: Callable[[Any], None]) -> None:
        """Collect all pairs of an iterator; `check_first` looks at one pair of each chunk."""
        if self._encodes_at_once:
            pairs = self._encode_at_once(pairs)
        groups = self._fresh
        for first in pairs:
            check_first(first)
            # Apart from the others, which then come through one iterator less.
            groups.add_pairs(iter((first,)))
            first_bytes = large_bytes([first])
            rest = next_chunk(pairs, self._chunk_pairs - 1, CHUNK_BYTES)
            groups.add_pairs(iter(rest))
            self._large_bytes += first_bytes + rest.large_bytes
            # A large pair is counted already, and says nothing about the small ones.
            key, value = (None, None) if first_bytes else first
            self._after_chunk(key, value, 1 + rest.count if rest.large_bytes else self._chunk_pairs)
            if self._may_skip_pile and isinstance(groups, GroupsOrPile) and groups.is_piling:
                self._decide_on_pile(groups, value)
                self.add(pairs, check_first)
                return

    def _decide_on_pile(self, fresh: GroupsOrPile, value: Any) -> None:
        """Decide whether pairs like the first ones, of which this is a value, are encoded at once."""
        self._may_skip_pile = False
        if self._large_bytes > SMALL_BYTES or encoded_size(value) < LONG_VALUE_BYTES:
            return
        self._show_fresh()
        rows = fresh.take_so_far()
        values = rows.rows if rows.is_single else list(chain.from_iterable(rows.rows))
        self._encodes_at_once = not is_constant(values)  # a constant column holds its value only once
        self._encoded.add(rows)
        self._value_bytes = self._large_bytes = 0

    def add_items(self, keys: list[Any], values: list[Any]) -> None:
        """Collect the items of one dict, whose keys need not be compared with each other."""
        if self._encodes_at_once:
            self.add(zip(keys, values, strict=True), lambda _: None)
        elif keys:
            self._may_skip_pile = False
            self._fresh.add_items(keys, values)
            self._large_bytes += large_bytes(keys) + large_bytes(values)
            key, value = (None, None) if large_bytes([keys[0], values[0]]) else (keys[0], values[0])
            self._after_chunk(key, value, len(keys))

    def add_encoded(self, pairs: EncodedPairs) -> None:
        """Like `add`, but the values are decoded only if they are to be grouped."""
        if not self._encodes_at_once:
            self.add(iter(pairs), lambda _: None)
            return
        self._encoded.add_block(PLAIN_CODEC, pairs.payload)
        if self._after_encoding(pairs.keys):
            self._encodes_at_once = self._skips_sample = False

    def _encode_at_once(self, pairs: Iterator[Pair]) -> Iterator[Pair]:
        """Encode pairs while the compiled core takes them; return the others."""
        while True:
            keys, declined = self._encoded.add_pairs(pairs, self._max_chunk_pairs, CHUNK_BYTES)
            should_group = self._after_encoding(keys)
            if declined or should_group:
                self._encodes_at_once = self._skips_sample = False
                return chain(declined, pairs)
            if not keys:
                return iter(())

    def _after_encoding(self, keys: list[Any]) -> bool:
        """Count pairs that were encoded at once; return whether the next ones should be grouped instead."""
        self._pairs += len(keys)
        if self._observe is not None:
            self._observe(keys, None)
        if self._must_spill(2 * self._encoded.size_bytes):  # open blocks are copied when they are closed
            self.spills.add(self._encoded.finish)
        if self._skips_sample:
            return len(set(keys)) < LEAST_DISTINCT_SHARE * len(keys)
        if not isinstance(self._fresh, GroupsOrPile):
            return False
        self._fresh.count_as_piled(len(keys))
        return not self._fresh.is_piling

    def _must_spill(self, held_bytes: int) -> bool:
        return held_bytes > self._spill_bytes or (
            self._memory_is_short() and held_bytes > self._spill_bytes // 8
        )

    def _after_chunk(self, key: Any, value: Any, count: int) -> None:
        self._pairs += count
        self._account(key, value, count)
        if self._combine is not None:
            if self._fresh_bytes > self._round_bytes or self._large_bytes > ROUND_LARGE_BYTES:
                self._end_round()
        elif self._must_spill(self._fresh_bytes):
            self._show_fresh()
            self._spill(self._fresh)
            self._fresh_bytes = self._value_bytes = self._large_bytes = 0
        elif isinstance(self._fresh, GroupsOrPile) and self._should_encode(self._fresh):
            self._show_fresh()
            pair_bytes = self._key_bytes + VALUE_OVERHEAD_BYTES + 2 * weight_of(value)
            self._decoded_bytes += len(self._fresh) * pair_bytes
            self._encoded.add(self._fresh.take_so_far())
            self._value_bytes = 0

    def _should_encode(self, fresh: GroupsOrPile) -> bool:
        # Large pairs gain nothing from the cache, and are held twice while they are encoded.
        if self._early_pairs is None or not fresh.is_piling or self._large_bytes > SMALL_BYTES:
            return False
        if self._may_skip_pile:  # `_decide_on_pile` needs the first pairs
            return False
        is_due = len(fresh) >= self._early_pairs * self._partitions
        return is_due and self._encoded.largest_bytes * EARLY_ROOM < self._spill_bytes

    @property
    def is_small(self) -> bool:
        """True when there are few keys, all in memory."""
        held_bytes = len(self._fresh) * self._key_bytes + self._large_bytes + self._combined_large_bytes
        held_bytes += self._encoded.size_bytes
        return self._pairs <= 2 * CHUNK_PAIRS and held_bytes < SMALL_BYTES and not self.spills.runs

    def finish(self, file: BinaryIO, path: str) -> list[RunRange | None]:
        """Write everything.

        Returns:
            Each partition's range in the file, None where it holds nothing.
        """
        if self._rounds:
            self._end_round()
        self._show_fresh()
        groups = self._combined if self._rounds else self._fresh
        if len(self.spills.runs) > self.spills.in_output:
            if len(groups) or self._encoded.size_bytes:
                self._spill(groups)
            return self._merge_spills(file, path)
        if self._encoded.size_bytes:
            self._encoded.add(groups.take_rows())
            return self._encoded.finish(file, path)
        rows = groups.take_rows() if self._combine is None else combined(self._combine, groups)
        return self._write(rows, file, path, self._splitter.sorts, self._value_order)

    def _account(self, key: Any, value: Any, count: int) -> None:
        """Estimate what is held, from one pair of each chunk and the number of keys: from data alone."""
        if value is None or value is True or value is False or (type(value) is int and -6 < value < 257):
            size = 0  # shared objects
        else:
            size = VALUE_OVERHEAD_BYTES + encoded_size(value)
        fitting = CHUNK_BYTES // (VALUE_OVERHEAD_BYTES + size)
        self._chunk_pairs = max(1, min(self._max_chunk_pairs, 4 * self._chunk_pairs, fitting))
        # A pair may be far larger than its like: of two pairs the smaller speaks for the chunk.  Too low an
        # estimate is mended by a check of the memory really used; too high a one would make the task spill.
        size, self._last_size = min(size, self._last_size), size
        self._value_bytes += count * (8 + size)
        self._key_bytes = max(self._key_bytes, KEY_OVERHEAD_BYTES + encoded_size(key))
        self._fresh_bytes = len(self._fresh) * self._key_bytes + self._value_bytes + self._large_bytes
        if size_bytes := self._encoded.size_bytes:
            largest_decoded_bytes = self._decoded_bytes * self._encoded.largest_bytes // size_bytes
            self._fresh_bytes += max(size_bytes, largest_decoded_bytes)

    def _show_fresh(self) -> None:
        if self._observe is not None and len(self._fresh):
            self._observe(*self._fresh.key_counts())

    def _end_round(self) -> None:
        assert self._combine is not None
        self._show_fresh()
        keys, rows, is_single, _ = combined(self._combine, self._fresh)
        self._combined.add_column(keys, None if is_single else rows, rows)
        self._rounds += 1
        self._combined_large_bytes += large_bytes(keys) + large_bytes(rows)
        self._fresh_bytes = self._value_bytes = self._large_bytes = 0
        held = len(self._combined) * (self._key_bytes + self._rounds * VALUE_OVERHEAD_BYTES)
        held += 2 * self._combined_large_bytes  # leaves room for the next round
        if self._must_spill(held):
            self._spill(self._combined)
            self._combined_large_bytes = 0

    def _spill(self, groups: Groups | GroupsOrPile | Pile) -> None:
        def write_groups(file: BinaryIO, path: str) -> list[RunRange | None]:
            return self._write(groups.take_rows(), file, path, True, self._spill_order)

        self.spills.add(self._encoded.finish, write_groups)  # the encoded pairs came first
        self._decoded_bytes = 0

    @property
    def _spill_order(self) -> ValueOrder | None:
        """How values are sorted in spills: what is yet to be combined stays in its order of arrival."""
        return self._value_order if self._combine is None else None

    def _write(
        self, rows: Rows, file: BinaryIO, path: str, is_sorted: bool, value_order: ValueOrder | None
    ) -> list[RunRange | None]:
        is_single = rows.is_single
        is_distinct = rows.is_distinct
        parts = self._splitter.cut(rows.keys, rows.rows, is_distinct)
        del rows
        are_small = self._combine is None and not self._large_bytes
        ranges: list[RunRange | None] = []
        for index, part in enumerate(parts):
            parts[index] = ([], [])  # once written, its memory may go
            if not part[0]:
                ranges.append(None)
                continue
            if is_sorted and not self._splitter.sorts:
                part = in_key_order(*part, distinct=is_distinct)
            if is_sorted and value_order is not None and not is_single:
                sort_values(*part, value_order)
            label = f"{self._label}/{index}"
            ranges.append(write_rows(file, path, label, Rows(*part, is_single), is_sorted, are_small))
        return ranges

    def _merge_spills(self, file: BinaryIO, path: str) -> list[RunRange | None]:
        ranges: list[RunRange | None] = []
        for partition in range(self._partitions):
            runs = self.spills.to_copy(partition)
            label = f"{self._label}/{partition}"
            if runs and self._copies_spills:
                ranges.append(write_copies(runs, self.spills.files, file, path, label))
                continue
            if isinstance(self._fresh, Pile):
                groups = merge_pairs(runs, self.spills.files, self._fan_in)
            else:
                groups = merge_runs(runs, self.spills.files, self._spill_order, self._fan_in)
            if self._combine is not None:
                groups = recombined(groups, self._combine, self._value_order)
            ranges.append(write_merged(groups, file, path, label))
        return ranges
