"""What this machine has for steps with `needs`: its slots, its memory, its GPUs and what its user declares.

Shell: reads the environment, and runs nvidia-smi.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterable
from itertools import takewhile
from typing import NamedTuple

from mapreduce.needs import CPU, DEVICES_VARIABLE, GPU, MEMORY, Amounts, parse_amounts

__all__ = ["Resources", "find_gpus", "find_resources"]

MAX_GPUS = 1_024
NVIDIA_SMI_LIMIT_S = 10.0


class Resources(NamedTuple):
    """What a peer or an embedded run may give to tasks; `devices` names its GPUs as CUDA does."""

    amounts: Amounts
    devices: tuple[str, ...] = ()


def find_resources(declared: Iterable[str], *, slots: int, memory_bytes: int) -> Resources:
    """Return this machine's resources.

    Args:
        declared: texts such as "gpu=2", which replace what would be found.
        slots: tasks at a time.
        memory_bytes: the limit of one task.

    Raises:
        ValueError: a declaration is invalid.
    """
    amounts = parse_amounts(declared)
    if CPU in amounts:
        raise ValueError("cpu is the number of slots: set it with --slots, or -j for run")
    count = amounts.get(GPU)
    if count is None or DEVICES_VARIABLE in os.environ:
        devices = find_gpus()
        if count is not None and count > len(devices):
            raise ValueError(f"gpu={count}, but {DEVICES_VARIABLE} names {len(devices)}")
    elif count > MAX_GPUS:
        raise ValueError(f"gpu={count}, but at most {MAX_GPUS} are allowed")
    else:
        devices = tuple(map(str, range(count)))
    devices = devices[:count]
    amounts = {MEMORY: slots * memory_bytes, **amounts, CPU: slots, GPU: len(devices)}
    return Resources({name: amount for name, amount in sorted(amounts.items()) if amount}, devices)


def find_gpus() -> tuple[str, ...]:
    """Return the GPUs that `CUDA_VISIBLE_DEVICES` names if it is set, else those that nvidia-smi lists."""
    if (visible := os.environ.get(DEVICES_VARIABLE)) is not None:
        # CUDA ignores all entries from the first invalid one on, such as -1 or Slurm's NoDevFiles.
        entries = takewhile(_is_device, map(str.strip, visible.split(",")))
        return tuple(dict.fromkeys(entries))
    try:
        listing = subprocess.run(
            ["nvidia-smi", "-L"],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=NVIDIA_SMI_LIMIT_S,
            check=True,
        )
    except (OSError, subprocess.SubprocessError):
        return ()
    count = sum(line.startswith(b"GPU ") for line in listing.stdout.splitlines())
    return tuple(map(str, range(count)))


def _is_device(entry: str) -> bool:
    return entry.isdigit() or entry.startswith(("GPU-", "MIG-"))
