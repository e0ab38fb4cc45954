"""The client for putting and removing ring files.

It inherits listing from `p2p.client.file_lookups`, and reading from `p2p.client.file_reading`.

Theory
------
A put checks its name first, so that a doomed put costs nothing. Each block is then sent to its first
intended holder (`p2p.client.storing.block_sending`). That peer makes the other copies and reports when they
are stored. If it does not answer, the next intended holder is used. The name is assigned last. Until then the
file is invisible. A put that fails before the naming has its blocks dropped at once; otherwise they go after
a while, unless the name arrives. A put may be repeated, and blocks that are missing at the naming are resent.

Reads and writes files, and waits.
"""

from __future__ import annotations

import io
import os
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cached_property, lru_cache, partial
from typing import Any, BinaryIO, Self

import xxhash
from msgspec.structs import replace

from mapreduce.bitmaps import all_below, bitmap_from, numbers_in
from mapreduce.errors import Cause
from mapreduce.records.inputs.value_folders import outputs_around
from p2p.blocks import (
    AFTER,
    AFTER_BYTES,
    BEFORE,
    PART_MARK,
    PUT_MARK,
    Layout,
    NoRoom,
    attempt_of,
    block_bytes_for,
    block_count,
    run_blocks_for,
)
from p2p.bounds import MAX_BLOCKS
from p2p.client.file_lookups import FileUnknown
from p2p.client.file_reading import FileLost, FileReader
from p2p.client.job_client import JobClient
from p2p.client.storing.block_sending import BlockSender
from p2p.client.storing.lanes import Block
from p2p.client.storing.part_origins import Nearby
from p2p.errors import BlocksVanished, FileRefused, PeerError, RingFull
from p2p.files.catalogue import REMOVAL_KEPT_S, STAGING
from p2p.files.outputs import with_folder
from p2p.messages import files as f
from p2p.messages.entries import Entry
from p2p.packs import MAX_PACKED_FILES, index_of, is_packed, new_pack, packed_id
from p2p.reasons import FileReason
from p2p.storage.block_headers import header_in_order
from p2p.storage.entries import WHOLE
from p2p.storage.segments import FILE_STAGE, whole_output

NAMING_LIMIT_S = 15.0
# Outlasts the claim that an interrupted put leaves on its name (`p2p.files.catalogue.CLAIM_S`).
CONTESTED_WAIT_S = 12.0
CONTESTED_PAUSE_S = 0.5
# A peer that missed a block's holders learns them at its next comparison, every 5 s.
LACKING_WAIT_S = 6.0
LACKING_PAUSE_S = 0.1
LEASE_AFTER_S = 120.0  # well within `p2p.files.block_replicator.UNNAMED_S`
LEASE_EVERY_S = 10.0  # well within `p2p.files.job_inputs.NOTICE_S`
MAX_TARGETS = 8  # the most that a peer names for one block
SENT_AGAIN = 3
DEFAULT_REPLICAS = 2
SPACE_HINT = "'ringreduce df' shows what takes the space"
_MAY_PASS = frozenset({FileReason.NONE, FileReason.LACKING, FileReason.BUSY, FileReason.QUORUM})


class FileExists(PeerError):
    """There is a file of that name already."""


