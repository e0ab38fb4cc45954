"""How many workers wait for read-only files from this machine. All pools of a process share its link."""

from __future__ import annotations

from collections.abc import Callable

from mapreduce.system.plain_text import size_text

# For each share whose workers wait: how many do, and what tells the bytes that it has sent.
link_waits: dict[object, tuple[int, Callable[[], int]]] = {}


def waits_text(machine: str) -> str:
    """Say that workers wait for a machine; "" if none does."""
    waits = list(link_waits.values())
    count = sum(count for count, _ in waits)
    if not count:
        return ""
    workers = "1 worker waits" if count == 1 else f"{count} workers wait"
    sent = size_text(sum(sent_bytes() for _, sent_bytes in waits))
    return f"{workers} for read-only files from {machine}, which has sent {sent}"
