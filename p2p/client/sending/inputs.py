"""Prepares the inputs that a job's tasks will read from the ring's storage.

`RingSources` handles three kinds of input. The last two are uploaded because some peer cannot read them;
`p2p.client.sending.given_inputs` decides that.

- "ring:NAME" is on the ring already, and is only looked up.
- Local files become *blobs*, which are named by their content (`p2p.client.blobs`). This module plans the
  blobs, and they are sent later.
- A URL is uploaded at once, under a hidden name. Blobs need their digests in advance, so this machine would
  need room to download all URLs first.

Each input is cut into splits like a local file of the same size. If a reader must inspect the file to find
split points, the file's beginning is fetched for it, and other pages on demand (`file_pages`). Each split
then gets the key of its block, and a `p2p.blocks.RingPath`, which tells a peer all that it needs to read it.

Reads inputs, asks peers, makes temporary files.
"""

from __future__ import annotations

import contextlib
import fnmatch
import os
import re
import shutil
import tempfile
from bisect import bisect_left
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cache, partial
from typing import Any, BinaryIO

import xxhash
from msgspec import structs

from mapreduce.errors import InputError
from mapreduce.packing.specs.options import SubmitOptions
from mapreduce.packing.specs.spec import InputFile, InputSplit, JobSpec
from mapreduce.plan import DEFAULT_REPLICAS, SAMPLE_SPLIT_BYTES, Split
from mapreduce.records.inputs.distant_files import DistantFile, Opener, offered
from mapreduce.records.inputs.names import codec_of, is_url, shown
from mapreduce.records.inputs.partial_files import Piece, pieces_path
from mapreduce.records.inputs.remarks import (
    NO_FILES,
    Hidden,
    Remarks,
    is_bookkeeping,
    is_empty_output,
    is_unasked_metadata,
    refuse_half_published,
)
from mapreduce.records.inputs.running_split import reading_split
from mapreduce.records.inputs.split_planning import InputSource
from mapreduce.records.inputs.streams import open_stored
from mapreduce.records.inputs.table_marks import note_tables
from mapreduce.system.plain_text import size_text
from mapreduce.system.work_directory import WorkDirectory
from p2p.blocks import RING, RingPath, block_key
from p2p.bounds import MAX_NAME_CHARS
from p2p.client.blobs.client import BlobClient
from p2p.client.blobs.planning import Blob, plan_blobs
from p2p.client.file_lookups import FileUnknown
from p2p.client.files import FileClient
from p2p.client.job_client import JobClient
from p2p.client.sending.in_place import naming_the_file
from p2p.client.sending.progress_lines import ProgressLines
from p2p.client.sending.upload import send_blobs
from p2p.client.storing import many_files
from p2p.client.storing.many_files import ToPut, put_all
from p2p.files.catalogue import INPUTS, why_no_name
from p2p.messages.entries import Entry
from p2p.messages.files import FileRow

INPUTS_TTL_S = 24 * 3600.0
HEAD_BYTES = 64 << 10
_MAGIC = re.compile(r"[*?\[]")


