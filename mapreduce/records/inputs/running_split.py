"""The split that the running task reads, for the code that opens its files.

Readers open a file by its path alone.  A file on a server needs two more facts from planning: its version,
so that all tasks read the same file, and the task's byte range, so that no task downloads the ranges of
others.  The task declares its split once, and the code that opens a URL looks it up here.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar

from mapreduce.plan import Split

# Not a plain global: Dask may run tasks in several threads of one process.
_files: ContextVar[Mapping[str, Split] | None] = ContextVar("planned files", default=None)


@contextmanager
def reading_split(split: Split | None) -> Iterator[None]:
    """Declare the split that is read in a `with` block; None: the task reads no input files."""
    token = _files.set(None if split is None else {file.path: file for file in split.files or (split,)})
    try:
        yield
    finally:
        _files.reset(token)


def planned_split(path: str) -> Split | None:
    """Return the running task's share of a file, or None if the file is not among its inputs."""
    return (_files.get() or {}).get(path)
