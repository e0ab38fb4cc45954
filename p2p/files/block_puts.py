"""Receives the blocks of new files from clients and forwards them to their other holders.

Theory
------
The client sends each block to its first intended holder. When the block is complete and its digest matches,
it is forwarded to the other holders, and the client is sent the number of copies. The client names the file
when all blocks have their copies. Repeated requests are answered again, but a block is not written twice.

A header that comes alone, from a client or a peer, may describe bytes that are here in another blob or in
a part (`p2p.files.blobs.relatives`, the section "part blocks"). They are linked, or copied beside the loop.
Meanwhile the client is told that all bytes have arrived. If the copy fails, the upload is forgotten,
and the client's next question shows that the bytes are needed after all.

*A put does not wait for a slow link.* If a holder is marked slow while its copy is under way, another peer
gets a copy too, and that one counts. One copy is surplus once the slow holder has its own.

*A copy that fails goes to another peer.* A disk may refuse it before the others know that it is full. Each
peer is tried once.

*Bounds.* At most `MAX_UPLOADS` uploads are tracked. A stored and fully replicated one is evicted first, since
its block is enough to recognise it; otherwise the one idle longest. A client that is silent for
`UPLOAD_IDLE_S` is presumed gone, and its partial block is removed.

*A put has an idle timeout, not a total one.* Other peers drop the file's unnamed blocks after a period
without progress (`p2p.files.block_replicator`), and one block on a slow link may take longer than that. So
all peers are notified while bytes arrive or copies are in flight.

Writes segments, through the store.
"""

from __future__ import annotations

import errno
from collections import OrderedDict
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import pairwise
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace
from xxhash import xxh3_128_hexdigest

from mapreduce.engines.ring.replicas.closed_ports import is_slow
from membership.bounds import NodeId
from p2p.blocks import block_key, block_of, is_file_id
from p2p.bounds import CHUNK_BYTES, MAX_BLOCKS, Recent
from p2p.core.context import Context
from p2p.files.blobs.relatives import equal_block
from p2p.messages import file_upkeep as u
from p2p.messages import files as f
from p2p.messages.files import BlockOrigin
from p2p.reasons import FileReason
from p2p.storage.file_ranges import FileRange, read_ranges
from p2p.storage.linked_blocks import Linking
from p2p.storage.room import StoreFull
from p2p.storage.segment_writer import SegmentWriter
from p2p.storage.segments import COPY_BYTES, FILE_STAGE, DamagedSegment, Header, known_digest, parse_header
from p2p.storage.store import Store
from p2p.transfers.chunk_codec import decompress, plain_size
from p2p.transport.interface import Connection

if TYPE_CHECKING:
    from p2p.files.block_replicator import BlockReplicator

MAX_FAILED_PUTS = 256
MAX_UPLOADS = 128
STEP_BYTES = 4 << 20  # copied at a time
UPLOAD_IDLE_S = 60.0

_Client = tuple[Connection, int] | None


@dataclass(slots=True)
class _Upload:
    """A block that a client is sending.

    `waiting` holds the peers that have not acknowledged their copy. `has_moved` is set if bytes have arrived
    since the last progress notification. `client` is None if a peer has sent the header. A block that is made
    from bytes on this peer has an `offer` for the `related` peers, which have those bytes too. Unless it is
    linked, it has `chunks` until all are copied.
    """

    file: str
    block: int
    blocks: int
    copies: int
    size: int
    client: _Client
    heard_at: float
    incoming: SegmentWriter | Linking | None
    has_moved: bool = True
    is_syncing: bool = False
    waiting: set[NodeId] = field(default_factory=set)
    replaced: set[NodeId] = field(default_factory=set)  # peers that were slow, or whose copy has failed
    is_stored: bool = False
    offer: u.CopyEqual | None = None
    related: list[NodeId] = field(default_factory=list)
    chunks: Iterator[bytes] | None = None

    @property
    def can_copy(self) -> bool:
        """Whether the next of its `chunks` can be copied now."""
        writer = self.incoming
        return self.chunks is not None and isinstance(writer, SegmentWriter) and not writer.is_writing


