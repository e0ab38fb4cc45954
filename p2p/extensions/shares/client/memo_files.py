"""Recognises the files of a `joblib.Memory`, at which peers may work unaware of each other.

A cached function has a folder with its source, `func_code.py`, and an *entry* for each digest of arguments.
joblib lets processes race there: each one that finds an outdated source clears the folder and writes the new
source, and any of them may write an entry. Every version of an entry is right, and a missing one is computed
again. So of two versions the later one stays, and a deletion yields to a write.

Two different sources remain a conflict, since the entries of one would pass for those of the other.

Shell: looks for a file.
"""

from __future__ import annotations

import os
import re

_SOURCE = "func_code.py"
_ENTRY = re.compile(r"(.*)/[0-9a-f]{32}(/output\.pkl|/metadata\.json)?", re.DOTALL)


def is_memo_entry(location: str) -> bool:
    """Return whether a path on this machine is the folder of an entry, or one of its files."""
    found = _ENTRY.fullmatch(location)
    return found is not None and os.path.isfile(os.path.join(found[1], _SOURCE))


def is_memo_source(location: str) -> bool:
    """Return whether a path is the source of a cached function."""
    return os.path.basename(location) == _SOURCE
