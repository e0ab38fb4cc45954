"""The script's lock on a played ring. The product's ledger records its operations, and replays them."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from typing import assert_never

from mapreduce.extensions.calls.objects.ledger import (
    Apply,
    Asker,
    Dismiss,
    Effect,
    ObjectLedger,
    Refuse,
    Reply,
)
from mapreduce.extensions.calls.objects.questions import Request, Trace
from tools.checks.shares.played_threads import Scheduler

ACQUIRE = b"acquire"
RELEASE = b"release"


class PlayedLock:
    """That of one program. The script takes it with `with`; `step` serves the calls.

    Attributes:
        reply: sends an answer to a call of the present pool.
    """

    def __init__(self, scheduler: Scheduler) -> None:
        self.reply: Callable[[Reply], None] = lambda _: None
        self._scheduler = scheduler
        self._ledger = ObjectLedger()
        self._holder: Hashable | None = None
        self._waiting: list[Apply] = []

    def __enter__(self) -> None:
        self._scheduler.wait(lambda: self._holder is None)
        self._holder = self

    def __exit__(self, *_: object) -> None:
        self._holder = None

    def ask(self, call: Hashable, asker: Asker, operation: bytes) -> None:
        """Take a call's `ACQUIRE` or `RELEASE`."""
        self._perform(self._ledger.ask(call, asker, Request(0, 1, 1, "Lock", operation)))

    def retry(self, call: Hashable) -> None:
        """Note that a call is sent again."""
        self._perform(self._ledger.retry(call))

    def end(self, call: Hashable) -> None:
        """Note that a call has its result."""
        self._perform(self._ledger.end(call, has_failed=True))

    def step(self) -> None:
        """Grant the lock, if it is free."""
        if self._holder is None and self._waiting:
            apply = self._waiting.pop(self._scheduler.chance.randrange(len(self._waiting)))
            self._holder = apply.caller
            self._perform(self._ledger.applied(apply.caller, apply.number, b"", Trace.ACQUIRED))

    def _perform(self, effects: list[Effect]) -> None:
        for effect in effects:
            match effect:
                case Apply() if effect.request.operation == ACQUIRE:
                    self._waiting.append(effect)
                case Apply():
                    self._holder = None
                    self._perform(self._ledger.applied(effect.caller, effect.number, b"", Trace.RELEASED))
                case Reply():
                    self.reply(effect)
                case Refuse():
                    pass  # its batch is over
                case Dismiss():
                    self._waiting = [apply for apply in self._waiting if apply.caller != effect.caller]
                    if self._holder == effect.caller:
                        self._holder = None
                case _:
                    assert_never(effect)