class BlockPuts:
    """The blocks that clients send to this peer.

    Args:
        replicator: It knows the intended holders of blocks and sends them copies.
    """

    def __init__(self, context: Context, store: Store, replicator: BlockReplicator) -> None:
        self._context = context
        self._store = store
        self._replicator = replicator
        self._failed = Recent[str, None](MAX_FAILED_PUTS)
        self._uploads: OrderedDict[str, _Upload] = OrderedDict()
        self._unstored: list[_Upload] = []  # most uploads are over, and every turn asks `has_work`

    def on_put(self, put: f.PutBlock, connection: Connection, now: float) -> None:
        """Handle a chunk of a block from a client."""
        upload = self._uploads.get(put.upload)
        if upload is not None and upload.is_stored and not self._replicator.holds(upload.file, upload.block):
            del self._uploads[put.upload]  # it has been dropped meanwhile, and has to be sent again
            upload = None
        client = connection, put.number
        if upload is None and put.offset == 0 and put.header:
            try:
                upload = self._begin_upload(put, client, now)
            except (StoreFull, DamagedSegment, OSError) as error:
                self._answer(client, put.upload, 0, now, **_refusal(error))
                return
        if upload is None:
            self._answer(client, put.upload, 0, now)
            return
        upload.client = client
        upload.heard_at = now
        if put.upload in self._uploads:
            self._uploads.move_to_end(put.upload)
        incoming = upload.incoming
        if upload.is_syncing or upload.chunks is not None:
            self._answer(client, put.upload, upload.size, now)
        elif isinstance(incoming, SegmentWriter):
            self._receive(put, upload, incoming, now)
        else:
            self._replace_slow_holders(upload, now)
            self._tell(put.upload, upload, now)

    def _receive(self, put: f.PutBlock, upload: _Upload, incoming: SegmentWriter, now: float) -> None:
        """Write a chunk if it is the next one, and tell the client how far its block has come."""
        client = upload.client
        try:
            if put.offset == incoming.received:
                size = plain_size(put.compressed, CHUNK_BYTES) if put.compressed else len(put.data)
                incoming.write_beside(partial(_data_of, put), size)
                upload.has_moved |= bool(size)
            received = incoming.received
            if received == incoming.size:
                upload.is_syncing = not incoming.finish()
                if not upload.is_syncing:
                    upload.incoming = None
                    self._stored(put.upload, upload, now)
                    return
        except (DamagedSegment, OSError) as error:
            self._fail(put.upload, upload, error, now)
            return
        self._answer(client, put.upload, received, now)

    def on_copy_equal(self, message: u.CopyEqual, now: float) -> None:
        """Make a block from an equal one. If that is not possible, the peer sends its bytes later."""
        name = xxh3_128_hexdigest(message.header)
        put = f.PutBlock(
            number=0, upload=name, header=message.header, offset=0, data=b"", blocks=MAX_BLOCKS, copies=1
        )
        if name in self._uploads and not self._uploads[name].is_stored:
            return
        with suppress(StoreFull, DamagedSegment, OSError):
            upload = self._begin_upload(replace(put, origin=message.origin), None, now)
            if upload.offer is None:
                _abort(self._uploads.pop(name))

    def _begin_upload(self, put: f.PutBlock, client: _Client, now: float) -> _Upload:
        parsed = parse_header(put.header)
        if not is_file_id(parsed.job) or parsed.stage != FILE_STAGE or len(parsed.covers.attempts) != 1:
            raise DamagedSegment("it is not a block of a file")
        block = block_of(parsed.covers.attempts[0])
        if block >= put.blocks:
            raise DamagedSegment(f"it is block {block} of a file of {put.blocks}")
        upload = _Upload(parsed.job, block, put.blocks, put.copies, parsed.size, client, now, None)
        is_held = self._replicator.holds(upload.file, block)  # a retry by a client that missed our reply
        if not is_held:
            self._begin_storing(upload, put, parsed)
        while len(self._uploads) >= MAX_UPLOADS:
            # Evict a stored upload, which its block identifies; otherwise the one idle longest.
            over = next(
                (name for name, one in self._uploads.items() if one.is_stored and not one.waiting), ""
            )
            _abort(self._uploads.pop(over or next(iter(self._uploads))))
        self._uploads[put.upload] = upload
        self._unstored.append(upload)
        if is_held:
            self._stored(put.upload, upload, now)
        return upload

    def _begin_storing(self, upload: _Upload, put: f.PutBlock, header: Header) -> None:
        """Link a block, or else open its segment. A link needs no room."""
        comes_alone = not put.data and not put.compressed
        if comes_alone and put.origin is not None:
            upload.incoming = link_to_part(self._store, header, put.origin)
        if upload.incoming is None:
            upload.incoming = self._store.receive(put.header, parsed=header)
        else:
            upload.is_syncing = True
        if not comes_alone:
            return
        ranges, related = self._equal_bytes(upload, header, put.origin)
        if ranges and sum(one.length for one in ranges) == header.size:
            upload.chunks = None if upload.is_syncing else read_ranges(ranges, COPY_BYTES)
            upload.offer = u.CopyEqual(header=put.header, origin=put.origin)
            upload.related = related

    def _equal_bytes(
        self, upload: _Upload, header: Header, origin: f.BlockOrigin | None
    ) -> tuple[list[FileRange], list[NodeId]]:
        """Return where a block's body is stored on this peer already, and the peers that have it likewise."""
        if origin is not None:
            holders = [one.id for one in self._context.view.ring_members if one.address in origin.holders]
            return ranges_in_part(self._store, origin), holders
        equal = equal_block(self._store, self._replicator.mine, upload.file, upload.block, header.digest)
        if equal is None:
            return [], []
        return [equal.body], self._replicator.staying_holders(equal.file, upload.block)

    def _fail(self, name: str, upload: _Upload, error: Exception, now: float) -> None:
        _abort(upload)
        del self._uploads[name]
        self._answer(upload.client, name, 0, now, **_refusal(error))

    @property
    def has_work(self) -> bool:
        """Whether `advance` has something to do."""
        return any(
            one.incoming is not None and (one.incoming.has_news or one.can_copy) for one in self._unstored
        )

    def advance(self, now: float) -> None:
        """Copy a little from an equal block, and start replicating the blocks whose sync has finished."""
        self._unstored = [one for one in self._unstored if one.incoming and one.incoming.is_under_way]
        for name, upload in self._uploads.items():
            if upload.can_copy:
                self._copy_some(name, upload)
                break
        for name, upload in [(name, one) for name, one in self._uploads.items() if one.is_syncing]:
            assert upload.incoming is not None
            try:
                if not upload.incoming.is_stored():
                    continue
            except (DamagedSegment, OSError) as error:
                self._fail(name, upload, error, now)
                continue
            upload.is_syncing = False
            upload.incoming = None
            self._stored(name, upload, now)

    def _copy_some(self, name: str, upload: _Upload) -> None:
        incoming = upload.incoming
        assert isinstance(incoming, SegmentWriter)
        assert upload.chunks is not None
        upload.has_moved = True
        try:
            incoming.copy_beside(upload.chunks, STEP_BYTES + COPY_BYTES)  # a block ends a little later
            if incoming.received == incoming.size:
                upload.chunks = None
                incoming.finish()
                upload.is_syncing = True
        except (DamagedSegment, OSError):
            _abort(self._uploads.pop(name))

    def _stored(self, name: str, upload: _Upload, now: float) -> None:
        """Send a newly stored block to its other holders."""
        self._replicator.report_changes(now)
        upload.is_stored = True
        if upload.client is None:
            return
        file = upload.file
        block = upload.block
        targets = self._replicator.targets(file, upload.blocks, upload.copies)[block]
        holders = self._replicator.staying_holders(file, block)
        related = sorted(filter(self._takes_offers, upload.related), key=lambda node: node not in targets)
        everybody = dict.fromkeys([*holders, *related, *targets])
        candidates = [node for node in everybody if node != self._context.me]
        others = [node for node in candidates[: upload.copies - 1] if node not in holders]
        upload.waiting = set(others)
        for node in others:
            offer = upload.offer if node in related else None
            self._replicator.copies.send(file, block, node, now, is_repair=False, offer=offer)
        self._replace_slow_holders(upload, now)
        self._tell(name, upload, now)

    def _takes_offers(self, node: NodeId) -> bool:
        return node in self._replicator.ring and node in self._replicator.staying

    def _replace_slow_holders(self, upload: _Upload, now: float) -> None:
        slow = self._slow_peers()
        for node in sorted(upload.waiting & slow):
            self._replace(upload, node, slow, now)

    def _slow_peers(self) -> set[NodeId]:
        return {one.id for one in self._context.view.ring_members if is_slow(one)}

    def _replace(self, upload: _Upload, node: NodeId, avoided: set[NodeId], now: float) -> bool:
        """Send a peer's copy to another one, and wait for that instead; return False if there is none."""
        file = upload.file
        block = upload.block
        ring = self._replicator.ring
        holders = {self._context.me, *self._replicator.holders(file, block), *upload.waiting} - {node}
        unwanted = {node, *avoided, *upload.replaced}
        owners = ring.owners(block_key(file, block), len(ring)) if len(ring) else ()
        substitutes = ring.apart([one for one in owners if one not in unwanted], sorted(holders))
        if not substitutes:
            return False
        upload.replaced.add(node)
        upload.waiting ^= {node, substitutes[0]}
        self._replicator.copies.send(file, block, substitutes[0], now, is_repair=False)
        return True

    def _tell(self, name: str, upload: _Upload, now: float) -> None:
        """Reply to a client's chunk, including the number of copies once it is final."""
        copies = 0
        if upload.is_stored and not upload.waiting:
            here = [member.id for member in self._context.view.ring_members]
            copies = max(1, len(self._replicator.holdings.of(upload.file, upload.block, here)))
        self._answer(upload.client, name, upload.size, now, copies=copies)

    def _answer(self, client: _Client, name: str, received: int, now: float, **more: Any) -> None:
        if client is None:
            return
        connection, number = client
        answer = f.BlockPut(number=number, upload=name, received=received, sent_at_s=now, **more)
        self._context.answer(connection, answer)

    def no_more_awaited(self, file: str, block: int, node: NodeId, now: float) -> None:
        """Stop waiting for a copy that has arrived, or replace one that has failed."""
        for name, upload in self._uploads.items():
            if (upload.file, upload.block) != (file, block) or node not in upload.waiting:
                continue
            holders = self._replicator.holders(file, block)
            is_missing = node not in holders and len(holders) < upload.copies
            if is_missing and (
                self._replace(upload, node, self._slow_peers(), now)
                or self._replace(upload, node, set(), now)
            ):
                continue
            upload.waiting.discard(node)
            if not upload.waiting:
                self._tell(name, upload, now)

    def moving(self) -> tuple[str, ...]:
        """Return the files that received bytes since the last call or are being copied."""
        found = {one.file for one in self._uploads.values() if one.has_moved or one.is_syncing or one.waiting}
        for upload in self._uploads.values():
            upload.has_moved = False
        return tuple(sorted(found))

    def drop_idle(self, now: float) -> None:
        """Remove the uploads of clients that have timed out, and the late copies of failed puts."""
        for file in self._failed:
            if not self._store.is_empty(file):
                self._store.drop_job(file)
        for name, upload in list(self._uploads.items()):
            if now - upload.heard_at > UPLOAD_IDLE_S and not upload.is_syncing:
                del self._uploads[name]
                _abort(upload)

    def abort(self, file: str) -> None:
        """Remove the blocks of a put that will never ask for its name."""
        self._failed[file] = None
        self._store.drop_job(file)
        for name, upload in list(self._uploads.items()):
            if upload.file == file and not upload.is_syncing:
                _abort(self._uploads.pop(name))

    def close(self) -> None:
        """Remove partially received blocks."""
        for upload in self._uploads.values():
            _abort(upload)
        self._uploads.clear()


