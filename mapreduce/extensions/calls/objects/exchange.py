"""Feeds the ledger with what workers ask and agents answer, and performs its effects.

The dispatcher's thread makes an `ObjectExchange` at the first operation, and is the only one to call it.

Shell: opens pickles, and waits for threads.
"""

from __future__ import annotations

import pickle
import time
from collections import deque
from collections.abc import Callable, Hashable
from functools import partial
from math import inf
from typing import assert_never

from mapreduce.errors import TaskFailed, UsageError
from mapreduce.extensions.calls.direct.owner import Owner
from mapreduce.extensions.calls.direct.sites import Asked, Sites
from mapreduce.extensions.calls.direct.waiting import Call
from mapreduce.extensions.calls.objects.agents import Agent, packed_error
from mapreduce.extensions.calls.objects.ledger import (
    Apply,
    Asker,
    Dismiss,
    Effect,
    ObjectLedger,
    Refuse,
    Reply,
)
from mapreduce.extensions.calls.objects.object_kinds import Kind
from mapreduce.extensions.calls.objects.questions import INITIALIZER, OVER, Request, Trace
from mapreduce.extensions.calls.objects.registry import Registry

STOP_TIMEOUT_S = 1.0  # an agent that waits at a barrier never stops
LONG_WAIT_S = 10.0


