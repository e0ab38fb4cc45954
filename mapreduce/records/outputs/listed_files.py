"""Which files of an output jobs have written, beside its own parts. `overwrite` replaces no others.

They are those that `_SUCCESS` lists. If it lists parts in folders such as `day=1/`, the output is
*partitioned*, and a later job may add or replace one such folder as an output of its own. So:

- A folder without `_SUCCESS` is a job's if the partitioned output around it lists its files.
- A partitioned output also owns the outputs in such folders. So does an output without any files, which
  `partition_by` writes if there are no rows.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection
from contextlib import suppress

from mapreduce.records.inputs.names import shown
from mapreduce.records.inputs.value_folders import is_value_folder, outputs_around
from mapreduce.records.outputs.styles import is_part

__all__ = [
    "is_empty_output",
    "is_folder_part",
    "is_value_folder",
    "listed_around",
    "names_listed",
    "outputs_around",
    "unfinished_folder",
    "with_inner_outputs",
]

_SUCCESS = "_SUCCESS"

Read = Callable[[str], bytes | None]


def names_listed(success: bytes) -> set[str]:
    """Return the names that the content of `_SUCCESS` lists."""
    import json

    with suppress(ValueError, TypeError, IndexError, KeyError):
        return {str(json.loads(line)[0]) for line in success.splitlines()}
    return set()


def is_folder_part(name: str) -> bool:
    """Whether a relative name is like `day=1/part-00000`."""
    folder, _, last = name.rpartition("/")
    return is_value_folder(folder) and is_part(last)


def is_empty_output(listed: Collection[str], found: Collection[str]) -> bool:
    """Whether the job that wrote an output gave it no file but `_SUCCESS`."""
    return _SUCCESS in found and not listed and not any(map(is_part, found))


def listed_around(path: str, success_of: Read) -> set[str]:
    """Return the parts in a folder that the output around it lists, relative to that folder."""
    for output in outputs_around(path):
        if (success := success_of(output)) is not None:
            prefix = f"{path[len(output) + 1 :]}/"
            parts = filter(is_folder_part, names_listed(success))
            return {name.removeprefix(prefix) for name in parts if name.startswith(prefix)}
    return set()


def unfinished_folder(found: Collection[str]) -> str:
    """Return why an output cannot be replaced if a job has temporary files for one of its folders, or ""."""
    for name in sorted(found):
        if beside := re.fullmatch(r"(.*/|)\.([^/]+)\.ringreduce-\w+", name):
            folder = beside[1] + beside[2]
        elif "/_temporary" in name:
            folder = name.partition("/_temporary")[0]
        else:
            continue
        if is_value_folder(folder):
            return (
                f"another job writes {shown(folder)}, or was killed and has left {shown(name)}; "
                "wait for that job, or repeat it"
            )
    return ""


def with_inner_outputs(listed: set[str], found: Collection[str], read: Read) -> set[str]:
    """Return the listed names and, in a partitioned output, those of the outputs among the found files."""
    if not (any(map(is_folder_part, listed)) or is_empty_output(listed, found)):
        return listed
    split = [name.rpartition("/") for name in found]
    inner = {folder for folder, _, last in split if last == _SUCCESS and is_value_folder(folder)}
    owned = listed | {f"{folder}/{last}" for folder, _, last in split if folder in inner and is_part(last)}
    for folder in inner:
        parts = filter(is_folder_part, names_listed(read(f"{folder}/{_SUCCESS}") or b""))
        owned.update(f"{folder}/{name}" for name in (_SUCCESS, *parts))
    return owned
