"""Moves the trash of release 0.6, which was in the project, into today's.

There a folder `RUN` held originals under their relative paths, and `RUN~2`, `RUN~3` … held later versions.
Each file is in a journal before it loses its old name, so the next takeover finishes one that has crashed.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace

from mapreduce.errors import describe_os_error
from mapreduce.system.optional_files import names_in
from mapreduce.system.sharing.paths import is_below
from mapreduce.system.whole_files import discard, entries_below
from p2p.client.trash.journal import RUN_NAME, Bin
from p2p.client.trash.pool_trash import item_of
from p2p.client.trash.runs import new_run
from p2p.client.trash.stores import OLD_TRASH, Stores
from p2p.client.user_files.named_paths import AnchoredPath


def take_over(project: str, warn: Callable[[str, str], None]) -> None:
    """Empty a project's old trash, if it has one. Folders with other names stay."""
    project = os.path.realpath(project)
    old = os.path.realpath(os.path.join(project, OLD_TRASH))
    if not os.access(old, os.W_OK):
        return
    stores = Stores(lambda location: is_below(location, project), warn)
    try:
        for name in names_in(old):
            run_name, _, layer = name.partition("~")
            folder = os.path.join(old, name)
            is_ours = RUN_NAME.fullmatch(run_name) and (not layer or layer.isdigit())
            if is_ours and os.path.isdir(folder) and not os.path.islink(folder):
                run = new_run(run_name, project, "")
                _move(folder, run.later if layer else run.originals, stores)
    except OSError as error:
        warn("old trash", f"{old} stays in the project: {describe_os_error(error)}")
    if names_in(old) == [".gitignore"]:
        discard(os.path.join(old, ".gitignore"))
    with suppress(OSError):
        os.rmdir(old)
        os.rmdir(os.path.dirname(os.path.join(project, OLD_TRASH)))


def _move(folder: str, to: Bin, stores: Stores) -> None:
    paths = entries_below(folder)
    for path in paths:
        location = AnchoredPath.below(folder, path)
        name = os.path.join(to.folder, os.urandom(8).hex())
        content = os.path.join(stores.put(location, to.run.home, name, copies=False), name)
        parent, last = os.path.split(os.path.join(to.run.project, path))
        # A named link to a folder was written through.
        to.add(
            replace(item_of(location, ""), path=os.path.join(os.path.realpath(parent), last), content=content)
        )
    to.sync()
    with suppress(OSError, ValueError):  # it keeps its age
        began_at = time.mktime(time.strptime(to.run.name, "%Y-%m-%d_%H%M%S.%f"))
        os.utime(to.journal, (began_at, began_at))
    discard(*(os.path.join(folder, path) for path in paths))
    for parent, _, _ in os.walk(folder, topdown=False):
        os.rmdir(parent)