@dataclass(eq=False, repr=False)
class RingSources(contextlib.AbstractContextManager["RingSources"]):
    """The ring inputs of one submission. Use it as a context manager.

    Args:
        jobs: Files use a separate connection to the same ring.
        tell: It receives lines for the user.
        on_progress: It receives (additional bytes, total bytes) during uploads.

    Attributes:
        brought: The inputs with these names were put on the ring.
        blobs: They hold the other inputs of this machine, in the order of their tasks.
        digests: It identifies the content of each file that `expand` has found, by its path.
    """

    _jobs: JobClient
    _options: SubmitOptions
    _tell: Callable[[str], Any]
    _on_progress: Callable[[int, int], Any]

    def __post_init__(self) -> None:
        self._client = BlobClient.beside(self._jobs)
        self._directory = WorkDirectory()
        self._paths: dict[str, RingPath] = {}
        self._entries: dict[str, Entry] = {}  # of the `ring:` inputs, by path
        self._offers = contextlib.ExitStack()
        self._extents: dict[str, RingPath] = {}  # by local path, at which planning reads them
        self.brought: list[str] = []
        self.blobs: list[Blob] = []
        self.digests: dict[str, str] = {}

    def __exit__(self, *_: object) -> None:
        self._offers.close()
        self._client.close()
        self._directory.remove()

    def expand(self, given: str, hidden: Hidden = False, remarks: Remarks | None = None) -> list[InputSource]:
        """Return the files that ``ring:…`` matches; otherwise like `inputs.split_planning.expand`.

        Raises:
            InputError: it matches no file.
        """
        return list(map(self._source, expand_ring(self._client, given, hidden, remarks)))

    def _source(self, entry: Entry) -> InputSource:
        path = ring_path_of(entry)
        splittable = codec_of(entry.name) is None
        self._paths[str(path)] = path
        self._entries[str(path)] = entry
        self.digests[str(path)] = xxhash.xxh3_128_hexdigest(entry.digests)
        return InputSource(
            path=str(path), name=RING + entry.name, size_bytes=path.size_bytes, splittable=splittable
        )

    # ---- planning ------------------------------------------------------------------------------------------

    def planned(self, sources: Sequence[InputSource]) -> list[InputSource]:
        """Return the sources with paths at which planning can look into those of the ring.

        The whole files of `ring:` inputs are `offered` under those paths, until this object's exit.
        """
        least = min(self._options["split_bytes"], SAMPLE_SPLIT_BYTES)
        openers: dict[str, Opener] = {}

        def planned(source: InputSource) -> InputSource:
            if (path := self._paths.get(source.path)) is None:
                return source
            is_small = path.size_bytes <= least
            where = str(path) if is_small else self._path_of_head(path)
            if (entry := self._entries.get(source.path)) is None:
                return replace(source, path=where)
            openers[where] = partial(self._opened, entry)
            return replace(source, path=where, version="" if is_small else entry.file)

        self._offers.enter_context(offered(openers))
        return list(map(planned, sources))

    def _opened(self, entry: Entry, quote: bytes) -> contextlib.AbstractContextManager[DistantFile]:
        from p2p.client.sending.file_pages import file_pages  # few jobs look beyond the beginning

        return file_pages(self._client, entry, self._directory.path, quote)

    def _path_of_head(self, path: RingPath) -> str:
        data = self._client.head(path.file, min(HEAD_BYTES, path.size_bytes, path.block_bytes))
        where = os.path.join(self._directory.path, path.file)
        with open(where, "wb") as file:
            file.write(data)
        piece = Piece(
            at=0,
            length=len(data),
            path=where,
            offset=0,
            body_offset=0,
            body_length=len(data),
            digest=xxhash.xxh3_128_digest(data),
        )
        # Present this as the whole file, since format detection reads all that there is.
        planned = pieces_path([piece], len(data), path.name)
        self._paths[planned] = path
        return planned

    def anchored(self, spec: JobSpec) -> JobSpec:
        """Give each split of a ring file the key of its block."""

        def on_ring(file: InputFile) -> InputFile:
            return structs.replace(file, path=str(self._ring_path(file.path) or file.path))

        def anchored(split: InputSplit) -> InputSplit:
            if split.files:
                split = structs.replace(split, files=tuple(map(on_ring, split.files)))
            if (path := self._ring_path(split.path)) is None:
                return split
            key = block_key(path.file, path.block_at(split.start))
            return structs.replace(split, path=str(path), key=key)

        return spec.with_splits(anchored, reads_blobs=bool(self._extents))

    def _ring_path(self, path: str) -> RingPath | None:
        return self._extents.get(path) or self._paths.get(path)

    # ---- bringing ------------------------------------------------------------------------------------------

    def bring_lacking(self, sources: Sequence[InputSource], unreadable: Sequence[str], why: str) -> bool:
        """Upload the inputs that some peer cannot read; return False if none of them is local."""
        paths = frozenset(unreadable)
        places = {_place(path) for path in paths}
        lacking = [
            source
            for source in sources
            if not self.has_brought(source.path) and (source.path in paths or _place(source.path) in places)
        ]
        if urls := {source.path: source.size_bytes for source in lacking if is_url(source.path)}:
            from mapreduce.records.outputs.detours import detour_line

            what = f"{size_text(sum(urls.values()))} of input"
            self._tell(detour_line(what, why, next(iter(urls)), self._options["env"] or ()))
        if lacking:
            self.bring(lacking)
        return bool(lacking)

    @property
    def brought_count(self) -> int:
        """How many files travel from this machine."""
        return len(self.brought) + len(self._extents)

    def bring(self, sources: Sequence[InputSource]) -> None:
        """Give inputs of this machine a path on the ring. The caller then sends `blobs`.

        Raises:
            InputError: one of them cannot be read.
            FileRefused, NoPeerReached: the ring does not take one; what was put is removed.
        """
        self._plan_blobs([source for source in sources if not is_url(source.path)])
        if others := [source for source in sources if source.path not in self._extents]:
            self._put_named(others)

    def send(self, blobs: Sequence[Blob]) -> None:
        """Return when the ring has these blobs, with their copies."""
        if blobs:
            send_blobs(self._client, blobs, self._options["replicas"] or DEFAULT_REPLICAS, self._on_progress)

    def _plan_blobs(self, sources: Sequence[InputSource]) -> None:
        distinct = {source.path: source for source in sources}
        total_bytes = sum(source.size_bytes for source in distinct.values())
        lines = ProgressLines(self._tell, "waiting for the inputs' checksums")
        with naming_the_file():
            plan = plan_blobs(distinct, on_progress=partial(lines.add, total_bytes=total_bytes), in_runs=True)
        self.blobs += plan.blobs
        for path, extent in plan.extents.items():
            self._extents[path] = extent.blob.extent(extent.offset, extent.size, _last_part(path))

    def _put_named(self, sources: Sequence[InputSource]) -> None:
        distinct = {source.path: source for source in sources}
        total = sum(source.size_bytes for source in distinct.values())
        count = f"{len(distinct)} inputs" if len(distinct) != 1 else next(iter(distinct.values())).name
        self._tell(f"putting {count} on the ring, {size_text(total)}")
        batch = os.urandom(8).hex()
        files = [
            ToPut(partial(_stored, one), f"{INPUTS}{batch}/{number}/{_last_part(one.name)}", one.size_bytes)
            for number, one in enumerate(distinct.values())
        ]
        self.brought += [file.name for file in files]
        try:
            put = put_all(
                self._client,
                files,
                replicas=self._options["replicas"] or DEFAULT_REPLICAS,
                ttl_s=max(INPUTS_TTL_S, self._options["ttl_s"] or 0.0),
                on_progress=lambda more: self._on_progress(more, total),
            )
            for source, (entry, _) in zip(distinct.values(), put, strict=True):
                path = ring_path_of(entry)
                self._paths[source.path] = self._paths[str(path)] = path
        except BaseException:
            self.take_back()
            raise

    def path_of(self, source: InputSource) -> str:
        """Return the path under which peers find a source that was put on the ring."""
        return str(self._extents.get(source.path) or self._paths[source.path])

    def has_brought(self, path: str) -> bool:
        """Whether this file of ours was put on the ring."""
        return self._ring_path(path) is not None

    def take_back(self) -> None:
        """Remove what was put on the ring."""
        remove_all(self._client, self.brought)
        self.brought = []


