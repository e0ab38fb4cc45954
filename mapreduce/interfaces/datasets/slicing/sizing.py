"""Chooses how a step's splits are cut into *slices*: smaller pieces that each get a map task.

A small input may be a list of slow calls. Each slot gets several slices of it, since a task is retried and
timed as a whole, and is not divided while all slots are busy or once its first rows were quick. Of a large
input each slot gets only one, and division evens out the rest: more would cost a quick shuffle dearly.

Nobody knows beforehand whether a function is slow, so slices must cost a quick one little. Ranges of bytes
or files are free. A slice of records reads the records before it too, and the client counts them first, so
only small inputs are cut that way.

A large CSV file is cut at proven borders of its rows (`readers.row_borders`). A large compressed file or row
group gets a few slices of *batches*: each reads from the start, but makes no records of earlier batches.
On a ring they are no more than the slots of the file's holders, where `leader.locality` keeps them.

Shell: looks into input files.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import chain, groupby, pairwise
from math import ceil
from operator import attrgetter

from mapreduce.plan import DEFAULT_SPLIT_BYTES, Split, wide_shares, wide_tasks
from mapreduce.records import readers
from mapreduce.records.inputs.distant_files import is_distant, whole_path
from mapreduce.records.inputs.names import codec_of, is_ring
from mapreduce.records.inputs.split_planning import Reader
from mapreduce.records.inputs.streams import uncompressed_bytes
from mapreduce.records.readers.border_digests import version_at
from mapreduce.slices import Slice, Unit

TASKS_PER_SLOT = 8
MAX_EVEN_SLICES = 3000
# Slots end up to one task apart, and tasks start roughly in order. So this share of the slices, the last
# ones, is cut again into so many pieces each (as in guided self-scheduling, Polychronopoulos and Kuck, 1987).
TAIL_SHARE = 0.2
TAIL_PIECES = 3
SMALL_INPUT_BYTES = 32 << 20
# Below this, many ranges of bytes might hold no record, and reading all of it takes milliseconds.
TINY_BYTES = 256 << 10
# Uncompressed. Counting its records takes the client up to half a second.
MAX_COUNTED_BYTES = 8 << 20
# Of ring files, the client fetches at most so much for that, and looks into so many.
MAX_FETCHED_BYTES = 1 << 20
MAX_FETCHED_FILES = 8
# It estimates the growth of a compressed one from so many bytes.
FETCHED_SAMPLE_BYTES = 128 << 10
# An input that has not been read is taken to grow so much when it is decompressed.
ASSUMED_GROWTH = 8
# Each slice of batches decompresses all before it, so further ones would mostly add work.
MAX_READINGS = 8
# Others take about as long to decompress as a quick function takes for their rows.
QUICK_CODECS = ("gzip", "zstd")


@dataclass(frozen=True, slots=True, kw_only=True)
class Demand:
    """What a step asks of its slices.

    Attributes:
        slots: This many slots should be busy.
        busy_share: Splits that keep this share of the slots busy are left as they are.
        multiple: Slices begin at multiples of this many records.
        may_divide: Its tasks can be divided while they run. Only a large input relies on that.
        is_quick: Its bytes tell its time, so it needs no more slices than `wide_tasks`.
        skips_bad_records: It lists them by their lines, so a CSV file is read from its start.
    """

    slots: int
    busy_share: float
    multiple: int = 1
    may_divide: bool = True
    is_quick: bool = False
    skips_bad_records: bool = False

    @property
    def tasks(self) -> int:
        """How many even slices a small input should have, before the last ones are cut again."""
        return min(TASKS_PER_SLOT * self.slots, MAX_EVEN_SLICES)

    def is_started_by(self, weights: Sequence[int]) -> bool:
        """Whether tasks with so much work each keep enough slots busy while the largest one runs."""
        return sum(weights) >= self.busy_share * self.slots * max(weights, default=0)

    def is_met_by(self, weights: Sequence[int]) -> bool:
        """Whether they do so until the last one has ended, even if none is divided."""
        working = [weight for weight in weights if weight]
        if not working:
            return True
        waves = ceil(len(working) / self.slots)
        duration = max(*working, waves * sum(working) / len(working))
        return sum(working) >= self.busy_share * self.slots * duration


@dataclass(frozen=True, slots=True)
class _Range:
    """A slice with a known end, which can be cut at multiples of `multiple`."""

    split: int
    unit: Unit
    stop: int
    multiple: int = 1
    start: int = 0
    version: str = ""

    def cut(self, wanted: int) -> list[_Range]:
        """Return at most `wanted` even ranges, and at least one."""
        units = ceil((self.stop - self.start) / self.multiple)
        count = max(1, min(wanted, units))
        starts = [self.start + units * index // count * self.multiple for index in range(count)]
        return [replace(self, start=start, stop=stop) for start, stop in pairwise([*starts, self.stop])]


def can_be_sliced(splits: Sequence[Split], reader: Reader, multiple: int) -> bool:
    """Whether enough slots would have all of these splits sliced. It reads no records."""
    if _can_be_counted(splits, reader):
        sizes = (split.size_bytes * (ASSUMED_GROWTH if codec_of(split.name) else 1) for split in splits)
        if sum(sizes) <= MAX_COUNTED_BYTES:
            return True
    if isinstance(reader, readers.WholeFile):  # each file is one row
        return multiple == 1
    files = [file for split in splits for file in split.files or (split,)]
    if not files or multiple > 1 or isinstance(reader, readers.Parquet):
        return False
    if any(codec_of(file.name) for file in files):
        return False
    return reader.alignment_bytes(files[0].path) > 0


def slices_of_items(counts: Sequence[int], demand: Demand) -> list[Slice]:
    """Return the slices of splits with so many items each; none if the splits will do."""
    return [] if demand.is_quick else _of_records(counts, demand, demand.tasks)


def slices_of_files(splits: Sequence[Split], reader: Reader, demand: Demand) -> list[Slice]:
    """Return the slices of splits of files; none if the splits will do."""
    sizes = [split.size_bytes for split in splits]
    if demand.is_quick:
        width = min(demand.slots, MAX_EVEN_SLICES)
        if len(splits) >= wide_tasks(sum(sizes), width):
            return []
        return _as_slices(_cut_files(splits, reader, demand, wide_shares(sizes, width)))
    # One row group may span all splits of a file, so their sizes say little about their rows.
    has_row_groups = isinstance(reader, readers.Parquet)
    if not any(sizes) or (demand.is_met_by(sizes) and not has_row_groups):
        return []
    total_bytes = sum(sizes)
    is_seekable = all(split.end >= 0 for split in splits) and not has_row_groups
    if total_bytes <= TINY_BYTES or demand.multiple > 1 or not is_seekable:
        counted = _counted(splits, reader)
        if counted is not None:
            counts, largest_bytes = counted
            readings_per_slot = max(1, TINY_BYTES // largest_bytes)
            return _of_records(counts, demand, min(demand.tasks, readings_per_slot * demand.slots))
    if demand.is_met_by(sizes):
        return []
    files = sum(len(split.files) or 1 for split in splits)
    if isinstance(reader, readers.WholeFile) and files <= demand.tasks * demand.multiple:
        # Each file is one call, and a task cannot be divided before its first call has returned.
        return _as_slices(_ranges_of_files(splits, reader, demand, MAX_EVEN_SLICES))
    if total_bytes <= SMALL_INPUT_BYTES:
        ranges = _ranges_of_files(splits, reader, demand, demand.tasks)
        return _as_slices(_with_short_tail(ranges, demand.slots))
    if demand.may_divide and demand.is_started_by(sizes):
        return []
    tasks = min(demand.slots, MAX_EVEN_SLICES) if demand.may_divide else demand.tasks
    return _as_slices(_ranges_of_files(splits, reader, demand, tasks))


def slices_of_batches(
    splits: Sequence[Split], reader: Reader, demand: Demand, near_slots: int
) -> list[Slice]:
    """Return the slices of a few large files that must be decoded from their start; none for other input.

    Args:
        near_slots: So many slots can read one file, without a link carrying it for each.
    """
    is_few = len({split.path for split in splits}) < demand.slots
    if demand.multiple > 1 or near_slots < 2 or not is_few or not all(map(_can_be_opened, splits)):
        return []
    if demand.is_quick and type(reader) is readers.Text:  # decompressing is most of its work
        return []
    if type(reader) is readers.Parquet:
        weights, wholes = _rows_of_groups(splits, demand)
    else:
        weights = _bytes_of_lines(splits, reader)
        wholes = [_Range(number, "batches", weight) for number, weight in enumerate(weights)]
    if demand.is_started_by(weights):
        return []
    ranges = []
    for number, share in enumerate(wide_shares(weights, demand.slots)):
        split = splits[number]
        count = min(share, near_slots, MAX_READINGS)
        may_change = count > 1 and not is_distant(split.path)
        version = version_at(split, os.path.getsize(split.path)) if may_change else ""
        ranges += replace(wholes[number], version=version).cut(count)
    return _as_slices(ranges) if len(ranges) > len(splits) else []


def _can_be_opened(split: Split) -> bool:
    return not split.files and (is_distant(split.path) or os.path.isfile(split.path))


def _rows_of_groups(splits: Sequence[Split], demand: Demand) -> tuple[list[int], list[_Range]]:
    """Return the stored bytes and the rows of each split's row groups; nothing if ranges of bytes will do."""
    if sum(split.size_bytes for split in splits) <= MAX_COUNTED_BYTES:  # not worth importing Arrow
        return [], []
    from mapreduce.records.columns.parquet_reading import row_groups

    of_splits = []
    for path, own in groupby(splits, attrgetter("path")):
        with whole_path(path) as whole:
            of_splits += row_groups([replace(split, path=whole) for split in own])
    sizes = [[size for _, size in groups] for groups in of_splits]
    if demand.is_started_by(list(chain.from_iterable(sizes))):
        return [], []
    spans = ((groups[0][0].start, groups[-1][0].stop) if groups else (0, 0) for groups in of_splits)
    wholes = [_Range(number, "rows", stop, start=start) for number, (start, stop) in enumerate(spans)]
    return list(map(sum, sizes)), wholes


