"""Names the hidden files that are written among a user's own, and removes those of killed processes.

A name tells the host and the process, so a draft that is still being written stays.

Shell: lists and removes files.
"""

from __future__ import annotations

import errno
import os
import re
import zlib
from contextlib import suppress
from functools import lru_cache


def draft_in(folder: str, command: str) -> str:
    """Return a new path in a folder. The first call removes the drafts that `command` has left there."""
    prefix = f".{command}-{zlib.crc32(os.fsencode(os.uname().nodename)):08x}-"
    _remove_leftovers(os.path.abspath(folder), prefix)
    return os.path.join(folder, f"{prefix}{os.getpid()}-{os.urandom(8).hex()}")


@lru_cache(maxsize=4096)  # or writing many files would list their folder for each
def _remove_leftovers(folder: str, prefix: str) -> None:
    """Remove the drafts of this host's dead processes, as far as the folder allows."""
    hidden_name = re.compile(re.escape(prefix) + r"(?P<pid>[0-9]{1,9})-[0-9a-f]{16}")
    with suppress(OSError):
        for name in os.listdir(folder):
            found = hidden_name.fullmatch(name)
            if found and not _is_running(int(found["pid"])):
                os.unlink(os.path.join(folder, name))


def _is_running(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except OSError as error:
        return error.errno != errno.ESRCH
    return True
