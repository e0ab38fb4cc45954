"""Sends the ring the blocks of blobs that it lacks.

Theory
------
The client asks one peer which blocks have too few copies. The question also *leases* the blobs: all peers
keep and repair them for a while, as if a job read them. The client renews the lease as long as it sends.

=================  ================================================================================
a block has        the client
=================  ================================================================================
enough copies      does nothing
too few            offers it to a holder, which needs none of its bytes and makes the other copies
none               sends it, as in a put
a relative         offers it to that one's holder first (`p2p.files.blobs.relatives`)
=================  ================================================================================

A holder may evict a block before it hears of the lease, or die. So the client asks again at the end.

A task can finish before its held block is offered, and the program may then move or overwrite the file. Such
a block is skipped: the lease makes peers repair its copies.

Reads files, and waits.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from mapreduce.bitmaps import is_set
from mapreduce.system.changes.contents import FileChanged
from mapreduce.system.changes.digest_cache import forget_digests
from p2p.blocks import AFTER_BYTES, NoRoom, RingPath, block_count
from p2p.client.blobs.planning import Blob
from p2p.client.files import DEFAULT_REPLICAS, SENT_AGAIN, FileClient, block_segment
from p2p.client.storing.lanes import Block
from p2p.errors import BlocksVanished
from p2p.messages.files import BLOB_BLOCKS_AT_A_TIME, AskBlobs, BlobRange, BlobsLack, ScarceBlock

if TYPE_CHECKING:
    from p2p.client.blobs.releasing import MappedInput


RENEW_LEASE_S = 5.0
RENEWING_PEERS = 3  # they take turns, since any may have died unnoticed


@dataclass(slots=True)
class _Shipment:
    """The state of one call of `BlobClient.send`."""

    blobs: dict[str, Blob]
    replicas: int
    on_progress: Callable[[int, int], object]
    leased_at: float
    renewals: int = 0
    total_bytes: int = 0
    stored_bytes: int = 0
    has_sent_bytes: bool = False


class BlobClient(FileClient):
    """A client that sends blobs; see `Client` for its arguments.

    Attributes:
        mapped: It is set if all blobs are for one job. Blocks which that job has mapped never lack.
    """

    mapped: MappedInput | None = None

    def lacking_bytes(self, blobs: Iterable[Blob]) -> int:
        """Return how many bytes `send` would send now. This leases the blobs too."""
        by_id = {blob.path.file: blob for blob in blobs}
        return _absent_bytes(self._scarce_blocks(by_id, 1), by_id)

    def send(
        self,
        blobs: Iterable[Blob],
        *,
        replicas: int = DEFAULT_REPLICAS,
        on_progress: Callable[[int, int], object] = lambda _sent, _total: None,
        on_arrived: Callable[[RingPath], object] = lambda _path: None,
    ) -> None:
        """Bring blobs to the ring, in order. Peers keep them for at least 30 s afterwards.

        Args:
            replicas: Each block gets this many copies, if enough peers have room.
            on_progress: It gets the bytes sent and the total, several times a second. It may raise to stop.
            on_arrived: It is called once for each blob that has its copies. Neither callback may use this
                client.

        Raises:
            FileChanged, OSError: a file no longer has planned bytes that the ring lacks, or cannot be read.
            RingFull, BlocksVanished, NoPeerReached: the ring does not take or keep a block.
        """
        by_id = {blob.path.file: blob for blob in blobs}
        shipment = _Shipment(by_id, replicas, on_progress, leased_at=time.monotonic())
        scarce = self._scarce_blocks(by_id, replicas)
        blocks_left = Counter(row.file for row in scarce)
        for file, blob in by_id.items():
            if not blocks_left[file]:
                on_arrived(blob.path)

        def count_stored(file: str) -> None:
            blocks_left[file] -= 1
            if not blocks_left[file]:
                on_arrived(by_id[file].path)

        shipment.total_bytes = _absent_bytes(scarce, by_id)
        self._supply(shipment, scarce, count_stored, is_repeat=False)
        self._resend_lost(shipment)

    def _resend_lost(self, shipment: _Shipment) -> None:
        for _ in range(SENT_AGAIN):
            scarce = self._scarce_blocks(shipment.blobs, shipment.replicas)
            lost = [row for row in scarce if not row.is_held]
            shipment.has_sent_bytes = False
            self._supply(shipment, lost, lambda _file: None, is_repeat=True)
            if not shipment.has_sent_bytes:  # at most, the peer had not yet heard of the last blocks
                return
        raise BlocksVanished("peers keep losing the data that is sent to them: try again")

    def _scarce_blocks(self, blobs: dict[str, Blob], replicas: int) -> list[ScarceBlock]:
        questions = _questions(blobs.values(), replicas, self._job)
        scarce = [row for question in questions for row in self.ask(question, BlobsLack).rows]
        mapped = {} if self.mapped is None else self.mapped.blocks  # afterwards, so that it covers all drops
        return [row for row in scarce if not is_set(mapped.get(row.file, 0), row.block)]

    @property
    def _job(self) -> str:
        return "" if self.mapped is None else self.mapped.job

    def _supply(
        self,
        shipment: _Shipment,
        scarce: Sequence[ScarceBlock],
        on_stored: Callable[[str], None],
        *,
        is_repeat: bool,
    ) -> None:
        if not all(row.addresses for row in scarce):
            raise self._full("no peer has room: every disk is nearly full")

        is_absent = {(row.file, row.block): not row.is_held for row in scarce}
        coming = (self._block_of(shipment.blobs[row.file], row, is_repeat=is_repeat) for row in scarce)
        try:
            for block, _ in self._send_blocks(coming, shipment.replicas, partial(self._keep_up, shipment)):
                size_bytes = _block_bytes(shipment.blobs[block.file].path, block.number)
                if not block.may_be_there:
                    shipment.has_sent_bytes = True
                    shipment.stored_bytes += size_bytes
                elif is_absent[block.file, block.number] and not is_repeat:
                    shipment.total_bytes -= size_bytes
                on_stored(block.file)
        except NoRoom as error:
            raise self._full(str(error)) from None

    def _block_of(self, blob: Blob, row: ScarceBlock, *, is_repeat: bool) -> Block:
        blocks = block_count(blob.path.size_bytes, blob.path.block_bytes)
        block = Block(row.block, partial(_read_segment, blob, row), file=row.file, blocks=blocks)
        block.may_be_there = row.is_held or row.has_relative or is_repeat
        block.targets.extend(row.addresses)
        block.further_targets = partial(self._further_targets, row.file, blocks)
        return block

    def _keep_up(self, shipment: _Shipment, bytes_under_way: int) -> None:
        """Report progress, and renew the lease without waiting for the answers."""
        if shipment.total_bytes:
            sent_bytes = min(shipment.stored_bytes + bytes_under_way, shipment.total_bytes)
            shipment.on_progress(sent_bytes, shipment.total_bytes)
        if time.monotonic() - shipment.leased_at >= RENEW_LEASE_S:
            shipment.leased_at = time.monotonic()
            shipment.renewals += 1
            candidates = self._silent_last(self._addresses)[:RENEWING_PEERS]
            address = candidates[shipment.renewals % len(candidates)]
            for question in _questions(
                shipment.blobs.values(), shipment.replicas, self._job, only_renews=True
            ):
                self._send(address, self._numbered(question))


def _read_segment(blob: Blob, row: ScarceBlock) -> tuple[bytes, bytes] | None:
    """Return a block's header and body; None if its file has changed, but peers hold the block."""
    start = row.block * blob.path.block_bytes
    end = start + blob.path.block_bytes
    try:
        data = blob.read(start - 1, end + AFTER_BYTES)
    except FileChanged as error:
        forget_digests(error.path)
        if row.is_held:
            return None
        raise
    first = 1 if start else 0
    last = first + blob.path.block_bytes
    return block_segment(row.file, row.block, memoryview(data)[first:last], data[:first], data[last:])


def _questions(
    blobs: Iterable[Blob], replicas: int, job: str, *, only_renews: bool = False
) -> Iterator[AskBlobs]:
    """Cover all blocks with questions whose answers fit in a message."""
    question = partial(AskBlobs, number=0, replicas=replicas, only_renews=only_renews, job=job)
    rows: list[BlobRange] = []
    covered = 0
    for blob in blobs:
        blocks = block_count(blob.path.size_bytes, blob.path.block_bytes)
        for first in range(0, blocks, BLOB_BLOCKS_AT_A_TIME):
            row = BlobRange(file=blob.path.file, blocks=blocks, first=first)
            if covered + len(row.covered) > BLOB_BLOCKS_AT_A_TIME:
                yield question(rows=tuple(rows))
                rows = []
                covered = 0
            rows.append(row)
            covered += len(row.covered)
    if rows:
        yield question(rows=tuple(rows))


def _absent_bytes(scarce: Iterable[ScarceBlock], blobs: dict[str, Blob]) -> int:
    return sum(_block_bytes(blobs[row.file].path, row.block) for row in scarce if not row.is_held)


def _block_bytes(path: RingPath, block: int) -> int:
    return min(path.block_bytes, path.size_bytes - block * path.block_bytes)
