"""What the options `workers` and `memory_bytes` mean on this machine, and when its disk is tight.

Shell: asks for the machine's cores, memory and disk.
"""

from __future__ import annotations

import os

from mapreduce.errors import UsageError
from mapreduce.system.machine import MIN_MEMORY_BYTES, room_for_tasks, usable_cores
from mapreduce.system.plain_text import size_text

__all__ = ["is_disk_tight", "task_resources"]

# A step's shuffle and its output may each be as large as its input. They should leave half of the free space.
FREE_BYTES_PER_INPUT_BYTE = 4


def is_disk_tight(directory: str, input_bytes: int) -> bool:
    """Whether to compress a step's shuffle. Without copies and links, that saves space but costs time."""
    try:
        disk = os.statvfs(directory)
    except OSError:  # the store of a cluster need not be a local folder
        return False
    return disk.f_bavail * disk.f_frsize < FREE_BYTES_PER_INPUT_BYTE * input_bytes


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
