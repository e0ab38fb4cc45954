"""Marks the local outputs that are changed file by file, so that readers take no mix of two versions.

`get`, `each --overwrite` and the fetches from a launch cannot exchange a whole directory. They put the empty
file `INCOMPLETE` into it before the first change, and remove it once the last is on the disk. Readers refuse
a directory that has this file and no `_SUCCESS` (`mapreduce.records.inputs.local_files`).

Shell: writes, syncs and removes files.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from pathlib import Path

from mapreduce.records.inputs.remarks import INCOMPLETE
from mapreduce.system.output_syncs import sync_output


def mark_incomplete(folders: Iterable[Path]) -> None:
    """Return when the marks are on the disk, or raise `OSError`."""
    marks = [folder / INCOMPLETE for folder in folders]
    for mark in marks:
        mark.touch()
    sync_output(marks)


def unmark_incomplete(folders: Iterable[Path]) -> None:
    """Return when the marks are gone for good, or raise `OSError`."""
    marks = [folder / INCOMPLETE for folder in folders if os.path.exists(folder / INCOMPLETE)]
    for mark in marks:
        mark.unlink(missing_ok=True)
    sync_output(marks)
