"""Which blocks each peer holds, by its own reports: one bit for each block of each file.

A pack has a further bit for each of its files (`p2p.packs`), by which questions about those are answered.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from hashlib import blake2b

from mapreduce.bitmaps import all_below, in_at_least, is_set
from membership.bounds import NodeId
from p2p.messages.entries import Entry
from p2p.messages.file_upkeep import FileInUse
from p2p.packs import by_pack, index_of, is_pack, pack_of


class Holdings:
    """The blocks that each peer has reported, as bitmaps in Python integers.

    Attributes:
        broken: The disks of these peers cannot be read. They hold nothing, but their reports are kept.
    """

    def __init__(self) -> None:
        self.broken: Collection[NodeId] = ()
        self._held: dict[NodeId, dict[str, int]] = {}
        self._of_gone: dict[NodeId, dict[str, int]] = {}
        self._states: dict[NodeId, bytes] = {}  # of the reports that have not changed since

    def set(self, node: NodeId, rows: Iterable[tuple[str, int]], *, is_all: bool) -> list[str]:
        """Record a peer's report; return the files whose blocks have changed."""
        held = self._held.setdefault(node, {})
        reported = dict(rows)
        if is_all:
            reported = dict.fromkeys(held, 0) | reported
        changed = [file for file, bits in reported.items() if bits != held.get(file, 0)]
        for file in changed:
            if reported[file]:
                held[file] = reported[file]
            else:
                del held[file]
        if changed:
            self._states.pop(node, None)
        return changed

    def add(self, node: NodeId, file: str, block: int) -> None:
        """A peer has just taken a block."""
        self.set(node, [(file, self._held.get(node, {}).get(file, 0) | 1 << block)], is_all=False)

    def forget(self, node: NodeId) -> None:
        """A peer is gone, and its copies with it."""
        self._states.pop(node, None)
        if node in self._held:
            self._of_gone[node] = self._held.pop(node)

    def may_hold(self, node: NodeId, file: str, block: int) -> bool:
        """Whether an absent peer had a block when it last reported, or has never reported."""
        return is_set(self.last_bits(node, file), block)

    def last_bits(self, node: NodeId, file: str) -> int:
        """The blocks of a file that an absent peer has last reported; all if it has never reported."""
        held = self._of_gone.get(node, self._held.get(node))
        return -1 if held is None else _bits(held, file)

    def loose_files(self, node: NodeId) -> dict[str, int]:
        """Return by pack the bitmap of the files of which a peer has last reported loose copies."""
        return by_pack(self._held.get(node, self._of_gone.get(node, ())))

    def keep_gone(self, nodes: Collection[NodeId]) -> None:
        """Drop the last reports of the peers that are gone, except of these."""
        self._of_gone = {node: held for node, held in self._of_gone.items() if node in nodes}

    def state(self, node: NodeId) -> bytes:
        """Return the digest of a peer's reported blocks; see `state_of`."""
        if node not in self._states:
            self._states[node] = state_of(self._held.get(node, {}))
        return self._states[node]

    def bits(self, node: NodeId, file: str) -> int:
        """The blocks of a file that a peer holds."""
        return _bits(self.of_peer(node), file)

    def of_peer(self, node: NodeId) -> Mapping[str, int]:
        """The blocks that a peer holds, by file."""
        return {} if node in self.broken else self._held.get(node, {})

    def of(self, file: str, block: int, among: Collection[NodeId]) -> list[NodeId]:
        """The holders of a block, in order of their ids."""
        return sorted(node for node in among if is_set(self.bits(node, file), block))

    def copies(self, entry: Entry | FileInUse, among: Collection[NodeId]) -> int:
        """Return the lowest copy count of a file's blocks; the intended count if it has no blocks."""
        if not entry.blocks:
            return entry.replicas
        all_blocks = all_below(entry.blocks)
        copies = 0
        while not all_blocks & ~self.with_copies(entry.file, copies + 1, among):
            copies += 1
        return copies

    def with_copies(self, file: str, copies: int, among: Iterable[NodeId]) -> int:
        """Return a bitmap of the blocks that at least so many of these peers hold."""
        return in_at_least(copies, (self.bits(node, file) for node in among))


def _bits(held: Mapping[str, int], file: str) -> int:
    bits = held.get(file, 0)
    if index := index_of(file):
        return bits | is_set(held.get(pack_of(file), 0), index)
    if bits == 1 and is_pack(file):  # its holder sees no file in it, and will drop it
        return 0
    return bits


def state_of(held: Mapping[str, int]) -> bytes:
    """Return a 16-byte digest of all blocks that a peer holds."""
    state = blake2b(digest_size=16, person=b"ringreduce.block")
    for file in sorted(held):
        state.update(f"{file}:{held[file]:x};".encode())
    return state.digest()
