"""Keeps git from committing the rows and results in `.ringreduce`, and from cleaning them away.

Shell: writes a file.
"""

from __future__ import annotations

import os
from contextlib import suppress


def hide_from_git(folder: str) -> None:
    """Give an existing folder a `.gitignore`, unless it has one.

    A folder that the user has named otherwise is left alone, since it may hold other files too.
    """
    if os.path.basename(folder) == ".ringreduce":
        with suppress(OSError), open(os.path.join(folder, ".gitignore"), "xb") as file:
            file.write(b"*\n")
