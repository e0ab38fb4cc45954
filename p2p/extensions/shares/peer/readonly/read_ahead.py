"""Guesses which blocks will be read next. What it wastes is bounded by what was read.

=============================================  =============================================================
when a process reads                           this is fetched too
=============================================  =============================================================
on from the start of a file of up to 1 MiB     the rest of the file
on in a longer run of consecutive bytes        an eighth of the run's length, so a Parquet column costs little
a file of one block that is not here           its next neighbours, for up to four times the bytes that were
                                               read of such files in that folder
=============================================  =============================================================

Neighbours pay in any order of reading: sooner or later the whole folder is here. Larger files have none,
since their own transfer takes longer than a round trip.

Pure, except for calls of the cache.
"""

from __future__ import annotations

import posixpath
from typing import TypeVar

from p2p.extensions.shares.peer.readonly.blocks import BlockSupply, blocks_of
from p2p.extensions.shares.peer.readonly.names import Names
from p2p.messages import readonly as r

WHOLE_FILE_BYTES = 1 << 20
RUN_PER_WINDOW = 8
MAX_WINDOW_BYTES = 4 << 20
CREDIT_PER_BYTE = 4
MAX_CREDIT_BYTES = 256 << 10
MAX_NEIGHBOURS = 256
MAX_REMEMBERED = 1_024  # runs, and folders

Key = TypeVar("Key")
Value = TypeVar("Value")


class ReadAhead:
    """The recent reads of one share."""

    def __init__(self, names: Names, blocks: BlockSupply) -> None:
        self._names = names
        self._blocks = blocks
        # Where each run began, and how far it was fetched; by its file's version and its end.
        self._runs: dict[tuple[bytes, int], tuple[int, int]] = {}
        self._credit_bytes: dict[bytes, int] = {}  # by folder

    def after_read(self, path: bytes, node: r.Node, start: int, end: int, *, was_missing: bool) -> None:
        """Take note of a read, whose own blocks are here or were asked for."""
        if node.size_bytes <= r.BLOCK_BYTES:
            self._fetch_neighbours(path, node, was_missing=was_missing)
            return
        began, reached = self._runs.pop((node.version, start), (start, end))
        if began == 0 and node.size_bytes <= WHOLE_FILE_BYTES and end > r.BLOCK_BYTES:
            goal = node.size_bytes
        else:
            window_bytes = min(MAX_WINDOW_BYTES, (end - began) // RUN_PER_WINDOW)
            is_due = reached - end <= window_bytes * 3 // 4  # so that several blocks travel together
            goal = end + window_bytes - window_bytes % r.BLOCK_BYTES if is_due else end
        self._blocks.fetch_early(blocks_of(path, node, max(end, reached), goal))
        _remember(self._runs, (node.version, end), (began, max(reached, goal)))

    def _fetch_neighbours(self, path: bytes, node: r.Node, *, was_missing: bool) -> None:
        folder = posixpath.dirname(path)
        earned_bytes = self._credit_bytes.pop(folder, 0) + CREDIT_PER_BYTE * node.size_bytes
        credit_bytes = min(MAX_CREDIT_BYTES, earned_bytes)
        for neighbour in self._names.following(path, MAX_NEIGHBOURS) if was_missing else ():
            if neighbour.kind != r.NodeKind.FILE or not 0 < neighbour.size_bytes <= r.BLOCK_BYTES:
                continue
            if neighbour.size_bytes > credit_bytes:
                break
            [block] = blocks_of(posixpath.join(folder, neighbour.name), neighbour, 0, r.BLOCK_BYTES)
            if not self._blocks.is_near(block):
                credit_bytes -= block.size_bytes
                self._blocks.fetch_early([block])
        _remember(self._credit_bytes, folder, credit_bytes)


def _remember(recent: dict[Key, Value], key: Key, value: Value) -> None:
    recent[key] = value
    if len(recent) > MAX_REMEMBERED:
        del recent[next(iter(recent))]
