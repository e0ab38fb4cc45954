"""Decides whether the chunks of one flow arrive sooner if they are compressed.

Theory
------
Compression saves the link some bytes, and costs both ends time. It pays while the link needs
longer for the saved bytes than the codec needs for the chunk. So the *break-even speed* is what the codec has
lately saved in a second, by the wall clock. It is lower for data that shrinks little, and on a slow or busy
machine. But the wall clock also counts the time in which other processes run, which raw chunks would not
save. So it has a floor, and a link of 250 Mbit/s is always below it.

Each acknowledged chunk is a sample: the bytes on the wire during its round trip, if they exceed a burst. The
flows of one loop share its link and its time, so a sample includes the other flows' bytes, up to `MOST_FLOWS`
times its own. A flow to a slow peer thus stays compressed beside fast ones.

A busy loop at either end makes a link look slow, and compression makes both ends busier. But no load makes a
link look fast. So one fast sample outweighs the slow ones around it:

event                                   compression
--------------------------------------  ---------------------------------------------------------------
a sample at the break-even speed        stops
`TRUSTED_S` of sending without another  resumes; idle time does not count
plain bytes at `CODEC_BYTES_PER_S`      stops while that lasts
`IDLE_LOOKS` find the link idle         stops while that lasts
every `WINDOWS_PER_TRIAL` windows       stops for one round trip, in case the codec itself is the limit

On machines that stay busy, no sample is fast. So the sender also *looks* whether its chunks wait for the link
at all (`p2p.transport.idle_links`).

A trial stays within the window, so it adds no queue. A client that fetches makes none: its window counts
plain bytes, which a slow link could not carry uncompressed.

Without compression, nothing would show that the data or the load has changed. So one chunk is compressed
after every `KNOWN_FOR_BYTES`.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from math import inf
from typing import Final, NamedTuple

__all__ = ["BURST_BYTES", "Compression", "Delivered", "Mark"]

CODEC_BYTES_PER_S: Final = 100 << 20  # a third of zstd's level 1 on text, as the sender has other work
LEAST_BREAK_EVEN_BYTES_PER_S: Final = 36 << 20
ASSUMED_CODEC_BYTES_PER_S: Final = 300 << 20  # without a clock
LEAST_TIMED_BYTES: Final = 64 << 10  # a flow begins with smaller chunks, and the first one imports the codec
BOTH_ENDS: Final = 1.5  # the codec's time at both ends, over that at the sender
LEAST_SAVING: Final = 0.25  # so that a chunk that does not shrink makes no slow link count as fast
BURST_BYTES: Final = 512 << 10  # a slow link may pass less than this at any speed
MOST_FLOWS: Final = 3
TRUSTED_S: Final = 2.0
FIRST_TRIAL_BYTES: Final = 8 << 20  # a short transfer needs none
WINDOWS_PER_TRIAL: Final = 32  # so trials take about 3 % of a slow link's time
LEAST_TRIAL_BYTES: Final = 2 * BURST_BYTES  # a smaller window proves nothing
LOOKS: Final = 12  # the latest ones count
IDLE_LOOKS: Final = 4  # a limiting link is hardly ever idle, but an idle one may await a delayed ACK
KNOWN_FOR_BYTES: Final = 64 << 20


@dataclass(slots=True)
class Delivered:
    """What some flows have delivered."""

    wire_bytes: int = 0


class Mark(NamedTuple):
    """Whether a chunk was sent with compression off, and what its flow and all flows had delivered then."""

    is_raw: bool
    plain_bytes: int
    wire_bytes: int
    all_wire_bytes: int


class Compression:
    """The decision for one flow. `by_all` is shared by the flows of one loop in one direction."""

    def __init__(self, by_all: Delivered) -> None:
        self._plain_bytes = self._wire_bytes = 0
        self._compressed_share = 1.0  # of the last compressed chunk
        self._codec_bytes = self._codec_s = 0.0  # of recent chunks
        self._all = by_all
        self._break_even_bytes_per_s: float = CODEC_BYTES_PER_S
        self._plain_bytes_per_s = 0.0
        self._sampled_at = -inf
        self._trusted_s = 0.0  # for how much more sending the link counts as fast
        self._idle_looks: deque[bool] = deque(maxlen=LOOKS)
        self._is_on_trial = False
        self._until_trial_bytes = FIRST_TRIAL_BYTES
        self._unseen_bytes = 0  # sent since the last compressed chunk

    @property
    def pays(self) -> bool:
        """Whether to compress the next chunk."""
        if sum(self._idle_looks) >= IDLE_LOOKS:
            return False
        if self._unseen_bytes >= KNOWN_FOR_BYTES and self._break_even_bytes_per_s < CODEC_BYTES_PER_S:
            return True
        if self._trusted_s > 0 or self._is_on_trial:
            return False
        return self._plain_bytes_per_s < CODEC_BYTES_PER_S

    def saw_link(self, *, is_idle: bool) -> None:
        """Note whether the link had nothing to carry although chunks were in flight."""
        self._idle_looks.append(is_idle)

    def shrank(self, plain_bytes: int, compressed_bytes: int, took_s: float) -> None:
        """Note what compression has made of a chunk, and the sender's time for it; 0 if unknown."""
        self._compressed_share = compressed_bytes / plain_bytes
        if plain_bytes < LEAST_TIMED_BYTES:
            return
        self._codec_bytes = 0.8 * self._codec_bytes + plain_bytes
        self._codec_s = 0.8 * self._codec_s + (took_s or plain_bytes / ASSUMED_CODEC_BYTES_PER_S)
        saved_bytes = max(1 - self._compressed_share, LEAST_SAVING) * self._codec_bytes
        speed = saved_bytes / (BOTH_ENDS * self._codec_s)
        self._break_even_bytes_per_s = min(max(speed, LEAST_BREAK_EVEN_BYTES_PER_S), CODEC_BYTES_PER_S)

    def sent(self, plain_bytes: int, wire_bytes: int) -> Mark:
        """Return the mark of a chunk that leaves now."""
        is_raw = not self.pays and wire_bytes >= plain_bytes
        self._unseen_bytes = self._unseen_bytes + plain_bytes if is_raw else 0
        return Mark(is_raw, self._plain_bytes, self._wire_bytes, self._all.wire_bytes)

    def arrived(self, mark: Mark, plain_bytes: int, wire_bytes: int, window_bytes: int) -> None:
        """Count an acknowledged chunk, and begin or end a trial."""
        carried_bytes = wire_bytes
        if not mark.is_raw and wire_bytes == plain_bytes:  # a fetch is counted before the peer compresses it
            carried_bytes = round(plain_bytes * self._compressed_share)
        self._plain_bytes += plain_bytes
        self._wire_bytes += carried_bytes
        self._all.wire_bytes += carried_bytes
        self._until_trial_bytes -= wire_bytes
        if mark.is_raw:
            self._is_on_trial = False
        elif wire_bytes < plain_bytes and window_bytes >= LEAST_TRIAL_BYTES and self._until_trial_bytes <= 0:
            self._is_on_trial = True
            self._until_trial_bytes = WINDOWS_PER_TRIAL * window_bytes

    def sample(self, mark: Mark, sent_at: float, took_s: float, now: float) -> None:
        """Judge the link's speed by what it delivered while a chunk was in flight."""
        plain_bytes = self._plain_bytes - mark.plain_bytes
        rate = plain_bytes / took_s
        if plain_bytes < BURST_BYTES:
            rate = min(rate, self._plain_bytes_per_s)
        self._plain_bytes_per_s = max(rate, 0.9 * self._plain_bytes_per_s)

        wire_bytes = self._wire_bytes - mark.wire_bytes
        wire_rate = min(MOST_FLOWS * wire_bytes, self._all.wire_bytes - mark.all_wire_bytes) / took_s
        if wire_rate >= CODEC_BYTES_PER_S:  # no data would be worth compressing
            self._unseen_bytes = 0
        if wire_bytes >= BURST_BYTES and wire_rate >= self._break_even_bytes_per_s:
            self._trusted_s = TRUSTED_S
        else:
            self._trusted_s -= now - max(self._sampled_at, sent_at)
        self._sampled_at = now
