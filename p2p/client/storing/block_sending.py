"""Sends the blocks of a file to their first holders, at the pace of each link.

Theory
------
Blocks start as `p2p.client.storing.lanes` says, and go in chunks whose size and number follow the link
(`p2p.transfers.pace`). A block's bytes are freed once they are sent, and read again if they are needed again.
So the client can go on while peers make copies.

A peer answers every chunk with the bytes it has, and repeats the chunk's number. Chunks arrive in order, so:

=====================================================  ==============================================
event                                                  the client
=====================================================  ==============================================
no answer for `NUDGE_S`                                sends an empty chunk behind the others
an answer has fewer bytes than its chunk ended at      resends from there: a chunk was lost
an answer has the number of copies                     is done with the block
a refusal, or nothing from the peer for `SILENCE_S`    starts over at the block's next target
=====================================================  ==============================================

A block that the peer may have begins with its header alone. The answer shows whether its bytes are needed.

A block that has tried all targets of its file asks once for further ones: the ring may not know yet that its
only holder has died.

So a connection that loses nothing carries nothing twice. A silent peer is tried last for later blocks.

While a lane is saturated, the client pings another peer. Prompt answers show that the queue is not on the
client's own link. If the lane is also slow, its block starts over at its next holder.
"""

from __future__ import annotations

import os
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import cast

from msgspec.structs import replace

from mapreduce.system.machine import reuse_large_buffers
from p2p.blocks import NoRoom
from p2p.bounds import CHUNK_BYTES
from p2p.client.connection import VIA_HINT, Client
from p2p.client.storing.lanes import Block, Lane, Lanes
from p2p.errors import NoPeerReached
from p2p.messages import files as f
from p2p.reasons import FileReason
from p2p.transfers.pace import QUEUE_S

NUDGE_S = 1.0
SILENCE_S = 4.0
SATURATED_S = 0.3
SLOW_BYTES_PER_S = 2_500_000
WORTH_MOVING_WINDOWS = 12  # still to be sent: about three seconds
MOST_RESENT_BYTES = 4 << 20  # a block that has come further stays where it is


