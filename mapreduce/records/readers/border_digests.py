"""Notices that a file was replaced after its borders were found, since they would then be arbitrary places.

A split's `version` names a border, and holds a digest of the bytes before that. It is the same for a copy on
another machine, and for a file that has only grown.

Shell: reads files.
"""

from __future__ import annotations

from xxhash import xxh3_64_hexdigest

from mapreduce.errors import InputError
from mapreduce.plan import Split
from mapreduce.records.inputs.input_errors import reading
from mapreduce.records.inputs.names import shown
from mapreduce.records.inputs.streams import open_stored

COMPARED_BYTES = 4 << 10
_PREFIX = "behind "


def version_at(file: Split, border: int) -> str:
    """Return the version of a split that begins or ends at this byte."""
    start = max(0, border - COMPARED_BYTES)
    with open_stored(file.path, file.name) as stored, reading(file.name):
        stored.seek(start)
        return f"{_PREFIX}{border} {xxh3_64_hexdigest(stored.read(border - start))}"


def check_border(split: Split) -> None:
    """Raise `InputError` if a split was cut from another file than the one that is there now."""
    if split.version.startswith(_PREFIX) and split.version != version_at(
        split, int(split.version.split()[1])
    ):
        raise InputError(f"{shown(split.name)}: has changed since the job began; run the job again")