class ObjectExchange:
    """Serves the operations of one executor's workers on shared objects.

    A caller is a `Call`, or for an initializer the number of its batch.

    Args:
        tell: shows a warning.

    Attributes:
        changes: how many operations have changed an object.
    """

    def __init__(self, registry: Registry, owner: Owner, sites: Sites, tell: Callable[[str], None]) -> None:
        self.changes = 0
        self._registry = registry
        self._owner = owner
        self._sites = sites
        self._tell = tell
        self._ledger = ObjectLedger()
        self._initializing: set[int] = set()
        self._initializer_waits: dict[int, tuple[float, str]] = {}  # when each is too long, and its label
        self._has_warned = False
        self._agents: list[Agent] = []  # about as many as the threads of calls that have run at once
        self._at_work: dict[Hashable, dict[int, Agent]] = {}
        # Agents append to these two.
        self._idle: deque[Agent] = deque()
        self._applied: deque[tuple[Apply, bytes, Trace]] = deque()

    def ask(self, event: Asked, now: float) -> None:
        """Take a worker's operation."""
        request = Request(*pickle.loads(event.data))
        asker = Asker(event.site, event.batch, event.ticket)
        call = self._owner.call_at(event.batch, max(0, request.call))
        if call is None:
            self._perform([Refuse(asker, f"{request.label}: {OVER}")])
        elif request.call == INITIALIZER and self._registry.is_on_trial and self._takes_item(request):
            why = f"its initializer calls {request.label}, and a ring may have more workers than items"
            self._owner.abandon(None, UsageError(f"{why}; take the item in each call"))
        elif request.call == INITIALIZER:
            self._initializing.add(event.batch)
            self._initializer_waits[event.batch] = now + LONG_WAIT_S, request.label
            self._perform(self._ledger.ask(event.batch, asker, request))
        else:
            self.end_initializer(event.batch, has_failed=False)
            call.is_urgent = True
            self._perform(self._ledger.ask(call, asker, request))

    def end_initializer(self, batch: int, *, has_failed: bool) -> None:
        """Note that a batch is past its initializer, if it has run one."""
        if batch in self._initializing:
            self._initializing.remove(batch)
            self._initializer_waits.pop(batch, None)
            self._perform(self._ledger.end(batch, has_failed=has_failed))

    def retry(self, call: Call) -> None:
        """Note that a call is sent again."""
        self._perform(self._ledger.retry(call))

    def is_waiting(self, call: Call) -> bool:
        """Return whether a call waits for the answer to an operation."""
        return self._ledger.is_waiting(call)

    def has_lasting_changes(self) -> bool:
        """Return whether an unfinished call has changed an object, or may be doing so."""
        calls = (caller for caller in self._ledger.callers() if isinstance(caller, Call))
        return any(map(self._ledger.has_lasting_changes, calls))

    def finish(self, call: Call) -> str:
        """End a call that has an outcome. Return why it must fail all the same, or ""."""
        objection = self._ledger.objection(call)
        self._perform(self._ledger.end(call, has_failed=bool(objection)))
        return objection

    def abandon(self, call: Call) -> None:
        """Free the locks of a call, unless it has finished."""
        self._perform(self._ledger.end(call, has_failed=True))

    def abandon_all(self) -> None:
        """Let every operation raise that waits for its answer."""
        for caller in self._ledger.callers():
            self._perform(self._ledger.end(caller, has_failed=True))

    def advance(self, now: float) -> float:
        """Send the answers that are ready. Return when to call this again without an event."""
        while self._applied:
            apply, answer, trace = self._applied.popleft()
            if trace is Trace.CHANGED and not apply.request.is_log:
                self.changes += 1
                if isinstance(apply.caller, Call):
                    self._registry.changed_by_calls.add(apply.request.target)
            if isinstance(apply.caller, int):
                self._initializer_waits.pop(apply.caller, None)
                if trace is Trace.CHANGED and not apply.request.is_log:
                    self._registry.changed_by_initializers.add(apply.request.target)
                    self._registry.on_initializers_change()
            self._perform(self._ledger.applied(apply.caller, apply.number, answer, trace))
        for batch in [batch for batch in self._initializing if self._owner.call_at(batch, 0) is None]:
            self.end_initializer(batch, has_failed=True)
        return self._watch_initializers(now)

    def close(self) -> None:
        """End all waits, and free the locks of unfinished calls."""
        for agent in self._agents:
            agent.stop()
        deadline = time.monotonic() + STOP_TIMEOUT_S
        for agent in self._agents:
            agent.thread.join(max(0.0, deadline - time.monotonic()))

    def _takes_item(self, request: Request) -> bool:
        shared = self._registry.objects.get(request.target)
        is_queue = shared is not None and shared.behaviour in (Kind.QUEUE, Kind.SIMPLE_QUEUE)
        return is_queue and (request.calls("get") or request.calls("get_nowait"))

    def _watch_initializers(self, now: float) -> float:
        for batch, (due_at, label) in list(self._initializer_waits.items()):
            if now < due_at:
                return due_at
            del self._initializer_waits[batch]
            if self._registry.is_on_trial:  # neither the script nor another worker will end that wait
                why = f"its initializer waits for {label}; move that part into the calls"
                self._owner.abandon(None, UsageError(why))
                return now
            effects = self._ledger.stall(self._owner.call_at(batch, 0), label)
            self._perform(effects)
            if not effects and not self._has_warned:
                self._has_warned = True
                self._tell(
                    f"warning: the initializer has waited {LONG_WAIT_S:g} s for {label}; if it counts on "
                    "running once for each of the pool's workers, move that part into the calls"
                )
        return inf

    def _perform(self, effects: list[Effect]) -> None:
        for effect in effects:
            match effect:
                case Apply():
                    self._agent_for(effect).apply(effect.request, partial(self._report, effect))
                case Reply():
                    self._sites.answer(*effect.asker, effect.answer, effect.handover)
                case Refuse():
                    self._sites.answer(*effect.asker, packed_error(TaskFailed(effect.why)))
                case Dismiss():
                    for agent in self._at_work.pop(effect.caller, {}).values():
                        agent.dismiss(has_failed=effect.has_failed, then=self._idle.append)
                case _:
                    assert_never(effect)

    def _agent_for(self, apply: Apply) -> Agent:
        agents = self._at_work.setdefault(apply.caller, {})
        if apply.thread not in agents:
            if not self._idle:
                self._agents.append(Agent(self._registry))
                self._idle.append(self._agents[-1])
            agents[apply.thread] = self._idle.pop()
        return agents[apply.thread]

    def _report(self, apply: Apply, answer: bytes, trace: Trace) -> None:
        self._applied.append((apply, answer, trace))
        self._sites.wake()
