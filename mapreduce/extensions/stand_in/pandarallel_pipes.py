"""pandarallel hands data to its workers in files of /dev/shm, which other machines lack."""

from __future__ import annotations

from typing import Any


def adapt(core: Any) -> None:
    """Have it send the data with the calls, as it does on a system without /dev/shm."""
    if hasattr(core, "parallelize_with_pipe"):
        core.parallelize_with_memory_file_system = core.parallelize_with_pipe
