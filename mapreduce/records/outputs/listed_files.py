"""Which files of an output jobs have written, beside its own parts. `overwrite` replaces no others.

They are those that `_SUCCESS` lists. If its lines have the mark of `partition_by`, the output is
*partitioned*, and a later job may add or replace a folder such as `day=1/` as an output of its own. So:

- A folder without `_SUCCESS` is a job's if the partitioned output around it lists its files.
- A partitioned output also owns the outputs in such folders.
- A table whose `_SUCCESS` is empty or missing lists nothing. Only a job with `partition_by` replaces the
  outputs in its folders, since they might be unrelated ones, such as `runs/rate=0.1`.

Names alone do not tell, because `write_files` can give the same ones. An output without rows has no mark:
readers of all releases know it by its empty `_SUCCESS`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import lru_cache

from mapreduce.records.inputs.names import shown
from mapreduce.records.inputs.value_folders import is_value_folder, outputs_around
from mapreduce.records.outputs.styles import is_part

_SUCCESS = "_SUCCESS"
_MARK = "partition_by"
RUNS = "_temporary.7ab1e000"
"""The folder of `mapreduce.records.outputs.table_runs`. It has hex digits, so that all releases skip it."""

Read = Callable[[str], bytes | None]


def names_listed(success: bytes) -> set[str]:
    """Return the names that the content of `_SUCCESS` lists."""
    import json

    with suppress(ValueError, TypeError, IndexError, KeyError):
        return {str(json.loads(line)[0]) for line in success.splitlines()}
    return set()


def marked_line(name: str) -> bytes:
    """Return the line in `_SUCCESS` for a part that `partition_by` has written."""
    import json

    return f"{json.dumps([name, _MARK])}\n".encode()


def marked_parts(success: bytes | None) -> set[str]:
    """Return the parts that the content of `_SUCCESS` lists as written by `partition_by`."""
    ending = f', "{_MARK}"]'.encode()
    lines = [line for line in (success or b"").splitlines() if line.endswith(ending)]
    return set(filter(is_folder_part, names_listed(b"\n".join(lines))))


def is_folder_part(name: str) -> bool:
    """Whether a relative name is like `day=1/part-00000`."""
    folder, _, last = name.rpartition("/")
    return is_value_folder(folder) and is_part(last)


def listed_around(path: str, success_of: Read) -> set[str]:
    """Return the parts in a folder that the output around it lists, relative to that folder."""
    for output in outputs_around(path):
        if (success := success_of(output)) is not None:
            return set(_by_folder(success).get(path[len(output) + 1 :], ()))
    return set()


@lru_cache(maxsize=1)  # a backfill asks once for each folder
def _by_folder(success: bytes) -> dict[str, list[str]]:
    parts: dict[str, list[str]] = {}
    for name in marked_parts(success):
        for slash in re.finditer("/", name):
            parts.setdefault(name[: slash.start()], []).append(name[slash.end() :])
    return parts


def table_refusal(found: Collection[str], *, in_folders: bool) -> str:
    """Return why a job without `overwrite` is refused, if these entries are a table's; else ""."""
    is_empty_table = in_folders and list(found) == [_SUCCESS]
    if not (is_empty_table or any(map(is_value_folder, found))):
        return ""
    return (
        "is not empty; use replace_partitions=True with partition_by= to replace only the folders that get "
        "rows, or choose another output. overwrite=True would delete all other folders"
    )


def foreign_refusal(name: str, found: Collection[str], place: str) -> str:
    """Return why an output with these files cannot be replaced, if it does not own `name`."""
    if problem := _unfinished_folder(found):
        return problem
    folder, _, last = name.rpartition("/")
    if is_value_folder(folder) and last == _SUCCESS:
        return (
            f"contains {shown(folder)}, which is an output of its own; use replace_partitions=True with "
            f"partition_by= to replace some folders of a table, or choose another {place}"
        )
    return f"contains {shown(name)}, which no job has written; move it elsewhere, or choose another {place}"


def has_inner_outputs(found: Collection[str]) -> bool:
    """Whether one of these files is like `day=1/_SUCCESS`."""
    return any(name.endswith(f"/{_SUCCESS}") and is_value_folder(name.rpartition("/")[0]) for name in found)


def _unfinished_folder(found: Collection[str]) -> str:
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


def with_inner_outputs(
    listed: set[str], found: Collection[str], read: Read, *, in_folders: bool = False
) -> set[str]:
    """Return the listed names and, in a partitioned output, those of the outputs among the found files.

    Args:
        in_folders: The job that asks has `partition_by`.
    """
    is_table = in_folders and not listed and not any(map(is_part, found))
    if not (is_table or any(map(is_folder_part, listed))):
        return listed
    split = [name.rpartition("/") for name in found]
    inner = {folder for folder, _, last in split if last == _SUCCESS and is_value_folder(folder)}
    if inner and not is_table and _SUCCESS in found and not marked_parts(read(_SUCCESS)):
        return listed
    owned = listed | {f"{folder}/{last}" for folder, _, last in split if folder in inner and is_part(last)}
    for folder in inner:
        parts = marked_parts(read(f"{folder}/{_SUCCESS}"))
        owned.update(f"{folder}/{name}" for name in (_SUCCESS, *parts))
    return owned
