"""The store's in-memory index: which segment holds an output, and what each segment covers.

Theory
------
The index is built only from segment headers, so it can be rebuilt from the directory at any time. It answers
two different questions: *where are these bytes* (`find`), and *is this partition complete here* (`holds`). An
attempt with no pairs for a partition has no bytes but is still held.

An output may be stored twice, in segments that cover different attempts or partitions. Reads use the first
segment, since it may already be in use, and switch to the next when it is removed.

A stage may have millions of runs, so the only per-run data is what `p2p.storage.entries` packs. Segments that
cover the same partitions share one set object.

A part and its linked blocks are one file (`p2p.storage.linked_blocks`). Only the latest of them counts its
bytes, so a result whose output has taken over its parts is not expected to free them.

This module is pure; `p2p.storage.store` extends it with the files.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import islice

from msgspec.structs import replace

from mapreduce.records.shuffle.run_table import PartitionRuns
from p2p.blobs import is_blob
from p2p.storage.entries import WHOLE, Entry
from p2p.storage.segments import FILE_STAGE, Covers, EntrySource, Header, Located, ranges_of

Gone = tuple[str, int, int, int]
"""A removed output: job, stage, task, attempt."""


@dataclass(slots=True, eq=False)
class _Segment:
    """A stored segment. `partitions` are those it covers; None for whole outputs.

    The outputs of the attempts in `needless` stay only for the sake of the others.
    """

    path: str
    header: Header
    partitions: frozenset[int] | None
    needless: tuple[int, ...] = ()

    def speaks_of(self, partition: int) -> bool:
        return self.partitions is None or partition in self.partitions

    def source(self, entry: Entry) -> EntrySource:
        return EntrySource(entry=entry, path=self.path, offset=self.header.bytes_before + entry.offset)

    def located(self, entry: Entry) -> Located:
        offset = self.header.bytes_before + entry.offset
        return Located(path=self.path, offset=offset, length=entry.length, entry=entry)


@dataclass(slots=True, eq=False)
class _Stage:
    """The stored segments of one stage.

    Attributes:
        segments: The key is the segment's path.
        by_attempt: It lists the segments that cover each attempt. Reads prefer the first.
        partitions: It holds each distinct set of covered partitions once, so that segments can share it.
    """

    segments: dict[str, _Segment] = field(default_factory=dict)
    by_attempt: dict[int, list[_Segment]] = field(default_factory=dict)
    partitions: dict[tuple[int, ...], tuple[tuple[int, ...], frozenset[int]]] = field(default_factory=dict)

    def interned(self, header: Header) -> tuple[Header, frozenset[int] | None]:
        """Return a header that shares its partitions with other segments, and these as a set."""
        partitions = header.covers.partitions
        if not partitions:
            return header, None
        if partitions not in self.partitions:
            self.partitions[partitions] = partitions, frozenset(partitions)
        in_order, as_set = self.partitions[partitions]
        return replace(header, covers=replace(header.covers, partitions=in_order)), as_set


class SegmentIndex:
    """The segments of one store, by what they hold.

    Attributes:
        bytes_held: It is the size of all segment files.
        file_bytes_held: It is the size of the segments that hold blocks of ring files, without blobs.
    """

    def __init__(self) -> None:
        self.bytes_held = 0
        self.file_bytes_held = 0
        self._job_bytes: dict[str, int] = {}
        self._jobs: dict[str, dict[int, _Stage]] = {}
        # Where each segment belongs.
        self._job_stages: dict[str, tuple[str, int]] = {}
        self._inodes: dict[str, int] = {}  # of the segments that may share their file
        self._sharers: dict[int, dict[str, Header]] = {}  # by inode and path; the last one is counted

    # -- questions -------------------------------------------------------------------------------------

    def find(self, job: str, stage: int, attempt: int, partition: int = WHOLE) -> Located | None:
        """Return the location of an output, or of its first run; None if it is not stored here."""
        return next(iter(self.find_all(job, stage, attempt, partition)), None)

    def find_all(self, job: str, stage: int, attempt: int, partition: int) -> list[Located]:
        """Return the runs of an attempt's partition, in order. They are in one segment."""
        for segment in self._speaking_of(job, stage, attempt):
            if segment.speaks_of(partition) and (entries := segment.header.entries.find(attempt, partition)):
                return list(map(segment.located, entries))
        return []

    def partition_runs(
        self, job: str, stage: int, attempts: Iterable[int], partitions: Collection[int]
    ) -> tuple[PartitionRuns, list[int]]:
        """Return what `find_all` finds of each task's attempt, and the tasks that this store does not hold.

        An attempt of 0 stands for a task without output.
        """
        by_attempt = (self._jobs.get(job, {}).get(stage) or _Stage()).by_attempt
        runs = PartitionRuns()
        missing = []
        for task, attempt in enumerate(attempts):
            segments = by_attempt.get(attempt, ())
            if attempt and not all(_add_runs(runs, segments, attempt, one) for one in partitions):
                missing.append(task)
        return runs, missing

    def holds(self, job: str, stage: int, attempt: int, partition: int = WHOLE) -> bool:
        """Return whether an output is stored here, even if it is empty."""
        return any(segment.speaks_of(partition) for segment in self._speaking_of(job, stage, attempt))

    def _speaking_of(self, job: str, stage: int, attempt: int) -> Iterable[_Segment]:
        here = self._jobs.get(job, {}).get(stage)
        return here.by_attempt.get(attempt, ()) if here is not None else ()

    def held(self, job: str) -> Iterator[tuple[int, Covers]]:
        """Yield (stage, coverage) for each stored segment of a job."""
        for stage, here in self._jobs.get(job, {}).items():
            for segment in here.segments.values():
                yield stage, segment.header.covers

    @property
    def jobs(self) -> tuple[str, ...]:
        """The jobs with segments in the store."""
        return tuple(self._jobs)

    def stages(self, job: str) -> tuple[int, ...]:
        """Return the stages of a job that have or had segments here."""
        return tuple(self._jobs.get(job, {}))

    def output_bytes(self, job: str) -> int:
        """Return the size of the segments that a job's tasks have written."""
        stages = (here for stage, here in self._jobs.get(job, {}).items() if stage >= 0)
        return sum(segment.header.stored_bytes for here in stages for segment in here.segments.values())

    def job_bytes(self, job: str) -> int:
        """Return the size of all segments of a job or a file, but for those that another has taken over."""
        return self._job_bytes.get(job, 0)

    def is_empty(self, job: str) -> bool:
        """Return whether a job has no segments here."""
        return not any(here.segments for here in self._jobs.get(job, {}).values())

    def segments(self) -> list[str]:
        """Return the paths of all segments, in order."""
        return sorted(self._job_stages)

    def paths(self, job: str, stage: int) -> list[str]:
        """Return the paths of a stage's segments."""
        here = self._jobs.get(job, {}).get(stage)
        return [] if here is None else list(here.segments)

    def partitions(self, path: str) -> frozenset[int] | None:
        """Return the partitions that a segment covers; None for whole outputs, or if there is no segment."""
        job_stage = self._job_stages.get(path)
        return None if job_stage is None else self._jobs[job_stage[0]][job_stage[1]].segments[path].partitions

    def holds_path(self, path: str) -> bool:
        """Tell whether this is the path of a segment."""
        return path in self._job_stages

    def header(self, path: str) -> Header | None:
        """Return a segment's header, None if there is no such segment."""
        job_stage = self._job_stages.get(path)
        return None if job_stage is None else self._jobs[job_stage[0]][job_stage[1]].segments[path].header

    def checksum(self, path: str) -> bytes | None:
        """Return the checksum of a segment's header, None if there is no such segment."""
        header = self.header(path)
        return None if header is None else header.checksum

    def body_digest(self, sources: Iterable[EntrySource]) -> bytes:
        """Return the digest if the sources make up exactly one segment's body; otherwise b""."""
        ranges = list(islice(ranges_of(sources), 2))
        if len(ranges) != 1 or ranges[0].path not in self._job_stages:
            return b""
        path, offset, length = ranges[0]
        job, stage = self._job_stages[path]
        header = self._jobs[job][stage].segments[path].header
        return header.digest if (offset, length) == (header.bytes_before, header.size) else b""

    def duplicates_of_block(self, path: str) -> list[str]:
        """Return the later segments that equal this one, if it holds a block. No read has been given those.

        Only blocks last long enough to pile up, and each is synced before it is indexed.
        """
        if path not in self._job_stages:
            return []
        job, stage = self._job_stages[path]
        if stage != FILE_STAGE:
            return []
        here = self._jobs[job][stage]
        segment = here.segments[path]
        of_block = here.by_attempt[segment.header.covers.attempts[0]]
        later = of_block[of_block.index(segment) + 1 :]
        return [one.path for one in later if one.header.checksum == segment.header.checksum]

    def sources(
        self, job: str, stage: int, attempts: Iterable[int], partitions: Iterable[int]
    ) -> list[EntrySource] | None:
        """Return the locations of outputs to send; None if any of them is missing.

        The resulting segment claims to be complete for these partitions (`Covers`), so a partition that this
        store never received must not be mistaken for an empty one.

        Args:
            partitions: Only these are wanted. If it is empty, whole outputs are.
        """
        wanted = tuple(dict.fromkeys(partitions))  # a run that is listed twice would be read twice
        found: list[EntrySource] = []
        for attempt in dict.fromkeys(attempts):
            segments = self._speaking_of(job, stage, attempt)
            covered = [segment.partitions for segment in segments]
            if not covered or (
                None not in covered and set(wanted or (WHOLE,)).difference(*filter(None, covered))
            ):
                return None
            left = wanted or sorted(_partitions_of(segments, attempt))
            for segment in segments:
                entries = segment.header.entries.find(attempt, *filter(segment.speaks_of, left))
                found += map(segment.source, entries)
                served = {entry.partition for entry in entries}
                left = [partition for partition in left if partition not in served]
                if not left:
                    break
        if stage == FILE_STAGE:  # in its stored order, a block is one range whose digest is known
            found.sort(key=lambda source: (source.entry.attempt, source.offset, source.entry.length))
        return found

    # -- coming and going ------------------------------------------------------------------------------

    def admit(self, header: Header, path: str) -> None:
        """Add a segment."""
        here = self._jobs.setdefault(header.job, {}).setdefault(header.stage, _Stage())
        segment = here.segments[path] = _Segment(path, *here.interned(header))
        for attempt in header.covers.attempts:
            here.by_attempt.setdefault(attempt, []).append(segment)
        self._job_stages[path] = header.job, header.stage
        self._count(header, 1)

    def narrow(self, path: str, header: Header) -> None:
        """Replace a segment's header by one that covers fewer partitions."""
        assert header.covers.partitions, "none would mean all"
        here = self._jobs[header.job][header.stage]
        segment = here.segments[path]
        self._count(segment.header, -1)
        here.partitions.pop(segment.header.covers.partitions, None)  # or each round would leave a set
        segment.header, segment.partitions = here.interned(header)
        self._count(header, 1)

    def mark_needless(self, job: str, stage: int, attempt: int) -> list[str]:
        """Note that an output is no longer needed; return the segments that hold nothing else now."""
        segments = [one for one in self._speaking_of(job, stage, attempt) if attempt not in one.needless]
        for segment in segments:
            segment.needless += (attempt,)
        return [one.path for one in segments if len(one.needless) == len(one.header.covers.attempts)]

    def share(self, path: str, inode: int) -> None:
        """Note which file a segment is, so that all segments with that file count it once."""
        header = self.header(path)
        if header is None or path in self._inodes:
            return
        self._inodes[path] = inode
        sharers = self._sharers.setdefault(inode, {})
        if sharers:
            self._count(next(reversed(sharers.values())), -1)
        sharers[path] = header

    def remove(self, path: str) -> list[Gone]:
        """Remove a segment; return the outputs that it covered."""
        job_stage = self._job_stages.pop(path, None)
        if job_stage is None:
            return []
        job, stage = job_stage
        here = self._jobs[job][stage]
        segment = here.segments.pop(path)
        self._uncount(segment)
        for attempt in segment.header.covers.attempts:
            others = here.by_attempt[attempt]
            others.remove(segment)
            if not others:
                del here.by_attempt[attempt]
        outputs = zip(segment.header.covers.tasks, segment.header.covers.attempts, strict=True)
        return [(job, stage, task, attempt) for task, attempt in outputs]

    def remove_stage(self, job: str, stage: int) -> list[str]:
        """Remove a stage; return the paths of its segments, in order."""
        here = self._jobs.get(job, {}).pop(stage, None)
        if here is None:
            return []
        for path, segment in here.segments.items():
            del self._job_stages[path]
            self._uncount(segment)
        return sorted(here.segments)

    def _uncount(self, segment: _Segment) -> None:
        inode = self._inodes.pop(segment.path, None)
        if inode is None:
            self._count(segment.header, -1)
            return
        sharers = self._sharers[inode]
        self._count(next(reversed(sharers.values())), -1)
        del sharers[segment.path]
        if sharers:
            self._count(next(reversed(sharers.values())), 1)
        else:
            del self._sharers[inode]

    def _count(self, header: Header, sign: int) -> None:
        size_bytes = sign * header.stored_bytes
        self.bytes_held += size_bytes
        self._job_bytes[header.job] = self.job_bytes(header.job) + size_bytes
        if header.stage == FILE_STAGE and not is_blob(header.job):
            self.file_bytes_held += size_bytes

    def _forget_job(self, job: str) -> None:
        """Forget a job that has no segments left."""
        self._jobs.pop(job, None)
        self._job_bytes.pop(job, None)


def _partitions_of(segments: Iterable[_Segment], attempt: int) -> set[int]:
    return {entry.partition for segment in segments for entry in segment.header.entries.of(attempt)}


def _add_runs(runs: PartitionRuns, segments: Iterable[_Segment], attempt: int, partition: int) -> bool:
    """Add an attempt's runs of one partition. Return whether they are held, even if there are none."""
    is_held = False
    for segment in segments:
        if not segment.speaks_of(partition):
            continue
        is_held = True
        header = segment.header
        if numbers := header.entries.run_numbers(attempt, partition, header.bytes_before):
            runs.add(segment.path, header.checksum, numbers)
            break
    return is_held