class BlockSender(Client):
    """A client that sends blocks; see `Client` for its arguments."""

    def _sent(
        self,
        coming: Iterable[Block],
        targets: Sequence[tuple[str, ...]],
        blocks: int,
        copies: int,
        further_targets: Callable[[int], Iterable[str]] | None = None,
    ) -> Iterator[tuple[Block, int]]:
        """Send blocks of one file to their own targets or else these, as `_send_blocks` does."""
        everybody = list(dict.fromkeys(address for listed in targets for address in listed))

        def placed(block: Block) -> Block:
            block.blocks = blocks
            block.further_targets = further_targets
            block.targets = deque(dict.fromkeys((*block.targets, *targets[block.number], *everybody)))
            return block

        return self._send_blocks(map(placed, coming), copies)

    def _send_blocks(
        self, coming: Iterable[Block], copies: int, on_turn: Callable[[int], object] = int
    ) -> Iterator[tuple[Block, int]]:
        """Send blocks to their targets; yields each that has all the copies that it gets, and their number.

        A block that is skipped comes with 0.

        Args:
            on_turn: It is told several times a second how many bytes of unfinished blocks have been sent.

        Raises:
            NoRoom, NoPeerReached: no peer takes a block.
        """
        reuse_large_buffers()
        under_way: dict[str, Block] = {}
        lanes = Lanes(coming, copies, self._pace, self._silent)
        empty = f.PutBlock(number=0, upload="", header=b"", offset=0, data=b"", blocks=1, copies=copies)
        try:
            while True:
                for block in list(under_way.values()):
                    self._feed(block, lanes, empty)
                    if block.is_skipped:
                        yield under_way.pop(block.upload), 0
                while (first := lanes.next_block(under_way.values(), time.monotonic())) is not None:
                    if not first.header and not _load(first):
                        yield first, 0
                        continue
                    first.upload = os.urandom(20).hex()
                    is_first_of_lane = all(one.address != first.targets[0] for one in under_way.values())
                    self._to_next_target(first, lanes, waits_anew=is_first_of_lane)
                    under_way[first.upload] = first
                    self._feed(first, lanes, empty)
                on_turn(sum(block.sent for block in under_way.values() if not block.may_be_there))
                if not under_way:
                    return
                listened_at = time.monotonic()  # answers that wait while our caller works are no silence
                yield from self._take_answers(under_way, lanes, copies)
                silent = [one for one in under_way.values() if self._is_silent(one, lanes, listened_at)]
                for block in silent:
                    block.reasons.append(f"{block.address} does not answer")
                    self._silent.add(block.address)
                    self._to_next_target(block, lanes)
        finally:
            for block in under_way.values():
                self._rewind(block, 0)

    def _take_answers(
        self, under_way: dict[str, Block], lanes: Lanes, copies: int
    ) -> Iterator[tuple[Block, int]]:
        for message in self._arrived(NUDGE_S / 4):
            if not isinstance(message, f.BlockPut) or (block := under_way.get(message.upload)) is None:
                continue
            if message.number in block.pings:
                self._pinged(block, message.number, lanes, copies)
            elif self._is_stored(block, message, lanes):
                yield under_way.pop(block.upload), message.copies

    def _is_silent(self, block: Block, lanes: Lanes, now: float) -> bool:
        lane = lanes[block.address]
        return block.address in self._failed or now - lane.heard_at > SILENCE_S + lane.pace.grace_s

    def _ping_if_saturated(self, block: Block, lanes: Lanes, empty: f.PutBlock) -> None:
        """Send another peer an empty chunk, which begins no upload."""
        lane = lanes[block.address]
        now = time.monotonic()
        is_saturated = not lane.pace.is_near and lane.pace.saturated_s(now) >= SATURATED_S
        if not is_saturated or lane.is_narrow or now - lane.ping[1] <= NUDGE_S:
            return
        others = (one for one in (*block.targets, *lanes) if one != block.address and one not in self._silent)
        if (other := next(others, None)) is not None:
            ping = self._numbered(replace(empty, upload=block.upload, offset=1))
            self._send(other, ping)
            block.pings.add(ping.number)
            lane.ping = ping.number, now

    def _pinged(self, block: Block, number: int, lanes: Lanes, copies: int) -> None:
        block.pings.remove(number)
        lane = lanes[block.address]
        if number != lane.ping[0]:
            return
        lane.pinged(time.monotonic())
        lane.is_slow = lane.is_narrow and lane.pace.window_bytes < SLOW_BYTES_PER_S * QUEUE_S
        if lane.is_slow and copies > 1 and _is_worth_moving(block, lane, lanes):
            block.targets.append(block.address)
            self._to_next_target(block, lanes)

    def _is_stored(self, block: Block, answer: f.BlockPut, lanes: Lanes) -> bool:
        """Take an answer, and return whether the block has its copies."""
        lane = lanes[block.address]
        now = lane.heard_at = block.nudged_at = time.monotonic()
        if answer.reason:
            if block.flights and answer.number < block.flights[0][0]:
                return False  # a former target refuses each chunk that it got
            block.reasons.append(answer.reason)
            if answer.code is FileReason.FULL:
                block.full = f"{answer.reason} (at {block.address})"
            self._to_next_target(block, lanes)
            return False
        while block.flights and block.flights[0][0] <= answer.number:
            _, end, flight = block.flights[0]
            if block.may_be_there:
                block.may_be_there = answer.received == block.size_bytes
                self._rewind(block, answer.received)
                break
            if answer.received < end:
                self._rewind(block, answer.received)
                break
            block.flights.popleft()
            if flight is not None:
                lane.pace.arrived(flight, now, None if answer.sent_at_s is None else now - answer.sent_at_s)
                lanes.count.arrived(flight.wire_bytes, now)
        if answer.copies:
            self._silent.discard(block.address)
            self._rewind(block, 0)
        return bool(answer.copies)

    def _feed(self, block: Block, lanes: Lanes, empty: f.PutBlock) -> None:
        """Send what the window allows, and ask about a block that gets no answer."""
        is_unanswered = time.monotonic() - block.nudged_at > NUDGE_S
        if block.is_offered:
            block.body = b""
            if not block.flights or is_unanswered:
                self._send_chunk(block, b"", replace(empty, origin=block.origin))
            return
        pace = lanes[block.address].pace
        if block.sent < block.size_bytes:
            self._ping_if_saturated(block, lanes, empty)
        if block.sent < block.size_bytes and pace.has_room:
            if not block.body and not _load(block):
                self._rewind(block, 0)
                return
            while block.sent < block.size_bytes and pace.has_room:
                data = memoryview(block.body)[block.sent : block.sent + min(CHUNK_BYTES, pace.chunk_bytes)]
                self._send_chunk(block, cast("bytes", data), empty)  # msgspec and zstandard take any buffer
        elif block.sent and is_unanswered:
            self._send_chunk(block, b"", empty)
        if block.sent >= block.size_bytes:
            block.body = b""

    def _send_chunk(self, block: Block, data: bytes, empty: f.PutBlock) -> None:
        pace = self._pace(block.address)
        compressed = pace.compressed(data)
        question = replace(empty, upload=block.upload, offset=block.sent, is_far=not pace.is_near)
        header = block.header if block.sent == 0 else b""
        question = self._numbered(
            replace(
                question,
                blocks=block.blocks,
                header=header,
                data=b"" if compressed else data,
                compressed=compressed,
            )
        )
        self._send(block.address, question)
        block.sent += len(data)
        block.nudged_at = time.monotonic()
        flight = pace.sent(len(compressed or data), len(data), block.nudged_at) if data else None
        block.flights.append((question.number, block.sent, flight))

    def _rewind(self, block: Block, offset: int) -> None:
        for _, _, flight in block.flights:
            if flight is not None:
                self._pace(block.address).dropped(flight)
        block.flights.clear()
        block.sent = offset

    def _to_next_target(self, block: Block, lanes: Lanes, *, waits_anew: bool = True) -> None:
        self._rewind(block, 0)
        if not block.targets and block.further_targets is not None:
            further, block.further_targets = block.further_targets(block.number), None
            block.targets.extend(self._silent_last(one for one in further if one not in block.tried))
        if not (block.targets or block.full) and block.rounds_left and self.outlast():
            block.rounds_left -= 1
            block.targets.extend(sorted(block.tried))
        if not block.targets:
            if block.full:
                raise NoRoom(f"no peer has room for block {block.number}: {block.full}")
            reasons = "; ".join(dict.fromkeys(block.reasons))
            hint = f"; {VIA_HINT}" if block.address in self._silent else ""
            raise NoPeerReached(f"no peer takes block {block.number} ({reasons}){hint}")
        block.address = block.targets.popleft()
        block.tried.add(block.address)
        self._learn(block.address)
        block.nudged_at = time.monotonic()
        if waits_anew:  # else a stream of new blocks would hide that the peer is silent
            self._failed.pop(block.address, None)
            lanes[block.address].heard_at = block.nudged_at


def _load(block: Block) -> bool:
    """Read a block's segment; return False if the block is skipped."""
    segment = block.read()
    if segment is None:
        block.is_skipped = True
        return False
    block.header, block.body = segment
    block.size_bytes = len(block.body)
    return True


def _is_worth_moving(block: Block, lane: Lane, lanes: Lanes) -> bool:
    return (
        block.size_bytes - block.sent > WORTH_MOVING_WINDOWS * lane.pace.window_bytes
        and block.sent < min(block.size_bytes // 2, MOST_RESENT_BYTES)
        and bool(block.targets)
        and not lanes[block.targets[0]].is_slow
    )
