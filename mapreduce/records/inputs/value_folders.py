"""Recognises the folders of a partitioned output, such as `day=1`, by their paths."""

from __future__ import annotations

from collections.abc import Iterator


def is_value_folder(path: str) -> bool:
    """Whether each level of a relative path is like `day=1`. Such a path cannot lead upwards."""
    return all("=" in level and level[0] not in "._=" for level in path.split("/"))


def outputs_around(path: str) -> Iterator[str]:
    """Yield the paths of the partitioned outputs of which this may be a folder, from the innermost."""
    while True:
        path, _, last = path.rpartition("/")
        if not (path and is_value_folder(last)):
            return
        yield path
