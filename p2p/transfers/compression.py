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
link look fast. So the *link's speed* is the fastest sample in the last `TRUSTED_S` of sending; idle time does
not count. Chunks are compressed while it is below the break-even speed.

Either choice hides one of the two speeds, so each is interrupted to measure it:

- While chunks are compressed, the codec may be the limit. So a *trial* sends two windows raw, after every
  `WINDOWS_PER_TRIAL`. The first window waits behind compressed chunks, and the second shows the link.
- While they are raw, the data or the load may change. So a chunk is compressed now and then, for
  `PROBING_SHARE` of the time.

A trial stays within the window, so it adds no queue. A round trip of over `LONGEST_TRIAL_S` ends it. The
window of a client that fetches counts plain bytes, so it makes a trial only if its link carries them sooner.

On machines that stay busy, no sample is fast. So the sender also *looks* whether its chunks wait for the link
at all (`p2p.transport.idle_links`). While `IDLE_LOOKS` find the link idle, the cores are the limit. Then only
data that shrinks to `FREE_SHARE` is compressed, as that saves about as much encryption as it costs.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from math import inf
from typing import Final, NamedTuple

LEAST_BREAK_EVEN_BYTES_PER_S: Final = 36 << 20
ASSUMED_CODEC_BYTES_PER_S: Final = 300 << 20  # without a clock
LEAST_TIMED_BYTES: Final = 64 << 10  # a flow begins with smaller chunks, and the first one imports the codec
BOTH_ENDS: Final = 1.5  # the codec's time at both ends, over that at the sender
LEAST_SAVING: Final = 0.25  # so that a chunk that does not shrink makes no slow link count as fast
BURST_BYTES: Final = 512 << 10  # a slow link may pass less than this at any speed
MOST_FLOWS: Final = 3
TRUSTED_S: Final = 2.0
FIRST_TRIAL_BYTES: Final = 8 << 20  # a short transfer needs none
WINDOWS_PER_TRIAL: Final = 64  # so trials take about 3 % of a slow link's time
LEAST_TRIAL_BYTES: Final = 2 * BURST_BYTES  # a smaller window proves nothing
LONGEST_TRIAL_S: Final = 0.2  # of a round trip; a slow link's queue is longer (`pace.QUEUE_S`)
FREE_SHARE: Final = 0.2  # logs shrink further; rows and prose do not
LOOKS: Final = 12  # the latest ones count
IDLE_LOOKS: Final = 4  # a limiting link is hardly ever idle, but an idle one may await a delayed ACK
PROBING_SHARE: Final = 0.005


@dataclass(slots=True)
class Delivered:
    """What some flows have delivered."""

    wire_bytes: int = 0


class Mark(NamedTuple):
    """Whether a chunk was sent with compression off, and what its flow and all flows had delivered then."""

    is_raw: bool
    wire_bytes: int
    all_wire_bytes: int


class _Sample(NamedTuple):
    bytes_per_s: float
    sending_s: float


