"""Reads a store's segments to find damage, and takes back those that prove intact.

A segment that fails a check is set aside (`p2p.storage.suspects`). The intact files of a damaged pack are
copied into a smaller one (see "pack salvage").

This module reads and writes files.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, BinaryIO, Final

import xxhash

from mapreduce.bitmaps import is_set
from mapreduce.system.link_names import file_of
from p2p.blocks import is_file_id
from p2p.packs import is_pack, packed_id
from p2p.storage.body_checks import Finding, checking_body, checking_sources
from p2p.storage.disk import is_want_of_ours
from p2p.storage.entries import WHOLE
from p2p.storage.io_threads import LEAST_BYTES, NO_THREADS, IoThreads
from p2p.storage.linked_names import is_linked
from p2p.storage.packed_blocks import PACK_ATTEMPT, files_in
from p2p.storage.segments import (
    COPY_BYTES,
    DamagedSegment,
    EntrySource,
    Header,
    UnknownSegment,
    are_digested,
    known_digest,
    read_checksum,
    read_header,
    whole_output,
)
from p2p.storage.store_scan import header_of
from p2p.storage.suspects import Suspect, reason_of
from p2p.storage.syncing import SYNCING

if TYPE_CHECKING:
    from p2p.storage.store import Store


class SegmentChecks:
    """The checks of one store. `admit` puts a segment back into its index."""

    def __init__(self, store: Store, admit: Callable[[Header, str], None]) -> None:
        self._store = store
        self._admit = admit

    def verifying(self, path: str, threads: IoThreads = NO_THREADS) -> Iterator[Finding]:
        """Like `Store.verify`, but yield after every `COPY_BYTES`, and while one of the threads reads.

        A segment that cannot be opened for lack of descriptors or memory is kept.

        Raises:
            OSError: in that case, so that an unchecked segment is not taken to be intact.
        """
        try:
            for has_read in self._checking_body(path, threads):
                yield Finding.INTACT_SO_FAR if has_read else Finding.PENDING
        except (DamagedSegment, OSError) as error:
            if is_want_of_ours(error):
                raise
            header = self._store.header(path)
            self._store.remove_segment(path, why=reason_of(error))
            if header is not None and isinstance(error, DamagedSegment):
                # At once, or readers would miss a pack's intact files.
                list(self._salvaging(path, header, NO_THREADS))
            yield Finding.DAMAGED

    def rechecking(self, suspect: Suspect) -> Iterator[bool]:
        """Read a suspect again, and index it if it is intact. It yields as `IoThreads.exhaust`.

        Even small reads are left to a thread, since a drive may retry for seconds.
        """
        path = suspect.path
        read = (
            partial(self._store.links.header_of, path)
            if is_linked(path)
            else partial(header_of, path, suspect.job)
        )
        try:
            header = yield from self._store.threads.awaiting(read)
            suspect.header = suspect.header or header
            if header.checksum != suspect.header.checksum:
                raise DamagedSegment(f"{path} is another one")
            with open(file_of(path), "rb") as file:
                file.seek(header.bytes_before)
                yield from self._store.threads.exhaust(checking_body(file, header), LEAST_BYTES)
            if path in self._store.suspects:  # else it was deleted meanwhile
                self._restore(suspect, header)
        except (DamagedSegment, OSError) as error:
            suspect.is_damaged = not isinstance(error, OSError | UnknownSegment)
            if suspect.header is not None and path in self._store.suspects:
                yield from self._salvaging(path, suspect.header, self._store.threads)

    def _restore(self, suspect: Suspect, header: Header) -> None:
        if is_linked(suspect.path):
            self._store.links.restore(suspect.path)
        else:
            self._admit(header, suspect.path)
        self._store.suspects.clear(suspect)
        if not is_file_id(suspect.job):
            self._store.restored.add(suspect.job)

    def _salvaging(self, path: str, header: Header, threads: IoThreads) -> Iterator[bool]:
        """Copy the intact files of a suspect pack that we lack. If that fails, the next check tries again."""
        pack = header.job
        if not is_pack(pack):
            return
        held = files_in(self._store, pack)
        indexes = [entry.partition for entry in header.entries if entry.partition != WHOLE]
        digests = {
            one: self._store.digest_of_packed(packed_id(pack, one))
            for one in indexes
            if not is_set(held, one)
        }
        with contextlib.suppress(OSError):
            files = yield from threads.awaiting(partial(intact_files, path, header, digests))
            if files and path in self._store.suspects:  # else it was deleted meanwhile
                smaller, body = whole_output(pack, header.stage, 0, PACK_ATTEMPT, {WHOLE: b"", **files})
                self._store.receive(smaller, own=True, is_small=True, is_rewrite=True).write_whole(body)

    def _checking_body(self, path: str, threads: IoThreads) -> Iterator[bool]:
        """Check a segment. A failure counts only if none of its runs was freed meanwhile."""
        while True:  # ends: each further round has fewer partitions
            partitions = self._store.partitions(path)
            try:
                with open(file_of(path), "rb") as file:
                    header = self._header_of(file, path)
                    yield from threads.exhaust(checking_body(file, header), header.size)
                return
            except DamagedSegment:
                if self._store.partitions(path) in (partitions, None):
                    raise

    def _header_of(self, file: BinaryIO, path: str) -> Header:
        """Return a segment's header, and leave its file positioned at the body."""
        indexed = self._store.header(path)
        if indexed is not None and is_linked(path):
            file.seek(indexed.bytes_before)
            return indexed
        header = read_header(file)
        if indexed is not None and header.checksum != indexed.checksum:
            raise DamagedSegment(f"{path} is another one")
        return indexed if indexed is not None and indexed.hole_bytes else header

    def is_own(self, path: str) -> bool:
        """Return whether a file still has the header checksum that was indexed. The body is not read.

        Readers verify the bytes they read, but cannot detect intact bytes that belong to another segment.
        Those of a linked block can, since its digest is not in its file.

        Raises:
            OSError: this process lacks descriptors or memory, so that nothing is known of the file.
        """
        try:
            return read_checksum(file_of(path)) == self._store.checksum(path) or is_linked(path)
        except OSError as error:
            if is_want_of_ours(error):
                raise
            return False

    def checking(self, sources: Sequence[EntrySource]) -> Generator[int, None, None]:
        """Look for damage in sources whose copy has failed, in threads. It yields as `Store.taking`.

        Raises:
            OSError: a source cannot be opened, and nothing is known of it.
            DamagedSegment: a source's segment was damaged and has been removed.
            DamagedOutput: what an attempt wrote is damaged.
        """
        yield from self.checking_segments(sources)
        written = [one for one in sources if not (one.path.endswith(".seg") or is_linked(one.path))]
        if are_digested(written):
            for source in written:
                yield from self._checking_written([source], source.entry.digest)
        elif digest := known_digest(written):
            yield from self._checking_written(written, digest)

    def _checking_written(self, sources: list[EntrySource], digest: bytes) -> Iterator[int]:
        size_bytes = sum(source.entry.length for source in sources)
        for has_read in self._store.threads.exhaust(checking_sources(sources, digest), size_bytes):
            yield min(size_bytes, COPY_BYTES) if has_read else SYNCING

    def refuse_suspects(self, sources: Sequence[EntrySource]) -> None:
        """Raise `DamagedSegment` if the segment of a source has been set aside."""
        for source in sources:
            if source.path in self._store.suspects:
                raise DamagedSegment(f"{source.path} is damaged")

    def checking_segments(self, sources: Sequence[EntrySource]) -> Iterator[int]:
        """Like `checking`, but only for the sources that are in segments."""
        for path in dict.fromkeys(source.path for source in sources):
            if path in self._store.suspects:
                raise DamagedSegment(f"{path} is damaged")
            if not self._store.holds_path(path):
                continue
            for finding in self.verifying(path, self._store.threads):
                if finding is Finding.DAMAGED:
                    raise DamagedSegment(f"{path} is damaged")
                yield SYNCING if finding is Finding.PENDING else COPY_BYTES


