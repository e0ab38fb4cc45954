"""The files that tasks have made, so that a search for one of them does not count as a miss.

Shell: looks at the current directory.
"""

from __future__ import annotations

import os

# For each open share, the absolute paths that no pattern takes and that tasks have made. A task that looks
# for its output before it writes it has missed nothing.
made_by_peers: dict[str, set[str]] = {}


def is_made_by_peers(path: str) -> bool:
    """Whether a path is in `made_by_peers`."""
    return any(os.path.abspath(path) in paths for paths in list(made_by_peers.values()))
