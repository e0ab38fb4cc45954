"""Clears a directory of an earlier fetch's parts, so that its `_SUCCESS` vouches for one output.

A local file is *surplus* if the ring lacks it, and either it is named like a part in a folder of the fetched
output, or the earlier `_SUCCESS` lists it. Any other file is the user's. A folder that the ring no longer has
refuses the fetch: it may be the last copy of a day, yet readers would get its rows.

Shell: lists and removes files, and warns.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from mapreduce.errors import UsageError
from mapreduce.records.inputs.value_folders import is_value_folder
from mapreduce.records.outputs.incomplete_marks import mark_incomplete
from mapreduce.records.outputs.listed_files import names_listed
from mapreduce.records.outputs.styles import is_part
from mapreduce.system.output_syncs import sync_output
from mapreduce.system.plain_text import counted, plain, some_of
from mapreduce.system.warning_lines import warn

_SUCCESS = "_SUCCESS"


class Surplus(NamedTuple):
    """The files and the folders that an earlier fetch has left, and the ring lacks.

    Attributes:
        outputs: These folders get the files of an output, or of a table.
    """

    files: list[Path]
    folders: list[Path]
    outputs: set[Path]


def find_surplus(directory: str, prefix: str, paths: Collection[str]) -> Surplus:
    """Look into a directory, before the ring's files below `prefix` are fetched to these paths in it."""
    root = Path(directory)
    fetched = set(map(Path, paths))
    folders = {root / above for path in fetched for above in path.relative_to(root).parents}
    outputs = {path.parent for path in fetched if path.name == _SUCCESS}
    listed = {path for output in outputs for path in _listed_in(output)}
    listed_folders = {above for path in listed for above in path.parents}
    for folder in {path.parent for path in fetched if is_part(path.name)}:
        outputs.update(_levels_of_table(folder, root, prefix))
    surplus = Surplus([], [], outputs)
    for folder in sorted(folders & (outputs | listed_folders)):
        for path in sorted(_entries(folder) - fetched - folders):
            if path.is_dir():
                if is_value_folder(path.name) or path in listed_folders:
                    surplus.folders.append(path)
            elif path in listed or (folder in outputs and (is_part(path.name) or path.name == _SUCCESS)):
                surplus.files.append(path)
    return surplus


def _levels_of_table(folder: Path, root: Path, prefix: str) -> Iterator[Path]:
    """Yield a folder such as `day=1`, which need not have a `_SUCCESS`, and those around it."""
    while folder != root and is_value_folder(folder.name):
        yield folder
        folder = folder.parent
    if folder == root and is_value_folder(Path(prefix).name):
        yield root


def _listed_in(output: Path) -> list[Path]:
    with suppress(OSError):
        return [output / name for name in names_listed((output / _SUCCESS).read_bytes())]
    return []


def _entries(folder: Path) -> set[Path]:
    """A fetch makes no links, so those are the user's."""
    with suppress(OSError):  # it is new, or writing to it reports the problem
        return {path for path in folder.iterdir() if not path.is_symlink()}
    return set()


def remove_surplus(surplus: Surplus, markers: Collection[str]) -> None:
    """Mark the outputs as incomplete, remove these `_SUCCESS` files, and move the surplus files to the trash.

    Raises:
        UsageError: a folder is surplus or the trash cannot take a file, and nothing has changed; or a file
            cannot be removed.
    """
    if surplus.folders:
        raise UsageError(
            f"the earlier copy has {counted(len(surplus.folders), 'folder')} that the ring no longer has "
            f"({_shown(surplus.folders)}): move those away, or name another directory"
        )
    try:
        undoing = _save(surplus.files) if surplus.files else ""
        mark_incomplete(surplus.outputs)
        for paths in ([*filter(os.path.isfile, markers)], [*map(str, surplus.files)]):
            for path in paths:
                os.unlink(path)
            sync_output(paths)  # or a power cut could bring an old `_SUCCESS` back, beside other parts
    except OSError as error:
        raise UsageError(f"the output cannot be written: {error}; name another directory") from None
    if surplus.files:
        files = f"{counted(len(surplus.files), 'file')} of an earlier fetch ({_shown(surplus.files)})"
        warn(f"moved {files} to the trash; to undo: {undoing}")


def _save(files: list[Path]) -> str:
    """Give files a second name in the trash, and return the command that restores them."""
    from p2p.client.trash.pool_trash import Trash
    from p2p.client.trash.runs import OpenRun
    from p2p.client.user_files.named_paths import AnchoredPath

    run = OpenRun(os.path.realpath("."))
    trash = Trash(run.project, lambda kind, text: warn(text, kind=kind), run=run)
    try:
        for path in files:
            location = AnchoredPath(os.path.realpath(path.parent), (), path.name)
            trash.keep(location, state="", is_from_peer=False, copies=path.stat().st_nlink > 1)
        trash.prune()
        return trash.undoing()
    finally:
        trash.release()
        run.end()


def _shown(paths: list[Path]) -> str:
    return plain(some_of(list(map(str, paths)), 3))
