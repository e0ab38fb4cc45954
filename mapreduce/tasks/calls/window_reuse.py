"""Spares a window's calls: by the function's cache, by a running call of the same row, or by the `stash`.

Shell: reads and writes the cache and the stash.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from queue import SimpleQueue
from typing import TYPE_CHECKING

from mapreduce.tasks.calls.call_runners import Try
from mapreduce.tasks.calls.held_calls import HeldCall
from mapreduce.tasks.calls.row_snapshots import released
from mapreduce.tasks.calls.stash import Finished, Key, key_of
from mapreduce.tasks.calls.window_calls import Room, State, WindowCall

if TYPE_CHECKING:
    from mapreduce.tasks.caching.cached_calls import Lookup
    from mapreduce.tasks.calls.caller import Caller
    from mapreduce.tasks.calls.overlapping_function import OverlappingFunction


class WindowReuse:
    """The stored results of one function in one attempt.

    Attributes:
        cache: It is the function's, or None. It is opened now, so that it is closed after the window.
        stash: It has what earlier attempts have not used.
        sharing: It has the SHARING calls, by each key of the cache that another call is computing.
    """

    def __init__(self, calls: OverlappingFunction, caller: Caller, room: Room) -> None:
        self._fallback = caller.fallback_of(calls.call)  # It is None unless the user has given one.
        self.stash = caller.stash_of(caller.index_of(calls.call))
        self.cache = calls.open_cache()
        self.sharing: dict[bytes, list[WindowCall]] = {}
        self._caller = caller  # It numbers the calls.
        self._takes_batches = calls.takes_batches  # A call may have several rows.
        self._room = room  # Results count against it.

    # -- the cache ---------------------------------------------------------------------------------------

    def has_misses(self, call: WindowCall, in_flight: int) -> bool:
        """Look a call's rows up, beside so many others. Unless it is to be made, it is DONE or SHARING."""
        assert self.cache is not None
        lookup = self.cache.looked_up(call.rows)
        shared = next((key for key in lookup.missing if key in self.sharing), None)
        if shared is not None:
            call.state = State.SHARING
            self.sharing[shared].append(call)
            return False
        call.lookup = lookup
        self._room.weigh(call, lookup.stored)
        if not lookup.missing:
            call.state = State.DONE
            return False
        self.cache.prepare_call(lookup.missing, in_flight)
        self.sharing.update((key, []) for key in lookup.missing)
        return True

    def store(self, lookup: Lookup, one: Try) -> None:
        """A try has returned, and its results go to the cache at once."""
        assert self.cache is not None
        one.results = self.cache.store(lookup.missing, iter(released(one.results)), one.listed)

    def sharers(self, lookup: Lookup) -> list[WindowCall]:
        """The call for these misses is over. Return those that have waited for its rows."""
        return [other for key in lookup.missing for other in self.sharing.pop(key, ())]

    # -- the stash ---------------------------------------------------------------------------------------

    def number_of(self, call: WindowCall) -> int:
        """Return the number by which the stash knows a call."""
        row = self._caller.numbering.row_of(call.number) if call.read else None
        return self._caller.number if row is None else row

    def _key_of(self, call: WindowCall, *, is_stored: bool) -> Key | None:
        rows = call.rows if is_stored else call.argument(is_batch=self._takes_batches)
        return key_of(self.number_of(call), rows)

    def recall(self, call: WindowCall) -> bool:
        """Give a call the `held` failure or the `last` try that an earlier attempt has left, if any."""
        is_stored = call.state is State.DONE
        key = self._key_of(call, is_stored=is_stored)
        earlier = self.stash.take(key) if self._fallback is None else self._fallback.holds.recalled(key)
        if isinstance(earlier, HeldCall) and not is_stored:
            call.held, call.error = earlier, earlier.error
            return True
        if not isinstance(earlier, Finished) or is_stored != (call.lookup is not None):
            return False
        call.last = Try(list, SimpleQueue(), counters=Counter(earlier.counters), listed=earlier.listed)
        call.last.results = earlier.results
        self._room.weigh(call, earlier.results)
        return True

    def stash_call(self, call: WindowCall) -> bool:
        """Leave a DONE call to another attempt. Return whether that will have its results."""
        one = call.last
        if one is None:  # its rows have stored results
            return True
        is_stored = call.lookup is not None
        results = one.results if is_stored else released(one.results)
        finished = Finished(results, dict(one.counters), one.listed)
        return self.stash.add(self._key_of(call, is_stored=is_stored), finished, one)

    def stash_finished(self, calls: Iterable[WindowCall]) -> bool:
        """The same for all of these calls that are over. Return whether none is lost."""
        is_complete = True
        for call in calls:
            if call.state is State.DONE:
                is_complete &= self.stash_call(call)
            elif call.state is State.FAILED and call.held is not None and self._fallback is not None:
                is_complete &= self._fallback.holds.stash_call(call.held)
        return is_complete
