"""Decides which block of an upload starts next, and so to how many peers the client sends at once.

Theory
------
A *lane* is the flow of blocks to one peer. It is *busy* while it has bytes to send. Blocks start in the order
in which tasks need them. One busy lane normally fills the client's link, and a second would only delay the
first task. So another lane opens only if no busy one can fill the link:

==========  ============================================================================  ============
a lane is   when                                                                          lanes at most
==========  ============================================================================  ============
narrow      its chunks wait in a queue, while another peer answers pings at once          `LaneCount`
quiet       its peer has not answered for `QUIET_S`                                       `MOST_LANES`
fast        its peer is on this machine, or its window is the largest                     `FAST_LANES`
==========  ============================================================================  ============

A block that only waits for its copies leaves its lane free. Each peer may have `MOST_WAITING` of them, so a
slow second holder delays only the blocks of its own runs.

A block that goes to a peer with a *slow* link would cross that link twice: in, and out to the next holder. So
it goes to the next holder first.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter, deque
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, field
from itertools import islice
from math import inf
from operator import itemgetter

from p2p.client.connection import TRIES_AFTER_OUTAGE
from p2p.messages.files import BlockOrigin
from p2p.transfers.pace import WINDOW_BYTES, Flight, Pace

FAST_LANES = 2
MOST_WAITING = 32  # blocks, for each peer
MOST_OFFERS = 16  # unanswered, in all
LOOK_AHEAD = 1_024  # blocks
QUIET_S = 1.0
PROMPT_S = 0.06  # well below the queue of a saturated link
PROMPT_ANSWERS = 3


@dataclass(slots=True, eq=False)
class Block:
    """A block on its way. Its body is in memory only while it is being sent.

    Attributes:
        read: It returns the header and the body of the block's segment, or None to skip the block.
        header, size_bytes: If they are known beforehand, the block is read only when its bytes are needed.
    """

    number: int
    read: Callable[[], tuple[bytes, bytes] | None]
    file: str = ""
    blocks: int = 1  # of its file
    may_be_there: bool = False  # until a peer turns out to need its bytes
    origin: BlockOrigin | None = None
    targets: deque[str] = field(default_factory=deque)
    tried: set[str] = field(default_factory=set)
    further_targets: Callable[[int], Iterable[str]] | None = None  # by its number; None once they are added
    header: bytes = b""
    body: bytes = b""
    size_bytes: int = 0  # of the body
    is_skipped: bool = False
    upload: str = ""
    address: str = ""
    sent: int = 0
    # (question number, offset of its end, flight unless it is empty) of each unanswered chunk.
    flights: deque[tuple[int, int, Flight | None]] = field(default_factory=deque)
    nudged_at: float = 0.0
    pings: set[int] = field(default_factory=set)  # the unanswered ones that carry its name
    rounds_left: int = TRIES_AFTER_OUTAGE
    reasons: list[str] = field(default_factory=list)
    full: str = ""  # the error from a peer that has no room

    @property
    def is_offered(self) -> bool:
        """Whether it waits to hear if the peer needs its bytes."""
        return self.may_be_there and not self.sent


@dataclass(slots=True)
class Lane:
    """What an upload knows of the way to one peer."""

    pace: Pace
    queued: deque[tuple[int, Block]] = field(default_factory=deque)  # each with its turn
    heard_at: float = -inf
    ping: tuple[int, float] = (0, -inf)  # the number and time of the last one to another peer
    prompt_answers: int = 0
    is_slow: bool = False

    @property
    def is_narrow(self) -> bool:
        """Whether the peer's own link is the limit."""
        return self.prompt_answers >= PROMPT_ANSWERS

    @property
    def is_fast(self) -> bool:
        """Whether the peer's loop may be the limit."""
        return self.pace.is_near or self.pace.window_bytes >= WINDOW_BYTES

    def pinged(self, now: float) -> None:
        """Take the answer to its ping."""
        is_prompt = now - self.ping[1] < self.pace.base_s + PROMPT_S
        self.prompt_answers = self.prompt_answers + 1 if is_prompt else 0
        self.ping = 0, -inf


