"""Measures how fast a peer sends, so that a leader can weigh fetching its data against waiting for a slot.

While a large transfer is under way, the link always has something to carry. So all bytes that the peer
delivers in that time, over its length, are a sample of the link's speed. A small transfer would only measure
round trips and syncs. Bytes count before compression, as inputs do.
This watches real transfers; `p2p.transfers.link_meter` measures before there are any.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from typing import Final

LEAST_MEASURED_BYTES: Final = 256 << 10
SAMPLE_S: Final = 1.0
SMOOTHING: Final = 0.3
# A link that is taken for slow gets little to carry, so its measurement might never be renewed.
TRUSTED_S: Final = 600.0


class LinkSpeed:
    """The speed of one peer's link.

    Attributes:
        bytes_per_s: It is a moving average. It is 0 until the link is measured, and again after `TRUSTED_S`
            without a large transfer.
    """

    def __init__(self) -> None:
        self.bytes_per_s = 0
        self._large: set[int] = set()
        self._since = 0.0
        self._delivered_bytes = 0
        self._delivered_at = 0.0

    def tick(self, now: float) -> None:
        """Forget a measurement that has grown old."""
        if now - self._since > TRUSTED_S:
            self.bytes_per_s = 0

    def began(self, transfer: int, size_bytes: int, now: float) -> None:
        """A transfer begins that nothing but the link holds back."""
        if size_bytes < LEAST_MEASURED_BYTES:
            return
        if not self._large:
            self._since = now
            self._delivered_bytes = 0
        self._large.add(transfer)

    def delivered(self, transfer: int, size_bytes: int, now: float) -> None:
        """Bytes of any transfer were acknowledged."""
        self._delivered_bytes += size_bytes
        self._delivered_at = now
        # A large transfer to a frozen peer leaves the link idle, however many small ones arrive.
        if transfer in self._large and now - self._since >= SAMPLE_S:
            self._take_sample()

    def ended(self, transfer: int) -> None:
        """A transfer is over, well or not."""
        if self._large == {transfer} and self._delivered_bytes >= LEAST_MEASURED_BYTES:
            self._take_sample()
        self._large.discard(transfer)

    def _take_sample(self) -> None:
        took_s = self._delivered_at - self._since
        if took_s > 0:
            sample = self._delivered_bytes / took_s
            before = self.bytes_per_s or sample
            self.bytes_per_s = max(1, round((1 - SMOOTHING) * before + SMOOTHING * sample))
        self._since = self._delivered_at
        self._delivered_bytes = 0
