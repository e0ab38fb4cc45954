"""What a peer tells the workers of a working folder about the client's paths on its host.

Shell: writes and reads a file beside the folder.
"""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import NamedTuple

_FILE = os.path.join(os.pardir, "host.json")


class HostNote(NamedTuple):
    """The note on how a host shows the client's paths. All its paths are names in the working folder.

    Attributes:
        obstacle: It says why workers cannot mount the folder, and is "" if they may try.
        links: At these paths, the host has a link into the folder.
        originals: At these paths, the host has the client's own files.
        aliases: The peer has added these, so that `~` leads to the same files as on the client.
        remedy: This command for the host would make the other paths work. It is "" if none is known.
    """

    obstacle: str = ""
    links: tuple[str, ...] = ()
    originals: tuple[str, ...] = ()
    aliases: tuple[tuple[str, str], ...] = ()
    remedy: str = ""

    @classmethod
    def read(cls, folder: str) -> HostNote:
        """Return the note of a folder, or an empty one."""
        try:
            obstacle, links, originals, aliases, remedy = json.loads(Path(folder, _FILE).read_bytes())
        except (OSError, ValueError):  # a task has tidied up
            return cls()
        return cls(obstacle, tuple(links), tuple(originals), tuple(map(tuple, aliases)), remedy)

    def write(self, folder: str) -> None:
        """Store it, before any worker enters the folder."""
        Path(folder, _FILE).write_text(json.dumps(self), encoding="ascii")
