"""What the catalogue says of the files that a launched script has saved.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from p2p.files.catalogue import LAUNCHES, Catalogue


def saved_bytes(catalogue: Catalogue, job: str) -> int:
    """Return the size of a script's saved files that stay until they are fetched or removed."""
    return sum(entry.size_bytes for entry in catalogue.entries(f"{LAUNCHES}{job}/") if not entry.expires_at_s)