def _abort(upload: _Upload) -> None:
    if upload.incoming is not None:
        upload.incoming.abort()


def _data_of(put: f.PutBlock) -> bytes:
    """Return a chunk's plain bytes; raises `DamagedSegment`."""
    if not put.compressed:
        return put.data
    data = decompress(put.compressed, CHUNK_BYTES)
    if not data:
        raise DamagedSegment("a compressed chunk is malformed or too large")
    return data


def _refusal(error: Exception) -> dict[str, Any]:
    """Return the fields of `BlockPut` that say why a block is not taken."""
    if isinstance(error, StoreFull):
        return {"reason": str(error), "code": FileReason.FULL}
    is_full = isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT)
    reason = f"it cannot be stored: {getattr(error, 'strerror', None) or error}"[:1_000]
    return {"reason": reason, "code": FileReason.FULL if is_full else FileReason.DISK}


# -- part blocks ----------------------------------------------------------------------------------------
#
# Finds the bytes of an output's block in the result's part that it is cut from.
#
# A part is already on as many peers as its file needs. So the peer that publishes it sends each block's
# header with its `BlockOrigin`, and the part's holders make the block on their own disks. Such a file stays
# where it is made (`p2p.files.replication`).
#
# =======================================  ==============================================================
# the holder                               the block is
# =======================================  ==============================================================
# has the part with the origin's digest    linked to it, unread (`p2p.storage.linked_blocks`)
# has it otherwise, or cannot link         copied, and verified against the header's digest
# has restarted since it stored the part   the same
# lacks it, or its copy fails that check   sent by the publisher, or by the first holder
# =======================================  ==============================================================
#
# *A link has the right bytes.* The publisher has made the header for bytes with the record's digest, and the
# holder has stored its part under that digest. The attempt's number would not do: the two sides of a cut may
# have given it to different outputs. A part that has rotted since is found as a rotted block would be.


def ranges_in_part(store: Store, origin: BlockOrigin) -> list[FileRange]:
    """Return where a block's body is on this peer; nothing if its part is not here."""
    located = store.find(origin.job, origin.stage, origin.attempt)
    if located is None or any(offset + length > located.length for offset, length in origin.ranges):
        return []
    return [FileRange(located.path, located.offset + offset, length) for offset, length in origin.ranges]


def link_to_part(store: Store, header: Header, origin: BlockOrigin) -> Linking | None:
    """Begin to link a block; None if it must be copied or sent. Raises like `Store.find_own`."""
    if not origin.digest:
        return None
    if origin.stage < 0 or store.find_own(origin.job, origin.stage, origin.attempt) is None:
        return None
    sources = store.sources(origin.job, origin.stage, (origin.attempt,), ()) or []
    if origin.digest != (known_digest(sources) or store.body_digest(sources)):
        return None
    ranges = ranges_in_part(store, origin)
    is_one_range = all(one.offset + one.length == following.offset for one, following in pairwise(ranges))
    if not ranges or not is_one_range or sum(one.length for one in ranges) != header.size:
        return None
    return store.links.begin(header, ranges[0].path, ranges[0].offset)
