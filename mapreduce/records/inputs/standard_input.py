"""Standard input as a file: tasks read it by ranges, and perhaps more than once.

Shell: reads standard input.
"""

from __future__ import annotations

import os
import sys

from mapreduce.errors import InputError


def spool_stdin(directory: str) -> str:
    """Copy standard input to a file in a directory, and return the file's path."""
    import shutil

    if sys.stdin is None or sys.stdin.closed:
        raise InputError("-: standard input is closed; pipe something into it, or name a file")
    path = os.path.join(directory, "stdin")
    with open(path, "wb") as file:
        shutil.copyfileobj(sys.stdin.buffer, file, 1 << 20)
    return path