def remove_all(client: JobClient, names: Sequence[str]) -> None:
    """Remove files from the ring; what cannot be removed ends with its time to live."""
    with FileClient.beside(client) as files:
        many_files.remove_all(files, names)


def ring_path_of(entry: Entry) -> RingPath:
    """Return all that a peer needs to fetch a file."""
    name = entry.name.rsplit("/", 1)[-1]
    return RingPath(file=entry.file, block_bytes=entry.block_bytes, size_bytes=entry.size_bytes, name=name)


def _place(path: str) -> str:
    """Return a URL's scheme and host, since peers check only one URL of each. A path is unchanged."""
    return "/".join(path.split("/")[:3]) if is_url(path) else path


def _last_part(name: str) -> str:
    """A name for the ring that ends as the input's does, since readers go by the extension."""
    path = name.partition("?")[0] if is_url(name) else name
    last = re.sub(r"[^A-Za-z0-9._-]", "_", path.rsplit("/", 1)[-1])[-64:].lstrip(".")
    return last if last.strip("-_") else "input"


@contextlib.contextmanager
def _stored(source: InputSource) -> Iterator[BinaryIO]:
    """Open an input as it is stored, compressed or not, so that it can seek."""
    planned = Split(source.path, source.name, size_bytes=source.size_bytes, version=source.version)
    with reading_split(planned):
        file = open_stored(source.path, source.name)
    with file:
        if not is_url(source.path):
            yield file
            return
        with tempfile.TemporaryFile(prefix="ringreduce-input-") as copy:
            shutil.copyfileobj(file, copy, 1 << 20)
            yield copy


# ---- names -------------------------------------------------------------------------------------------------


