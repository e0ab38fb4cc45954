"""Lays local files out in blobs, without asking the ring.

A large file is a blob of its own. Small ones fill bales in the given order. Whether a bale ends after a file
depends on that file's digest and size, as in content-defined chunking. So an edited, new or removed file
changes about one bale, and the ring still has the others. Equal files are laid out once.

The bales of a job's input are placed in runs, like the blocks of one file. A split of small files is then
stored mostly on one peer, and the peers get equal shares. A bale that an edit shifts to another run gets
another id, but is not sent again (`p2p.files.blobs.relatives`).

Reads files, through `mapreduce.system.changes.digest_cache`.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import accumulate

from mapreduce.errors import InputError
from mapreduce.system.changes.contents import CHECKSUM_BYTES, FileContent, read_parts
from mapreduce.system.changes.digest_cache import contents_of
from p2p.blobs import SEED_DIGITS, Extent, large_blob, small_blob
from p2p.blocks import BLOCK_BYTES, RUN_BYTES, RingPath, block_bytes_for
from p2p.bounds import MAX_BLOCKS

BALE_BYTES = 4 << 20
LEAST_WEIGHT_BYTES = 1 << 10  # bounds the number of tiny files in a bale


class Blob:
    """A blob's path on the ring, and the local sources of its bytes."""

    def __init__(self, members: Sequence[FileContent], run: int | None = None) -> None:
        self.members = members
        self.path = _path_of(members, run)

    @property
    def files(self) -> list[str]:
        """The local files that it is read from."""
        return [member.path for member in self.members]

    def extents(self) -> Iterator[Extent]:
        """Yield the extent of each member."""
        offset = 0
        for member in self.members:
            yield Extent(self.path, offset, member.size, member.digest)
            offset += member.size

    def read(self, start: int, end: int) -> bytes:
        """Return the part of a range that is in the blob; raises `FileChanged` or `OSError`."""
        parts = []
        offset = 0
        for member in self.members:
            member_start = max(0, start - offset)
            member_end = min(member.size, end - offset)
            if member_start < member_end:
                parts.append((member, member_start, member_end))
            offset += member.size
        return b"".join(read_parts(parts))


@dataclass(frozen=True, slots=True)
class BlobPlan:
    """The extent of each local path, and the blobs in the order of their first files."""

    extents: dict[str, Extent]
    blobs: list[Blob]


def bale_of(blobs: Iterable[Blob], digests: Container[str]) -> Blob:
    """Return one blob of those files in `blobs` that have these digests."""
    return Blob([member for blob in blobs for member in blob.members if member.digest in digests])


def plan_blobs(
    paths: Iterable[str],
    *,
    bale_bytes: int = BALE_BYTES,
    on_progress: Callable[[int], object] = int,
    known: Mapping[str, FileContent] | None = None,
    in_runs: bool = False,
) -> BlobPlan:
    """Lay files out in blobs.

    Args:
        paths: Their order must be the same in the next run.
        bale_bytes: Bales are about this large. Files above a quarter of it stay alone.
        on_progress: It is told how many more bytes were read for digests.
        known: It holds the contents of some of the files.
        in_runs: Tasks read the files in this order.

    Raises:
        InputError: a file is too large, or shrank while it was read (`FileChanged`).
        OSError: a file cannot be read.
    """
    paths = list(paths)
    known = known or {}
    unknown = [path for path in paths if path not in known]
    read = dict(zip(unknown, contents_of(unknown, on_progress), strict=True)) if unknown else {}
    contents = [known.get(path) or read[path] for path in paths]
    distinct: dict[str, FileContent] = {}
    for content in contents:
        if content.size > MAX_BLOCKS * BLOCK_BYTES:
            raise InputError(f"{content.path} is too large to send: split it into files below 512 GiB")
        distinct.setdefault(content.digest, content)
    groups = _group(distinct.values(), bale_bytes)
    blobs = _in_runs(groups) if in_runs else [Blob(members) for members in groups]
    by_digest = {extent.digest: extent for blob in blobs for extent in blob.extents()}
    return BlobPlan({content.path: by_digest[content.digest] for content in contents}, blobs)


def _small_bytes(members: Sequence[FileContent]) -> int | None:
    """Return the size of a bale, or of a file of one block; None for a larger file."""
    size_bytes = sum(member.size for member in members)
    return size_bytes if len(members) != 1 or size_bytes <= block_bytes_for(size_bytes) else None


def _in_runs(groups: Sequence[Sequence[FileContent]]) -> list[Blob]:
    sizes = [_small_bytes(members) or 0 for members in groups]
    if sum(sizes) <= RUN_BYTES:  # all such inputs would be stored on the same peers
        return [Blob(members) for members in groups]
    middles = [end - size // 2 for end, size in zip(accumulate(sizes), sizes, strict=True)]
    return [Blob(members, middle // RUN_BYTES) for members, middle in zip(groups, middles, strict=True)]


def _path_of(members: Sequence[FileContent], run: int | None) -> RingPath:
    if (size_bytes := _small_bytes(members)) is not None:
        return small_blob([member.digest for member in members], size_bytes, run)
    # The versions of a file should share their targets. Edits mostly change the header or the end, and
    # seldom the second chunk.
    seed = members[0].checksums[CHECKSUM_BYTES:].hex()[:SEED_DIGITS].zfill(SEED_DIGITS)
    return large_blob(members[0].digest, members[0].size, seed)


def _group(contents: Iterable[FileContent], bale_bytes: int) -> list[list[FileContent]]:
    groups: list[list[FileContent]] = []
    bale: list[FileContent] = []
    bale_weight = 0
    for content in contents:
        if not 0 < content.size <= bale_bytes // 4:
            groups.append([content])
            continue
        if not bale:
            groups.append(bale)
        bale.append(content)
        weight = max(content.size, LEAST_WEIGHT_BYTES)
        bale_weight += weight
        is_border = int(content.digest, 16) % bale_bytes < weight
        if is_border or bale_weight >= 2 * bale_bytes:
            bale = []
            bale_weight = 0
    return groups
