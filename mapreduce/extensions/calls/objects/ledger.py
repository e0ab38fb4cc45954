"""Applies each operation on a shared object once, although its call may run several times.

Theory
------
A *caller* is a call, or one run of the initializer. The ledger keeps a *record* for each: the digests of its
operations in order, and their answers. A retry reads the record from its start.

=====================================================  =====================================================
when                                                   then
=====================================================  =====================================================
an attempt asks beyond the record                      `Apply`; its answer is recorded, and sent as `Reply`
it asks for the record's next operation                `Reply` from the record, once that has the answer
it asks for another one, or ends before the record     the caller is *spoiled*
a retry begins; nothing is changed, held or under way  the record is dropped, and the retry is free
otherwise, if the record is incomplete                 the caller is spoiled
it holds a lock, and its retry's initializer stalls    the caller is spoiled: that may wait for this lock
a caller is spoiled, or ends without an outcome        `Dismiss`, which frees its locks
a spoiled caller asks, or ends                         `Refuse`; it fails, even if it has caught that error
=====================================================  =====================================================

A record is incomplete beyond `MAX_RECORD_BYTES`, and once operations come from several threads, whose order
no retry would repeat.

Logging through a queue is output, not an operation: it holds the time, so no retry would repeat it either. It
passes by the record, and a retry logs again, as it prints again.

*An answer brings the shared files*, since it may tell of them, as a flag does. That takes a while if they
have changed. So three answers do not: that to a mere write, a value read right after a lock's grant, which
has brought them, and a repetition of the last answer, as in a loop that polls. The end of a wait always
brings them: an event may have been cleared and set again since the last one. What an object already held at
the submit (`registry`) brings none either, unless the caller has had news: it may know of a change between.

Why it is safe
--------------
*No operation is applied twice.* Only the first row applies one, and it extends the record. So a call that
succeeds has asked in its last attempt for exactly the operations that were applied for it, and has seen their
real answers. To the objects, it is one call that paused. A dropped record had left no trace in them.

*Only one attempt speaks.* The owner of calls closes a batch before it sends a call of it again, and the shell
refuses what a closed batch asks. So an attempt that lives on at a peer that was given up changes nothing.

*A lock has one holder.* It belongs to the caller, not to the attempt, and stays held across a loss. So nobody
sees a half-done update, unless its caller has failed.

*No loss leaves a lock held.* Every call ends (`mapreduce.extensions.calls.direct.owner`), if its retry gets a
slot. But all slots may wait for its lock, so the retry is *urgent*: it runs beside them. It then releases the
lock itself, or fails, which frees it. An initializer has no retry: it fails with its batch.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable
from dataclasses import dataclass, field
from typing import NamedTuple

from xxhash import xxh3_128_digest

from mapreduce.extensions.calls.direct.sites import Handover
from mapreduce.extensions.calls.objects.questions import OVER, Request, Trace

MAX_RECORD_BYTES = 16 << 20  # of one caller; there is about one for each slot
ENTRY_BYTES = 300  # what an entry takes besides its answer
_CHANGE_NOTHING = (".acquire()", "Event.wait()", "Event.is_set()")
_WAITS = (".wait()", "Queue.get()", "Queue.get_nowait()", "Queue.join()")
_ONLY_WRITE = (".release()", ".set()", ".put()", ".put_nowait()", ".append()", ".__setitem__()", ".value")
_OF_READS = (Trace.NONE, Trace.AS_AT_SUBMIT)
_READ_VALUE = (".value", ".get()", ".__getitem__()")


class Asker(NamedTuple):
    """The site, batch and ticket to which an operation's answer goes."""

    site: int
    batch: int
    ticket: int


@dataclass(frozen=True, slots=True)
class Apply:
    """Apply an operation for a caller's thread, counted from 0, and report to `ObjectLedger.applied`.

    Logging has threads below 0, so that it does not end a wait that a retry has yet to reach.
    """

    caller: Hashable
    thread: int
    number: int
    request: Request


@dataclass(frozen=True, slots=True)
class Reply:
    """Send an operation's answer."""

    asker: Asker
    answer: bytes
    handover: Handover = Handover.NONE


