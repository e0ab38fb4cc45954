"""Tells the ring, by marks in this peer's gossiped meta, whether it takes copies.

A peer is marked while its disk is full (`placement.FULL`) or failing (`placement.FAILING`), or while it is
leaving. It is then not chosen for copies, until there is space again or a disk probe succeeds. The marks also
say if the disk cannot be read (`p2p.storage.disk_watch`), or has lost names (`p2p.files.lost_names`).

Probes the disk, through the store.
"""

from __future__ import annotations

from mapreduce.engines.ring.replicas.broken_disks import BROKEN, FAILING
from mapreduce.engines.ring.replicas.placement import DRAINING, FULL, KEEPS_RECORDS, can_hold
from p2p.core.context import Context
from p2p.files.lost_names import LostNames
from p2p.messages.keys import NAMES_META
from p2p.storage.disk_watch import DiskWatch
from p2p.storage.full_mark import FullMark
from p2p.storage.store import Store

MARKS_EVERY_S = 1.0
PROBE_DISK_EVERY_S = 30.0


class OwnMarks:
    """This peer's marks. The file service calls `update` at `due_at`."""

    def __init__(self, context: Context, store: Store, lost_names: LostNames, now: float) -> None:
        self._context = context
        self._store = store
        self._lost_names = lost_names
        self.due_at = now
        self._probe_disk_at = now
        self._disk_watch = DiskWatch(store.directory, store.threads, context.warn, now)
        self._is_draining = False
        self._full_mark = FullMark()

    def drain(self, now: float) -> None:
        """Announce that this peer is leaving."""
        self._is_draining = True
        self.update(now)

    def update(self, now: float) -> None:
        """Look at the disk, and gossip the marks if they have changed."""
        self.due_at = now + MARKS_EVERY_S
        ours = (NAMES_META, FULL, FAILING, DRAINING)
        marks = {name: value for name, value in self._context.swim.me.meta if name not in ours}
        marks |= self._disk_marks(now)
        if self._lost_names.mark:
            marks[NAMES_META] = self._lost_names.mark
            if FAILING in marks:  # a record has no room for all three, and this one also keeps copies away
                marks.pop(FULL, None)
        if self._is_draining:
            marks[DRAINING] = "1"
        meta = tuple(sorted(marks.items()))
        if meta != self._context.swim.me.meta and not self._context.swim.stopped:
            self._context.set_own_meta(meta, now)

    def _disk_marks(self, now: float) -> dict[str, str]:
        was_broken = self._disk_watch.broken
        self._disk_watch.tick(now)
        if was_broken and not self._disk_watch.broken:
            self._store.suspects.want_checks()
        if self._disk_watch.broken:
            self._probe_disk_at = now  # the writes that failed meanwhile say nothing once it is back
            return {FAILING: BROKEN + self._disk_watch.broken}
        marks = {}
        if self._is_full(now):
            marks[FULL] = KEEPS_RECORDS if self._store.has_room_for_records() else "1"
        if failing := self._failing(now):
            marks[FAILING] = failing
        return marks

    def _is_full(self, now: float) -> bool:
        others = (member for member in self._context.view.ring_members if member.id != self._context.me)
        return self._full_mark.update(
            self._store.refusals,
            now,
            is_full=self._store.is_full(),
            others_take_copies=any(map(can_hold, others)),
            has_recovered=self._store.has_recovered(),
        )

    def _failing(self, now: float) -> str:
        """Return the error of a failing disk, or "". A failing disk is probed periodically."""
        store = self._store
        if not store.failing:
            self._probe_disk_at = now + PROBE_DISK_EVERY_S
        elif now >= self._probe_disk_at:
            self._probe_disk_at = now + PROBE_DISK_EVERY_S
            store.probe()
        return store.failing
