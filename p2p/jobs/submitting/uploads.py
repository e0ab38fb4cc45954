"""Reassembles specs that clients upload in chunks because they exceed one message. Pure.

Chunks are accepted in order, and the acknowledged offset shows the client if one was lost. Uploads are
bounded in number and size. The one idle longest is evicted first, and abandoned ones are dropped.
"""

from __future__ import annotations

from collections import OrderedDict
from dataclasses import dataclass

from p2p.messages import jobs as q
from p2p.messages.specs import MAX_SPEC_BYTES, spec_digest
from p2p.transfers.chunk_codec import decompress

MAX_UPLOADS = 16
MAX_UPLOAD_BYTES = MAX_SPEC_BYTES
UPLOAD_IDLE_S = 60.0


@dataclass(slots=True)
class _Upload:
    data: bytearray | bytes  # bytes once it is complete
    size_bytes: int
    heard_at: float
    digest: str = ""


class Uploads:
    """The specs that clients are uploading to one peer."""

    def __init__(self) -> None:
        self._uploads: OrderedDict[str, _Upload] = OrderedDict()

    def take(self, chunk: q.Upload, now: float) -> q.Uploaded:
        """Take a chunk; returns how far it is."""
        upload = self._uploads.get(chunk.upload)
        if upload is None and chunk.offset == 0 and chunk.size_bytes <= MAX_UPLOAD_BYTES:
            if len(self._uploads) >= MAX_UPLOADS:
                self._uploads.popitem(last=False)
            upload = self._uploads[chunk.upload] = _Upload(bytearray(), chunk.size_bytes, now)
        received = 0
        if upload is not None:
            upload.heard_at = now
            self._uploads.move_to_end(chunk.upload)
            data = self._bytes_of(chunk)
            fits = len(upload.data) + len(data) <= upload.size_bytes
            if chunk.offset == len(upload.data) and fits:
                upload.data += data
            received = len(upload.data)
        return q.Uploaded(number=chunk.number, upload=chunk.upload, received=received)

    def _bytes_of(self, chunk: q.Upload) -> bytes:
        if chunk.same_as is None:
            return decompress(chunk.compressed, q.CHUNK_BYTES) if chunk.compressed else chunk.data
        name, offset, length = chunk.same_as
        if name not in self._uploads:
            return b""
        return bytes(self._uploads[name].data[offset : offset + min(length, q.CHUNK_BYTES)])

    def whole(self, name: str, now: float) -> bytes | None:
        """Return a complete upload, or None. A client that waits for its job asks again, which keeps it."""
        upload = self._uploads.get(name)
        if upload is None or len(upload.data) != upload.size_bytes:
            return None
        upload.heard_at = now
        upload.data = bytes(upload.data)
        return upload.data

    def digest(self, name: str) -> str:
        """Return the digest of an upload that `whole` has returned."""
        upload = self._uploads[name]
        upload.digest = upload.digest or spec_digest(bytes(upload.data))
        return upload.digest

    def tick(self, now: float) -> None:
        """Drop abandoned uploads."""
        for name, upload in list(self._uploads.items()):
            if now - upload.heard_at > UPLOAD_IDLE_S:
                del self._uploads[name]
