"""Empties peers whose data is to be deleted while other hosts stay, and checks that nothing is lost.

Theory
------
Data is deleted only if every file, result and running job that the ring had is whole without it.

The peers are drained at once, so that none hands its copies to another that leaves too. A drain also ends
when the others are full or have died, so its end proves nothing. The proof is a second inventory, taken from
the staying peers after the leaving ones have stopped. What these cannot show counts as lost, even if it was
incomplete before: a leaving peer may hold the only copy of some of its blocks.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Collection, Sequence

from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.errors import UsageError
from membership.view import Member
from p2p.client.drain import drain, left_text
from p2p.client.files import FileClient
from p2p.errors import PeerError
from p2p.extensions.hosts.job_lists import every_job
from p2p.files.catalogue import INPUTS
from p2p.messages import jobs as q
from p2p.messages.ring import AskDrain, DrainIs
from p2p.transport.keys import KeySet

SETTLE_LIMIT_S = 8.0  # peers compare their lists of names and blocks every 5 s
TELL_EVERY_S = 5.0


class DataWouldBeLost(PeerError):
    """Data was not deleted, because it may be the last copy."""

    exit_code = 1


class _Inspector(FileClient):
    topics = FileClient.topics | {"ring"}

    def inventory(self, *, checks_parts: bool) -> dict[str, bool]:
        """Return whether each file and job is whole, by its name for people."""
        found = {row.name: row.copies > 0 for row in self.files()}
        # A pool's script holds its calls, and removes their job when it ends.
        jobs = {row.job: row for row in every_job(self) if not row.is_carrier}
        for row in jobs.values():
            if row.state is JobStatus.COMMITTED:
                found[f"job {row.job[:12]}"] = not checks_parts or self._has_result(row.job, jobs)
            elif checks_parts or not row.state.is_final:
                found[f"job {row.job[:12]}"] = True
        return found

    def _has_result(self, job: str, known: Collection[str]) -> bool:
        """A reused part counts only while its own job exists: `kept --remove` has ended it on purpose."""
        first = 0
        while True:
            answer = self.ask(q.AskParts(number=0, job=job, first=first), q.PartsAre)
            first += len(answer.rows)
            stored = [one for row in answer.rows if (row.job or job) in known for one in row.stored]
            if not all(self._has_part(job, row) for row in stored if not row.is_uploaded):
                return False
            if not answer.rows or first >= answer.total:
                return first == answer.total

    def _has_part(self, job: str, row: q.PartRow) -> bool:
        """A row names only likely holders, so ask them."""
        read = q.ReadPart(
            number=0, job=row.job or job, stage=row.stage, attempt=row.attempt, offset=0, most_bytes=1
        )
        chunks = (self._ask_one(address, read, q.PartChunk) for address in row.holders)
        return not row.attempt or any(chunk is not None and chunk.is_here for chunk in chunks)


class Retirement:
    """The removal of some peers from a ring. Peers are given by their addresses.

    Args:
        leaving: The data of these peers is to be deleted. Each comes with its host's name.
        others: These peers are asked too.
        tell: It takes a line of progress.
    """

    def __init__(
        self, keys: KeySet, leaving: dict[str, str], others: Sequence[str], tell: Callable[[str], None]
    ) -> None:
        self._keys = keys
        self._leaving = leaving
        self._others = list(others)
        self._tell = tell
        self._had: set[str] = set()
        self._staying: list[str] = []

    def staying(self) -> list[str]:
        """Return the running peers that stay, also those that were started by hand."""
        with contextlib.suppress(PeerError):
            return [one.address for one in self._members() if one.address not in self._leaving]
        return []

    def reaches_staying(self) -> bool:
        """Whether this machine gets an answer from each running peer that stays."""
        try:
            for address in self.staying():
                with _Inspector(self._keys, [address]) as client:
                    client.ask_members()
        except PeerError:
            return False
        return True

    def drain(self, running: Collection[str]) -> bool:
        """Take the first inventory, then have the leaving peers that run hand over their data and stop.

        Returns:
            Whether there was a peer to hand over to.

        Raises:
            PeerError: the ring cannot say what it holds, or is cut.
        """
        self._staying = [one.address for one in self._members() if one.address not in self._leaving]
        # Each is asked, because one that was stopped or cut off may know names that the others lack.
        for addresses in [[address] for address in running] or [self._staying]:
            with _Inspector(self._keys, addresses) as client:
                self._had |= client.inventory(checks_parts=False).keys()
        if not self._staying:
            return False
        deadline = time.monotonic() + SETTLE_LIMIT_S
        while apart := [self._leaving[one] for one in running if not self._is_connected(one)]:
            if time.monotonic() >= deadline:
                raise PeerError(f"{', '.join(apart)} cannot reach them: try again when the link is back")
            time.sleep(0.5)
        leaving = [one for one in self._members() if one.address in running]
        with _Inspector(self._keys, self._staying) as client:
            for member in leaving:
                client.ask(AskDrain(number=0, node=member.id, begins=True, is_forced=True), DrainIs)
            for member in leaving:
                with contextlib.suppress(UsageError, PeerError):  # it has left or died: `lost` decides
                    drain(client, member.id, is_forced=True, tell=self._teller(member), warn=lambda _: None)
        return True

    def lost(self) -> list[str]:
        """Return the files and jobs that are not whole on the staying peers.

        Raises:
            PeerError: they cannot say what they hold.
        """
        if not self._staying:
            return sorted(self._had)
        deadline = time.monotonic() + SETTLE_LIMIT_S
        with _Inspector(self._keys, self._staying) as client:
            while True:
                # Jobs remove their own inputs when they end.
                has = dict.fromkeys((name for name in self._had if not name.startswith(INPUTS)), False)
                has |= client.inventory(checks_parts=True)
                if all(has.values()) or time.monotonic() >= deadline:
                    return sorted(name for name, is_whole in has.items() if not is_whole)
                time.sleep(0.5)

    def _is_connected(self, address: str) -> bool:
        """Whether a leaving peer and the staying ones see each other. Else their names may differ."""
        is_seen = any(one.address == address for one in self._members(*self._staying))
        return is_seen and any(one.address in self._staying for one in self._members(address))

    def _members(self, *asked: str) -> list[Member]:
        with _Inspector(self._keys, asked or [*self._others, *self._leaving]) as client:
            return [one for one in client.ask_members().members if one.status.in_ring]

    def _teller(self, member: Member) -> Callable[[DrainIs], None]:
        told_at = -TELL_EVERY_S

        def tell(state: DrainIs) -> None:
            nonlocal told_at
            if time.monotonic() - told_at >= TELL_EVERY_S:
                told_at = time.monotonic()
                self._tell(f"{self._leaving[member.address]}: handing over; {left_text(state)}")

        return tell
