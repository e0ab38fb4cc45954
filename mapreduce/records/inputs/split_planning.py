"""Lists a job's input files and cuts them into *splits*: the byte ranges that map tasks read.

Theory of operation
-------------------
*Order.*  Inputs are read in the order they are given; what one input stands for (a directory, a glob) is
read in the order of its paths, as `LC_ALL=C sort` would put them.  A file that is named twice is read
twice, as `cat` would.  Nothing depends on the order in which a file system lists its names.

*What is left out.*  In directories, names that begin with "." or "_" are left out, at every level: so
the output directory of one job (with `_SUCCESS`, perhaps `_temporary`) is a good input for the next.
Globs mean what they mean to a shell, where only a leading dot hides a name, but a bare wildcard skips
`_SUCCESS` and `_temporary`.  A finished output without parts has no files.  What is left out is counted
(`mapreduce.records.inputs.remarks`), and a job refuses a folder `_sent_mail` until its user decides on it.

*Small files.*  A task costs more than to read a small file.  So where there are many files that fall into one
split each, neighbours share a map task, which reads them one after another: about `SMALL_FILE_TASKS` tasks
in all, or more where that would make a task's share larger than a split.  With fewer files each has a task of
its own.  Where tasks are kept, a hash of a file's name decides whether it begins a task, so that a new file
changes only one; tasks grow fourfold whenever they would be more than about `STABLE_TASKS`.
A reader with `max_tasks` has much work for each file, so up to that many files have a task of their own.

*Splits.*  A file is cut into ranges of `split_bytes` if it can be entered midway: it is not compressed
and its reader finds the next record from any position.  Where records really begin is found by the reader
when the split is read, so planning looks at the first bytes of large local files only, to see what they are.

Shell: opens inputs.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Any, Protocol

from mapreduce.errors import InputError, UsageError
from mapreduce.plan import DEFAULT_SPLIT_BYTES, Split
from mapreduce.records.inputs.local_files import absolute, local_files, with_home
from mapreduce.records.inputs.names import codec_of, is_on_peers, is_url, shown, without_secrets
from mapreduce.records.inputs.recent_listings import listed_once
from mapreduce.records.inputs.remarks import Hidden, Remarks
from mapreduce.records.inputs.stretches import LazySplits, Stretch
from mapreduce.system.collector import no_collections

if TYPE_CHECKING:
    from mapreduce.records.readers.batches import Batch


STANDARD_INPUT = "-"
# A last range that would be smaller than this share of a split is read with the one before it
# (Hadoop's FileInputFormat, SPLIT_SLOP).
SPLIT_SLOP = 1.1
# So many tasks keep hundreds of cores busy, and cost less than a second.
SMALL_FILE_TASKS = 256
STABLE_TASKS = 400
# More splits below this size are a slip, such as a forgotten unit: tasks would cost more than their work.
TINY_SPLIT_BYTES = 1 << 20
MAX_TINY_SPLITS = 100_000


class Reader(Protocol):
    """How the bytes of an input become records; `mapreduce.records.readers` has the ones there are."""

    @property
    def gives_pairs(self) -> bool:
        """True when records are (key, value) pairs, so that mappers take two arguments."""

    @property
    def batch_kinds(self) -> tuple[str, ...]:
        """Which kinds of `@batch` mappers it can feed: of "records", "text", "bytes"."""

    @property
    def splittable(self) -> bool:
        """True when a plain file can be entered midway."""

    def alignment_bytes(self, path: str) -> int:
        """Return 1 if this file can be entered anywhere, n if at multiples of n, 0 if at its start only."""

    def batches(self, split: Split, batch_bytes: int) -> Iterator[Batch]:
        """Yield the records that begin in a split, some `batch_bytes` at a time."""


@dataclass(frozen=True, slots=True, kw_only=True)
class InputSource:
    """One input file.

    Attributes:
        path: Tasks open this absolute local path or fsspec URL.
        name: The user knows the file by this name, such as "books/a.txt", or "-" for standard input.
        size_bytes: It counts the bytes as they are stored. It is 0 if the server does not tell.
        splittable: It is False for a compressed file or a stream, which must be read from its start.
        version: It identifies the file's content, as an ETag does. It is "" if unknown.
    """

    path: str
    name: str
    size_bytes: int
    splittable: bool
    version: str = ""


def paths_of(inputs: Any) -> list[str]:
    """Return a job's inputs, one path or several, as a list.

    Raises:
        TypeError: they are none.
    """
    given = [inputs] if isinstance(inputs, str | os.PathLike) else inputs
    if not isinstance(given, Iterable) or isinstance(given, bytes | Mapping):
        raise TypeError(f"inputs: expected a path or a list of paths, got {inputs!r}")
    paths = list(given)
    for path in paths:
        if not isinstance(path, str | os.PathLike):
            raise TypeError(f"inputs: expected paths, got {path!r}")
    return [with_home(str(os.fspath(path))) for path in paths]


def expand(
    inputs: Sequence[str],
    *,
    stdin_path: str | None = None,
    hidden: Hidden = False,
    remarks: Remarks | None = None,
) -> list[InputSource]:
    """Return the files that a job's inputs stand for.

    Args:
        inputs: Each is a file, a directory, a glob (`**` works too), an fsspec URL, or "-".
        stdin_path: Standard input was copied into this file. It is required if "-" is among the inputs.
        hidden: In directories, these hidden names are read too.
        remarks: It counts what is left out or read twice.

    Returns:
        The files in the order in which they are read; see the top of this module.

    Raises:
        InputError: an input is not there, cannot be read, or stands for no file; one line, with a remedy.
    """
    sources: list[InputSource] = []
    commits: dict[str, str] = {}
    for given in map(os.fspath, inputs):
        if not given:
            raise InputError("an input has an empty name; name a file, or . for the current directory")
        if given == STANDARD_INPUT:
            if stdin_path is None:
                raise InputError("-: standard input cannot be read here; name a file")
            size_bytes = os.stat(stdin_path).st_size
            sources.append(InputSource(path=stdin_path, name="-", size_bytes=size_bytes, splittable=True))
        elif given.startswith("ring:"):
            raise InputError(
                f"{shown(given)}: ring files can be read only on a ring; submit the job to a peer (--peer), "
                "or for a script set RINGREDUCE_ON=ring"
            )
        elif is_on_peers(given) and not os.path.lexists(given):
            raise InputError(
                f"{shown(given)}: the peers' own files can be read only on a ring; submit the job to a peer "
                "(--peer), or leave out 'peers:' for this machine's files"
            )
        elif given.startswith("file://"):
            sources += _local(given.removeprefix("file://"), "file://", hidden, remarks)
        elif is_url(given) and not os.path.lexists(given):
            sources += _remote(given, hidden, remarks or Remarks(), commits)
        else:
            sources += _local(with_home(given), "", hidden, remarks)
    return sources


def _local(path: str, prefix: str, hidden: Hidden, remarks: Remarks | None) -> list[InputSource]:
    return listed_once((path, prefix, hidden), partial(_listed, path, prefix, hidden), remarks)


@no_collections()
def _listed(path: str, prefix: str, hidden: Hidden, remarks: Remarks) -> list[InputSource]:
    sources: list[InputSource] = []
    below = None
    root = ""
    for found, size_bytes, *_ in local_files(path, prefix, hidden, remarks):
        # Files of one directory follow each other: its location is looked up once.
        cut = found.rfind("/") + 1
        if found[:cut] != below:
            below = found[:cut]
            root = os.path.join(absolute(below), "")
        whole = root + found[cut:]
        splittable = codec_of(found) is None
        sources.append(
            InputSource(path=whole, name=prefix + found, size_bytes=size_bytes, splittable=splittable)
        )
    return sources


def _remote(url: str, hidden: Hidden, remarks: Remarks, commits: dict[str, str]) -> list[InputSource]:
    from mapreduce.records.inputs.remote_files import remote_files

    return [
        InputSource(
            path=found.url,
            name=without_secrets(found.name or found.url),
            size_bytes=found.size_bytes or 0,
            splittable=found.can_seek and codec_of(found.url) is None,
            version=found.version,
        )
        for found in remote_files(url, hidden, remarks, commits)
    ]


def plan_splits(
    sources: Iterable[InputSource],
    reader: Reader,
    split_bytes: int = DEFAULT_SPLIT_BYTES,
    *,
    is_stable: bool = False,
) -> list[Split]:
    """Cut files into the map tasks' shares; this depends on the arguments alone.

    Args:
        reader: It tells whether reading can start in the middle of a file, and where.
        split_bytes: Each range should be about this long.
        is_stable: Later runs reuse the tasks' results, so a new file should change only one task.

    Raises:
        UsageError: `split_bytes` is less than 1, or would give more than `MAX_TINY_SPLITS` tiny splits.
    """
    return list(LazySplits(outline_splits(sources, reader, split_bytes, is_stable=is_stable)))


@no_collections()
def outline_splits(
    sources: Iterable[InputSource], reader: Reader, split_bytes: int, *, is_stable: bool
) -> list[Split]:
    """Like `plan_splits`, but a `Stretch` stands for most splits of a large file."""
    if split_bytes < 1:
        raise UsageError(f"a split of {split_bytes} bytes is too small: choose at least 1 byte")
    can_be_cut = reader.splittable
    steps = [(source, _range_bytes(source, reader, split_bytes) if can_be_cut else 0) for source in sources]
    _refuse_tiny_splits(steps, split_bytes)
    splits: list[Split] = []
    whole: list[int] = []  # the numbers of splits that are whole files
    for source, step in steps:
        size = source.size_bytes
        split_of = partial(Split, path=source.path, name=source.name, version=source.version)
        if not step:
            whole.append(len(splits))
            splits.append(split_of(size_bytes=size))
            continue
        start = 0
        if size <= step * SPLIT_SLOP:
            whole.append(len(splits))
        elif (full := size // step - 1) > 1:  # at least one split's bytes are left
            start = full * step
            splits.append(Stretch(source.path, source.name, 0, start, start, (), source.version, full))
        while size - start > step * SPLIT_SLOP:
            splits.append(split_of(start=start, end=start + step, size_bytes=step))
            start += step
        splits.append(split_of(start=start, end=size, size_bytes=size - start))
    most = -(-len(whole) // SMALL_FILE_TASKS)
    if max_tasks := getattr(reader, "max_tasks", None):
        if len(whole) <= max_tasks:
            return splits
        most = -(-len(whole) // max_tasks)
        split_bytes = sys.maxsize  # a limit on bytes would add tasks
    if is_stable:
        most = next(4**power for power in count() if len(whole) <= STABLE_TASKS * 4**power)
    return splits if most <= 1 else list(_shared(splits, frozenset(whole), most, split_bytes, is_stable))


def _range_bytes(source: InputSource, reader: Reader, split_bytes: int) -> int:
    """Return the length of a file's ranges, 0 if it can be read from its start only."""
    if not source.splittable:
        return 0
    if source.size_bytes <= split_bytes:
        return split_bytes  # asking for its alignment may mean to open it
    alignment = reader.alignment_bytes(source.path)
    return alignment and max(1, round(split_bytes / alignment)) * alignment


