"""Warns, at the end of a detached script's life, of files that are dropped or that name the peer's folder.

Neither is a failure, since the file may be scratch, or only a log.

Reads files.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress

from mapreduce.system.optional_files import names_in
from mapreduce.system.plain_text import plain, some_of
from mapreduce.system.sharing.paths import SharedPaths
from mapreduce.tasks.noticing.this_machine import host_name
from p2p.extensions.each_and_launch.client.detached.findings import NAMES_SHOWN
from p2p.extensions.each_and_launch.client.detached.plan import Item

_OURS = ".ringreduce"
_PIECE_BYTES = 1 << 20


def dropped_files(top: str, seen: SharedPaths, is_scratch: Callable[[str], bool]) -> Iterator[str]:
    """Yield a warning if the folders above the shared paths have files that the record takes for scratch."""
    names = (
        os.path.join(ancestor, last)
        for ancestor in seen.ancestors
        for last in names_in(os.path.join(top, ancestor))
    )
    dropped = sorted(
        seen.shown(name)
        for name in names
        if is_scratch(name) and _OURS not in name and _is_plain_file(os.path.join(top, name))
    )
    if dropped:
        shares = " ".join(f"--share {shlex.quote(path)}" for path in dropped[:NAMES_SHOWN])
        yield plain(
            f"the script left {some_of(dropped, NAMES_SHOWN)} on {host_name()}: if that matters, add {shares}"
        )


def files_with_own_path(top: str, seen: SharedPaths, items: Iterable[Item], obstacle: str) -> Iterator[str]:
    """Yield a warning if new or changed files spell `top`, as text from `abspath` does without a mount."""
    sent_times = {item.name: item.mtime_ns for item in items}
    found = []
    for folder, _, lasts in os.walk(top):
        for location in filter(_is_plain_file, (os.path.join(folder, last) for last in lasts)):
            name = os.path.relpath(location, top)
            is_written = os.stat(location).st_mtime_ns != sent_times.get(name)
            if is_written and seen.holds(name) and _has_text(location, top):
                found.append(seen.shown(name))
    if found:
        yield plain(
            f"the script wrote paths of {host_name()} instead of yours into "
            f"{some_of(sorted(found), NAMES_SHOWN)}, since {obstacle}: if that matters, write relative paths"
        )


def _is_plain_file(location: str) -> bool:
    return os.path.isfile(location) and not os.path.islink(location)


def _has_text(location: str, text: str) -> bool:
    sought = os.fsencode(text)
    window = b""
    with suppress(OSError), open(location, "rb") as file:
        while sought not in window and (piece := file.read(_PIECE_BYTES)):
            window = window[-len(sought) :] + piece
    return sought in window