class FileClient(FileReader, BlockSender):
    """A client that knows about files of the ring; see `Client` for its arguments."""

    @cached_property
    def _directories(self) -> set[str]:
        """Names that were looked up and are not files."""
        return set()

    @classmethod
    def beside(cls, client: JobClient) -> Self:
        """Return a client of the same ring, with a connection of its own."""
        return cls(client.keys, client.addresses)

    def forget_absent(self) -> tuple[str, ...]:
        """Let the peers that are present decide about names without the others; return the ids of those."""
        return self.ask(f.ForgetAbsent(number=0), f.AbsentForgotten).nodes

    def put(
        self,
        source: BinaryIO,
        name: str,
        *,
        replicas: int = DEFAULT_REPLICAS,
        replaces: bool = False,
        ttl_s: float | None = None,
        block_bytes: int | None = None,
        on_progress: Callable[[int], Any] = lambda _bytes: None,
        nearby: Nearby | None = None,
    ) -> tuple[Entry, int]:
        """Put a file on the ring.

        Args:
            source: It must be open for reading, and seekable.
            name: The file gets this name on the ring.
            replicas: Each block gets this many copies, from 1 to 8.
            replaces: If true, an existing file may be replaced.
            ttl_s: The file expires after this time. With None it stays until it is removed.
            block_bytes: Blocks have this length, and each is then a run. The default depends on the size.
            on_progress: It is called with the number of additional bytes that are safely stored.
            nearby: The blocks are stored where their bytes are, and stay there.

        Returns:
            Its entry, and how many copies the block with the fewest has (`replicas` for an empty file).

        Raises:
            FileExists: there is one of that name.
            FileRefused, RingFull: the ring does not take it.
            NoPeerReached: nobody answered, or no majority has agreed to the name.
        """
        size = source.seek(0, os.SEEK_END)
        cut = _cut(source, name, nearby, block_bytes)
        put, blocks, block_bytes = cut.file, cut.count, cut.block_bytes
        self.check_put(name, replaces=replaces)
        if not name.startswith(STAGING):  # its folders are random, and all peers would be asked about each
            self._check_nesting(name)
        copies = replicas
        coming = map(cut.offered, range(blocks))
        try:
            for block, count in self._stored(put, coming, blocks, replicas):
                copies = min(copies, count)
                on_progress(min(block_bytes, size - block.number * block_bytes))
            if source.seek(0, os.SEEK_END) != size:
                raise FileRefused(f"{name}: the file has changed while it was read")
        except (Exception, KeyboardInterrupt):
            self._abandon(put)
            raise
        now = time.time()
        expires_at_s = now + ttl_s if ttl_s is not None else 0.0
        entry = replace(cut.entry(name, replicas), made_at_s=now, expires_at_s=expires_at_s)
        return entry, self._name_blocks(entry, cut, copies, replaces=replaces)

    def put_unnamed(self, sources: Sequence[tuple[BinaryIO, Nearby]], replicas: int) -> list[Entry]:
        """Store files near their bytes, all at once, for an output's entry to name; raises as `put`."""
        cuts = [_cut(source, "a part", nearby) for source, nearby in sources]
        leases = [f.BlobRange(file=cut.file, blocks=cut.count, first=cut.count) for cut in cuts if cut.count]
        lease_at = time.monotonic() + LEASE_AFTER_S

        def offered(cut: FileBlocks, number: int) -> Block:
            block = cut.offered(number)
            block.blocks = cut.count
            block.further_targets = partial(self._further_targets, cut.file, cut.count)
            return block

        def lease(_sent_bytes: int) -> None:
            """Peers keep an unnamed file only while its own blocks arrive."""
            nonlocal lease_at
            if time.monotonic() < lease_at:
                return
            lease_at = time.monotonic() + LEASE_EVERY_S
            with FileClient(self.keys, self.addresses) as other:  # ours would drop the answers about blocks
                for start in range(0, len(leases), f.BLOB_BLOCKS_AT_A_TIME):
                    rows = tuple(leases[start : start + f.BLOB_BLOCKS_AT_A_TIME])
                    question = f.AskBlobs(number=0, rows=rows, replicas=replicas, only_renews=True)
                    other.ask(question, f.BlobsLack)

        coming = (offered(cut, number) for cut in cuts for number in range(cut.count))
        try:
            deque(self._send_blocks(coming, replicas, lease), maxlen=0)
        except NoRoom as error:
            for row in leases:  # or a repeat would meet an even fuller ring
                self._abandon(row.file)
            raise self._full(str(error)) from None
        return [cut.entry("", replicas) for cut in cuts]

    def put_packed(
        self, pack: str, contents: Mapping[Entry, bytes], *, replicas: int, replaces: bool
    ) -> Iterator[tuple[Entry, int]]:
        """Store a pack and name its files; yield what `put` returns for each, in any order."""
        copies = replicas
        if pieces := {index_of(entry.file): data for entry, data in contents.items() if data}:
            segment = whole_output(pack, FILE_STAGE, 0, attempt_of(0), {WHOLE: b"", **pieces})
            try:
                for _, count in self._stored(pack, [Block(0, lambda: segment)], 1, replicas):
                    copies = min(copies, count)
            except (Exception, KeyboardInterrupt):
                self._abandon(pack)
                raise
        refused = dict.fromkeys(self._give_names(list(contents), replaces=replaces))
        yield from ((one, copies if one.blocks else replicas) for one in contents if one not in refused)
        for entry in refused:
            cut = FileBlocks(
                entry.file, io.BytesIO(contents[entry]), entry.size_bytes, entry.block_bytes, None
            )
            if entry.blocks and self.lost_blocks(entry):  # rather than wait for the pack at each name
                copies = min(copies, self._resend(entry, cut, [0]))
            yield entry, self._name_blocks(entry, cut, copies, replaces=replaces)

    def _name_blocks(self, entry: Entry, cut: FileBlocks, copies: int, *, replaces: bool) -> int:
        """Name a file whose blocks have got so many copies; return how many they have in the end."""
        for _ in range(SENT_AGAIN):
            lacking = self._give_name(entry, replaces=replaces)
            if not lacking:
                return copies
            copies = min(copies, self._resend(entry, cut, lacking))
        raise BlocksVanished(f"{entry.name}: its blocks disappeared before the file was named: try again")

    def _resend(self, entry: Entry, cut: FileBlocks, blocks: Iterable[int]) -> int:
        stored = self._stored(entry.file, map(cut.block, blocks), entry.blocks, entry.replicas)
        return min(count for _, count in stored)

    def _abandon(self, put: str) -> None:
        """Free the blocks of a put that has never asked for its name. A failed naming may yet take effect."""
        question = f.AbandonPut(number=0, file=put)
        with suppress(PeerError):  # then the peers drop them after a while
            self._ask_one(self._silent_last(self._addresses)[0], question, f.PutAbandoned)

    def restore(self, entry: Entry, source: BinaryIO, on_progress: Callable[[int], Any] = int) -> int:
        """Store a file's lost blocks again from a local copy; return the fewest copies that one of them got.

        The blocks keep their file id, and the name is not written. So this cannot undo a simultaneous put or
        removal of that name. The file is then read back, since other blocks may be damaged or lost by now.

        Args:
            on_progress: It is told how many more bytes have been read back.

        Raises:
            FileRefused: the source differs from the file.
            RingFull, NoPeerReached: no peer takes a block.
            FileLost: the file still cannot be read.
        """
        verified = VerifiedBlocks(entry, source)

        def read(number: int) -> tuple[bytes, bytes]:
            data, before, after = verified.pieces(number)
            body = b"".join((before, data, after))
            digest = xxhash.xxh3_128_digest(body)
            return header_in_order(entry.file, number, len(before), len(data), len(after), digest), body

        coming = (Block(number, partial(read, number)) for number in self.lost_blocks(entry))
        stored = self._stored(entry.file, coming, entry.blocks, entry.replicas)
        copies = min((count for _, count in stored), default=entry.replicas)
        try:
            self.get(entry, lambda _data: None, on_progress)
        except FileLost as error:
            text = f"{entry.name}: another block is lost or damaged: store the file again with --force"
            raise FileLost(text) from error
        return copies

    def lost_blocks(self, entry: Entry) -> list[int]:
        """Return the numbers of the blocks that no running peer holds."""
        return [number for number, addresses in enumerate(self.holders_of_blocks(entry)) if not addresses]

    def check_put(self, name: str, *, replaces: bool) -> None:
        """Raise what `put` would raise at once: the name is taken, or the ring gives no names now."""
        _check(self._ask_current(f.BeginPut(number=0, name=name, replaces=replaces), f.PutBegun))

    def _check_nesting(self, name: str) -> None:
        """Refuse a name that is below a file or is a directory, since both could not be fetched together.

        Concurrent puts may still create such a pair, which affects only that fetch.
        """
        if self._is_directory(name):
            raise FileRefused(f"{name}: files exist below {name}/ on the ring: choose another name")
        self.check_parents(name)

    def check_parents(self, name: str) -> None:
        """Raise `FileRefused` if a name is below a file."""
        parent = name
        while (parent := parent.rpartition("/")[0]) and parent not in self._directories:
            if self._entry(parent) is not None:
                raise FileRefused(f"{name}: {parent} is a file on the ring: choose another name")
            self._directories.add(parent)

    def link(self, entry: Entry, name: str) -> None:
        """Give a file a second name, replacing what has it. The blocks stay while either name does."""
        fresh = replace(entry, name=name, version=0, earlier=b"", has_whole_history=False, was_alone=False)
        if self._give_name(fresh, replaces=True):
            raise FileLost(f"{entry.name}: some of its blocks are on no running peer")

    def remove(self, name: str) -> None:
        """Take a file off the ring.

        Raises:
            FileUnknown: there is none of that name.
            FileRefused: it was replaced meanwhile.
            NoPeerReached: nobody answered, or no majority has agreed.
        """
        self._give_name(_removal_of(self.file(name)), replaces=True)

    def remove_stored(self, name: str) -> None:
        """Remove an entry as it is stored, if there is one: a plain file, even a hidden one, or an output.

        A name that ends in "/" is a folder of a partitioned output.
        """
        if name.endswith("/"):
            self._remove_folder(name.removesuffix("/"))
        elif (known := self.stored(name)) is not None and not known.is_removal:
            self.remove_entry(known)

    def remove_entry(self, known: Entry) -> None:
        """Remove what `stored` has returned. Raise `FileRefused` if it has been replaced since."""
        self._give_name(_removal_of(known), replaces=True, is_raw=True)

    def remove_all_stored(self, names: Sequence[str]) -> None:
        """Do `remove_stored` for each name. An output still goes after the names before it."""
        if not self.may_batch(len(names)):
            for name in names:
                self.remove_stored(name)
            return
        folders = [name for name in names if name.endswith("/")]
        names = [name for name in names if not name.endswith("/")]
        for start in range(0, len(names), MAX_PACKED_FILES):
            rows = self.look_up(list(dict.fromkeys(names[start : start + MAX_PACKED_FILES])), is_raw=True)
            known = [row.entry for row in rows if row.entry is not None and not row.entry.is_removal]
            plain = [_removal_of(entry) for entry in known if entry.output is None]
            outputs = [_removal_of(entry) for entry in known if entry.output is not None]
            for removal in (*self._give_names(plain, replaces=True, is_raw=True), *outputs):
                self._give_name(removal, replaces=True, is_raw=True)
        for folder in folders:
            self.remove_stored(folder)

    def _remove_folder(self, name: str) -> None:
        if around := self.output_around(name):
            self.name_output(with_folder(around, name, (), os.urandom(20).hex()))

    def output_around(self, name: str) -> Entry | None:
        """Return the partitioned output of which a name such as `sales/day=7` is, or would be, a folder."""
        for outer in outputs_around(name):
            known = self.stored(outer)
            if known is None or (output := known.output) is None:
                continue
            # Without rows it has no folders, and only its style tells.
            if output.style.endswith("+in-folders") or any("/" in part.name for part in output.parts):
                return known
        return None

    def stored_below(self, directory: str) -> list[str]:
        """Return what `remove_stored` must remove of a name that ends in "/", in that order.

        An output comes after the plain files that it may hide.

        Raises:
            FileUnknown: there are no files below it.
        """
        self.files_below(directory)
        rows = self.files(directory, is_raw=True)
        names = [row.name for row in sorted(rows, key=lambda row: bool(row.output))]
        if self.output_around(directory.removesuffix("/")):
            names.append(directory)
        known = self.stored(directory.removesuffix("/"))
        return [*names, known.name] if known is not None and known.output is not None else names

    def name_output(self, entry: Entry) -> None:
        """Put an output's entry (`p2p.files.outputs`).

        Raises:
            FileExists: its name has a later version than the one that it follows.
            FileLost: a block of one of its files is on no peer that stays.
        """
        try:
            if self._give_name(entry, replaces=True, is_raw=True):
                raise FileLost(f"{entry.name}: some of its blocks are on no running peer")
        except FileRefused as error:
            known = self.stored(entry.name)
            if known is None or known.version <= entry.version:
                raise
            raise FileExists(str(error)) from None

    def _give_names(self, entries: list[Entry], *, replaces: bool, is_raw: bool = False) -> list[Entry]:
        """Assign many names; return the entries to be repeated by `_give_name`, which says what is wrong."""
        deadline = time.monotonic() + LACKING_WAIT_S
        while entries:
            question = f.NameMany(number=0, entries=tuple(entries), replaces=replaces, is_raw=is_raw)
            reasons = self._ask_current(question, f.ManyNamed, NAMING_LIMIT_S - self._timeout_s).reasons
            entries = [entry for entry, reason in zip(entries, reasons, strict=True) if reason]
            if not entries or not _MAY_PASS.issuperset(reasons) or time.monotonic() >= deadline:
                break
            time.sleep(LACKING_PAUSE_S)
        return entries

    def _give_name(self, entry: Entry, *, replaces: bool, is_raw: bool = False) -> list[int]:
        """Assign a name; return the blocks that must first be resent, or none on success."""
        began_at = time.monotonic()
        question = f.NameFile(number=0, entry=entry, replaces=replaces, is_raw=is_raw)
        while True:
            answer = self._ask_current(question, f.FileNamed, NAMING_LIMIT_S - self._timeout_s)
            if _is_contested(answer) and time.monotonic() < began_at + CONTESTED_WAIT_S:
                time.sleep(CONTESTED_PAUSE_S)  # repeating an entry takes effect once
                continue
            if answer.reason != FileReason.LACKING:
                _check(answer)
                return []
            if time.monotonic() >= began_at + LACKING_WAIT_S:
                bits = bitmap_from(answer.lacking)
                lacking = list(numbers_in(bits & all_below(entry.blocks)))
                if not lacking:
                    raise FileRefused(answer.text)
                return lacking
            time.sleep(LACKING_PAUSE_S)  # the peer may not have heard yet of the last blocks

    def _full(self, problem: str) -> RingFull:
        from p2p.client.full_ring import with_unfetched

        return RingFull(with_unfetched(f"{problem}; {SPACE_HINT}", self))

    def _targets(self, file: str, blocks: int, replicas: int) -> list[tuple[str, ...]]:
        lists: list[tuple[str, ...]] = []
        while len(lists) < blocks:
            question = f.AskTargets(number=0, file=file, blocks=blocks, replicas=replicas, first=len(lists))
            answer = self.ask(question, f.TargetsAre)
            if not answer.rows or not all(one.addresses for one in answer.rows):
                raise self._full("no peer has room: every disk is nearly full")
            lists += [one.addresses for one in answer.rows]
        return lists

    def _further_targets(self, file: str, blocks: int, block: int) -> list[str]:
        question = f.AskTargets(number=0, file=file, blocks=blocks, replicas=MAX_TARGETS, first=block)
        return [address for one in self.ask(question, f.TargetsAre).rows[:1] for address in one.addresses]

    def _stored(
        self, file: str, coming: Iterable[Block], blocks: int, copies: int
    ) -> Iterator[tuple[Block, int]]:
        further_targets = partial(self._further_targets, file, blocks)
        try:
            yield from self._sent(
                coming, self._targets(file, blocks, copies), blocks, copies, further_targets
            )
        except NoRoom as error:
            raise self._full(str(error)) from None