def _refuse_tiny_splits(steps: Sequence[tuple[InputSource, int]], split_bytes: int) -> None:
    """Count the splits from the sizes, before any is built."""
    if split_bytes >= TINY_SPLIT_BYTES:
        return
    total = sum(-(-source.size_bytes // step) for source, step in steps if 0 < step < source.size_bytes)
    if total > MAX_TINY_SPLITS:
        advice = f"did you mean {split_bytes}M?" if split_bytes <= 4096 else "choose 1M or more"
        raise UsageError(
            f"splits of {split_bytes:,} bytes would make {total:,} map tasks, and below 1M at most "
            f"{MAX_TINY_SPLITS:,} are allowed: --split-size (split_bytes=) is in bytes; {advice}"
        )


def _shared(
    splits: Sequence[Split], whole: frozenset[int], most: int, split_bytes: int, is_stable: bool
) -> Iterator[Split]:
    """Join neighbours that are whole files, at most so many bytes, and at most or on average so many."""
    from xxhash import xxh3_64_intdigest

    waiting: list[Split] = []
    size = 0
    for number, split in enumerate(splits):
        is_whole = number in whole
        begins = xxh3_64_intdigest(os.fsencode(split.name)) % most == 0 if is_stable else len(waiting) == most
        if waiting and (not is_whole or begins or size + split.size_bytes > split_bytes):
            yield one_split(waiting)
            waiting = []
            size = 0
        if is_whole:
            waiting.append(split)
            size += split.size_bytes
        else:
            yield split
    if waiting:
        yield one_split(waiting)


def one_split(files: Sequence[Split]) -> Split:
    """Join whole files into one split."""
    if len(files) == 1:
        return files[0]
    size_bytes = sum(file.size_bytes for file in files)
    return Split(path=files[0].path, name=files[0].name, size_bytes=size_bytes, files=tuple(files))