def _bytes_of_lines(splits: Sequence[Split], reader: Reader) -> list[int]:
    """Estimate them for each split; nothing unless a task can pass over batches quickly."""
    is_by_lines = type(reader) in (readers.Text, readers.JsonLines, readers.Csv)
    if not is_by_lines or not all(codec_of(split.name) in QUICK_CODECS for split in splits):
        return []
    return list(map(_uncompressed_bytes, splits))


def _uncompressed_bytes(split: Split) -> int:
    most_bytes = FETCHED_SAMPLE_BYTES if is_distant(split.path) else 0
    with whole_path(split.path, most_bytes) as path:
        return uncompressed_bytes(path, split.name, split.size_bytes, most_bytes)


def _ranges_of_files(splits: Sequence[Split], reader: Reader, demand: Demand, tasks: int) -> list[_Range]:
    total_bytes = sum(split.size_bytes for split in splits)
    counts = [ceil(tasks * split.size_bytes / total_bytes) for split in splits]
    return _cut_files(splits, reader, demand, counts)


def _cut_files(splits: Sequence[Split], reader: Reader, demand: Demand, counts: list[int]) -> list[_Range]:
    total_bytes = max(1, sum(split.size_bytes for split in splits))
    ranges = []
    for number, (split, wanted) in enumerate(zip(splits, counts, strict=True)):
        can_be_entered = wanted > 1 and split.end >= 0 and demand.multiple == 1
        if split.files:
            ranges += _Range(number, "files", len(split.files)).cut(wanted)
        elif can_be_entered and (alignment := reader.alignment_bytes(split.path)):
            ranges += _Range(number, "bytes", split.size_bytes, alignment).cut(wanted)
        else:
            # A longer slice of a ring file would fetch most of its blocks from other peers.
            runs = split.size_bytes // DEFAULT_SPLIT_BYTES if is_ring(split.name) and wanted > 1 else 0
            runs = min(runs, MAX_EVEN_SLICES * split.size_bytes // total_bytes)
            ranges += _between_rows(number, split, reader, demand, max(wanted, runs))
    return ranges


def _between_rows(number: int, split: Split, reader: Reader, demand: Demand, wanted: int) -> list[_Range]:
    """Cut a CSV file where that can be proved right. Any other split stays whole."""
    may_cut = wanted > 1 and demand.multiple == 1 and not demand.skips_bad_records
    if may_cut and type(reader) is readers.Csv:
        from mapreduce.records.readers.row_borders import cut_at_rows

        if len(pieces := cut_at_rows(reader, split, wanted)) > 1:
            # With its own size as the multiple, no range is cut again.
            return [
                _Range(number, "bytes", one.end, one.size_bytes, one.start, one.version) for one in pieces
            ]
    return [_Range(number, "records", 0)]  # uncounted, so it stays whole


def _of_records(counts: Sequence[int], demand: Demand, tasks: int) -> list[Slice]:
    if demand.is_met_by(counts):
        return []
    total = sum(counts)
    ranges = []
    for number, count in enumerate(counts):
        ranges += _Range(number, "records", count, demand.multiple).cut(round(tasks * count / total))
    return _as_slices(_with_short_tail(ranges, demand.slots))


def _with_short_tail(ranges: list[_Range], slots: int) -> list[_Range]:
    if len(ranges) < 2 * slots:  # most start at once, so the last ones do not end last
        return ranges
    tail_start = len(ranges) - ceil(TAIL_SHARE * len(ranges))
    tail = [piece for whole in ranges[tail_start:] for piece in whole.cut(TAIL_PIECES)]
    return ranges[:tail_start] + tail


def _as_slices(ranges: Sequence[_Range]) -> list[Slice]:
    first_of_split = {cut.split: cut for cut in reversed(ranges)}
    last_of_split = {cut.split: cut for cut in ranges}
    slices = []
    for cut in ranges:
        stop = None if cut is last_of_split[cut.split] else cut.stop
        start = 0 if cut is first_of_split[cut.split] else cut.start
        slices.append(Slice(cut.split, cut.unit, start, stop, cut.version))
    return slices


def _can_be_counted(splits: Sequence[Split], reader: Reader) -> bool:
    # A user's reader may be slow, count, or give its records in another order each time.
    countable = (readers.Text, readers.Csv, readers.Json, readers.JsonLines, readers.Parquet)
    is_ours = isinstance(reader, countable) and type(reader).__module__.startswith("mapreduce.")
    if not is_ours or sum(split.size_bytes for split in splits) > MAX_COUNTED_BYTES:
        return False
    if any(is_ring(split.name) for split in splits) and not _is_worth_fetching(splits, reader):
        return False
    return all(map(_can_be_opened, splits))


def _is_worth_fetching(splits: Sequence[Split], reader: Reader) -> bool:
    """Whether ring files are few and small, and ranges of their bytes would not spread their rows."""
    stay_whole = isinstance(reader, readers.Parquet) or all(split.end < 0 for split in splits)
    is_few = len({split.path for split in splits}) <= MAX_FETCHED_FILES
    return stay_whole and is_few and sum(split.size_bytes for split in splits) <= MAX_FETCHED_BYTES


def _counted(splits: Sequence[Split], reader: Reader) -> tuple[list[int], int] | None:
    """Return each split's number of records and the largest one's bytes, if they are cheap to read here."""
    if not _can_be_counted(splits, reader):
        return None
    counts = [0] * len(splits)
    sizes = [0] * len(splits)
    for path, own in groupby(enumerate(splits), lambda numbered: numbered[1].path):
        with whole_path(path, MAX_FETCHED_BYTES) as whole:
            for number, split in own:
                for batch in reader.batches(replace(split, path=whole), TINY_BYTES):
                    counts[number] += sum(1 for _ in batch.each())
                    sizes[number] += batch.size_bytes
                    if sum(sizes) > MAX_COUNTED_BYTES:
                        return None
    return counts, max(1, *sizes)
