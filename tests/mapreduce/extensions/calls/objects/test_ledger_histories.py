"""Generated histories of one call and its retries, compared with what one uninterrupted call would do.

Unlike the real ones, these objects do whatever they are asked, at any later time. So a loss can fall between
any two steps, and an operation may stay under way across several retries. A dismissed wait ends without a
trace, or has just succeeded.
"""

from __future__ import annotations

import inspect
import sys
from collections import Counter
from dataclasses import dataclass
from itertools import count
from random import Random
from types import ModuleType
from typing import Any

import pytest

from mapreduce.extensions.calls.objects import ledger
from mapreduce.extensions.calls.objects.questions import Request, Trace

SEEDS = 600
TRACES = {"take": Trace.CHANGED, "read": Trace.NONE, "lock": Trace.ACQUIRED, "unlock": Trace.RELEASED}
CASES = {
    "answered before its retry asks",
    "answered after its retry has asked",
    "lost twice under way",
    "a free retry",
    "spoiled",
    "succeeded after a loss",
}


@dataclass
class Operation:
    """One that was applied, or is under way."""

    order: Any
    place: int  # in the program
    losses: int = 0


class History:
    """One seed. A violation is an `AssertionError`."""

    def __init__(self, seed: int, module: Any = ledger) -> None:
        self.seen: Counter[str] = Counter()
        self._module = module
        self._random = Random(seed)
        self._program = self._draw_program()
        self._is_faithful = self._random.random() < 0.7  # retries repeat it, and its record is small enough
        entries = 100 if self._is_faithful else self._random.choice((2, 100))
        self._ledger = module.ObjectLedger(entries * ledger.ENTRY_BYTES)
        self._losses_left = self._random.randint(1, 4)
        self._tickets = count()
        self._applied: list[Operation] = []  # since the last free retry
        self._under_way: Operation | None = None
        self._asker: Any = None  # of the present attempt, while it waits
        self._abandoned: set[Any] = set()  # those of lost attempts, until they are refused
        self._place = 0
        self._differs_at = -1
        self._was_refused = False
        self._was_lost = False
        self._is_freed = False

    def run(self) -> None:
        while self._asker is not None or (self._place < len(self._program) and not self._was_refused):
            assert self._asker is None or self._under_way, "every question gets an answer"
            assert self._ledger.is_waiting("call") == (self._asker is not None), "a wait is known"
            steps = [self._ask] if self._asker is None else []
            steps += [self._apply] if self._under_way else []
            steps += [self._lose] if self._losses_left and self._random.random() < 0.4 else []
            self._random.choice(steps)()
        objection = self._ledger.objection("call")
        assert not (objection and self._is_faithful), "a call that repeats itself succeeds"
        if objection:
            self.seen["spoiled"] += 1
        else:
            assert not self._was_refused, "a call that was refused fails"
            places = [one.place for one in self._applied]
            assert places == list(range(len(self._program))), "each operation is applied once"
            self.seen["succeeded after a loss"] += self._was_lost
        self._perform(self._ledger.end("call", has_failed=bool(objection)))
        assert self._is_freed or not objection, "a failed call frees its locks"
        assert not self._abandoned, "a lost attempt is told to stop waiting"

    def _draw_program(self) -> list[str]:
        program: list[str] = []
        for _ in range(self._random.randint(1, 3)):
            step = self._random.choice(("take", "read"))
            program += ["lock", step, "unlock"] if self._random.random() < 0.3 else [step]
        return program

    def _operation_at(self, place: int) -> bytes:
        return f"{self._program[place]} {place} {place == self._differs_at}".encode()

    def _ask(self) -> None:
        self._asker = self._module.Asker(0, 0, next(self._tickets))
        request = Request(0, 1, 7, self._program[self._place], self._operation_at(self._place))
        self._perform(self._ledger.ask("call", self._asker, request))

    def _apply(self) -> None:
        operation, self._under_way = self._under_way, None
        assert operation is not None
        self._applied.append(operation)
        if operation.losses:
            has_asked = self._asker is not None
            self.seen[
                "answered after its retry has asked" if has_asked else "answered before its retry asks"
            ] += 1
        order = operation.order
        self._perform(self._ledger.applied("call", order.number, _answer(order), TRACES[order.request.label]))

    def _lose(self) -> None:
        self._losses_left -= 1
        self._was_lost = True
        if self._under_way is not None:
            self._under_way.losses += 1
            self.seen["lost twice under way"] += self._under_way.losses == 2
        if self._asker is not None:
            self._abandoned.add(self._asker)
        self._asker = None
        self._place = 0
        if not self._is_faithful:
            self._differs_at = self._random.randrange(-1, len(self._program))
        self._perform(self._ledger.retry("call"))

    def _perform(self, effects: list[Any]) -> None:
        for effect in effects:
            match type(effect).__name__:
                case "Apply":
                    is_next = self._under_way is None and self._place == len(self._applied)
                    assert is_next, "each operation is applied once"
                    self._under_way = Operation(effect, self._place)
                case "Reply":
                    self._take_reply(effect)
                case "Refuse" if effect.asker == self._asker:
                    self._asker = None
                    self._was_refused = True
                case "Refuse":
                    assert effect.asker in self._abandoned, "a question gets one answer"
                    self._abandoned.remove(effect.asker)
                case "Dismiss":
                    self._dismiss(has_failed=effect.has_failed)

    def _take_reply(self, reply: Any) -> None:
        assert reply.asker == self._asker, "only the present attempt is answered"
        assert self._place < len(self._applied), "an attempt sees the real answers"
        order = self._applied[self._place].order
        assert reply.answer == _answer(order), "an attempt sees the real answers"
        assert order.request.operation == self._operation_at(self._place), "a retry that differs is refused"
        self._asker = None
        self._place += 1

    def _dismiss(self, *, has_failed: bool) -> None:
        if has_failed:
            self._is_freed = True
            if self._under_way is not None and self._random.random() < 0.5:
                self._under_way = None
        elif self._place == 0:
            labels = Counter(one.order.request.label for one in self._applied)
            has_trace = self._under_way or labels["take"] or labels["lock"] != labels["unlock"]
            assert not has_trace, "a dropped record has left no trace"
            self.seen["a free retry"] += 1
            self._applied.clear()