def _cut(source: BinaryIO, name: str, nearby: Nearby | None, block_bytes: int | None = None) -> FileBlocks:
    """Return the blocks of a new file; raises `FileRefused`."""
    size = source.seek(0, os.SEEK_END)
    run_blocks = run_blocks_for(size) if block_bytes is None else 1
    block_bytes = block_bytes or (nearby.block_bytes(size) if nearby else block_bytes_for(size))
    if block_count(size, block_bytes) > MAX_BLOCKS:
        raise FileRefused(f"{name}: {size:,} bytes is too large: split it into files below 512 GiB")
    digits = os.urandom(20).hex()
    file = Layout(seed=digits[-4:], run_blocks=run_blocks).file_id(PART_MARK if nearby else PUT_MARK, digits)
    return FileBlocks(file, source, size, block_bytes, nearby)


def _removal_of(known: Entry) -> Entry:
    now = time.time()
    digits = os.urandom(20).hex()
    return Entry(
        name=known.name,
        version=known.version,
        # Peers save the entries with such ids together (`p2p.files.name_groups`).
        file=packed_id(new_pack(digits), 1) if is_packed(known.file) else digits,
        is_removal=True,
        made_at_s=now,
        expires_at_s=now + REMOVAL_KEPT_S,
    )


def _is_contested(answer: f.FileNamed) -> bool:
    """Whether a naming failed only because of a claim: another put's, or its own that a peer lacks."""
    return answer.reason in (FileReason.BUSY, FileReason.DISK) and answer.cause is Cause.CONTESTED