def expand_ring(
    client: FileClient, given: str, hidden: Hidden = False, remarks: Remarks | None = None
) -> list[Entry]:
    """Return the files of the ring that an input stands for, in order of their names.

    Names that begin with "." or "_" are left out of directories, and those with "." of patterns, as on this
    machine (`mapreduce.records.inputs.split_planning`).

    Raises:
        InputError: it matches no file.
    """
    name = given.removeprefix(RING)
    directory = _MAGIC.split(name)[0].rpartition("/")[0] if _MAGIC.search(name) else name.rstrip("/")
    prefix = f"{directory}/"[:MAX_NAME_CHARS] if directory else ""
    listing = cache(client.files)
    rows = listing(prefix) if not why_no_name(directory) else []
    before = {row.name: row.file for row in rows}
    refuse_half_published(before)
    remarks = remarks or Remarks()
    try:
        entries = _expand_ring(client, listing, given, hidden, remarks)
    except FileUnknown as error:  # or it was removed between two questions
        raise InputError(f"{shown(given)}: {error}") from None
    if [entry.name for entry in entries] != [name]:  # a file that the user names is read as it is
        _note_tables([entry.name for entry in entries], listing, prefix, before, remarks)
    # An output of plain files that is replaced between the questions would be read half old and half new.
    is_plain = any(row.name == f"{prefix}_SUCCESS" and not row.output for row in rows)
    if is_plain and {row.name: row.file for row in client.files(prefix)} != before:
        raise InputError(f"{shown(given)}: it was replaced while it was listed; submit the job again")
    return entries


def _note_tables(
    names: Sequence[str],
    listing: Callable[[str], list[FileRow]],
    prefix: str,
    known: Collection[str],
    remarks: Remarks,
) -> None:
    """Look for the log of a table around Parquet files. The names below the prefix are `known`."""
    parquet_names = [name for name in names if name.endswith(".parquet")]
    in_order = sorted(known) if parquet_names else []

    def exists(start: str) -> bool:
        if not (prefix and start.startswith(prefix)):
            return len(start) <= MAX_NAME_CHARS and bool(listing(start))
        at = bisect_left(in_order, start)
        return at < len(in_order) and in_order[at].startswith(start)

    def matches(pattern: str) -> bool:
        folder = pattern.rpartition("/")[0]
        return any(fnmatch.fnmatchcase(row.name, pattern) for row in listing(f"{folder}/"))

    note_tables(parquet_names, exists, matches, remarks, RING)


def _expand_ring(
    client: FileClient,
    listing: Callable[[str], list[FileRow]],
    given: str,
    hidden: Hidden,
    remarks: Remarks,
) -> list[Entry]:
    name = given.removeprefix(RING)
    if magic := _MAGIC.search(name):
        pattern = _pattern(name)
        rows = [row for row in listing(name[: magic.start()]) if _is_read(row.name, pattern, hidden, remarks)]
        if not rows:
            raise InputError(f"{shown(given)}: no file of the ring matches the pattern{remarks.hint}")
        rows = [row for row in rows if hidden is True or not is_unasked_metadata(row.name, name)]
        return client.listed(rows)
    if not name.endswith("/"):
        try:
            return [client.file(name)]
        except FileUnknown:
            name = f"{name}/"
            if not listing(name):
                raise
    rows = [
        row
        for row in listing(name)
        if not remarks.leaves_out(row.name.removeprefix(name).split("/"), hidden, RING + row.name)
    ]
    if not rows:
        if is_empty_output({row.name.removeprefix(name): row.size_bytes for row in listing(name)}):
            return []
        raise InputError(f"{shown(given)}: {NO_FILES}")
    return client.listed(rows)


def _is_read(name: str, pattern: re.Pattern[str], hidden: Hidden, remarks: Remarks) -> bool:
    """Tell whether a pattern matches a file, or a directory in which the file is not hidden."""
    if pattern.fullmatch(name):
        return True
    parts = name.split("/")
    for end in reversed(range(1, len(parts))):
        directory = "/".join(parts[:end])
        if pattern.fullmatch(directory) or pattern.fullmatch(f"{directory}/"):
            if hidden is not True and is_bookkeeping(parts[end - 1]):
                return False
            return not remarks.leaves_out(parts[end:], hidden, RING + name)
    return False


def _pattern(name: str) -> re.Pattern[str]:
    """Translate a pattern: `*` stays within a part of the name, `**` does not."""
    parts = []
    for part in name.split("/"):
        if part == "**":
            parts.append(r"(?:[^/.][^/]*/)*[^/.][^/]*")
            continue
        text = fnmatch.translate(part).removeprefix("(?s:").removesuffix(r")\Z").removesuffix(r")\z")
        hidden = "" if part.startswith(".") else r"(?!\.)"
        # A wildcard must not match the separator.
        text = re.sub(r"\\.|\[.*?\]|\.", lambda one: "[^/]" if one[0] == "." else one[0], text)
        parts.append(hidden + text.replace("(?>", "(?:"))
    return re.compile("/".join(parts).replace("(?:[^/.][^/]*/)*[^/.][^/]*/", "(?:[^/.][^/]*/)*"))
