"""Serves a job's result to clients: finds the holders of its parts, and reads the parts held here."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable
from dataclasses import dataclass

from mapreduce.failpoints import failpoint
from membership.view import NodeId
from p2p.answers.gatherings import Gathering, Gatherings
from p2p.engine.context import Context
from p2p.messages import inquiries as iq
from p2p.messages import jobs as q
from p2p.storage.store import Store
from p2p.transfers.short_circuit import is_tellable
from p2p.transport.interface import Connection

__all__ = ["ResultParts"]


@dataclass(frozen=True, slots=True, kw_only=True)
class ResultParts:
    """The peer's side of `p2p.client.results`.

    Attributes:
        keepers: returns the peers that should know a job.
        short_circuits: clients on this machine may read results from its disk.
    """

    context: Context
    store: Store
    gatherings: Gatherings
    keepers: Callable[[str], list[NodeId]]
    short_circuits: bool

    def ask_holders(self, ask: q.AskParts, connection: Connection, now: float) -> None:
        """Ask all record keepers and take the first that knows: any one of them may have just died."""
        failpoint("result.list")

        def answer(gathering: Gathering, _now: float) -> None:
            known = next(filter(_knows, gathering.replies.values()), None)
            total, rows = (-1, ()) if known is None else (known.total, known.rows)
            self.context.answer(connection, q.PartsAre(number=ask.number, total=total, rows=rows))

        peers = self.keepers(ask.job) or self.context.here()
        self.gatherings.ask(peers, iq.ReadParts(number=0, job=ask.job, first=ask.first), answer, now, _knows)

    def read(self, read: q.ReadPart) -> q.PartChunk:
        """Return a chunk of a part. The reader verifies the bytes; only truncation is detected here."""
        failpoint("result.read")
        store = self.store
        find = store.find_own if read.offset == 0 else store.find
        try:
            located = find(read.job, read.stage, read.attempt)
            if located is None or read.offset > located.length:
                return q.PartChunk(number=read.number, offset=read.offset, data=b"", is_here=False)
            descriptor = os.open(located.path, os.O_RDONLY)
            try:
                size = min(q.CHUNK_BYTES, located.length - read.offset)
                data = os.pread(descriptor, size, located.offset + read.offset)
            finally:
                os.close(descriptor)
        except OSError:
            return q.PartChunk(number=read.number, offset=read.offset, data=b"", is_here=False)
        if len(data) < size:
            store.remove_segment(located.path)
            return q.PartChunk(number=read.number, offset=read.offset, data=b"", is_here=False)
        return q.PartChunk(number=read.number, offset=read.offset, data=data)

    def locate(self, ask: q.FindPart) -> q.PartFound:
        """Return where a client on this machine can read a part itself."""
        located = None
        if self.short_circuits:
            with contextlib.suppress(OSError):
                located = self.store.find_own(ask.job, ask.stage, ask.attempt)
        if located is None or not is_tellable(located.path):
            return q.PartFound(number=ask.number, path="", offset=0)
        return q.PartFound(number=ask.number, path=os.path.abspath(located.path), offset=located.offset)


def _knows(reply: iq.PartsRead) -> bool:
    return reply.total >= 0
