"""Counts the files that a listing of inputs leaves out or reads twice, to tell the user.

Each reason is a `Remark`, and is shown as one line with a count and an example.

Shell: warns of unfinished outputs.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from enum import Enum
from fnmatch import fnmatchcase

from mapreduce.errors import InputError
from mapreduce.records.inputs.names import shown
from mapreduce.system.warning_lines import warn

__all__ = [
    "Remark",
    "Remarks",
    "is_bookkeeping",
    "is_empty_output",
    "is_hidden",
    "is_of_finder",
    "is_table_log",
    "is_unasked_metadata",
]

# Files that Hadoop, Spark and this program write beside data, and macOS beside everything.  They hold no
# records, so skipping them is not reported.
JOURNAL = "_temporary.publishing"  # see `mapreduce.records.outputs.remote_outputs`
INCOMPLETE = "_temporary.incomplete"  # see `mapreduce.records.outputs.incomplete_marks`
_OWN_METADATA = r"_SUCCESS|_temporary(\.publishing|\.incomplete|\.[0-9a-f]{8,})?"
_BOOKKEEPING = (
    rf"{_OWN_METADATA}|_(started_|committed_(vacuum)?)\d+|_spark_metadata|\..*\.crc|\.DS_Store|\._.*"
)
_TABLE_LOG = re.compile(r"(^|/)(_delta_log|\.hoodie)(/|\W*$)")


class Remark(Enum):
    """A kind of name, as (one, several, what to do); `{}` is an example."""

    HIDDEN = (
        "skipped a name that begins with . or _ ({}): --hidden or hidden=True reads it",
        "skipped {n:,} names that begin with . or _, such as {}: --hidden or hidden=True reads them",
    )
    TABLE_LOG = (
        "skipped the log of a Delta or Hudi table ({}); its other files also hold replaced and deleted rows",
        "skipped logs of Delta or Hudi tables, such as {}; their other files also hold replaced rows",
    )
    SAME_FILE = (
        "skipped a link whose target is already read ({})",
        "skipped {n:,} links whose targets are already read, such as {}",
    )
    SPECIAL = (
        "skipped a pipe, socket or device ({})",
        "skipped {n:,} pipes, sockets or devices, such as {}",
    )
    TWICE = (
        "one file is read twice, as it was given under two names ({})",
        "{n:,} files are read again, as they were given under other names too, such as {}",
    )
    PAGE = (
        "{} is read as a web page; append * to read the files that it lists",
        "{n:,} web pages are read, such as {}; append * to read the files that they list",
    )
    UNFINISHED = (
        "{} may lack parts: it has _temporary but no _SUCCESS, so its job still runs or was killed",
        "{n:,} directories, such as {}, may lack parts: they have _temporary but no _SUCCESS",
    )


class Remarks:
    """Counts names by kind.

    Attributes:
        counts: The kinds are in the order in which they first occurred.
    """

    def __init__(self) -> None:
        self.counts: dict[Remark, int] = {}
        self._examples: dict[Remark, str] = {}
        self._seen: dict[tuple[int, int], str] = {}

    def add(self, kind: Remark, name: str) -> None:
        """Count one; of several the first in order is the example.

        Args:
            name: It must be safe to show in a message.
        """
        if kind is Remark.HIDDEN and is_table_log(name):
            kind = Remark.TABLE_LOG
        self.counts[kind] = self.counts.get(kind, 0) + 1
        self._examples[kind] = min(name, self._examples.get(kind, name))

    def example(self, kind: Remark) -> str:
        """Return one name of a kind that was counted."""
        return self._examples[kind]

    def reads(self, place: tuple[int, int], path: str) -> str:
        """Note that a file, by device and inode, is read; return the path under which it was read first."""
        return self._seen.setdefault(place, path)

    def lines(self) -> list[str]:
        """Return a line for each kind."""
        return [kind.value[n > 1].format(self._examples[kind], n=n) for kind, n in self.counts.items()]

    def report(self) -> dict[str, int]:
        """Return how many names of each kind there were, for the job's report."""
        return {kind.name.lower().replace("_", " "): count for kind, count in self.counts.items()}


def refuse_half_published(names: Collection[str]) -> None:
    """Raise `InputError` if these files include a half-replaced output, and warn of an unfinished one."""
    for name in names:
        directory, _, last = name.rpartition("/")
        if last == JOURNAL and f"{directory}/_SUCCESS" not in names:
            raise InputError(
                f"{shown(directory)}: is incomplete: a job is publishing it, or was killed meanwhile; wait, "
                "or repeat that job: unchanged if it has replace_partitions=True, and else with --overwrite "
                "or overwrite=True. If this is the repeat, run "
                "'ringreduce finish-output URL' instead"
            )
        if last == "_temporary" and f"{directory}/_SUCCESS" not in names:
            warn(Remark.UNFINISHED.value[0].format(shown(directory)))


def is_hidden(name: str) -> bool:
    """Tell whether a name in a directory is left out, unless hidden ones are asked for."""
    return name.startswith((".", "_"))


def is_table_log(path: str) -> bool:
    """Tell whether a path is the log of a Delta or Hudi table, or is in one."""
    return _TABLE_LOG.search(path) is not None


def is_bookkeeping(name: str) -> bool:
    """Tell whether a hidden name is one of those that hold no records."""
    return re.fullmatch(_BOOKKEEPING, name) is not None


def is_of_finder(path: str) -> bool:
    """Tell whether a file is one that macOS makes unasked, and hides: a folder's view, or attributes."""
    name = path.rpartition("/")[2]
    return name == ".DS_Store" or name.startswith("._")


def is_empty_output(sizes: Mapping[str, int | None]) -> bool:
    """Tell whether a directory, given as {name: bytes}, is a finished output without any part.

    A `_SUCCESS` with content lists files, which are then missing.
    """
    return sizes.get("_SUCCESS") == 0 and all(map(is_bookkeeping, sizes))


def is_unasked_metadata(path: str, pattern: str) -> bool:
    """Tell whether a glob has matched an output's `_SUCCESS` or `_temporary` by a bare wildcard."""
    for name in filter(re.compile(_OWN_METADATA).fullmatch, path.split("/")):
        if not any(part.strip("*") and fnmatchcase(name, part) for part in pattern.split("/")):
            return True
    return False