class Lanes(dict[str, Lane]):
    """The lanes of one upload, by address, and the blocks that have not started.

    Args:
        blocks: They come in the order in which they are needed. Each has at least one target.
        copies: Each block gets this many.
        pace_of: It returns the pace of data to an address.
        silent: These addresses are tried last. The collection may change.
    """

    def __init__(
        self, blocks: Iterable[Block], copies: int, pace_of: Callable[[str], Pace], silent: Collection[str]
    ) -> None:
        super().__init__()
        self._coming = enumerate(blocks)
        self._copies = copies
        self._pace_of = pace_of
        self._silent = silent
        self.count = LaneCount()

    def __missing__(self, address: str) -> Lane:
        lane = self[address] = Lane(self._pace_of(address))
        return lane

    def next_block(self, under_way: Collection[Block], now: float) -> Block | None:
        """Take the block that may start now, with its best target first."""
        busy = {one.address for one in under_way if one.sent < one.size_bytes and not one.is_offered}
        if not self._may_open(busy, now) or sum(one.is_offered for one in under_way) >= MOST_OFFERS:
            return None
        queued = sum(len(lane.queued) for lane in self.values())
        for turn, block in islice(self._coming, LOOK_AHEAD - queued):
            self[block.targets[0]].queued.append((turn, block))
        waiting = Counter(one.address for one in under_way)
        self._reroute()
        free = [address for address in self if address not in busy and waiting[address] < MOST_WAITING]
        ready = [self[address].queued for address in free if self[address].queued]
        return min(ready, key=lambda queue: queue[0][0]).popleft()[1] if ready else None

    def _may_open(self, busy: Collection[str], now: float) -> bool:
        if len(busy) >= MOST_LANES:
            return False
        lanes = [self[address] for address in busy if now - self[address].heard_at < QUIET_S]
        if len(lanes) < FAST_LANES and all(lane.is_fast for lane in lanes):
            return True
        return all(lane.is_narrow for lane in lanes) and self.count.allows(len(lanes) + 1)

    def _reroute(self) -> None:
        """Move the next blocks of silent and slow peers to better targets, if they have any."""
        for address, lane in list(self.items()):
            while lane.queued and (lane.is_slow or address in self._silent):
                turn, block = lane.queued[0]
                holders = list(islice(block.targets, self._copies))
                ranked = [*sorted(holders, key=lambda one: self[one].is_slow), *block.targets]
                block.targets = deque(sorted(dict.fromkeys(ranked), key=self._silent.__contains__))
                if block.targets[0] == address:
                    break
                lane.queued.popleft()
                queue = self[block.targets[0]].queued
                queue.insert(bisect_left(queue, turn, key=itemgetter(0)), (turn, block))


# -- lane count -----------------------------------------------------------------------------------------
#
# Finds out by trial how many narrow lanes an upload needs to fill the client's link.
#
# A lane can look narrow although the client's link is full: TCP with BBR keeps the queue in each connection's
# socket, where no ping meets it. More lanes would then only delay the first tasks. So they must prove to be
# faster. After each period in which a lane had to wait, the count is:
#
# ================================================  ==============================================
# the period                                        next count
# ================================================  ==============================================
# was much slower than the best one                 twice as many, for `HOLD_S`
# had the best count, and twice that is not tried   twice as many
# any other                                         the least that has come near the best rate
# ================================================  ==============================================

MOST_LANES = 4
PERIOD_S = 2.0  # several windows, since acknowledgements come in bursts
HOLD_S = 6.0
NEAR_BEST = 0.8
MUCH_SLOWER = 0.7


class LaneCount:
    """The number of narrow lanes that may be busy at once."""

    def __init__(self) -> None:
        self._count = 1
        self._best_rates: dict[int, float] = {}  # bytes per second, by count
        self._period_began_at = inf
        self._period_bytes = 0
        self._has_refused = False
        self._held_until = -inf

    def allows(self, lanes: int) -> bool:
        """Whether so many may be busy."""
        self._has_refused |= lanes > self._count
        return lanes <= self._count

    def arrived(self, wire_bytes: int, now: float) -> None:
        """Count a chunk that any lane has delivered."""
        self._period_began_at = min(self._period_began_at, now)
        self._period_bytes += wire_bytes
        if now - self._period_began_at < PERIOD_S:
            return
        self._count = self._next_count(self._period_bytes / (now - self._period_began_at), now)
        self._period_began_at = now
        self._period_bytes = 0
        self._has_refused = False

    def _next_count(self, rate: float, now: float) -> int:
        self._best_rates[self._count] = max(rate, self._best_rates.get(self._count, 0.0))
        best = max(self._best_rates.values())
        enough = min(count for count, one in self._best_rates.items() if one >= NEAR_BEST * best)
        more = min(2 * self._count, MOST_LANES)
        if self._has_refused and rate < MUCH_SLOWER * best:
            self._held_until = now + HOLD_S
            return more
        if self._has_refused and self._count == enough and more not in self._best_rates:
            return more
        return self._count if now < self._held_until else enough