def _check(answer: f.PutBegun | f.FileNamed) -> None:
    if answer.reason:
        errors = {FileReason.EXISTS: FileExists, FileReason.UNKNOWN: FileUnknown, FileReason.FULL: RingFull}
        raise errors.get(answer.reason, FileRefused)(answer.text or answer.reason)


def block_segment(
    file: str, block: int, data: bytes | memoryview, before: bytes, after: bytes
) -> tuple[bytes, bytes]:
    """Return the header and the body of a block's segment, see `p2p.blocks`."""
    pieces: dict[int, bytes | memoryview] = {WHOLE: data, BEFORE: before, AFTER: after}
    return whole_output(file, FILE_STAGE, block, attempt_of(block), pieces)


# -- file blocks ----------------------------------------------------------------------------------------
#
# Cuts the source of a put into blocks, each of which is read when it is sent.
#
# Reads a file.


class FileBlocks:
    """The blocks of the new file with this id.

    Attributes:
        digests: It has the digest of each block that was read or is known, by number.
    """

    def __init__(
        self, file: str, source: BinaryIO, size_bytes: int, block_bytes: int, nearby: Nearby | None
    ) -> None:
        self.file = file
        self._source = source
        self._size_bytes = size_bytes
        self.block_bytes = block_bytes
        self._nearby = nearby
        self.digests = {number: one.alone for number, one in enumerate(nearby.digests if nearby else ())}

    @property
    def count(self) -> int:
        """The number of blocks."""
        return block_count(self._size_bytes, self.block_bytes)

    def entry(self, name: str, replicas: int) -> Entry:
        """Describe the file, once all its digests are known."""
        return Entry(
            name=name,
            version=0,
            file=self.file,
            size_bytes=self._size_bytes,
            block_bytes=self.block_bytes,
            digests=b"".join(self.digests[number] for number in range(self.count)),
            replicas=replicas,
        )

    def block(self, number: int) -> Block:
        """Return a block whose bytes are to be sent."""
        return Block(number, partial(self._segment, number))

    def offered(self, number: int) -> Block:
        """Return a block that goes to the peers which have its bytes already, if any do."""
        block = self.block(number)
        nearby = self._nearby
        if nearby is None:
            return block
        before, length, after = self._lengths(number)
        start = number * self.block_bytes
        block.origin = nearby.origin(start, start + length)
        block.may_be_there = block.origin is not None
        block.targets.extend(block.origin.holders if block.origin else [nearby.address])
        if nearby.digests:
            digest = nearby.digests[number].body
            block.header = header_in_order(self.file, number, before, length, after, digest)
            block.size_bytes = before + length + after
        return block

    def _lengths(self, number: int) -> tuple[int, int, int]:
        """Return how many bytes a block's segment has before the block, in it, and after it."""
        left = self._size_bytes - number * self.block_bytes
        length = min(self.block_bytes, left)
        return min(1, number), length, min(AFTER_BYTES, left - length)

    def _segment(self, number: int) -> tuple[bytes, bytes]:
        before, length, after = self._lengths(number)
        self._source.seek(number * self.block_bytes - before)
        body = self._source.read(before + length + after)
        digest = xxhash.xxh3_128_digest(memoryview(body)[before : before + length])
        if len(body) != before + length + after or self.digests.setdefault(number, digest) != digest:
            raise FileRefused("the file has changed while it was read")
        return header_in_order(self.file, number, before, length, after, xxhash.xxh3_128_digest(body)), body


