"""Counts the files that a listing of inputs leaves out or reads twice, to tell the user.

Each reason is a `Remark`, and is shown as one line with a count and an example.

A name in a directory that begins with a dot is hidden, and so is bookkeeping. Any other one with an
underscore may be data, as a camera's `_DSC0001.JPG` is, or be set aside, as `_old` is. The user decides.

Pure.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping
from enum import Enum
from fnmatch import fnmatchcase
from typing import Any, Literal, TypeAlias

from mapreduce.errors import InputError
from mapreduce.records.inputs.names import shown

Hidden: TypeAlias = bool | Literal["_"]
"""Which hidden names a listing has: none, all, or those with an underscore that are no bookkeeping."""

# Files that Hadoop, Spark, Hive, Python and this program write beside data, and macOS beside everything.
# They hold no records, so skipping them is not reported.
JOURNAL = "_temporary.publishing"  # see `mapreduce.records.outputs.remote_outputs`
INCOMPLETE = "_temporary.incomplete"  # see `mapreduce.records.outputs.incomplete_marks`
_OWN_METADATA = r"_SUCCESS|_temporary(\.publishing|\.incomplete|\.[0-9a-f]{8,})?"
_BOOKKEEPING = (
    rf"{_OWN_METADATA}|_(started_|committed_(vacuum)?)\d+|_spark_metadata|\..*\.crc|\.DS_Store|\._.*"
    r"|__pycache__|__MACOSX|_(common_)?metadata|_PARTIAL|_CHANGES|_change_data|_symlink_format_manifest"
    r"|_delta_index|_impala_insert_staging|_orc_acid_version|_metadata_acid|_\$folder\$"
)
UNDERSCORE_REMEDY = (
    "--underscores read reads such names, and --underscores skip leaves them out; in Python, give the job or "
    'the session underscores="read" or "skip"'
)
NO_FILES = (
    "the directory has no files to read (names that begin with _ need --underscores read or "
    'underscores="read", and those with a dot --hidden or hidden=True)'
)
_TEMPORARY = re.compile(r"(.*?)/_temporary(/|$)")
_TABLE_LOG = re.compile(r"(^|/)(_delta_log|\.hoodie)(/|\W*$)")


class Remark(Enum):
    """A kind of name, as (one, several, what to do); `{}` is an example."""

    HIDDEN = (
        "skipped a name that begins with a dot ({}): --hidden or hidden=True reads it",
        "skipped {n:,} names that begin with a dot, such as {}: --hidden or hidden=True reads them",
    )
    UNDERSCORE = (
        "{} begins with an underscore, so it may be data or be set aside",
        "{n:,} names, such as {}, begin with an underscore, so they may be data or be set aside",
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


class Remarks:
    """Counts names by kind.

    Attributes:
        counts: The kinds are in the order in which they first occurred.
    """

    def __init__(self) -> None:
        self.counts: dict[Remark, int] = {}
        self._examples: dict[Remark, str] = {}
        self._seen: dict[tuple[int, int], str] = {}

    def add(self, kind: Remark, name: str, count: int = 1) -> None:
        """Count some; of several the first in order is the example.

        Args:
            name: It must be safe to show in a message.
        """
        self.counts[kind] = self.counts.get(kind, 0) + count
        self._examples[kind] = min(name, self._examples.get(kind, name))

    def leaves_out(self, parts: Iterable[str], hidden: Hidden, name: str) -> bool:
        """Tell whether a listing leaves out a file or folder, and count it if it may hold records.

        Args:
            parts: These are the parts of its path below the directory that is listed.
            name: It is the whole name.
        """
        for part in () if hidden is True else filter(is_hidden, parts):
            if is_table_log(part):
                self.add(Remark.TABLE_LOG, shown(name))
            elif is_bookkeeping(part):
                pass
            elif part.startswith("."):
                self.add(Remark.HIDDEN, shown(name))
            elif hidden:
                continue
            else:
                self.add(Remark.UNDERSCORE, shown(name))
            return True
        return False

    def refuse_undecided(self, underscores: str | None) -> None:
        """Raise `InputError` if names with an underscore were left out, unless the option says to."""
        if Remark.UNDERSCORE in self.counts and underscores != "skip":
            raise InputError(f"{self._line(Remark.UNDERSCORE)}; {UNDERSCORE_REMEDY}")

    @property
    def hint(self) -> str:
        """The end of an error about a pattern without files."""
        return ", but names with _ were left out: see --underscores read" * (Remark.UNDERSCORE in self.counts)

    def example(self, kind: Remark) -> str:
        """Return one name of a kind that was counted."""
        return self._examples[kind]

    def reads(self, place: tuple[int, int], path: str) -> str:
        """Note that a file, by device and inode, is read; return the path under which it was read first."""
        return self._seen.setdefault(place, path)

    def shares_files_with(self, other: Remarks) -> bool:
        """Tell whether both have seen one file read."""
        return not self._seen.keys().isdisjoint(other._seen.keys())

    def add_all(self, other: Remarks) -> None:
        """Count what another has counted, of other files."""
        for kind, count in other.counts.items():
            self.add(kind, other._examples[kind], count)
        self._seen |= other._seen

    def lines(self) -> list[str]:
        """Return a warning for each kind that the user has not chosen."""
        return [self._line(kind) for kind in self.counts if kind is not Remark.UNDERSCORE]

    def _line(self, kind: Remark) -> str:
        count = self.counts[kind]
        return kind.value[count > 1].format(self._examples[kind], n=count)

    def report(self) -> dict[str, int]:
        """Return how many names of each kind there were, for the job's report."""
        return {kind.name.lower().replace("_", " "): count for kind, count in self.counts.items()}


def hidden_in(options: Mapping[str, Any]) -> Hidden:
    """Return which hidden names the options of a job or command ask for."""
    if options.get("hidden"):
        return True
    return "_" if options.get("underscores") == "read" else False


def unfinished(directory: str) -> InputError:
    """Return the error for a directory that has `_temporary`, but no `_SUCCESS`."""
    name = shown(directory.rstrip("/"))
    return InputError(
        f"{name}: may lack parts: it has _temporary but no _SUCCESS, so its job still runs or was killed; "
        "wait, or repeat that job. If it has all parts, create an empty _SUCCESS in it. To read it as it is, "
        f"remove {name}/_temporary"
    )


def refuse_half_published(names: Collection[str]) -> None:
    """Raise `InputError` if these files include an output that is half replaced, or has only some parts."""
    for name in names:
        directory, _, last = name.rpartition("/")
        if last == JOURNAL and f"{directory}/_SUCCESS" not in names:
            raise InputError(
                f"{shown(directory)}: is incomplete: a job is publishing it, or was killed meanwhile; wait, "
                "or repeat that job: unchanged if it has replace_partitions=True, and else with --overwrite "
                "or overwrite=True. If this is the repeat, run "
                "'ringreduce finish-output URL' instead"
            )
    for directory in sorted({found[1] for name in names if (found := _TEMPORARY.match(name))}):
        # A job marks its output before it lists its input, which may be that folder, or one above it.
        has_parts = any(_is_part_below(name, directory) for name in names)
        if has_parts and f"{directory}/_SUCCESS" not in names:
            raise unfinished(directory)


def _is_part_below(name: str, directory: str) -> bool:
    below = name.removeprefix(f"{directory}/")
    return below != name and not is_hidden(below) and (below.startswith("part-") or "=" in below)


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
