"""What the options `workers` and `memory_bytes` mean on this machine, and when its disk is tight.

Shell: asks for the machine's cores, memory and disk, and frees ranges of files.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from typing import TYPE_CHECKING

from mapreduce.errors import UsageError
from mapreduce.system.machine import MIN_MEMORY_BYTES, room_for_tasks, usable_cores
from mapreduce.system.plain_text import size_text

if TYPE_CHECKING:
    from mapreduce.records.shuffle.run_ranges import RunRange


# A step's shuffle and its output may each be as large as its input. They should leave half of the free space.
FREE_BYTES_PER_INPUT_BYTE = 4
DISK_BLOCK_BYTES = 4096
LEAST_FREED_BYTES = 16 << 10


def is_disk_tight(directory: str, input_bytes: int) -> bool:
    """Whether to compress a step's shuffle, and to free its runs early. Both save space but cost time."""
    try:
        disk = os.statvfs(directory)
    except OSError:  # the store of a cluster need not be a local folder
        return False
    return disk.f_bavail * disk.f_frsize < FREE_BYTES_PER_INPUT_BYTE * input_bytes


def free_runs(runs: Iterable[RunRange]) -> None:
    """Give back the disk space of runs that nothing will read again."""
    from mapreduce.system.sparse_files import punch_holes

    for run in runs:
        if run.length >= LEAST_FREED_BYTES:
            start = run.offset + -run.offset % DISK_BLOCK_BYTES
            end = run.offset + run.length
            punch_holes(run.path, [(start, end - end % DISK_BLOCK_BYTES)])


def task_resources(workers: int | None, memory_bytes: int | None) -> tuple[int, int]:
    """Return how many tasks run at a time, and what memory each may use."""
    if memory_bytes is None:
        workers = workers or room_for_tasks().tasks
        return workers, room_for_tasks(workers).memory_bytes
    if memory_bytes < MIN_MEMORY_BYTES:
        raise UsageError(
            f"{size_text(memory_bytes)} of memory is too little for a task: give it"
            f" {MIN_MEMORY_BYTES >> 20} MiB"
        )
    return workers or usable_cores(), memory_bytes