@dataclass(frozen=True, slots=True)
class Refuse:
    """Let an operation raise."""

    asker: Asker
    why: str


@dataclass(frozen=True, slots=True)
class Dismiss:
    """End a caller's waits. If it `has_failed`, free its locks, also one that it gets at this moment."""

    caller: Hashable
    has_failed: bool


Effect = Apply | Reply | Refuse | Dismiss


@dataclass(slots=True)
class _Entry:
    digest: bytes
    target: int
    label: str
    asker: Asker | None
    answer: bytes | None = None
    is_grant: bool = False
    brings_files: bool = True


@dataclass(slots=True)
class _Record:
    entries: list[_Entry] = field(default_factory=list)
    position: int = 0  # of the present attempt in `entries`
    size_bytes: int = 0
    threads: dict[int, int] = field(default_factory=dict)  # those of the present attempt, and their numbers
    under_way: dict[int, _Entry] = field(default_factory=dict)
    logging: dict[int, Asker] = field(default_factory=dict)  # under way too
    held: Counter[int] = field(default_factory=Counter)
    last_answered: _Entry | None = None  # in the present attempt
    has_had_news: bool = False
    has_changed: bool = False
    why_incomplete: str = ""
    why_spoiled: str = ""


class ObjectLedger:
    """Records the operations of one executor's callers, so that a retry gets the same answers.

    Its effects are to be performed in order.
    """

    def __init__(self, max_record_bytes: int = MAX_RECORD_BYTES) -> None:
        self._max_record_bytes = max_record_bytes
        self._records: dict[Hashable, _Record] = {}
        self._last_number = 0

    def ask(self, caller: Hashable, asker: Asker, request: Request) -> list[Effect]:
        """Take an operation of a caller's present attempt."""
        record = self._records.get(caller)
        if record is None:
            record = self._records[caller] = _Record()
        if record.why_spoiled:
            return [Refuse(asker, record.why_spoiled)]
        self._last_number += 1
        if request.is_log:
            record.logging[self._last_number] = asker
            return [Apply(caller, -request.thread, self._last_number, request)]
        thread = record.threads.setdefault(request.thread, len(record.threads))
        entry = _Entry(xxh3_128_digest(request.operation), request.target, request.label, asker)
        if record.position < len(record.entries):
            return self._repeat(caller, asker, entry, thread)
        if thread or record.under_way:
            _stop_recording(record, f"it has used {request.label} from one of several threads")
        if not record.why_incomplete:
            record.entries.append(entry)
            record.position += 1
        record.under_way[self._last_number] = entry
        return [Apply(caller, thread, self._last_number, request)]

    def applied(self, caller: Hashable, number: int, answer: bytes, trace: Trace) -> list[Effect]:
        """Take the result of an `Apply`."""
        record = self._records.get(caller)
        if record is not None and number in record.logging:
            return [Reply(record.logging.pop(number), answer)]
        if record is None or number not in record.under_way:
            return []
        entry = record.under_way.pop(number)
        entry.answer = answer
        last = record.last_answered if len(record.threads) == 1 else None
        is_known = trace is Trace.AS_AT_SUBMIT and not record.has_had_news
        entry.brings_files = not is_known and _has_news(entry, trace, last)
        record.has_had_news |= entry.brings_files
        record.last_answered = entry
        if trace is Trace.ACQUIRED:
            entry.is_grant = True
            record.held[entry.target] += 1
        elif trace is Trace.RELEASED and record.held[entry.target]:
            record.held[entry.target] -= 1
        elif trace not in _OF_READS:
            record.has_changed = True
        record.size_bytes += ENTRY_BYTES + len(answer)
        is_being_read = record.position < len(record.entries)
        if record.size_bytes > self._max_record_bytes and not is_being_read:
            limit = f"{self._max_record_bytes >> 20} MiB"
            _stop_recording(record, f"the record of its operations exceeded {limit} at {entry.label}")
        return [] if entry.asker is None else [Reply(entry.asker, answer, _handover(record, entry))]

    def retry(self, caller: Hashable) -> list[Effect]:
        """Begin a caller's next attempt."""
        record = self._records.get(caller)
        if record is None or record.why_spoiled:
            return []
        if not (record.has_changed or record.held.total() or record.under_way):
            return self.end(caller, has_failed=False)
        if record.why_incomplete:
            return self._spoil(caller, f"it was interrupted, and cannot run again: {record.why_incomplete}")
        record.position = 0
        record.threads.clear()
        record.last_answered = None
        return _refuse_waiting(record)

    def stall(self, caller: Hashable, label: str) -> list[Effect]:
        """Note that an attempt cannot begin, since its worker's initializer has long waited for `label`."""
        record = self._records.get(caller)
        if record is None or not record.held.total():
            return []
        why = f"it was interrupted while it held a lock, and the initializer of its retry waits for {label}"
        return self._spoil(caller, f"{why}; give the initializer a lock of its own")

    def is_waiting(self, caller: Hashable) -> bool:
        """Return whether the present attempt has asked for an operation that has no answer yet."""
        record = self._records.get(caller)
        return record is not None and any(entry.asker is not None for entry in record.under_way.values())

    def has_lasting_changes(self, caller: Hashable) -> bool:
        """Return whether a caller has done more than read, wait and hold locks, or may be doing so."""
        record = self._records.get(caller)
        if record is None:
            return False
        is_changing = any(not entry.label.endswith(_CHANGE_NOTHING) for entry in record.under_way.values())
        return record.has_changed or is_changing or bool(record.why_spoiled)

    def callers(self) -> list[Hashable]:
        """Return those that have a record."""
        return list(self._records)

    def objection(self, caller: Hashable) -> str:
        """Return why the outcome of the present attempt must not count, or ""."""
        record = self._records.get(caller)
        if record is None:
            return ""
        if record.position < len(record.entries):
            return _difference("ended", record.entries[record.position])
        return record.why_spoiled

    def end(self, caller: Hashable, *, has_failed: bool) -> list[Effect]:
        """Forget a caller that has no further attempt."""
        record = self._records.pop(caller, None)
        if record is None:
            return []
        return [*_refuse_waiting(record), Dismiss(caller, has_failed)]

    def _repeat(self, caller: Hashable, asker: Asker, asked: _Entry, thread: int) -> list[Effect]:
        record = self._records[caller]
        recorded = record.entries[record.position]
        if thread or (asked.target, asked.digest) != (recorded.target, recorded.digest):
            how = " in another way" if asked.label == recorded.label else ""
            why = _difference(f"used {asked.label}{how}", recorded)
            return [*self._spoil(caller, why), Refuse(asker, why)]
        record.position += 1
        if recorded.answer is None:
            recorded.asker = asker
            return []
        return [Reply(asker, recorded.answer, _handover(record, recorded))]

    def _spoil(self, caller: Hashable, why: str) -> list[Effect]:
        effects = self.end(caller, has_failed=True)
        self._records[caller] = _Record(why_spoiled=why)
        return effects


