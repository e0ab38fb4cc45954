"""Links that survive any copy: an empty regular file `NAME@TARGET.link` stands for `TARGET` in its folder.

Tools skip symbolic links or follow them, and copy a file once for each hard link. All keep a file's name.
A peer stores blocks in this way (`p2p.storage.linked_blocks`), so whatever opens a block asks `file_of`.

This module works on paths, and opens nothing.
"""

from __future__ import annotations

import os
from typing import Final

LINK: Final = ".link"


def link_to(target: str, name: str) -> str:
    """Return the path of a link beside its target. Neither name may contain "@"."""
    folder, last = os.path.split(target)
    return os.path.join(folder, f"{name}@{last}{LINK}")


def file_of(path: str) -> str:
    """Return the file that has the bytes of a path: a link's target, or else the path itself."""
    if not path.endswith(LINK):
        return path
    folder, last = os.path.split(path)
    target = last.removesuffix(LINK).partition("@")[2]
    return os.path.join(folder, target) if target else path


def without_target(path: str) -> str:
    """Return the `name` of `link_to`, or the last part of any other path."""
    return os.path.basename(path).partition("@")[0]
