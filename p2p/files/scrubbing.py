"""Scrubbing: verifies stored segments and names once a week, to detect silent corruption.

A *pass* reads every segment, in the order of their names. A damaged one is set aside and counted. Its
contents are then restored from another holder (`p2p.files.replication`). Meanwhile the pass reads the files
of names, and writes the damaged ones anew (`p2p.files.name_files`).

The weekly pass reads slowly. Its beginning and its position are saved (`p2p.files.scrub_file`), so a machine
that is switched off every night also gets through its store.

An operator can request a pass (`ringreduce scrub`), which reads as fast as the repair budget allows. It
replaces a weekly pass, whose first segments may have been read days ago. A second request joins the first, so
that its client does not lose the counts.

Reads segments, through the store. Its threads read the bodies.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from itertools import islice
from math import inf
from pathlib import Path

from mapreduce.system.link_names import file_of
from p2p.files.scrub_file import Position, read_position, write_position
from p2p.messages.ring import AskScrub, ScrubIs
from p2p.storage.body_checks import Finding
from p2p.storage.segments import COPY_BYTES
from p2p.storage.store import Store
from p2p.transfers.repair_budget import RepairBudget

SCRUB_PERIOD_S = 7 * 86_400.0
SCRUB_TURN_S = 0.25
PENDING_PAUSE_S = 0.004  # while a thread reads; short enough to use the whole repair budget
WEEKLY_TURN_BYTES = 1 << 20  # 4 MiB/s, or 2.3 TiB in a week
SEEK_BYTES = 256 << 10  # the least that a read is charged, or thousands of small files would stall the loop
SAVE_EVERY_S = 60.0
NAME_FILES_PER_TURN = 16


class Scrubber:
    """Reads through the store of one peer, again and again.

    Args:
        repairs: It limits how much is read.
        file: The position is saved there. It is None for a peer that stores nothing on disk.
        ring_time: It converts `now` to a time that goes on while the machine is off.
        scrub_names: It begins `NameFiles.scrubbing`.

    Attributes:
        due_at: The next call of `tick` is due at this time.
        checked: The current or last pass has read this many segments since this process started.
        damaged: So many segments and files of names were damaged or had vanished from the disk.
    """

    def __init__(
        self,
        store: Store,
        repairs: RepairBudget,
        log: Callable[[str], None],
        now: float,
        file: Path | None = None,
        ring_time: Callable[[float], float] = lambda now: now,
        scrub_names: Callable[[], Iterator[bool]] | None = None,
    ) -> None:
        self._scrub_names = scrub_names
        self._names: Iterator[bool] | None = None
        self._store = store
        self._repairs = repairs
        self._log = log
        self._file = file
        self._ring_time = ring_time
        self.due_at = self._save_at = now + SAVE_EVERY_S
        self.checked = 0
        self.damaged = 0
        self._is_requested = False
        self._unread: list[str] = []  # the last one is being read
        self._reading: Iterator[Finding] | None = None
        self._is_pending = False  # a step has been charged, and its thread is reading
        self._left_bytes = 0
        self._turn_bytes = 0.0  # what may still be read before the next pause
        self._saved = saved = read_position(file) if file else None
        self._began_at_s = saved.began_at_s if saved else ring_time(now)
        if saved and saved.segment:
            self._unread = [path for path in reversed(store.segments()) if _name(path) >= saved.segment]

    def answer(self, question: AskScrub, now: float) -> ScrubIs:
        """Report the progress to a client, and start a pass if it asks for one."""
        if question.begins:
            self.begin(now)
        return ScrubIs(
            number=question.number,
            checked=self.checked,
            damaged=self.damaged,
            waiting=self.waiting,
            set_aside=len(self._store.suspects),
        )

    def begin(self, now: float) -> None:
        """Start a requested pass now, or join the one in progress."""
        if not (self._is_requested and self.waiting):
            self._begin(now, is_requested=True)
            self.due_at = now

    @property
    def waiting(self) -> int:
        """How many segments the present pass has not read to their end. At least 1 while it goes on."""
        return len(self._unread) or int(self._names is not None)

    def tick(self, now: float) -> None:
        """Check a little more, if it is due and the budget has room."""
        if now < self.due_at:
            return
        # A beginning far in the future was noted by a wrong clock.
        if not self.waiting and abs(self._ring_time(now) - self._began_at_s) >= SCRUB_PERIOD_S:
            self._begin(now, is_requested=False)
        if not self._is_pending:
            self._turn_bytes = inf if self._is_requested else WEEKLY_TURN_BYTES
        self._read(now)
        self._read_names()
        if now >= self._save_at:
            self._save(now)
        is_hurried = self._is_pending or (self._is_requested and self._names is not None)
        pause_s = PENDING_PAUSE_S if is_hurried else SCRUB_TURN_S
        self.due_at = now + pause_s if self.waiting else self._save_at

    def _begin(self, now: float, *, is_requested: bool) -> None:
        self._is_requested = is_requested
        self._began_at_s = self._ring_time(now)
        self._unread = self._store.segments()[::-1]
        self._store.suspects.want_checks()
        self._reading = None
        self._is_pending = False
        self.checked = self.damaged = 0
        self._names = self._scrub_names() if self._scrub_names else None

    def _read_names(self) -> None:
        if self._names is None:
            return
        findings = list(islice(self._names, NAME_FILES_PER_TURN))
        self.damaged += sum(findings)
        if len(findings) < NAME_FILES_PER_TURN:
            self._names = None

    def _read(self, now: float) -> None:
        while self._unread and (self._is_pending or self._turn_bytes > 0):
            if self._reading is None:
                path = self._unread[-1]
                if not self._store.holds_path(path):
                    self._unread.pop()
                    continue
                self._reading = self._store.checks.verifying(path, self._store.threads)
                self._left_bytes = _size_of(path)
            if not self._is_pending and not self._charge_step(now):
                return
            try:
                self._step(self._reading)
            except OSError:  # out of descriptors: retry in a later turn, and count it then
                self._reading = None
                self._is_pending = False
                return
            if self._is_pending:
                return

    def _charge_step(self, now: float) -> bool:
        """Return whether the budget allows another step, and deduct it."""
        step_bytes = max(SEEK_BYTES, min(self._left_bytes, COPY_BYTES))
        if not self._repairs.take(step_bytes, now):
            return False
        self._turn_bytes -= step_bytes
        self._left_bytes -= step_bytes
        return True

    def _step(self, reading: Iterator[Finding]) -> None:
        damaged_before = self._store.damaged
        finding = next(reading, None)
        self._is_pending = finding is Finding.PENDING
        if finding in (Finding.PENDING, Finding.INTACT_SO_FAR):
            return
        self._reading = None
        self._unread.pop()
        self.checked += 1
        if self._store.damaged > damaged_before:  # not one that was dropped before its turn came
            self.damaged += 1
            self._log("a damaged segment was found by scrubbing; it is replaced if another copy is sound")

    def _save(self, now: float) -> None:
        self._save_at = now + SAVE_EVERY_S
        segment = _name(self._unread[-1]) if self._unread else ""
        position = Position(began_at_s=self._began_at_s, segment=segment)
        if self._file is not None and position != self._saved:
            write_position(self._file, position)
            self._saved = position


def _name(path: str) -> str:
    """Return a segment's path within its store, since the data directory may move."""
    return "/".join(path.split(os.sep)[-2:])


def _size_of(path: str) -> int:
    try:
        return os.path.getsize(file_of(path))
    except OSError:  # verifying it will say what is wrong
        return COPY_BYTES
