"""What `up` says about a host's disk."""

from __future__ import annotations

from collections.abc import Callable

from mapreduce.system.plain_text import size_text
from p2p.storage.disk import LOW_FREE_BYTES
from p2p.transport.saved_ring import SavedHost


def report_space(
    host: SavedHost, free_bytes: int, tell: Callable[[str], None], warn: Callable[[str], None]
) -> None:
    """Show a host's free space; as a warning if its peer counts as full."""
    line = f"{host.name}: {size_text(free_bytes)} free in {host.directory}"
    if free_bytes < LOW_FREE_BYTES:
        warn(f"warning: {line}; other hosts take its tasks and copies until you free some space")
    else:
        tell(line)
