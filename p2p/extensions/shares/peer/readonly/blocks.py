"""Gets the blocks of read-only files: from memory, from the disk cache, from other peers, or from the client.

Theory
------
Each block has a *home*, a peer that is chosen by a hash. The others ask the home, and only the home asks the
client. So a block crosses the client's link once, however many peers read it, and a later run finds it
whichever peer gets the call. Nobody keeps a list of who holds what.

=========================================================  =================================================
if the home                                                the block is asked for
=========================================================  =================================================
is this peer, or another peer wants the block from us      at the client
has not answered for `PATIENCE_S`, or has left the ring    at the client; for `REST_S` so are its others
does not serve the share                                   the same, for `SHORT_REST_S`
answers with anything but the block                        at the client, whose answer alone counts
=========================================================  =================================================

Peers may disagree on homes. A question is never passed on, but it may wait for a block that its receiver has
asked another peer for. That ends with `PATIENCE_S` at the latest.

Pure, except for calls of the cache.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from functools import partial
from math import inf

from xxhash import xxh3_64_intdigest

from membership.bounds import NodeId
from p2p.extensions.shares.peer.readonly.cache import DiskCache
from p2p.extensions.shares.peer.readonly.pipe import Homes, WithPeer
from p2p.extensions.shares.peer.readonly.waiting import Missing, Problem, Unservable, Waiting, error_named
from p2p.messages import readonly as r
from p2p.messages.relay import AskRelay, Block, Relayed

MEMORY_BYTES = 32 << 20
OVERHEAD_BYTES = 512  # of a block in memory or in a message
QUESTION_BYTES = 512 << 10  # its answer must fit a frame
MAX_ASKED = 128  # of one source
MAX_EARLY_BYTES = 16 << 20  # read-ahead that waits for more would be out of memory before it is used
BLOCKS_PER_HOME = 16  # consecutive ones
PATIENCE_S = 10.0
REST_S = 60.0
SHORT_REST_S = 1.0
CLIENT = NodeId("")


@dataclass(slots=True, eq=False)
class _Source:
    unsent: deque[Block] = field(default_factory=deque)
    asked: dict[int, list[Block]] = field(default_factory=dict)
    asked_bytes: int = 0
    silent_since: float = 0.0
    rests_until: float = -inf


def blocks_of(path: bytes, node: r.Node, start: int, end: int) -> list[Block]:
    """Return the blocks that hold a range of a file's bytes."""
    end = min(end, node.size_bytes)
    offsets = range(start - start % r.BLOCK_BYTES, end, r.BLOCK_BYTES) if start < end else ()
    return [
        Block(path, node.version, offset // r.BLOCK_BYTES, min(r.BLOCK_BYTES, node.size_bytes - offset))
        for offset in offsets
    ]


class BlockSupply:
    """The blocks of one share. Questions leave with the next `tick`, so that they travel together."""

    def __init__(
        self,
        share: str,
        cache: DiskCache,
        waiting: Waiting,
        numbers: Iterator[int],
        send: Callable[[r.AskBlocks | WithPeer], None],
    ) -> None:
        self._share = share
        self._cache = cache
        self._waiting = waiting
        self._numbers = numbers
        self._send = send
        self._memory: OrderedDict[Block, bytes] = OrderedDict()
        self._memory_bytes = 0
        self._coming: set[Block] = set()
        self._coming_bytes = 0
        self._me = CLIENT
        self._sources = {CLIENT: _Source()}
        self._now = 0.0

    def read(self, blocks: Iterable[Block], *, is_direct: bool = False) -> list[bytes]:
        """Return the bytes of all blocks. Raises `Missing` for the last one that is not here."""
        parts = []
        missing = None
        for block in blocks:
            data = self.at_hand(block)
            if data is None:
                missing = block
                self._fetch(block, is_direct=is_direct)
            else:
                parts.append(data)
        if missing is not None:
            raise Missing(missing)
        return parts

    def at_hand(self, block: Block) -> bytes | None:
        """Return a block if it is here, without asking for it."""
        return None if block in self._coming else self._stored(block)

    def is_near(self, block: Block) -> bool:
        """Whether a block is here or on its way."""
        return block in self._memory or block in self._coming or self._cache.has(_key_of(block))

    def fetch_early(self, blocks: Iterable[Block]) -> None:
        """Get blocks that will probably be read."""
        for block in blocks:
            if self._coming_bytes < MAX_EARLY_BYTES and not self.is_near(block):
                self._fetch(block, is_direct=False)

    def set_homes(self, homes: Homes) -> None:
        """Take the ring's members."""
        self._me = homes.me
        for peer in sorted(self._sources.keys() - {CLIENT, *homes.others}):
            self._give_up(self._sources.pop(peer), 0.0)
        for peer in homes.others:
            self._sources.setdefault(peer, _Source())

    def take(self, answer: r.Blocks | r.Refused) -> None:
        """Take the client's answer."""
        blocks = self._answered(self._sources[CLIENT], answer.number)
        if not blocks:
            return
        if isinstance(answer, r.Refused):
            answer = r.Blocks(answer.number, (r.Unread(errno_name=answer.errno_name),) * len(blocks))
        for block, part in zip(blocks, answer.parts, strict=True):
            if isinstance(part, bytes) and len(part) == block.size_bytes:
                self._arrived(block, part)
            elif isinstance(part, r.Unread) and not part.is_changed:
                self._end(block, error_named(part.errno_name, block.path))
            else:
                self._end(block, Unservable(block.path, "it keeps changing while it is read"))

    def take_relayed(self, peer: NodeId, answer: Relayed) -> None:
        """Take another peer's answer."""
        source = self._sources.get(peer)
        if source is None or answer.number not in source.asked:
            return
        if not answer.parts:
            self._give_up(source, SHORT_REST_S)
            return
        parts = iter(answer.parts)
        for block in self._answered(source, answer.number):
            part = next(parts, None)
            if isinstance(part, bytes) and len(part) == block.size_bytes:
                self._arrived(block, part)
            else:
                self._sources[CLIENT].unsent.append(block)

    def relay(self, peer: NodeId, question: AskRelay, problem: Problem | None = None) -> None:
        """Answer another peer, as soon as the blocks are here."""
        parts: tuple[bytes | r.Unread, ...] = (r.Unread(),)
        if problem is None and sum(block.size_bytes for block in question.blocks) <= QUESTION_BYTES:
            try:
                parts = tuple(self.read(question.blocks, is_direct=True))
            except Missing as missing:
                self._waiting.add(missing.subject, partial(self.relay, peer, question))
                return
        self._send(WithPeer(peer, answer=Relayed(self._share, question.number, parts)))

    def tick(self, now: float) -> None:
        """Give silent peers up, and send the questions that there is room for."""
        self._now = now
        for peer, source in self._sources.items():
            if peer != CLIENT and source.asked and now >= source.silent_since + PATIENCE_S:
                self._give_up(source, REST_S)
        for peer, source in self._sources.items():
            while source.unsent and _has_room(source):
                self._ask(peer, source)

    def _stored(self, block: Block) -> bytes | None:
        if block in self._memory:
            self._memory.move_to_end(block)
            return self._memory[block]
        data = self._cache.get(_key_of(block))
        if data is None or len(data) != block.size_bytes:
            return None
        self._remember(block, data)
        return data

    def _remember(self, block: Block, data: bytes) -> None:
        self._memory[block] = data
        self._memory_bytes += _weight_of(block)
        while self._memory_bytes > MEMORY_BYTES:
            self._memory_bytes -= _weight_of(self._memory.popitem(last=False)[0])

    def _fetch(self, block: Block, *, is_direct: bool) -> None:
        if block not in self._coming:
            self._coming.add(block)
            self._coming_bytes += _weight_of(block)
            self._sources[CLIENT if is_direct else self._source_of(block)].unsent.append(block)

    def _source_of(self, block: Block) -> NodeId:
        """Choose the home by rendezvous hashing, so that few homes move when a peer joins or leaves."""
        seed = xxh3_64_intdigest(block.path, block.index // BLOCKS_PER_HOME)
        home = max(self._sources, key=lambda peer: xxh3_64_intdigest((peer or self._me).encode(), seed))
        return home if self._now >= self._sources[home].rests_until else CLIENT

    def _ask(self, peer: NodeId, source: _Source) -> None:
        blocks: list[Block] = []
        size_bytes = 0
        while source.unsent and size_bytes + _weight_of(source.unsent[0]) <= QUESTION_BYTES:
            blocks.append(source.unsent.popleft())
            size_bytes += _weight_of(blocks[-1])
        if not source.asked:
            source.silent_since = self._now
        number = next(self._numbers)
        source.asked[number] = blocks
        source.asked_bytes += size_bytes
        if peer == CLIENT:
            self._send(r.AskBlocks(number, _wanted(blocks)))
        else:
            self._send(WithPeer(peer, question=AskRelay(self._share, number, tuple(blocks))))

    def _answered(self, source: _Source, number: int) -> list[Block]:
        blocks = source.asked.pop(number, [])
        source.asked_bytes -= sum(map(_weight_of, blocks))
        source.silent_since = self._now
        return blocks

    def _give_up(self, source: _Source, rest_s: float) -> None:
        source.rests_until = self._now + rest_s
        for number in list(source.asked):
            self._sources[CLIENT].unsent += self._answered(source, number)
        self._sources[CLIENT].unsent += source.unsent
        source.unsent.clear()

    def _arrived(self, block: Block, data: bytes) -> None:
        self._remember(block, data)
        self._end(block, None)
        self._cache.put(_key_of(block), data)

    def _end(self, block: Block, problem: Problem | None) -> None:
        self._coming.remove(block)
        self._coming_bytes -= _weight_of(block)
        self._waiting.end(block, problem)


def _has_room(source: _Source) -> bool:
    return len(source.asked) < MAX_ASKED and source.asked_bytes + QUESTION_BYTES <= r.MAX_ASKED_BYTES // 2


def _weight_of(block: Block) -> int:
    return block.size_bytes + len(block.path) + OVERHEAD_BYTES


def _key_of(block: Block) -> bytes:
    return b"block %d %d\0" % (r.BLOCK_BYTES, block.index) + block.version


def _wanted(blocks: list[Block]) -> tuple[r.Wanted, ...]:
    """Join consecutive blocks of a file."""
    runs: list[r.Wanted] = []
    for block in blocks:
        last = runs[-1] if runs else None
        if last and (last.path, last.version, last.first + last.count) == (
            block.path,
            block.version,
            block.index,
        ):
            runs[-1] = r.Wanted(block.path, block.version, last.first, last.count + 1)
        else:
            runs.append(r.Wanted(block.path, block.version, block.index))
    return tuple(runs)
