"""What this machine has for steps with `needs`: its slots, its memory, its GPUs and what its user declares.

Shell: reads the environment, and runs nvidia-smi.
"""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Iterable
from itertools import takewhile
from typing import NamedTuple

from mapreduce.needs import CPU, DEVICES_VARIABLE, GPU, MEMORY, Amounts, parse_amounts
from mapreduce.system.commands import captured
from mapreduce.system.warning_lines import warn

MAX_GPUS = 1_024
NVIDIA_SMI_LIMIT_S = 10.0
MAX_COMPLAINT_CHARS = 300
_MIG_QUERY = ("nvidia-smi", "--query-gpu=uuid,mig.mode.current", "--format=csv,noheader")
_LISTED = re.compile(r"\s*(?P<kind>GPU|MIG) .*\(UUID: (?P<name>[^)\s]+)\)")


class Resources(NamedTuple):
    """What a peer or an embedded run may give to tasks; `devices` names its GPUs as CUDA does."""

    amounts: Amounts
    devices: tuple[str, ...] = ()


def find_resources(declared: Iterable[str], *, slots: int, memory_bytes: int) -> Resources:
    """Return this machine's resources.

    Args:
        declared: These texts, such as "gpu=2", override what would be found.
        slots: This many tasks run at a time.
        memory_bytes: One task may use this much.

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
        devices = find_gpus() if count else ()
        if len(devices) < count:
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
        done = captured(["nvidia-smi", "-L"], NVIDIA_SMI_LIMIT_S)
    except FileNotFoundError:
        return ()
    except (OSError, subprocess.SubprocessError) as error:
        warn(f"nvidia-smi gave no list, so no GPU is used: {error}; name them in {DEVICES_VARIABLE}")
        return ()
    return _listed_devices((done.stdout + done.stderr).decode(errors="replace"), done.returncode)


def _cards_in_mig_mode() -> set[str]:
    """Return their UUIDs; none if the driver does not say, as one that is older than MIG."""
    try:
        done = captured(_MIG_QUERY, NVIDIA_SMI_LIMIT_S)
    except (OSError, subprocess.SubprocessError):
        return set()
    return set(re.findall(r"(?m)^(\S+), Enabled", done.stdout.decode(errors="replace")))


def _listed_devices(listing: str, exit_code: int) -> tuple[str, ...]:
    """Read `nvidia-smi -L`.  A card that is divided into MIG instances stands for those.

    CUDA numbers the cards in another order than this tool, so numbers are right only if all cards are whole
    and healthy.  Then they are preferred, because many libraries read the variable as numbers.
    """
    devices: list[str] = []
    complaints = []
    has_instances = follows_card = False
    for line in filter(str.strip, listing.splitlines()):
        if (found := _LISTED.match(line)) is None:
            complaints.append(line.strip())
            continue
        if found["kind"] == "MIG" and follows_card:
            devices.pop()
        devices.append(found["name"])
        follows_card = found["kind"] == "GPU"
        has_instances |= not follows_card
    # A card in MIG mode without instances is listed like a whole one, but CUDA cannot use it.
    if unusable := devices and sorted(_cards_in_mig_mode().intersection(devices)):
        warn(f"GPUs in MIG mode without instances are not used: {', '.join(unusable)}; see 'nvidia-smi mig'")
        devices = [device for device in devices if device not in unusable]
    has_failed = bool(exit_code) or any("Unable to" in line for line in complaints)
    if has_failed and not listing.startswith("No devices"):  # a driver without cards is no fault
        said = " ".join(complaints)[:MAX_COMPLAINT_CHARS] or f"exit code {exit_code}"
        warn(f"nvidia-smi lists {len(devices)} usable GPUs and says: {said}; {DEVICES_VARIABLE} overrides it")
    return tuple(devices if has_failed or has_instances or unusable else map(str, range(len(devices))))


def _is_device(entry: str) -> bool:
    return entry.isdigit() or entry.startswith(("GPU-", "MIG-"))
