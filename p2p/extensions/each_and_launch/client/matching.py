"""Turns `.` and the patterns of `launch --share` into inputs, by the rules of a pool's share.

Shell: looks at files.
"""

from __future__ import annotations

import os
from typing import NamedTuple

from mapreduce.errors import InputError, UsageError
from mapreduce.packing.specs.spec import MAX_SIDE_FILES
from mapreduce.system.key_files import is_key_file
from mapreduce.system.plain_text import plain, some_of
from mapreduce.system.sharing.paths import SharedPaths, outermost
from mapreduce.system.sharing.patterns import up_to_hidden
from mapreduce.system.warning_lines import warn
from p2p.extensions.shares.client.manifest import Manifest
from p2p.messages.shares import EntryKind


class Matches(NamedTuple):
    """The paths that the shares of a launch match.

    `inputs` are files, and folders that travel whole. `folders` must exist, even if they are empty.
    `keys` are the key files that these folders lack.
    """

    inputs: tuple[str, ...]
    folders: tuple[str, ...]
    keys: tuple[str, ...] = ()


def matches_of(shared: SharedPaths) -> Matches:
    """Return what the patterns take in the current directory, apart from the named paths.

    Raises:
        UsageError: a link leads out of the shared paths, or a launch cannot name so many inputs.
    """
    if not shared.patterns:
        return Matches((), ())
    manifest = Manifest(shared, lambda _kind, text: warn(text))
    try:
        manifest.notice()
        kinds = {path: entry.kind for path, entry in manifest.look().items() if not shared.names(path)}
    except (InputError, OSError) as error:
        raise UsageError(f"cannot send the shared paths: {error}") from None
    finally:
        manifest.close()
    folders = sorted(path for path, kind in kinds.items() if kind is EntryKind.FOLDER)
    whole = {path for path, kind in kinds.items() if kind is not EntryKind.ABSENT and os.path.isfile(path)}
    # The copy of a folder would have what the patterns leave out of it.
    if links := sorted(path for path, kind in kinds.items() if kind is EntryKind.LINK and path not in whole):
        warn(f"links that lead to no file are sent only if --input names them: {plain(some_of(links, 5))}")
    left_out = set(os.listdir()) - whole
    for folder in reversed(folders):  # after those in it
        content = [os.path.join(folder, name) for name in os.listdir(folder)]
        left_out.update(path for path in content if path not in whole)
        if content and whole.issuperset(content):
            whole.add(folder)
    inputs = outermost(whole)
    if len(inputs) >= MAX_SIDE_FILES:
        raise UsageError(
            f"launch cannot send {len(inputs):,} separate files: name their folders with --share, or use "
            "ringreduce python --detach"
        )
    keys = (path for path in left_out if not up_to_hidden(path) and is_key_file(path))
    return Matches(inputs, tuple(folders), tuple(sorted(keys)))
