"""Holds the results of a shared folder's attempts until their files are on the client.

Theory
------
Attempts share the folder, and the system does not say which process wrote a file. So a *look* collects all
changes, and covers every result that was reported before it began.

===========  ===========================================  ==================================================
a result is  when                                         then it is
===========  ===========================================  ==================================================
held         a look that began later is settled           cleared, behind the last harvest that was sent
held         the unsettled changes are undone             dropped, and its attempt runs again
cleared      the client has stored that harvest           released, in the order of the reports
either       the folder closes                            dropped, and its attempt runs again
either       its attempt is cancelled                     dropped
===========  ===========================================  ==================================================

Why it is safe
--------------
*Files come before results.* A process closes a file before it reports, so the covering look finds the file.
If the peer is lost before the client has stored it, the result is lost too, and the retry writes it again.

*No half file is copied back.* A process that dies also closes its files. So a look counts only if no worker
was lost until it ended, and a loss puts the folder *in doubt*: no attempt begins until the next look. If that
finds changes, they are undone, with all attempts that may have made them. The report of a death is never
dropped, so a task that always crashes still uses up its attempts.

*Limits.* A file that is open at the look does not hold results back; `FilesLeftOpen` names it to the client.
A file that its writer closes and opens again counts as whole in between.

Where the system cannot tell whether a file is open, the file waits until all attempts that may have written
it have ended. The results of those attempts are *deferred*: they stay held, and later looks cover them again.
So are those of calls that have appended to a file which another call has open. A question to the script is
held like a result, but never deferred, since its attempt waits for the answer.

Pure: reports and acknowledgements go in, results come out.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from typing import Generic, TypeVar

from p2p.messages.shares import Writer

Result = TypeVar("Result")


@dataclass(frozen=True, slots=True, kw_only=True)
class Look:
    """The state of the gate when a look began.

    Attributes:
        reports, losses, beginnings: There had been this many of each.
        writers: These are the attempts that have run since the last settled look began.
        running: These writers had not ended.
    """

    reports: int
    losses: int
    beginnings: int
    writers: frozenset[Writer]
    running: frozenset[Writer]


@dataclass(slots=True)
class _Held(Generic[Result]):
    number: int
    writer: Writer
    result: Result
    size_bytes: int
    is_death: bool
    is_awaited: bool
    harvest: int = 0


class Gate(Generic[Result]):
    """The attempts and results of one folder."""

    def __init__(self) -> None:
        self.running: set[Writer] = set()
        self.is_in_doubt = False
        self.held_bytes = 0
        self._writers: set[Writer] = set()
        self._held: deque[_Held[Result]] = deque()
        self._cleared: deque[_Held[Result]] = deque()
        self._reports = 0
        self._looked_at_reports = 0
        self._losses = 0
        self._beginnings = 0
        self._stored = 0

    @property
    def needs_look(self) -> bool:
        """Whether a result or a loss waits for a look."""
        has_new_result = bool(self._held) and self._held[-1].number > self._looked_at_reports
        return has_new_result or self.is_in_doubt

    def begin(self, writer: Writer) -> None:
        """An attempt may write from now on."""
        self._beginnings += 1
        self.running.add(writer)
        self._writers.add(writer)

    def hold(
        self,
        writer: Writer,
        result: Result,
        *,
        size_bytes: int = 0,
        is_last: bool,
        is_death: bool = False,
        is_awaited: bool = False,
    ) -> None:
        """Take a report of a running attempt."""
        self._reports += 1
        self._held.append(_Held(self._reports, writer, result, size_bytes, is_death, is_awaited))
        self.held_bytes += size_bytes
        if is_last:
            self.running.discard(writer)

    def cancel(self, writer: Writer) -> None:
        """Forget an attempt and its results."""
        self.running.discard(writer)
        self._held = deque(held for held in self._held if held.writer != writer)
        self._cleared = deque(held for held in self._cleared if held.writer != writer)
        self._looked_at_reports = 0  # deferred results may have waited for it
        self._count_bytes()

    def lose_worker(self) -> None:
        """A process has died in the middle of an attempt."""
        self._losses += 1
        self.is_in_doubt = True

    def look(self) -> Look:
        """Call this before the changes are collected."""
        return Look(
            reports=self._reports,
            losses=self._losses,
            beginnings=self._beginnings,
            writers=frozenset(self._writers),
            running=frozenset(self.running),
        )

    def counts(self, look: Look) -> bool:
        """Whether no worker was lost during a look. Ask when no worker is exiting."""
        return look.losses == self._losses

    def was_idle(self, look: Look) -> bool:
        """Whether no attempt has run since a look began."""
        return not look.running and look.beginnings == self._beginnings

    def writers(self) -> frozenset[Writer]:
        """Return the attempts that may have made an unsettled change."""
        return frozenset(self._writers)

    def settle(self, look: Look, harvest: int, deferred: frozenset[Writer] = frozenset()) -> None:
        """All that a look has found is in the harvests up to this one, but for files of the `deferred`."""
        self._writers -= look.writers - look.running - deferred
        if self.counts(look):
            self.is_in_doubt = False
        has_any_ended = not look.running <= self.running and bool(deferred)
        self._looked_at_reports = 0 if has_any_ended else look.reports
        still_held: deque[_Held[Result]] = deque()
        for held in self._held:
            if held.number > look.reports:
                still_held.append(held)
            elif held.writer in deferred and not held.is_awaited:
                self.held_bytes -= held.size_bytes  # a worker that is not read would never end
                held.size_bytes = 0
                still_held.append(held)
            else:
                held.harvest = harvest
                self._cleared.append(held)
        self._held = still_held

    def look_again(self) -> None:
        """Have another look cover the deferred results."""
        self._looked_at_reports = 0

    def undo(self) -> set[Writer]:
        """Drop the results that are not cleared, and return the attempts that must be cancelled and rerun."""
        self.is_in_doubt = True
        deaths = deque(held for held in self._held if held.is_death)
        affected = self.unsettled()
        self._held = deaths
        self._count_bytes()
        return affected - {held.writer for held in deaths}

    def unsettled(self) -> set[Writer]:
        """Return the attempts that run, or whose results or deaths are not cleared."""
        return self.running | {held.writer for held in self._held}

    def close(self) -> list[Result]:
        """Return the reports of deaths. They need no files, so they outlive the folder."""
        return [held.result for held in (*self._cleared, *self._held) if held.is_death]

    def stored(self, harvest: int) -> None:
        """The client has stored the harvests up to this one."""
        self._stored = max(self._stored, harvest)

    def release(self) -> list[Result]:
        """Return the results that may leave the peer."""
        released = []
        while self._cleared and self._cleared[0].harvest <= self._stored:
            held = self._cleared.popleft()
            self.held_bytes -= held.size_bytes
            released.append(held.result)
        return released

    def _count_bytes(self) -> None:
        self.held_bytes = sum(held.size_bytes for held in (*self._held, *self._cleared))
