"""Looks at read-only paths and reads them, without following a link.

A path is given as its *steps*: the absolute path of a trusted folder, and then one name after the other.
Each function handles many files, because it mostly runs in a helper (`mapreduce.system.changes.locks`). There
it also need not wait for the script's threads after every system call.

Shell: reads folders and files.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from typing import NamedTuple

from mapreduce.system.changes.locks import keeping_locks, keeping_locks_of_all
from mapreduce.system.changes.stamps import Stamp, await_tick, is_recent
from mapreduce.system.changes.writers import has_no_writer, is_open_for_writing

GONE = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)
# With `O_PATH`, a folder need not be readable to be passed.
PASS_FLAGS = getattr(os, "O_PATH", os.O_RDONLY) | os.O_DIRECTORY | os.O_NOFOLLOW
_READ_FLAGS = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK
OPEN_AT_ONCE = 64

Steps = Sequence[str]


class NameStatus(NamedTuple):
    """What exists at a name. `is_written` is None if this system cannot tell whether a file has a writer."""

    mode: int
    stamp: Stamp
    is_written: bool | None = False
    is_recent: bool = False
    link_text: str = ""
    has_other_names: bool = False


class Range(NamedTuple):
    """A part of a file. It may reach beyond the end."""

    steps: Steps
    offset: int
    size_bytes: int


class RangeContent(NamedTuple):
    """The bytes of a range, and what was true of its file after they were read."""

    data: bytes
    stamp: Stamp
    has_no_writer: bool


def names_at(folder: Steps) -> list[str]:
    """Return the names in a folder; none if it is gone. Raises `OSError`."""
    return keeping_locks(_names_at, folder[0], folder[1:])


def statuses_at(folder: Steps, names: Sequence[str]) -> list[NameStatus | None]:
    """Return what exists at some names of a folder. Raises `OSError`."""
    inside = os.path.join(*folder, "")
    return keeping_locks_of_all(_statuses_at, [inside + name for name in names], folder)


def read_ranges(
    ranges: Sequence[Range], on_opened: Callable[[range], object]
) -> list[RangeContent | OSError]:
    """Read ranges. `on_opened` gets the indexes of those whose files are open now, and not yet read."""
    locations = [os.sep.join(one.steps) for one in ranges]
    return keeping_locks_of_all(_read_ranges, locations, ranges, on_step=on_opened)


@contextmanager
def _opened(steps: Steps, flags: int) -> Iterator[int]:
    descriptor = os.open(steps[0], PASS_FLAGS if steps[1:] else flags)
    try:
        for depth, name in enumerate(steps[1:], 2):
            parent = descriptor
            descriptor = os.open(name, flags if depth == len(steps) else PASS_FLAGS, dir_fd=parent)
            os.close(parent)
        yield descriptor
    finally:
        os.close(descriptor)


def _names_at(anchor: str, names: Steps) -> list[str]:
    try:
        with _opened([anchor, *names], os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW) as folder:
            return os.listdir(folder)
    except OSError as error:
        if error.errno not in GONE:
            raise
        return []


def _statuses_at(locations: Sequence[str], folder: Steps) -> Generator[None, None, list[NameStatus | None]]:
    yield from ()
    try:
        with _opened(folder, PASS_FLAGS) as descriptor:
            return [_status_at(location, descriptor) for location in locations]
    except OSError as error:
        if error.errno not in GONE:
            raise
        return [None] * len(locations)


def _status_at(location: str, folder: int) -> NameStatus | None:
    name = os.path.basename(location)
    try:
        status = os.lstat(name, dir_fd=folder)
        stamp = Stamp.of(status)
        if stat.S_ISLNK(status.st_mode):
            return NameStatus(status.st_mode, stamp, link_text=os.readlink(name, dir_fd=folder))
    except FileNotFoundError:
        return None
    if not stat.S_ISREG(status.st_mode):
        return NameStatus(status.st_mode, stamp)
    await_tick(stamp)  # the content is read after this, so a write within the tick is in it
    is_written = is_open_for_writing(location)
    has_other_names = status.st_nlink > 1
    return NameStatus(status.st_mode, stamp, is_written, is_recent(stamp.changed_ns), "", has_other_names)


def _read_ranges(
    _locations: Sequence[str], ranges: Sequence[Range]
) -> Generator[range, None, list[RangeContent | OSError]]:
    results: dict[int, RangeContent | OSError] = {}
    for start in range(0, len(ranges), OPEN_AT_ONCE):
        indexes = range(start, min(len(ranges), start + OPEN_AT_ONCE))
        with ExitStack() as closing:
            files = {}
            for index in indexes:
                try:
                    files[index] = closing.enter_context(_opened(ranges[index].steps, _READ_FLAGS))
                except OSError as error:
                    results[index] = error
            yield indexes
            results |= {index: _read_range(file, ranges[index]) for index, file in files.items()}
    return [results[index] for index in range(len(ranges))]


def _read_range(file: int, wanted: Range) -> RangeContent | OSError:
    try:
        status = os.fstat(file)
        if not stat.S_ISREG(status.st_mode):
            return OSError(errno.ENOENT, "it is no file")
        data = b""
        size_bytes = min(wanted.size_bytes, status.st_size - wanted.offset)
        while len(data) < size_bytes:
            if not (more := os.pread(file, size_bytes - len(data), wanted.offset + len(data))):
                break
            data += more
        return RangeContent(data, Stamp.of(os.fstat(file)), has_no_writer(file))
    except OSError as error:
        return error
