"""Finds the blocks of a job's upload that no task will read again, and says when to tell the ring.

`p2p.files.blobs.mapped_blocks` argues why peers may drop them. A task reads more than its split, so until it
is committed it *holds* these blocks:

====================================================  ======================================================
its split                                             it holds
====================================================  ======================================================
begins a file, or is read by any reader but the next  the whole file: it may be compressed, or have a footer
has lines, or records of a fixed length               the split, and the longest record behind it; as much at
                                                      the file's start, for a header
====================================================  ======================================================
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cached_property
from math import inf
from typing import Any

from mapreduce.bitmaps import bitmap_bytes, bitmap_from, bits_of_range, is_set
from mapreduce.engines.protocol.outcome import StageKind
from mapreduce.engines.protocol.stages import StageGraph
from mapreduce.packing.specs.spec import InputSplit, JobPlan
from mapreduce.planned import PlannedStep
from mapreduce.records import readers
from p2p.blobs import is_blob
from p2p.blocks import RingPath
from p2p.messages.jobs import JobView, ReleaseBlocks

PAUSE_S = 0.25
PAUSE_PER_TASK_S = 0.0001  # each look goes through all tasks
RENEW_S = 5.0
ROWS_AT_A_TIME = 200  # a bitmap takes up to 2 KiB

_Span = tuple[str, range]
"""A blob's id, and some of its blocks."""


class MappedInput:
    """What one job has mapped of its upload.

    Attributes:
        blocks: It has a bitmap for each blob. The upload's thread reads it, so it is replaced as a whole.
    """

    def __init__(self, job: str, plan: JobPlan, steps: Mapping[str, PlannedStep]) -> None:
        self.job = job
        self.blocks: Mapping[str, int] = {}
        self._plan = plan
        self._steps = steps
        self._pause_s = PAUSE_S + PAUSE_PER_TASK_S * sum(len(step.splits) for step in plan.steps)
        self._look_at = self._renew_at = -inf
        self._committed: list[bytes] = []
        self._released: Mapping[str, int] = {}

    def follow(self, view: JobView, now: float, can_send_again: Callable[[], bool]) -> list[ReleaseBlocks]:
        """Take the job's state, and return the messages that are due."""
        if self._plan.replicas < 2 or now < self._look_at:
            return []
        self._look_at = now + self._pause_s
        committed = [stage.committed for stage in view.stages]
        # Only the leader's record is known to be chosen.
        if view.is_fresh and any(committed) and committed != self._committed:
            self._committed = committed
            self.blocks = self._mapped()
        before = self._released
        self._released = released = self.blocks if self.blocks and can_send_again() else {}
        files = {file for file in (*before, *released) if before.get(file) != released.get(file)}
        if now >= self._renew_at:
            self._renew_at = now + RENEW_S
            files.update(released)
        rows = [_row(file, released.get(file, 0)) for file in sorted(files)]
        return [
            ReleaseBlocks(number=0, job=self.job, rows=tuple(rows[at : at + ROWS_AT_A_TIME]))
            for at in range(0, len(rows), ROWS_AT_A_TIME)
        ]

    def _mapped(self) -> dict[str, int]:
        done: set[_Span] = set()
        held = set(_whole_files(one.path for one in self._plan.side_inputs))
        for stage, tasks in self._spans.items():
            committed = bitmap_from(self._committed[stage])
            for task, spans in enumerate(tasks):
                (done if is_set(committed, task) else held).update(spans)
        needed = _bitmaps(held)
        mapped = {file: blocks & ~needed[file] for file, blocks in _bitmaps(done).items()}
        return {file: blocks for file, blocks in mapped.items() if blocks}

    @cached_property
    def _spans(self) -> dict[int, list[set[_Span]]]:
        """What each task holds, by map stage. While a step samples, its tasks still hold all its files."""
        spans = {}
        for stage in StageGraph(self._plan).stages:
            step = self._plan.steps[stage.step]
            if stage.kind is StageKind.MAP and step.splits:
                reach_bytes = _reach_bytes(self._steps.get(step.name))
                spans[stage.index] = [set(_held_by(split, reach_bytes)) for split in step.splits]
        return spans


def _reach_bytes(step: PlannedStep | None) -> int | None:
    """Return how far a step's tasks read beyond their splits, or None if they may read anywhere."""
    if step is None or step.sides:
        return None
    reader: Any = step.reader or readers.Text()
    kind = type(reader)  # a subclass may read in another way
    if kind is readers.Text:
        return reader.max_record_bytes if reader.delimiter is None else None
    if kind is readers.FixedLength:
        return int(reader.length)
    # A task that begins at a proven border of rows counts the lines before it for a message.
    if kind is readers.JsonLines or (kind is readers.Csv and reader.splittable and not reader.skip_lines):
        return int(reader.max_record_bytes)
    return None


def _held_by(split: InputSplit, reach_bytes: int | None) -> Iterator[_Span]:
    if reach_bytes is None or split.files or not split.start or split.end < 0:
        yield from _whole_files(file.path for file in split.each)
        return
    for path in _blobs([split.path]):
        beyond_bytes = reach_bytes + path.block_bytes  # readers fill a buffer
        yield path.file, path.blocks(0, beyond_bytes)
        yield path.file, path.blocks(split.start - 1, split.end + beyond_bytes)


def _whole_files(paths: Iterable[str]) -> Iterator[_Span]:
    return ((path.file, path.blocks(0, -1)) for path in _blobs(paths))


def _blobs(paths: Iterable[str]) -> Iterator[RingPath]:
    return (path for path in map(RingPath.parse, paths) if path is not None and is_blob(path.file))


def _bitmaps(spans: Iterable[_Span]) -> defaultdict[str, int]:
    bitmaps: defaultdict[str, int] = defaultdict(int)
    for file, blocks in spans:
        bitmaps[file] |= bits_of_range(blocks)
    return bitmaps


def _row(file: str, blocks: int) -> tuple[str, bytes]:
    return (file, bitmap_bytes(blocks))
