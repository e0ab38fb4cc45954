"""Decides when this peer publishes the results of `cache=`; `p2p.client.caches` has the theory.

A *round* publishes one spool. One begins when a job begins or ceases to use the cache, when a client asks,
when the peer starts, and before it leaves. *Upkeep* merges or fetches tables, which may take minutes, so it
has a child process of its own.

When a peer comes, goes or runs out of room, tasks move to machines that lack their logs. So for `CATCH_UP_S`
after that, all peers *catch up*. What a round does, and what follows it, depends only on the cache's state on
this peer:

===========  ======================================  ==========  ===========  ==============================
state        when                                    keeps logs  next round   upkeep after the round
===========  ======================================  ==========  ===========  ==============================
idle         no job uses it                          no          if it fails  none
used         a job uses it                           yes         in 40 s      in 40 s, if it is this peer's
                                                                              turn to merge
wary         a job uses it, and a peer lacks room    yes         in 40 s      at once: the same, and to fetch
catching up  a job uses it, and peers catch up       yes         in 5 s       at once, to fetch newer tables
awaited      no job uses it yet, and peers catch up  yes         in 5 s       none
draining     a job uses it, and the peer leaves      yes         in 5 s       none
leaving      no job uses it, and the peer leaves     no          if it fails  none
===========  ======================================  ==========  ===========  ==============================

A client may also ask for a merge. For a task that has left an outage on another peer, upkeep has all peers
publish, and then fetches. Without caches, the service starts no process.

Shell: has processes started and ended.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterable, Sequence, Set
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import NamedTuple

from msgspec import msgpack
from msgspec.structs import replace

from mapreduce.engines.ring.replicas.placement import can_hold, lacks_room
from mapreduce.packing.specs.spec import RingCache
from mapreduce.plan import CACHE_FULL_FILE
from mapreduce.system.whole_files import discard
from membership.bounds import NodeId
from membership.swim.effects import Event, MemberDied, MemberJoined, MemberLeft, MemberReturned
from membership.swim.swim import Swim
from p2p.bounds import Recent
from p2p.core.service import Effect, Origin, Reply, Service
from p2p.messages.caches import CachePublished, Publish, PublishCache, Upkeep, merger_of
from p2p.messages.deliveries import DeliveryIs
from p2p.messages.roles import Role
from p2p.process.deliveries import IDLE_S, DeliveryProcess
from p2p.storage.spools import Spools
from p2p.transport.keys import KeySet, Token

PUBLISH_EVERY_S = 40.0  # the rest of the promised minute is for the put
HURRIED_EVERY_S = 5.0
CATCH_UP_S = 45.0
MAX_REMEMBERED = 1_000

_start_publisher: Start = partial(DeliveryProcess, module="p2p.client.caches.publisher")


class _State(NamedTuple):
    """A row of the table above. The next round follows after `pause_s` if this one keeps logs, or fails."""

    keeps_logs: bool
    pause_s: float
    upkeep_after_s: float | None = None
    merges_in_turn: bool = False
    fetches: bool = False


_IDLE = _State(keeps_logs=False, pause_s=PUBLISH_EVERY_S)
_USED = _State(keeps_logs=True, pause_s=PUBLISH_EVERY_S, upkeep_after_s=PUBLISH_EVERY_S, merges_in_turn=True)
# That peer's tasks may go on for hours before they move.
_WARY = _USED._replace(upkeep_after_s=0.0, fetches=True)
# It does not merge, since every peer would fetch the merged table again.
_CATCHING_UP = _State(keeps_logs=True, pause_s=HURRIED_EVERY_S, upkeep_after_s=0.0, fetches=True)
# After a restart, an unfinished job comes back only once its leader has offered it.
_AWAITED = _State(keeps_logs=True, pause_s=HURRIED_EVERY_S)
_DRAINING = _State(keeps_logs=True, pause_s=HURRIED_EVERY_S)
_LEAVING = _State(keeps_logs=False, pause_s=HURRIED_EVERY_S)


class _Round(NamedTuple):
    """The latest round: the requests that it answers, and whether it leaves the published logs in place."""

    requests: Sequence[str] = ()
    keeps_logs: bool = False


@dataclass(eq=False, repr=False)
class CacheService(Service):
    """The service that has spools published.

    Args:
        keys: It returns the peer's current keys.
        wanted: It returns the caches of all unfinished jobs, also of those that have run no task here.
        start: It starts a child with its first order.
    """

    handles = frozenset({PublishCache})

    _keys: Callable[[], KeySet]
    _swim: Swim
    _spools: Spools
    _wanted: Callable[[], Set[RingCache]]
    _warn: Callable[[str], None]
    _start: Start = _start_publisher

    def __post_init__(self) -> None:
        self._publisher = CacheChild(self._start, self._begin_round, self._end_round)
        self._upkeeper = CacheChild(self._start, self._begin_upkeep, self._end_upkeep)
        self._spools.on_change = partial(self._publisher.schedule, at_latest=0.0)
        self._spools.on_awaited = partial(self._upkeeper.schedule, at_latest=0.0)
        self._catch_up_until = -inf
        self._own_meta = self._swim.me.meta
        self._without_room: set[NodeId] = set()
        self._is_leaving = False
        self._round = _Round()
        # A request waits for a round that begins after it: a running one may have passed its results.
        self._waiting: dict[RingCache, list[str]] = {}
        self._answers = Recent[str, CachePublished](MAX_REMEMBERED)
        self._asked_to_merge: set[RingCache] = set()
        self._last_warning = ""

    def start(self, now: float) -> Sequence[Effect]:
        """Publish what the peer's last process has left."""
        for cache in self._spools.on_disk():
            discard(os.path.join(self._spools.path(cache), CACHE_FULL_FILE))  # it may be long out of date
            self._spools.end_waiting(cache)
            self._catch_up([cache], now)
        return ()

    def hear(self, event: Event, now: float) -> Sequence[Effect]:
        """See `Service.hear`."""
        used = self._spools.used()
        # It counts for idle peers too, since they get the tasks. But every new ring begins with joins.
        if isinstance(event, MemberDied | MemberLeft | MemberReturned) or (
            used and isinstance(event, MemberJoined)
        ):
            self._catch_up(used, now)
        self._note_room(now)
        return ()

    def receive(self, question: PublishCache, origin: Origin, now: float) -> Sequence[Effect]:
        """Begin to publish unless the request is known, and say how it is."""
        if origin.connection is None:
            return ()
        if question.merges:
            self._asked_to_merge.add(question.cache)
            self._upkeeper.schedule(question.cache, now)
        answer = self._answer(question.request, question.cache, now)
        is_used = question.cache in self._spools.used() or (
            answer.is_over and question.cache in self._wanted()
        )
        return [Reply(origin.connection, replace(answer, number=question.number, is_used=is_used))]

    def may_leave(self, now: float, is_drained: bool, insists: bool) -> bool:
        """Whether a leaving peer has published its spools. Ask until it has.

        Args:
            is_drained: No task runs here any more.
            insists: The disk will not come back, so a failed round must be repeated.
        """
        if not any(can_hold(one) for one in self._swim.view.ring_members if one.id != self._swim.me.id):
            return True  # as when all leave at once
        if self._is_leaving and not is_drained:
            return False
        self._is_leaving = True
        stage = "drained" if is_drained else "leaving"
        answers = [self._answer(f"{stage} {one.generation}", one, now) for one in self._spools.on_disk()]
        return all(answer.is_over and not (insists and answer.error) for answer in answers)

    def tick(self, now: float) -> Sequence[Effect]:
        """See `Service.tick`."""
        self._note_room(now)
        self._publisher.tick(now)
        self._upkeeper.tick(now)
        return ()

    def next_deadline(self) -> float:
        """See `Service.next_deadline`."""
        if self._swim.me.meta != self._own_meta:  # no event tells of our own marks
            return 0.0
        return min(self._publisher.next_deadline(), self._upkeeper.next_deadline())

    def close(self) -> None:
        """End the children."""
        self._publisher.close()
        self._upkeeper.close()

    def _note_room(self, now: float) -> None:
        self._own_meta = self._swim.me.meta
        before = self._without_room
        self._without_room = {one.id for one in self._swim.view.ring_members if lacks_room(one)}
        if self._without_room - before:
            self._catch_up(self._spools.used(), now)

    def _catch_up(self, caches: Iterable[RingCache], now: float) -> None:
        self._catch_up_until = now + CATCH_UP_S
        for cache in caches:
            self._publisher.schedule(cache, now)

    def _answer(self, request: str, cache: RingCache, now: float) -> CachePublished:
        if request not in self._answers:
            self._answers[request] = CachePublished(number=0)
            self._waiting.setdefault(cache, []).append(request)
            self._publisher.schedule(cache, now)
        self.tick(now)
        return self._answers[request]

    def _state(self, cache: RingCache, now: float) -> _State:
        is_catching_up = now < self._catch_up_until
        if cache in self._spools.used():
            if self._is_leaving:
                return _DRAINING
            if is_catching_up:
                return _CATCHING_UP
            return _WARY if self._without_room else _USED
        if is_catching_up:
            return _AWAITED
        return _LEAVING if self._is_leaving else _IDLE

    def _begin_round(self, cache: RingCache, now: float) -> bytes | None:
        self._round = _Round(self._waiting.pop(cache, ()), self._state(cache, now).keeps_logs)
        if not self._spools.exists(cache):
            return None
        spool = self._spools.path(cache)
        return self._packed(Publish(cache=cache, spool=spool, keeps_files=self._round.keeps_logs))

    def _end_round(self, cache: RingCache, outcome: DeliveryIs, now: float) -> None:
        self._log(cache, outcome, "its results are not on the ring yet")
        has_logs = self._round.keeps_logs and self._spools.exists(cache)
        answer = CachePublished(
            number=0, is_over=True, error=outcome.error, warnings=outcome.warnings, keeps_logs=has_logs
        )
        for request in self._round.requests:
            self._answers[request] = answer
        if outcome.error and self._is_leaving:  # `may_leave` must hear of a later success
            self._waiting.setdefault(cache, []).extend(self._round.requests)
        state = self._state(cache, now)
        if outcome.error or self._round.keeps_logs:
            self._publisher.schedule(cache, now + state.pause_s)
        if state.upkeep_after_s is not None:
            self._upkeeper.schedule(cache, now + state.upkeep_after_s)

    def _begin_upkeep(self, cache: RingCache, now: float) -> bytes | None:
        state = self._state(cache, now)
        is_asked = cache in self._asked_to_merge and not self._is_leaving
        self._asked_to_merge.discard(cache)
        merges = is_asked or (state.merges_in_turn and self._has_turn_to_merge())
        is_awaited = cache in self._spools.awaited
        self._spools.awaited.discard(cache)
        if not (merges or state.fetches or is_awaited):
            return None
        return self._packed(
            Upkeep(
                cache=cache,
                spool=self._spools.path(cache),
                merges=merges,
                fetches=state.fetches or is_awaited,
                has_all_publish=is_awaited,
                have=self._spools.tables_of_jobs(cache),
                versions=self._spools.versions_of_jobs(cache),
            )
        )

    def _end_upkeep(self, cache: RingCache, outcome: DeliveryIs, now: float) -> None:
        self._log(cache, outcome, "its tables were not merged or fetched")
        self._spools.end_waiting(cache)
        if cache not in self._spools.used():  # tables may have arrived after the spool was removed
            self._publisher.schedule(cache, now)

    def _has_turn_to_merge(self) -> bool:
        merger = merger_of(self._swim.view.ring_members, time.time())
        return merger is not None and merger.id == self._swim.me.id

    def _packed(self, order: Publish | Upkeep) -> bytes:
        token = Token(self._keys().restricted_to(Role.SUBMIT), (self._swim.me.address,))
        return msgpack.encode((token.to_text(), order))

    def _log(self, cache: RingCache, outcome: DeliveryIs, failure: str) -> None:
        warning = f"cache {cache.name!r}: {failure}: {outcome.error}" if outcome.error else outcome.warnings
        if warning and warning != self._last_warning:
            self._last_warning = warning
            self._warn(warning)


