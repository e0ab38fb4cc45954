"""What tests need to send blobs to peers in memory, and to read them there."""

from __future__ import annotations

import threading
from pathlib import Path
from typing import Any

from p2p.blobs import Extent
from p2p.client.blobs.client import BlobClient
from p2p.client.blobs.planning import Blob, plan_blobs
from p2p.files.blobs.extent_copies import ExtentCopy
from p2p.messages.files import PutBlock
from tests.p2p.memory_swarm import MemorySwarm, Node
from tests.p2p.ring_puts import copies


class CountingClient(BlobClient):
    sent_bytes = 0

    def _send(self, address: str, message: Any) -> None:
        if isinstance(message, PutBlock):
            self.sent_bytes += len(message.data or message.compressed)
        super()._send(address, message)


def blob_of(path: Path, data: bytes) -> Blob:
    path.write_bytes(data)
    (blob,) = plan_blobs([str(path)]).blobs
    return blob


def copies_of(ring: MemorySwarm, blob: Blob) -> list[int]:
    return copies(ring, len(blob.path.blocks(0, -1)), blob.path.file)


def sent_between_peers(ring: MemorySwarm) -> int:
    return sum(node.engine.parts.bulk.bytes_sent for node in ring.nodes.values())


def copy_out(ring: MemorySwarm, node: Node, targets: list[tuple[Extent, str]]) -> ExtentCopy:
    def is_done() -> bool:
        for thread in threading.enumerate():
            if thread.name == "extents":
                thread.join()
        return copy.is_done

    copy = node.engine.parts.extent_copies.begin(targets, ring.now)
    assert ring.run(60, is_done)
    return copy