def _handover(record: _Record, entry: _Entry) -> Handover:
    if entry.is_grant:
        return Handover.FILES if record.held[entry.target] else Handover.WITHOUT_LOCK
    return Handover.FILES if entry.brings_files else Handover.NONE


def _has_news(entry: _Entry, trace: Trace, last: _Entry | None) -> bool:
    """Return whether an answer may tell of files that the last one has not brought."""
    if trace not in _OF_READS:
        return not entry.label.endswith(_ONLY_WRITE)
    if last is None or entry.label.endswith(_WAITS):
        return True
    if last.is_grant:
        return not entry.label.endswith(_READ_VALUE)
    return (entry.target, entry.digest, entry.answer) != (last.target, last.digest, last.answer)


def _stop_recording(record: _Record, why: str) -> None:
    record.why_incomplete = record.why_incomplete or why
    record.entries.clear()
    record.position = 0


def _refuse_waiting(record: _Record) -> list[Effect]:
    effects: list[Effect] = [Refuse(asker, OVER) for asker in record.logging.values()]
    record.logging.clear()
    for entry in record.under_way.values():
        if entry.asker is not None:
            effects.append(Refuse(entry.asker, OVER))
            entry.asker = None
    return effects


def _difference(deed: str, recorded: _Entry) -> str:
    return (
        f"it was interrupted, and its retry {deed} where it had used {recorded.label} before; "
        "keep times, process ids and random values out of operations on shared objects"
    )
