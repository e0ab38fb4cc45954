"""Two ends of transfers, their stores, and a link between them that loses, doubles and reorders."""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from membership.bounds import NodeId
from p2p.storage.entries import WHOLE, Entry
from p2p.storage.segments import EntrySource
from p2p.storage.store import Store
from p2p.transfers.bulk import Bulk
from p2p.transfers.inbound import Answer

JOB = "ab" * 16
A, B = NodeId("a"), NodeId("b")


class Pair:
    """Two ends and the link between them, on a clock of their own.

    Args:
        directory: for their stores.
        loss: so often a message is lost, and so often one comes twice.
        seed: of these misfortunes.
        beside: the two say that they are on one machine.
    """

    def __init__(self, directory: Path, loss: float = 0.0, seed: int = 0, *, beside: bool = False) -> None:
        self.beside = beside
        self.now = 0.0
        self.loss = loss
        self.random = random.Random(seed)
        self.events: list[Any] = []
        self.chunks: deque[tuple[NodeId, tuple[bytes, ...]]] = deque()
        self.capacity = 1_000
        self.passed_bytes = 0  # of bodies, over the link
        self.unwanted: set[tuple[str, int]] = set()
        self.stores = {node: Store(str(directory / node)) for node in (A, B)}
        self.sessions = {A: 1, B: 1}
        self.ends = {node: self._end(node) for node in (A, B)}

    def _end(self, node: NodeId) -> Bulk:
        def send(to: NodeId, parts: Sequence[bytes]) -> bool:
            if len(self.chunks) >= self.capacity:
                return False
            self.chunks.append((to, tuple(parts)))
            return True

        def refuse(job: str, stage: int, sender: NodeId) -> str:
            return f"not from {sender}" if (job, stage) in self.unwanted else ""

        return Bulk(
            me=node,
            session=self.sessions[node],
            store=self.stores[node],
            send_chunk=send,
            refuse=refuse,
            is_beside=(lambda _: True) if self.beside else None,
        )

    def close(self) -> None:
        for end in self.ends.values():
            end.close()

    def restart(self, node: NodeId) -> None:
        self.ends[node].close()
        self.sessions[node] += 1
        self.ends[node] = self._end(node)

    def step(self) -> None:
        self.now += 0.1
        while self.chunks:
            to, parts = self.chunks.popleft()
            self.passed_bytes += len(parts[2])
            if self.random.random() < self.loss:
                continue
            copies = 2 if self.random.random() < self.loss else 1
            for _ in range(copies):
                self._answer(to, self.ends[to].inbound.take([memoryview(part) for part in parts], self.now))
        for node, end in self.ends.items():
            self._answer(node, end.copy(self.now))
            self.events += end.tick(self.now)

    def _answer(self, who: NodeId, answers: Sequence[tuple[NodeId, Answer]]) -> None:
        for to, message in answers:
            if self.random.random() >= self.loss:
                self.events += self.ends[to].receive(message, who, self.now)

    def begin(self, node: NodeId = A) -> None:
        """Let an end read what it is to send, until it sends."""
        while not self.chunks:
            self.now += 0.001
            self.events += self.ends[node].tick(self.now)

    def run(self, most: int = 5_000) -> None:
        for _ in range(most):
            if not any(is_busy(end) for end in self.ends.values()):
                return
            self.step()
        raise AssertionError("the transfers did not come to an end")


def source(directory: Path, name: str, data: bytes, attempt: int, partition: int = WHOLE) -> EntrySource:
    path = directory / name
    path.write_bytes(b"before" + data)
    entry = Entry(task=attempt, attempt=attempt, partition=partition, offset=0, length=len(data))
    return EntrySource(entry=entry, path=str(path), offset=len(b"before"))


def is_busy(end: Bulk) -> bool:
    """Whether anything is on its way out."""
    return bool(end._transfers or end._preparing)