# -- pack salvage ---------------------------------------------------------------------------------------
#
# Finds the intact files in a suspect copy of a pack (`p2p.packs`, `p2p.storage.suspects`).
#
# A pack's segment has one digest, but each file has another in its name's entry. The files that match those
# make a smaller copy, as after a trim. The others are then repaired loose, so two copies that are damaged in
# different files lose nothing.
#
# *Why damage cannot spread.* The new segment is built from the very bytes that were compared.
#
# This section reads files.

CHUNK_BYTES: Final = 64 << 10
MAX_FAILED_READS: Final = 3  # each may stall the disk


def intact_files(path: str, header: Header, digests: Mapping[int, bytes]) -> dict[int, bytes]:
    """Return by index the files that have these digests; raises `OSError` if the pack cannot be opened."""
    body = _readable_body(path, header)
    files = {one.partition: bytes(body[one.offset : one.offset + one.length]) for one in header.entries}
    return {
        index: data for index, data in files.items() if xxhash.xxh3_128_digest(data) == digests.get(index)
    }


def _readable_body(path: str, header: Header) -> bytearray:
    """Return a segment's body, with zeros for what cannot be read."""
    body = bytearray(header.size)
    failures = 0
    with open(path, "rb", buffering=0) as file:
        for start in range(0, header.size, CHUNK_BYTES):
            try:
                chunk = os.pread(file.fileno(), CHUNK_BYTES, header.bytes_before + start)
            except OSError:
                failures += 1
                if failures == MAX_FAILED_READS:
                    break
            else:
                body[start : start + len(chunk)] = chunk
    return body
