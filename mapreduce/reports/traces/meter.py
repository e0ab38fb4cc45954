"""Measures one attempt in the process that runs it.

The result is a byte string that workers and leaders pass on unread:
`mapreduce.reports.traces.journal.MEASURES`, and behind it, for a map task with pairs, its heaviest keys and
the sizes of its partitions.

Peak memory is exact if the attempt raised the high-water mark of its process.  Otherwise it is estimated as
what the process held before, plus a page for each page fault, and at most the mark.  Resetting the mark would
be exact always, but would falsify what `time` and the job's report say.

Shell: reads clocks and the memory of this process.
"""

from __future__ import annotations

import resource
import sys
import time
from collections.abc import Sequence

import msgpack

from mapreduce.reports.traces.journal import MEASURES, partitions_per_column
from mapreduce.system.kernel_figures import resident_bytes

_pack = msgpack.Packer(unicode_errors="backslashreplace").pack
_PAGE_BYTES = resource.getpagesize()
_MAXRSS_UNIT_BYTES = 1 if sys.platform == "darwin" else 1024


class Meter:
    """Measures one attempt, from the moment at which it is made."""

    last_reading = (0, 0, 0)  # of this process after its last attempt: page faults, resident bytes, mark

    def __init__(self) -> None:
        if not Meter.last_reading[2]:
            Meter.last_reading = _reading()
        self._started_at = time.monotonic()
        self._read_at = 0.0
        self._details = b""

    def input_read(self) -> None:
        """Note that the input has been read up to its end."""
        self._read_at = time.monotonic()

    def shuffled(self, keys: Sequence[tuple[str, int, int]], sizes: Sequence[int]) -> None:
        """Note what a map task wrote.

        Args:
            keys: Each of the task's most frequent keys is given as (key as text, pairs, partition).
            sizes: It holds the size of each partition, in bytes.
        """
        width = partitions_per_column(len(sizes))
        columns = sizes if width == 1 else [sum(sizes[at : at + width]) for at in range(0, len(sizes), width)]
        self._details = _pack((keys, columns))

    def packed(self, cpu_s: float, records_in: int, records_out: int, bytes_in: int, bytes_out: int) -> bytes:
        """Return the measures of the attempt, which ends now."""
        now = time.monotonic()
        started_at = self._started_at
        read_s = (self._read_at or now) - started_at
        took_s = now - started_at
        numbers = records_in, records_out, bytes_in, bytes_out, _peak_bytes()
        return MEASURES.pack(started_at, read_s, took_s, cpu_s, *numbers) + self._details


def _peak_bytes() -> int:
    faults_before, resident_before, mark_before = Meter.last_reading
    faults, resident, mark = Meter.last_reading = _reading()
    if mark > mark_before or faults < faults_before:  # the latter in a forked process
        return max(resident, mark)
    return max(resident, min(mark, resident_before + (faults - faults_before) * _PAGE_BYTES))


def _reading() -> tuple[int, int, int]:
    usage = resource.getrusage(resource.RUSAGE_SELF)
    mark = usage.ru_maxrss * _MAXRSS_UNIT_BYTES  # on Linux it starts at the parent's memory
    return usage.ru_minflt + usage.ru_majflt, resident_bytes() or mark, mark
