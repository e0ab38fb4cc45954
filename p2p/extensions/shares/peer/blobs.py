"""Reads a blob from the files of a shared folder, so that other peers get them without the client's help.

A blob's id follows from the digests of its files, and all peers trust it. So the files are hashed before the
first block is made, and must keep their status until the last one is.

This module reads files.
"""

from __future__ import annotations

import os
from collections.abc import Sequence

from mapreduce.system.sharing.watcher import PathStatus
from p2p.blobs import consists_of
from p2p.blocks import AFTER, AFTER_BYTES, BEFORE, RingPath, attempt_of, block_count
from p2p.extensions.shares.peer.origins import digest_of
from p2p.extensions.shares.peer.tree import Tree, has_same_content
from p2p.messages.shares import Entry
from p2p.storage.entries import WHOLE
from p2p.storage.segments import FILE_STAGE, whole_output


class SourceChanged(Exception):
    """The folder does not have the blob's content any more."""


class BlobSource:
    """The files of one blob. Its methods raise `SourceChanged` or `OSError`."""

    def __init__(self, tree: Tree, entries: Sequence[Entry]) -> None:
        blob = RingPath.parse(entries[0].blob)
        if blob is None:
            raise SourceChanged
        self.blob = blob
        self.block_count = block_count(blob.size_bytes, blob.block_bytes)
        self._tree = tree
        self._entries = entries
        self._statuses: dict[str, PathStatus] = {}

    def verify(self) -> None:
        """Check that the files have their digests, and make up the blob."""
        has_size = self.blob.size_bytes == sum(entry.size_bytes for entry in self._entries)
        if not has_size or not consists_of(self.blob, [entry.digest for entry in self._entries]):
            raise SourceChanged
        for entry in self._entries:
            path = os.fsdecode(entry.path)
            is_known = self._tree.version(path).digest == entry.digest and path not in self._tree.unsettled
            if not is_known or entry.blob != str(self.blob):
                raise SourceChanged
            with self._tree.open_unnoticed(path) as file:
                status = self._statuses[path] = PathStatus.of(os.fstat(file.fileno()))
                digest = digest_of(file, status.size)
            if (digest, status.size) != (entry.digest, entry.size_bytes):
                raise SourceChanged

    def segment(self, block: int) -> tuple[bytes, bytes]:
        """Return the header and the body of a block's segment; see `p2p.blocks`."""
        start = block * self.blob.block_bytes
        end = start + self.blob.block_bytes
        pieces = {
            WHOLE: self._read(start, end),
            BEFORE: self._read(start - 1, start),
            AFTER: self._read(end, end + AFTER_BYTES),
        }
        return whole_output(self.blob.file, FILE_STAGE, block, attempt_of(block), pieces)

    def _read(self, start: int, end: int) -> bytes:
        chunks = []
        offset = 0
        for entry in self._entries:
            first = max(0, start - offset)
            length = min(entry.size_bytes, end - offset) - first
            offset += entry.size_bytes
            if length > 0:
                chunks.append(self._read_file(os.fsdecode(entry.path), first, length))
        return b"".join(chunks)

    def _read_file(self, path: str, offset: int, length: int) -> bytes:
        verified = self._statuses[path]
        with self._tree.open_unnoticed(path) as file:
            file.seek(offset)
            data = file.read(length)
            status = PathStatus.of(os.fstat(file.fileno()))
        if not has_same_content(verified, status) or status.ctime_ns != verified.ctime_ns:
            raise SourceChanged
        return data
