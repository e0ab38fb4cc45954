"""Fits the window, the chunk size and compression to the speed of one link.

Theory
------
TCP fills every queue on a slow path with whatever it is given. Pings and votes then wait behind the data,
and the peer looks dead. So senders keep in flight only what the link delivers in its base round trip plus
`QUEUE_S`. Like LEDBAT (RFC 6817), this controls delay instead of loss.

Each acknowledged chunk is a sample: the bytes delivered during its round trip. The window moves towards the
size that fits that rate, by at most the chunk's size, so it at most doubles in a round trip:

round trip                            window
------------------------------------  -----------------------------------------------------------------
within base + `QUEUE_S`               grows, if the sample supports that; an idle link keeps its window
longer                                shrinks
longer, with the window at its least  the delay is not ours, so the base rises, up to `OTHERS_DELAY_S`

A round trip also includes the queue in the other direction. Of an upload and a download on one link, the
one with the larger window would thus push the other out. So answers carry the peer's time, which
tells the two directions apart, and only our own queue counts.

A chunk takes a quarter of the window. Progress thus shows several times a second at any speed, and timeouts
need not know the rate. Only a link that slows down suddenly has large chunks in flight (`grace_s`). Each
chunk costs both loops a turn, so chunks that compress well hold more plain bytes, and so do those of flows
that share a link or get prompt answers. They never hold more than the window, since the next one may not
shrink.

The same samples decide whether chunks are compressed (`p2p.transfers.compression`). A busy sender reads many
acknowledgements at once, so there a sample counts as no faster than its chunks were sent.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from math import inf
from typing import Final

from p2p.transfers.chunk_codec import compress
from p2p.transfers.compression import BURST_BYTES, Compression, Delivered, Mark

WINDOW_BYTES: Final = 4 << 20
FIRST_WINDOW_BYTES: Final = 16 << 10
LEAST_WINDOW_BYTES: Final = 8 << 10
LEAST_CHUNK_BYTES: Final = 4 << 10
CHUNKS_PER_WINDOW: Final = 4
MOST_CHUNK_BYTES: Final = WINDOW_BYTES // CHUNKS_PER_WINDOW
QUEUE_S: Final = 0.25  # half of the LAN profile's probe timeout
PROMPT_S: Final = QUEUE_S / 4
GAP_S: Final = 1.0  # between two acknowledgements; a window that fits its link leaves none so long
OTHERS_DELAY_S: Final = 0.5
CLOCK_DRIFT: Final = 2e-4  # at most, between two machines
LONGEST_BASE_S: Final = 1.0
SLOWEST_BYTES_PER_S: Final = 64 << 10
LOOK_EVERY_S: Final = 0.01
SKIPPED_CHUNKS: Final = 7  # not compressed after one that did not shrink


@dataclass(frozen=True, slots=True)
class Flight:
    """A chunk that has not been acknowledged, and what the link had delivered when it was sent."""

    wire_bytes: int
    plain_bytes: int
    sent_at: float
    wire_before: int
    sending_s: float  # how long it took to send all that was in flight with it
    mark: Mark


class Pace:
    """The flow of chunks over one link, in one direction.

    Args:
        is_near: The other end is on this machine, so nothing is compressed.
        first_bytes: The window begins at this size.
        least_bytes: The window never shrinks below this size.
        by_all: It is shared with this loop's other flows in the same direction.
        clock: It times the codec, in seconds.
        is_link_idle: It asks the sender's kernel. The receiving end calls `saw_link` instead.
    """

    def __init__(
        self,
        *,
        is_near: bool,
        first_bytes: int = FIRST_WINDOW_BYTES,
        least_bytes: int = LEAST_WINDOW_BYTES,
        by_all: Delivered | None = None,
        clock: Callable[[], float] = float,
        is_link_idle: Callable[[], bool] | None = None,
    ) -> None:
        self.is_near = is_near
        self.window_bytes = first_bytes
        self.out_bytes = 0
        self.shares_link = False  # with the sender's flows to others
        self._least_bytes = least_bytes
        self.base_s = LONGEST_BASE_S
        self._least_own_way_s = self._least_other_way_s = inf  # the clocks' offset cancels in their sum
        self._stamped_at = self._other_delay_s = 0.0
        self._clock = clock
        self._is_link_idle = None if is_near else is_link_idle
        self._looked_at = -inf
        self._wire_delivered = 0
        self._sending_since = 0.0
        # Bytes that stay on this machine say nothing about its link.
        self._compression = Compression(Delivered() if is_near or by_all is None else by_all)
        self._is_prompt = False  # the last chunk was acknowledged within `PROMPT_S`
        self._skipped = 0
        self._compression_ratio = 1  # of the last chunk, rounded down
        # The last run of chunks that met a queue.
        self._queued_since = inf
        self._queued_until = -inf
        self._followed_gap = False  # its last chunk did

    @property
    def has_room(self) -> bool:
        """Whether another chunk may be sent."""
        return self.out_bytes < self.window_bytes

    @property
    def chunk_bytes(self) -> int:
        """The plain size of the next chunk, a power of two."""
        ratio = self._compression_ratio if self.is_slow else 1
        share = (
            ratio * (2 if self.shares_link or self._is_prompt else 1) * self.window_bytes // CHUNKS_PER_WINDOW
        )
        fitting = min(self.window_bytes, share, MOST_CHUNK_BYTES)
        return max(LEAST_CHUNK_BYTES, 1 << fitting.bit_length() - 1)

    @property
    def grace_s(self) -> float:
        """How long one chunk in flight may take if the link has just become very slow."""
        return 0.0 if self.is_near else min(self.out_bytes, self.chunk_bytes) / SLOWEST_BYTES_PER_S

    @property
    def is_slow(self) -> bool:
        """Whether compression pays."""
        return not self.is_near and self._compression.pays

    def saturated_s(self, now: float) -> float:
        """Return for how long the window has been in use and its chunks have waited in a queue."""
        return max(0.0, self._queued_until - self._queued_since) if now - self._queued_until < GAP_S else 0.0

    def compressed(self, data: bytes) -> bytes:
        """Return a chunk compressed, or b"" if it is better sent as it is."""
        if not self.tries_compressing(len(data)):
            return b""
        began_at = self._clock()
        compressed = compress(data)
        self.tried_compressing(len(data), len(compressed or data), self._clock() - began_at)
        return compressed

    def tries_compressing(self, plain_bytes: int) -> bool:
        """Decide whether the next chunk goes to the codec. If so, `tried_compressing` wants the outcome."""
        if not self.is_slow or plain_bytes < LEAST_CHUNK_BYTES // 4:
            return False
        if self._skipped:
            self._skipped -= 1
            return False
        return True

    def tried_compressing(self, plain_bytes: int, wire_bytes: int, took_s: float) -> None:
        """Note what the codec has made of a chunk."""
        self._skipped = 0 if wire_bytes < plain_bytes else SKIPPED_CHUNKS
        self._compression_ratio = plain_bytes // wire_bytes
        self.shrank(plain_bytes, wire_bytes, took_s)

    def shrank(self, plain_bytes: int, compressed_bytes: int, took_s: float) -> None:
        """See `Compression.shrank`."""
        self._compression.shrank(plain_bytes, compressed_bytes, took_s)

    def sent(self, wire_bytes: int, plain_bytes: int, now: float) -> Flight:
        """Count a chunk as in flight, until it is given to `arrived` or `dropped`."""
        if not self.out_bytes:
            self._sending_since = now
        self.out_bytes += wire_bytes
        sending_s = now - self._sending_since
        return Flight(
            wire_bytes=wire_bytes,
            plain_bytes=plain_bytes,
            sent_at=now,
            wire_before=self._wire_delivered,
            sending_s=sending_s,
            mark=self._compression.sent(plain_bytes, wire_bytes),
        )

    def dropped(self, flight: Flight) -> None:
        """Forget a chunk that was lost or is not awaited any more."""
        self.out_bytes -= flight.wire_bytes

    def arrived(self, flight: Flight, now: float, other_way_s: float | None = None) -> None:
        """Adapt to a chunk's acknowledgement.

        Args:
            other_way_s: Its acknowledgement or request took this long, plus any fixed offset between clocks.
        """
        self.out_bytes -= flight.wire_bytes
        self._wire_delivered += flight.wire_bytes
        self._compression.arrived(flight.mark, flight.plain_bytes, flight.wire_bytes, self.window_bytes)
        self._sending_since = max(self._sending_since, flight.sent_at)
        trip_s = max(now - flight.sent_at, 1e-4)
        if flight.plain_bytes >= self.chunk_bytes // 2:  # a small chunk measures only latency
            self._compression.sample(flight.mark, flight.sent_at, max(trip_s, flight.sending_s), now)
        if self._is_link_idle is not None and self._may_look(flight, now):
            self.saw_link(flight, now, is_idle=self._is_link_idle())
        self._is_prompt = trip_s < PROMPT_S
        self.base_s = min(self.base_s, trip_s)
        other_queue_s = 0.0 if other_way_s is None else self._other_queue_s(trip_s, other_way_s, now)
        wanted_s = self.base_s + other_queue_s + QUEUE_S
        window = self.window_bytes
        if trip_s < self.base_s + QUEUE_S / 2 or 2 * (self.out_bytes + flight.wire_bytes) < window:
            self._queued_since = inf
        else:
            self._note_queue(flight, now)
        fitting = int((self._wire_delivered - flight.wire_before) * wanted_s / trip_s)
        if trip_s <= wanted_s:
            # A token bucket passes a burst at once, so only a window that is in use may grow.
            fitting = min(fitting, 4 * (self._wire_delivered - flight.wire_before))
            self.window_bytes = max(window, min(fitting, window + flight.wire_bytes, WINDOW_BYTES))
        elif window > self._least_bytes:
            self.window_bytes = min(window, max(fitting, window - flight.wire_bytes, self._least_bytes))
        else:
            risen_s = max(0.0, min(trip_s - other_queue_s, OTHERS_DELAY_S) - self.base_s)
            self.base_s += risen_s
            self._least_own_way_s += risen_s

    def saw_link(self, flight: Flight, now: float, *, is_idle: bool) -> None:
        """Take what the sender's kernel says, after a chunk has `arrived`."""
        if self._may_look(flight, now):
            self._looked_at = now
            is_burst = self._wire_delivered - flight.wire_before < BURST_BYTES
            self._compression.saw_link(is_idle=is_idle and not is_burst)

    def _may_look(self, flight: Flight, now: float) -> bool:
        """Whether a look tells something new. Any link is idle at the start and at the end of a flow."""
        is_flowing = self.out_bytes > 0 and flight.sending_s > self.base_s
        return is_flowing and now - self._looked_at >= LOOK_EVERY_S

    def _note_queue(self, flight: Flight, now: float) -> None:
        """Extend the run of chunks that met a queue, or begin a new one."""
        follows_gap = now - self._queued_until >= GAP_S
        # A single gap is an outage, and says nothing about speed. A collapsed link has one before each chunk.
        was_outage = follows_gap and not self._followed_gap
        is_new_run = was_outage or flight.sent_at > self._queued_until
        self._queued_since = now if is_new_run else min(self._queued_since, now)
        self._queued_until = now
        self._followed_gap = follows_gap and now - flight.sent_at >= GAP_S  # else the link was idle

    def _other_queue_s(self, trip_s: float, other_way_s: float, now: float) -> float:
        """Return the delay in the other direction. Also correct the base: no trip may find both ways free."""
        drift_s = CLOCK_DRIFT * (now - self._stamped_at)
        self._stamped_at = now
        self._least_own_way_s = min(trip_s - other_way_s, self._least_own_way_s + drift_s)
        self._least_other_way_s = min(other_way_s, self._least_other_way_s + drift_s)
        if self._least_own_way_s + self._least_other_way_s < 0:
            # A clock has jumped, as after a sleep. The queues are taken to be as they were before.
            self._least_other_way_s = other_way_s - min(self._other_delay_s, trip_s - self.base_s)
            self._least_own_way_s = self.base_s - self._least_other_way_s
        self.base_s = min(self.base_s, self._least_own_way_s + self._least_other_way_s)
        self._other_delay_s = other_way_s - self._least_other_way_s
        return min(self._other_delay_s, OTHERS_DELAY_S)
