"""Lays out the record of a detached script (see `changes`) for the directory of `-o`.

Such an output holds only files. So `_CHANGES` lists deletions, links and empty folders, as JSON lines.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from hashlib import sha256
from itertools import islice

from mapreduce.errors import BadValue, ShareFailed
from mapreduce.records.inputs.names import shown
from mapreduce.records.outputs.named_files import checked_file
from p2p.extensions.each_and_launch.client.changes import Change

LIST = "_CHANGES"
UP = "_up"  # stands for `..`
RESERVED = "_reserved"  # holds the files whose names the output needs for itself


def files_for_output(
    changes: Sequence[Change], pieces: Iterator[bytes]
) -> Iterator[tuple[str, Iterable[bytes], int]]:
    """Yield the files as `NamedFiles.write_pieces` takes them."""
    for change in changes:
        if change.kind == "file":
            yield name_in_output(change.path), _checked(change, islice(pieces, change.pieces)), change.mode
    if others := other_changes(changes):
        yield LIST, [f"{json.dumps(one)}\n".encode() for one in others], 0o666


def other_changes(changes: Sequence[Change]) -> list[list[str]]:
    """Return the lines of `LIST`."""
    parents = {os.path.dirname(change.path) for change in changes if change.kind != "removed"}
    return [
        [change.kind, os.fsdecode(change.path), *([os.fsdecode(change.link.target)] if change.link else [])]
        for change in changes
        if change.kind != "file" and change.path not in parents
    ]


def restore_times(directory: str, changes: Sequence[Change]) -> None:
    """Give the files of a local output the times at which the script wrote them."""
    for change in changes:
        if change.kind == "file":
            with suppress(OSError):
                os.utime(
                    os.path.join(directory, name_in_output(change.path)),
                    ns=(change.mtime_ns, change.mtime_ns),
                )


def name_in_output(path: bytes) -> str:
    """Return where a file is in the output, given its path from the project."""
    parts = [part for part in os.fsdecode(path).split("/") if part]
    name = "/".join(UP if part == os.pardir else part for part in parts)
    with suppress(BadValue):
        checked_file((name, b""))
        if parts[0] not in (LIST, RESERVED, UP):
            return name
    return f"{RESERVED}/{name}"


def _checked(change: Change, content: Iterable[bytes]) -> Iterator[bytes]:
    digest = sha256()
    for piece in content:
        digest.update(piece)
        yield piece
    if digest.hexdigest() != change.state:
        raise ShareFailed(f"{shown(os.fsdecode(change.path))} was damaged on its way")
