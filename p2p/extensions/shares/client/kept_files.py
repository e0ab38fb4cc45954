"""Leaves out of an upload what the peers have cached from an earlier run.

An edit changes the whole bale of a small file, while cached folders need only the files of its bucket
(`p2p.messages.stock`). So these get a bale of their own, unless that would be larger than the usual one. The
other entries then name a bale that the ring lacks. A peer that joins later reports that, and gets it.

Pure: it reads no file again, so each entry keeps the digest by which its bucket was judged.
"""

from __future__ import annotations

from dataclasses import replace

from msgspec import structs

from p2p.client.blobs.planning import BALE_BYTES, bale_of
from p2p.extensions.shares.client.manifest import Delta
from p2p.messages.stock import unconfirmed


def without_kept(delta: Delta, confirmed: dict[int, bytes]) -> Delta:
    """Return the same changes with only the blobs that a folder needs, given the buckets of each."""
    if not confirmed or not all(confirmed.values()):
        return delta
    everywhere = set.intersection(*map(set, confirmed.values()))
    needed = unconfirmed(delta.entries.values(), everywhere)
    names = {entry.blob for entry in needed}
    blobs = [blob for blob in delta.blobs if str(blob.path) in names]
    bales = [blob for blob in blobs if len(blob.members) > 1]
    bale = bale_of(bales, {entry.digest for entry in needed})
    if not 0 < bale.path.size_bytes <= BALE_BYTES:
        return replace(delta, blobs=blobs)
    name = str(bale.path)
    offsets = {extent.digest: extent.offset for extent in bale.extents()}
    moved = {
        path: structs.replace(entry, blob=name, offset=offsets[entry.digest])
        for path, entry in delta.entries.items()
        if entry.blob and entry.digest in offsets
    }
    single_files = [blob for blob in blobs if len(blob.members) == 1]
    return replace(delta, entries=delta.entries | moved, blobs=[bale, *single_files])