def _answer(order: Any) -> bytes:
    return b"answer %d" % order.number


def test_a_call_that_is_lost_at_any_step_is_one_call_to_its_objects() -> None:
    seen: Counter[str] = Counter()
    for seed in range(SEEDS):
        history = History(seed)
        history.run()
        seen += history.seen
    assert {case for case, times in seen.items() if times >= 20} == CASES


@pytest.mark.parametrize(
    ("right", "wrong", "promise"),
    [
        (
            " or record.under_way):\n            return self.end",
            "):\n            return self.end",
            "left no trace",
        ),
        ("record.has_changed or record.held.total() or", "record.has_changed or", "left no trace"),
        ("            recorded.asker = asker\n", "", "gets an answer|wait is known"),
        ("if recorded.answer is None:", "if False:", "real answers"),
        ("            entry.asker = None\n", "", "present attempt|one answer|wait is known"),
        (
            "record.threads.clear()\n",
            "record.threads.clear(); record.under_way.clear()\n",
            "stop waiting|wait is known|gets an answer",
        ),
        ("        return _refuse_waiting(record)\n", "        return []\n", "wait is known|present attempt"),
        ("record.position = 0\n        record.threads", "record.threads", "applied once"),
        ("(asked.target, asked.digest) != (recorded.target, recorded.digest)", "False", "differs is refused"),
        (
            "if record.why_incomplete:\n            return self._spoil",
            "if False:\n            return self._spoil",
            "applied once",
        ),
    ],
)
def test_the_histories_find_a_planted_bug(
    right: str, wrong: str, promise: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    source = inspect.getsource(ledger)
    assert source.count(right) == 1
    mistaken = ModuleType("mistaken_ledger")
    monkeypatch.setitem(sys.modules, mistaken.__name__, mistaken)  # dataclasses look their module up
    exec(source.replace(right, wrong), vars(mistaken))
    with pytest.raises(AssertionError, match=promise):  # noqa: PT012  # any seed may notice
        for seed in range(SEEDS):
            History(seed, mistaken).run()
