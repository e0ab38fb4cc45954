"""Fetches the files that a run has left on its ring, which are part of its answer."""

from __future__ import annotations

from pathlib import Path

from p2p.blocks import RING
from p2p.client.files import FileClient
from p2p.files.catalogue import CACHES, INPUTS
from p2p.files.history import CONFLICTS

# Uploads, kept results, checkpoints and the like. Their names differ from run to run.
_OF_THE_ENGINE = (INPUTS, CACHES, CONFLICTS, ".launches/")


def fetch_ring_files(client: FileClient, folder: Path) -> dict[str, Path]:
    """Copy the user's files into a folder, and return the copies by their `ring:` names."""
    rows = [row for row in client.files() if not row.name.startswith(_OF_THE_ENGINE)]
    copies = {}
    for number, (row, entry) in enumerate(zip(rows, client.listed(rows), strict=True)):
        copy = folder / f"ring-file-{number}"
        with copy.open("wb") as file:
            client.get(entry, file.write)
        copies[RING + row.name] = copy
    return copies
