"""A directory with the files of a launched script that has no result.

It has `_PARTIAL` in place of `_SUCCESS`: JSON with the job's id, and each file's size and time. A later fetch
from that job replaces the files, so `result -o DIR` can be repeated until the script has ended. A directory
in which the user has added or changed a file is never replaced.

Shell: writes and removes files.
"""

from __future__ import annotations

import json
import os
import shutil
import tempfile
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from mapreduce.errors import OutputError
from mapreduce.records.inputs.remarks import is_of_finder
from mapreduce.records.outputs.incomplete_marks import mark_incomplete, unmark_incomplete
from mapreduce.records.outputs.named_files import NamedFiles
from mapreduce.records.outputs.publishing import SUCCESS, TEMPORARY
from mapreduce.system.output_syncs import sync_output, write_synced
from mapreduce.system.warning_lines import warn
from mapreduce.system.whole_files import entries_below

PARTIAL = "_PARTIAL"


def is_partial_output(directory: str, job: str = "") -> bool:
    """Whether a directory holds only what was fetched from a job whose id begins with `job`."""
    try:
        mark = json.loads(Path(directory, PARTIAL).read_bytes())
        return mark["job"].startswith(job) and _stamps(directory) <= set(map(tuple, mark["files"]))
    except (OSError, ValueError, KeyError, TypeError):
        return False


def replace_files(
    directory: str,
    job: str,
    files: Iterable[tuple[str, Iterable[bytes], int]],
    *,
    is_result: bool,
    overwrite: bool,
) -> None:
    """Fill an empty directory, or a partial output. Its files stay until all new ones have arrived.

    Args:
        is_result: The script has ended, and the directory becomes an ordinary output.
        overwrite: Another job's partial output is replaced, not moved aside.

    Raises:
        OutputError: the directory holds anything else.
    """
    owner = "" if overwrite else job
    os.makedirs(directory, exist_ok=True)
    if is_partial_output(directory) and not is_partial_output(directory, owner):
        _set_aside(Path(directory).resolve())
    _check(directory, owner)
    with tempfile.TemporaryDirectory(dir=directory, prefix=TEMPORARY) as arrived:
        NamedFiles(arrived, overwrite=False).write_pieces(files)
        _check(directory, owner)
        old = _stamps(directory)
        new = {stamp for stamp in _stamps(arrived) if stamp[0] != SUCCESS}
        mark = json.dumps({"job": job, "files": sorted(old | new)})
        write_synced(os.path.join(directory, PARTIAL), mark.encode())  # first, in case we are interrupted
        mark_incomplete([Path(directory)])
        names = {name for name, _, _ in new}
        for name in {name for name, _, _ in old} - names:
            Path(directory, name).unlink()
            with suppress(OSError):  # the folder holds more
                os.removedirs(Path(directory, name).parent)
        for name in names:
            Path(directory, name).parent.mkdir(parents=True, exist_ok=True)
            Path(arrived, name).replace(Path(directory, name))
        sync_output(Path(directory, name) for name, _, _ in old | new)
        unmark_incomplete([Path(directory)])
        if is_result:
            Path(directory, PARTIAL).unlink()
            Path(arrived, SUCCESS).replace(Path(directory, SUCCESS))
    sync_output([Path(directory, SUCCESS)])


def _set_aside(directory: Path) -> None:
    """A failed launch can be repeated with the same command, and its checkpoints are not lost by that."""
    aside = tempfile.mkdtemp(prefix=f".{directory.name}.stopped-", dir=directory.parent)
    for path in sorted(directory.iterdir(), key=lambda path: path.name == PARTIAL):  # the mark goes last
        shutil.move(path, aside)
    warn(f"moved the files of an unfinished launch to {aside}")


def _check(directory: str, job: str) -> None:
    if _stamps(directory) and not is_partial_output(directory, job):
        raise OutputError(f"{directory} holds other files, which an unfinished script's do not replace")


def _stamps(directory: str) -> set[tuple[str, int, int]]:
    stamps = set()
    for name in entries_below(directory):
        if name != PARTIAL and not name.startswith(TEMPORARY) and not is_of_finder(name):
            status = os.lstat(os.path.join(directory, name))
            stamps.add((name, status.st_size, status.st_mtime_ns))
    return stamps