# -- verified blocks ------------------------------------------------------------------------------------
#
# Reads the blocks of a ring file from a local copy, and verifies them against the file's entry.
#
# A block is stored with some bytes of its neighbours (`p2p.blocks`), which its own digest does not cover.
# Jobs read those bytes too, so they are taken from the verified neighbours.
#
# Reads a file.


class VerifiedBlocks:
    """The blocks of `entry`, read from a `source` that should have the same content."""

    def __init__(self, entry: Entry, source: BinaryIO) -> None:
        self._entry = entry
        self._block = lru_cache(maxsize=3)(partial(_verified, entry, source))  # a block and its neighbours

    def pieces(self, number: int) -> tuple[bytes, bytes, bytes]:
        """Return a block, the byte before it, and the bytes after it.

        Raises:
            FileRefused: the source differs from the ring file there.
        """
        before = self._block(number - 1)[-1:] if number else b""
        data = self._block(number)
        after = b""
        for following in range(number + 1, self._entry.blocks):
            after += self._block(following)[: AFTER_BYTES - len(after)]
            if len(after) == AFTER_BYTES:
                break
        return data, before, after


def _verified(entry: Entry, source: BinaryIO, number: int) -> bytes:
    source.seek(number * entry.block_bytes)
    data = source.read(entry.block_bytes)
    if xxhash.xxh3_128_digest(data) != entry.digest(number):
        raise FileRefused(f"{entry.name}: the file has changed while it was read")
    return data