# -- cache child ----------------------------------------------------------------------------------------
#
# Runs the service's orders in a child process, one after another.

LOOK_EVERY_S = 0.05

Start = Callable[[bytes], DeliveryProcess]


class CacheChild:
    """A process that works on one cache at a time, and stays for `IDLE_S`.

    Args:
        order: It returns the packed order for a cache that is due, or None if there is nothing to do.
        ended: It is told the outcome in either case.
    """

    def __init__(
        self,
        start: Start,
        order: Callable[[RingCache, float], bytes | None],
        ended: Callable[[RingCache, DeliveryIs, float], None],
    ) -> None:
        self._start = start
        self._order = order
        self._ended = ended
        self._due: dict[RingCache, float] = {}
        self._process: DeliveryProcess | None = None
        self._running: RingCache | None = None
        self._look_at = inf

    def schedule(self, cache: RingCache, at_latest: float) -> None:
        """Make a cache due at this time, unless it is due earlier."""
        self._due[cache] = min(at_latest, self._due.get(cache, inf))

    def next_deadline(self) -> float:
        """When to be ticked again."""
        if self._running or not self._due:
            return self._look_at
        return min(self._look_at, *self._due.values())

    def tick(self, now: float) -> None:
        """Notice the end of the running order, and begin the next one that is due."""
        if self._running and self._process:
            state = self._process.answer()
            if state is None:
                self._look_at = now + LOOK_EVERY_S
                return
            cache, self._running = self._running, None
            self._look_at = now if state.error else now + IDLE_S
            self._ended(cache, state, now)
        if now >= self._look_at:
            self.close()
        for cache in sorted(self._due, key=self._due.__getitem__):
            if self._running is None and self._due[cache] <= now:
                del self._due[cache]
                self._begin(cache, now)

    def _begin(self, cache: RingCache, now: float) -> None:
        order = self._order(cache, now)
        if order is None:
            self._ended(cache, DeliveryIs(number=0), now)
            return
        try:
            if self._process is None or not self._process.resume(order):
                self.close()
                self._process = self._start(order)
        except OSError as error:
            self._ended(
                cache, DeliveryIs(number=0, error=f"it cannot start a process: {error.strerror}"), now
            )
            return
        self._running = cache
        self._look_at = now + LOOK_EVERY_S

    def close(self) -> None:
        """End the process."""
        process, self._process = self._process, None
        self._look_at = inf
        if process is not None:
            process.close()
