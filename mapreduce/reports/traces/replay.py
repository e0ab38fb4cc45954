"""Replays the journals of a job, leadership by leadership, into a record for each attempt.

*Takeovers.*  When a new leader begins, all open attempts count as lost.  Those that it finds on living peers,
or among the winners of the job's record, are named again in its journal and continue.  A leader that was
only paused or cut off may write on after the takeover; that does not prolong its term.

*Clocks.*  A worker measures by its own monotonic clock and says what that showed when it reported.  The
report that travelled fastest gives the best offset to the leader's clock.

*Starts.*  A leader hears only once a second which attempts run.  A peer runs its attempts in order, so until
the measures arrive an attempt is taken to start when the one before it ends.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from mapreduce.reports.traces import journal
from mapreduce.reports.traces.journal import MEASURES
from mapreduce.reports.traces.stack_times import StackTimes
from mapreduce.reports.traces.trace import AttemptRecord, AttemptState, Leadership, StageTrace

PEER_LOST = "its peer died or stopped answering"
OUTPUT_LOST = "its output was lost, so the task ran again"
MAX_DELAY_S = 1.0  # of a report; a larger difference between offsets means that a clock was set


class Replay:
    """The attempts of a job, as far as the journals read so far tell of them.

    Args:
        stages: The replay fills in their times and partitions.

    Attributes:
        details: It maps each map attempt's id to its packed keys and partition sizes.
        stacks: It maps each stage's index to its sampled stacks.
        spans: It holds the packed spans of calls. A later leader may repeat some.
        steps: It maps each step to the steps that it reads.
        is_cut: A journal reached its size limit, or cannot be read to its end.
    """

    def __init__(self, stages: Sequence[StageTrace]) -> None:
        self.leaders: list[Leadership] = []
        self.details: dict[int, bytes] = {}
        self.stacks: defaultdict[int, StackTimes] = defaultdict(StackTimes)
        self.steps: Mapping[str, Sequence[str]] = {}
        self.spans: list[bytes] = []
        self.is_cut = False
        self._stages = stages
        self._stage = 0
        self._leader = ""
        self._places: tuple[str, ...] = ()  # of the last attempt that finished
        self._attempts: dict[int, AttemptRecord] = {}
        self._of_task: defaultdict[tuple[int, int], list[AttemptRecord]] = defaultdict(list)
        self._open: defaultdict[str, dict[int, AttemptRecord]] = defaultdict(dict)  # by peer
        self._offsets_s: dict[str, float] = {}
        self._row_times_s: list[float] = []  # of the last journal

    def read(self, ballot: int, data: bytes | bytearray) -> None:
        """Replay one journal; they come in the order of their ballots."""
        self._leader = ""
        self._places = ()
        began_at_s = 0.0
        at_s = 0.0
        times_s: list[float] = []
        try:
            for tag, at_s, *fields in journal.rows(data):
                times_s.append(at_s)
                if tag == journal.BEGAN:
                    self._leader = fields[0]
                    self.steps = fields[1]
                    began_at_s = at_s
                    self._take_over(at_s)
                else:
                    self._take(tag, at_s, fields)
        except (ValueError, TypeError, IndexError):
            self.is_cut = True
        if self._leader:
            self._row_times_s = times_s
            term = Leadership(peer=self._leader, ballot=ballot, began_at_s=began_at_s, last_seen_at_s=at_s)
            self.leaders.append(term)

    def attempts(self, now_s: float, *, has_ended: bool) -> list[AttemptRecord]:
        """Return all attempts by stage, task and attempt; `now_s` is the job's end if it has ended."""
        if has_ended:
            self._end_open("cancelled", now_s)
        found: list[AttemptRecord] = []
        for (index, _), attempts in sorted(self._of_task.items()):
            attempts.sort(key=lambda one: one.attempt_id)
            waiting = [one for one in attempts if one.state == "finished"]
            if waiting and self._stages[index].done == self._stages[index].tasks:
                # The leader died between the commit and its row.
                self._commit(waiting[-1], waiting[-1].pushed_at_s or now_s)
            number = 1
            for one in attempts:
                one.attempt = number
                number += one.rows is None
                if one.state == "finished" and has_ended:
                    self._end(one, "cancelled", now_s)
                if not one.duration_s and one.started_at_s is not None:
                    one.duration_s = max(0.0, (one.mapped_at_s or one.ended_at_s or now_s) - one.started_at_s)
            found += attempts
        return found

    def _take_over(self, at_s: float) -> None:
        for one in [one for held in self._open.values() for one in held.values()]:
            if (one.granted_at_s or 0.0) > at_s:  # by a deposed leader; named again if it really runs
                self._remove(one)
        self._end_open("lost", at_s, PEER_LOST)
        if self.leaders:
            former = self.leaders[-1]
            before = (row_s for row_s in self._row_times_s if row_s <= at_s)
            self.leaders[-1] = replace(former, last_seen_at_s=max(before, default=former.began_at_s))

    def _take(self, tag: int, at_s: float, fields: list[Any]) -> None:
        match tag, fields:
            case journal.GRANTED, [attempt, task, peer, *more]:
                granted = self._granted(attempt, task, peer, at_s)
                reads, home, *_ = *more, "", ""  # earlier releases wrote fewer fields
                granted.input = str(reads) or granted.input
                granted.home = str(home) or granted.home
            case journal.CALLS, [span, *_]:
                self.spans.append(span)
            case journal.STACKS, [stacks, *_]:
                self.stacks[self._stage].add_packed(stacks)
            case journal.FINISHED, [attempt, measures, pushed_at, reported_at, *more]:
                if more:
                    self._places = tuple(sorted(map(str, more[0])))
                if one := self._attempts.get(attempt):
                    one.copied_to = self._places
                    self._finished(one, measures, pushed_at, reported_at, at_s)
            case journal.COMMITTED, [attempts, *_]:
                for one in filter(None, map(self._attempts.get, attempts)):
                    self._commit(one, at_s)
            case journal.FRAGMENT | journal.TAPED, [attempt, start, stop, *_]:
                if one := self._attempts.get(attempt):
                    self._divided(one, (start, stop), at_s, has_ended=tag == journal.TAPED)
            case journal.DISCARDED, [attempt, *_]:
                if one := self._attempts.get(attempt):
                    self._end(one, "cancelled", at_s)
            case journal.RUNNING, [attempt, *_]:
                if (one := self._attempts.get(attempt)) and one.state == "queued":
                    one.state = "running"
                    one.started_at_s = one.granted_at_s
            case journal.COPYING, [attempt, *_]:
                if (one := self._attempts.get(attempt)) and one.state == "running":
                    one.is_copying = True
            case journal.FAILED, [attempt, task, peer, text, measures, *_]:
                one = self._granted(attempt, task, peer, at_s)
                self._start_next(one, at_s)
                self._measured(one, measures, None, at_s)
                self._end(one, "failed", at_s, text)
            case journal.LOST, [attempt, *_]:
                if (one := self._attempts.get(attempt)) and one.ended_at_s is None:
                    self._end(one, "lost", at_s, PEER_LOST)
            case journal.RETURNED, [attempt, *_]:
                if one := self._attempts.get(attempt):
                    self._remove(one)
            case journal.STAGE, [index, partitions, *_]:
                self._end_open("cancelled", at_s)
                self._stage = index
                stage = self._stages[index]
                stage.partitions, stage.started_at_s = partitions, stage.started_at_s or at_s
            case journal.FULL, _:
                self.is_cut = True
                for one in [one for held in self._open.values() for one in held.values()]:
                    self._remove(one)  # their ends were not recorded

    def _granted(self, attempt: int, task: int, peer: str, at_s: float) -> AttemptRecord:
        one = self._attempts.get(attempt)
        if one is None:
            stage = self._stages[self._stage]
            one = self._attempts[attempt] = AttemptRecord(
                task=f"{stage.kind}-{task:05d}",
                attempt=0,
                peer=peer,
                state="queued",
                step=stage.step,
                kind=stage.kind,
                stage=stage.index,
                index=task,
                granted_at_s=at_s,
                attempt_id=attempt,
            )
            self._of_task[stage.index, task].append(one)
        if not self._open[peer]:
            one.started_at_s = one.started_at_s or at_s
        one.state = "queued" if one.started_at_s is None else "running"
        one.ended_at_s = one.failure = None
        one.leader = self._leader
        self._open[peer][attempt] = one
        return one

    def _divided(self, one: AttemptRecord, rows: tuple[int, int], at_s: float, *, has_ended: bool) -> None:
        one.rows = rows
        one.input = one.input or self._of_task[one.stage, one.index][0].input
        if has_ended:
            one.records_in = rows[1] - rows[0]  # the first attempt has also read the rows that it left
            self._end(one, "divided", at_s)

    def _start_next(self, ended: AttemptRecord, at_s: float) -> None:
        held = self._open[ended.peer]
        if held.pop(ended.attempt_id, None) is not None and ended.state == "running":
            following = next((one for one in held.values() if one.state == "queued"), None)
            if following is not None:
                following.state = "running"
                following.started_at_s = at_s

    def _finished(
        self, one: AttemptRecord, measures: bytes, pushed_at: float, reported_at: float, at_s: float
    ) -> None:
        self._start_next(one, at_s)
        offset_s = at_s - reported_at
        best_s = self._offsets_s.get(one.peer, offset_s)
        if 0 < offset_s - best_s < MAX_DELAY_S:
            offset_s = best_s
        self._offsets_s[one.peer] = offset_s
        read_s = self._measured(one, measures, offset_s, at_s)
        one.state = "finished"
        one.is_copying = False
        if one.started_at_s is not None:
            one.read_at_s = one.started_at_s + read_s
            one.mapped_at_s = one.started_at_s + one.duration_s
            one.pushed_at_s = max(one.mapped_at_s, pushed_at + offset_s if pushed_at else 0.0)
        if len(measures) > MEASURES.size:
            self.details[one.attempt_id] = measures[MEASURES.size :]

    def _measured(self, one: AttemptRecord, measures: bytes, offset_s: float | None, at_s: float) -> float:
        """Fill in an attempt's measures; returns after how many seconds its input was read."""
        if len(measures) < MEASURES.size:
            return 0.0
        started_at, read_s, took_s, cpu_s, *numbers = MEASURES.unpack_from(measures)
        one.records_in, one.records_out, one.bytes_in, one.bytes_out, one.peak_memory_bytes = numbers
        one.duration_s = round(took_s, 6)
        one.cpu_s = round(cpu_s, 6)
        one.cpu_share = round(cpu_s / took_s, 3) if took_s > 0 else None
        start_s = at_s - one.duration_s
        # Workers of other engines measure by clocks that we know nothing about.
        earliest_s = (self._stages[one.stage].started_at_s or 0.0) - MAX_DELAY_S
        if offset_s is not None and earliest_s <= started_at + offset_s <= start_s:
            start_s = started_at + offset_s
        one.started_at_s, one.granted_at_s = start_s, min(start_s, one.granted_at_s or start_s)
        return float(round(read_s, 6))

    def _commit(self, one: AttemptRecord, at_s: float) -> None:
        if one.state == "committed":
            return
        for other in self._of_task[one.stage, one.index]:
            if other.state in ("committed", "finished"):
                self._end(other, "lost", other.ended_at_s or other.pushed_at_s or at_s, OUTPUT_LOST)
            elif other.ended_at_s is None:
                self._end(other, "cancelled", at_s)
        one.committed_at_s = max(at_s, one.pushed_at_s or at_s)
        self._end(one, "committed", one.committed_at_s)

    def _end(self, one: AttemptRecord, state: AttemptState, at_s: float, failure: str | None = None) -> None:
        self._open[one.peer].pop(one.attempt_id, None)
        one.state = state
        one.is_copying = False
        one.ended_at_s = at_s
        one.failure = failure

    def _end_open(self, state: AttemptState, at_s: float, failure: str | None = None) -> None:
        for held in self._open.values():
            for one in list(held.values()):
                self._end(one, state, at_s, failure)

    def _remove(self, one: AttemptRecord) -> None:
        del self._attempts[one.attempt_id]
        self._open[one.peer].pop(one.attempt_id, None)
        self._of_task[one.stage, one.index].remove(one)
