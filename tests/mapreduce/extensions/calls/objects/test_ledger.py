"""The ledger applies each operation once, whenever attempts are lost."""

from __future__ import annotations

from collections import Counter
from collections.abc import Generator
from itertools import count
from random import Random

import pytest

from mapreduce.extensions.calls.direct.sites import Handover
from mapreduce.extensions.calls.objects.ledger import (
    ENTRY_BYTES,
    Apply,
    Asker,
    Dismiss,
    Effect,
    ObjectLedger,
    Refuse,
    Reply,
)
from mapreduce.extensions.calls.objects.questions import Request, Trace

ASKER = Asker(0, 1, 1)
CALLS = 5
ROUNDS = 3


def request(operation: str, thread: int = 1) -> Request:
    return Request(0, thread, 7, operation.partition(" ")[0], operation.encode())


class World:
    """Calls add to a counter under a lock, and log each addition. Any step may come next."""

    def __init__(self, seed: int, *, is_hostile: bool) -> None:
        self.random = Random(seed)
        self.is_hostile = is_hostile  # retries differ, records overflow, and calls fail for good
        self.ledger = ObjectLedger(ENTRY_BYTES * (10 if is_hostile else 100))
        self.counter = 0
        self.holder: object = None
        self.log: list[str] = []
        self.batches = count(1)
        self.attempts: dict[int, tuple[int, Generator[str, bytes | None, None]]] = {}  # by batch
        self.answers: list[tuple[int, bytes | None]] = []
        self.orders: list[Apply] = []
        self.succeeded: set[int] = set()
        self.seen: Counter[str] = Counter()
        for call in range(CALLS):
            self.begin(call)

    def program(self, call: int) -> Generator[str, bytes | None, None]:
        differs = self.is_hostile and self.random.random() < 0.2
        for turn in range(ROUNDS):
            yield "acquire"
            value = yield "get"
            yield f"set {int(value) + 1}"
            yield f"log {call}.{turn} {differs}"
            yield "release"

    def begin(self, call: int) -> None:
        batch = next(self.batches)
        self.attempts[batch] = call, self.program(call)
        self.answers.append((batch, None))

    def perform(self, effects: list[Effect]) -> None:
        for effect in effects:
            match effect:
                case Apply():
                    self.orders.append(effect)
                case Reply():
                    self.answers.append((effect.asker.batch, effect.answer))
                case Refuse():  # the call catches the error, and goes on
                    self.answers.append((effect.asker.batch, b"-1"))
                case Dismiss():
                    self.orders = [order for order in self.orders if order.caller != effect.caller]
                    if effect.has_failed and self.holder == effect.caller:
                        self.seen["freed"] += 1
                        self.holder = None

    def deliver(self) -> None:
        batch, answer = self.answers.pop(self.random.randrange(len(self.answers)))
        if batch not in self.attempts:
            return
        call, program = self.attempts[batch]
        try:
            self.perform(self.ledger.ask(call, Asker(0, batch, 0), request(program.send(answer), batch)))
        except StopIteration:
            del self.attempts[batch]
            if not self.ledger.objection(call):
                self.succeeded.add(call)
            self.perform(self.ledger.end(call, has_failed=call not in self.succeeded))

    def apply(self, order: Apply) -> None:
        self.orders.remove(order)
        method, *arguments = order.request.operation.decode().split()
        assert self.holder == (None if method == "acquire" else order.caller)
        self.holder = None if method == "release" else order.caller
        if method == "set":
            assert int(arguments[0]) == self.counter + 1
            self.counter += 1
        elif method == "log":
            self.log.append(arguments[0])
        traces = {"acquire": Trace.ACQUIRED, "release": Trace.RELEASED, "get": Trace.NONE}
        trace = traces.get(method, Trace.CHANGED)
        self.perform(self.ledger.applied(order.caller, order.number, b"%d" % self.counter, trace))

    def lose(self) -> None:
        call, _ = self.attempts.pop(self.random.choice(list(self.attempts)))
        self.seen["lost a holder" if self.holder == call else "lost another"] += 1
        if self.is_hostile and self.random.random() < 0.2:
            self.perform(self.ledger.end(call, has_failed=True))
        else:
            self.perform(self.ledger.retry(call))
            self.begin(call)

    def run(self) -> None:
        while self.attempts:
            ready = [one for one in self.orders if self.holder is None or one.request.label != "acquire"]
            assert ready or self.answers, "deadlock"
            if self.random.random() < 0.04:
                self.lose()
            elif ready and (not self.answers or self.random.random() < 0.5):
                self.apply(self.random.choice(ready))
            else:
                self.deliver()


@pytest.mark.slow
@pytest.mark.parametrize("is_hostile", [False, True])
def test_under_losses_nothing_is_applied_twice_and_no_lock_stays_held(is_hostile):
    seen = Counter()
    for seed in range(100):
        world = World(seed, is_hostile=is_hostile)
        world.run()
        seen += world.seen
        assert world.holder is None, seed
        assert len(world.log) == len(set(world.log)), seed
        assert {f"{call}.{turn}" for call in world.succeeded for turn in range(ROUNDS)} <= set(world.log), (
            seed
        )
        if not is_hostile:
            assert (len(world.succeeded), world.counter) == (CALLS, CALLS * ROUNDS), seed
    assert seen["lost a holder"] > 50
    assert bool(seen["freed"]) == is_hostile


