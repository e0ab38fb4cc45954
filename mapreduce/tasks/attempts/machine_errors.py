"""Recognises by its text an error that the machine has caused, and that another peer may not give.

They serve calls, commands and launched scripts alike. A command gives us nothing but its text, and errors of
the dynamic loader have no number. A missing file is not among them, since that is often a call's true result.
"""

from __future__ import annotations

import re

_OF_SYSTEM = (
    "MemoryError|out of memory|cannot allocate|memory exhausted|bad_alloc"
    # A thread's stack counts against a task's memory. The second is how libzmq aborts.
    r"|can't start new thread|resource temporarily unavailable \(\S*thread\.cpp:\d+\)"
    "|no space left on device|disk quota exceeded|read-only file system|no usable temporary directory"
    "|input/output error|stale (nfs )?file handle|transport endpoint is not connected"
    r"|cannot open shared object file|library not loaded|version `\S+' not found"
    "|exec format error|bad cpu type in executable"
)
_OF_MODULES = r"no module named \S+"


def machine_error_in(text: str, *, counts_modules: bool = True) -> str:
    """Return the words that tell of unfit memory, disks or programs, or of a missing library; or ""."""
    pattern = f"{_OF_SYSTEM}|{_OF_MODULES}" if counts_modules else _OF_SYSTEM
    found = re.search(pattern, text, re.IGNORECASE)
    return found[0] if found else ""