class Compression:
    """The decision for one flow. `by_all` is shared by the flows of one loop in one direction."""

    def __init__(self, by_all: Delivered) -> None:
        self._wire_bytes = 0
        self._compressed_share = 1.0  # of the last compressed chunk
        self._codec_bytes = self._codec_s = 0.0  # of recent chunks
        self._all = by_all
        self._break_even_bytes_per_s: float = LEAST_BREAK_EVEN_BYTES_PER_S
        self._sampled_at = -inf
        self._sending_s = 0.0  # a clock that stands still while nothing is in flight
        # The trusted samples that no later one has exceeded, so the first is the fastest.
        self._fastest: deque[_Sample] = deque()
        self._wire_bytes_per_s = 0.0  # of the last sample, even if it was a burst
        self._idle_looks: deque[bool] = deque(maxlen=LOOKS)
        self._trial_bytes = 0  # that remain to be sent raw
        self._until_trial_bytes = FIRST_TRIAL_BYTES
        self._unseen_s = 0.0  # of sending, since the last compressed chunk
        self._chunk_s = BURST_BYTES / ASSUMED_CODEC_BYTES_PER_S  # the codec's time for that chunk

    @property
    def pays(self) -> bool:
        """Whether to compress the next chunk."""
        if self._trial_bytes > 0:
            return False
        if sum(self._idle_looks) >= IDLE_LOOKS and self._compressed_share > FREE_SHARE:
            return False
        if PROBING_SHARE * self._unseen_s >= self._chunk_s:
            return True
        link_bytes_per_s = self._fastest[0].bytes_per_s if self._fastest else 0
        return link_bytes_per_s < self._break_even_bytes_per_s

    def saw_link(self, *, is_idle: bool) -> None:
        """Note whether the link had nothing to carry although chunks were in flight."""
        self._idle_looks.append(is_idle)

    def shrank(self, plain_bytes: int, compressed_bytes: int, took_s: float) -> None:
        """Note what compression has made of a chunk, and the sender's time for it; 0 if unknown."""
        self._compressed_share = compressed_bytes / plain_bytes
        if plain_bytes < LEAST_TIMED_BYTES:
            return
        self._codec_bytes = 0.8 * self._codec_bytes + plain_bytes
        self._chunk_s = took_s or plain_bytes / ASSUMED_CODEC_BYTES_PER_S
        self._codec_s = 0.8 * self._codec_s + self._chunk_s
        saved_bytes = max(1 - self._compressed_share, LEAST_SAVING) * self._codec_bytes
        speed = saved_bytes / (BOTH_ENDS * self._codec_s)
        self._break_even_bytes_per_s = max(speed, LEAST_BREAK_EVEN_BYTES_PER_S)

    def sent(self, plain_bytes: int, wire_bytes: int) -> Mark:
        """Return the mark of a chunk that leaves now."""
        is_raw = not self.pays and wire_bytes >= plain_bytes
        if is_raw:
            self._trial_bytes -= wire_bytes
        else:
            self._unseen_s = 0.0
        return Mark(is_raw, self._wire_bytes, self._all.wire_bytes)

    def arrived(self, mark: Mark, plain_bytes: int, wire_bytes: int, window_bytes: int) -> None:
        """Count an acknowledged chunk, and begin a trial if one is due."""
        carried_bytes = wire_bytes
        if not mark.is_raw and wire_bytes == plain_bytes:  # a fetch is counted before the peer compresses it
            carried_bytes = round(plain_bytes * self._compressed_share)
        self._wire_bytes += carried_bytes
        self._all.wire_bytes += carried_bytes
        self._until_trial_bytes -= carried_bytes
        is_due = self._until_trial_bytes <= 0 and window_bytes >= LEAST_TRIAL_BYTES
        fits_link = wire_bytes < plain_bytes or window_bytes <= LONGEST_TRIAL_S * self._wire_bytes_per_s
        if is_due and fits_link and carried_bytes < plain_bytes:
            self._trial_bytes = 2 * window_bytes
            self._until_trial_bytes = WINDOWS_PER_TRIAL * window_bytes

    def sample(self, mark: Mark, sent_at: float, took_s: float, now: float) -> None:
        """Judge the link's speed by what it delivered while a chunk was in flight."""
        passed_s = now - max(self._sampled_at, sent_at)
        self._sampled_at = now
        self._sending_s += passed_s
        self._unseen_s += passed_s
        if mark.is_raw and took_s > LONGEST_TRIAL_S:
            self._trial_bytes = 0
        while self._fastest and self._sending_s - self._fastest[0].sending_s >= TRUSTED_S:
            self._fastest.popleft()

        wire_bytes = self._wire_bytes - mark.wire_bytes
        rate = min(MOST_FLOWS * wire_bytes, self._all.wire_bytes - mark.all_wire_bytes) / took_s
        self._wire_bytes_per_s = wire_bytes / took_s
        if wire_bytes < BURST_BYTES:
            return
        while self._fastest and self._fastest[-1].bytes_per_s <= rate:
            self._fastest.pop()
        self._fastest.append(_Sample(rate, self._sending_s))