def after(*traces: Trace, answer: bytes = b"", threads: int = 1) -> ObjectLedger:
    ledger = ObjectLedger(1 << 20)
    for index, trace in enumerate(traces):
        [apply] = ledger.ask("call", ASKER, request("Queue.put()", index % threads))
        ledger.applied("call", apply.number, answer, trace)
    ledger.retry("call")
    return ledger


def test_a_retry_is_free_if_its_call_has_left_no_trace():
    ledger = after(Trace.ACQUIRED, Trace.NONE, Trace.RELEASED, answer=bytes(1 << 20))
    assert isinstance(ledger.ask("call", ASKER, request("other"))[0], Apply)


def test_a_replayed_grant_says_whether_its_lock_is_still_held():
    held = after(Trace.ACQUIRED)
    released = after(Trace.ACQUIRED, Trace.CHANGED, Trace.RELEASED)
    assert held.ask("call", ASKER, request("Queue.put()")) == [Reply(ASKER, b"", Handover.FILES)]
    assert released.ask("call", ASKER, request("Queue.put()")) == [Reply(ASKER, b"", Handover.WITHOUT_LOCK)]


def handovers(*operations: tuple[str, Trace, bytes]) -> list[bool]:
    ledger = ObjectLedger()
    replies = []
    for label, trace, answer in operations:
        [apply] = ledger.ask("call", ASKER, request(label))
        replies += ledger.applied("call", apply.number, answer, trace)
    return [reply.handover is Handover.FILES for reply in replies]


@pytest.mark.parametrize(
    ("label", "trace"),
    [
        ("Barrier.wait()", Trace.CHANGED),
        ("Manager().Queue.get()", Trace.CHANGED),
        ("Manager().dict.get()", Trace.NONE),
        ("Manager().list.pop()", Trace.CHANGED),
        ("Event.is_set()", Trace.NONE),
        ("Value.value", Trace.NONE),
    ],
)
def test_an_answer_that_may_tell_of_files_hands_them_over(label, trace):
    assert handovers((label, trace, b"")) == [True]


def test_what_an_object_held_at_the_submit_hands_no_files_over_until_the_call_has_had_news():
    known = ("Event.is_set()", Trace.AS_AT_SUBMIT, b"no")
    put, get = ((f"Queue.{method}()", Trace.CHANGED, b"") for method in ("put", "get"))
    assert handovers(known, put, known, get, known) == [False, False, False, True, True]
    assert not after(Trace.AS_AT_SUBMIT).has_lasting_changes("call")


def test_a_counter_under_its_lock_hands_files_over_once():
    steps = [
        ("RLock.acquire()", Trace.ACQUIRED, b""),
        ("Value.value", Trace.NONE, b"1"),
        ("Value.value", Trace.CHANGED, b""),
        ("RLock.release()", Trace.RELEASED, b""),
    ]
    assert handovers(*steps) == [True, False, False, False]


def test_polling_hands_files_over_when_the_answer_changes_or_the_call_has_spoken():
    unset, is_set = (("Event.is_set()", Trace.NONE, answer) for answer in (b"no", b"yes"))
    put = ("Queue.put()", Trace.CHANGED, b"")
    assert handovers(unset, unset, is_set, is_set, put, is_set) == [True, False, True, False, False, True]


@pytest.mark.parametrize("label", ["Event.wait()", "Queue.get()"])
def test_each_wait_hands_files_over_though_it_ends_as_the_last_one_did(label):
    grant = ("Lock.acquire()", Trace.ACQUIRED, b"")
    wait = (label, Trace.NONE, b"same")
    assert handovers(grant, wait, wait) == [True, True, True]


def test_a_retry_that_ends_early_fails_and_names_the_object():
    assert "ended where it had used Queue.put()" in after(Trace.CHANGED).objection("call")


def test_releasing_what_another_has_acquired_is_a_change():
    assert after(Trace.RELEASED).ask("call", ASKER, request("Queue.put()")) == [Reply(ASKER, b"")]


def test_a_call_with_an_incomplete_record_is_not_repeated():
    assert "exceeded 1 MiB" in after(Trace.CHANGED, answer=bytes(1 << 20)).objection("call")
    assert "several threads" in after(Trace.CHANGED, Trace.CHANGED, threads=2).objection("call")


def test_a_stalled_retry_fails_only_if_it_holds_a_lock():
    assert after(Trace.CHANGED).stall("call", "Lock.acquire()") == []
    assert after(Trace.ACQUIRED).stall("call", "Lock.acquire()") == [Dismiss("call", has_failed=True)]


def test_a_retry_may_log_otherwise_and_keeps_its_place_in_the_record():
    ledger = after(Trace.CHANGED, answer=b"recorded")
    [apply] = ledger.ask("call", ASKER, request("log 12:00")._replace(is_log=True))
    assert ledger.applied("call", apply.number, b"", Trace.CHANGED) == [Reply(ASKER, b"")]
    assert ledger.ask("call", ASKER, request("Queue.put()")) == [Reply(ASKER, b"recorded")]
    assert not ledger.objection("call")


@pytest.mark.parametrize(
    ("operation", "trace", "is_lasting"),
    [("Lock.acquire()", Trace.ACQUIRED, False), ("Lock.release()", Trace.RELEASED, True)],
    ids=["it takes a lock", "it releases another call's lock"],
)
def test_a_change_counts_as_lasting_from_when_it_is_asked(
    operation: str, trace: Trace, is_lasting: bool
) -> None:
    ledger = ObjectLedger()
    (order,) = ledger.ask("call", ASKER, request(operation))
    assert ledger.has_lasting_changes("call") == is_lasting
    ledger.applied("call", order.number, b"", trace)
    assert ledger.has_lasting_changes("call") == is_lasting
