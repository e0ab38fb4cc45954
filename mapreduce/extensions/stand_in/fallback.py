"""Gathers facts for `fallback_rule`, tells the user its decision, and hands calls to the standard workers.

Shell: prints, and looks at the script's functions, modules and shared values.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import count
from typing import Any
from weakref import ref

from mapreduce.errors import ShareFailed
from mapreduce.extensions.calls import pickling, repeated_calls
from mapreduce.extensions.calls.direct.departure import OnEnd
from mapreduce.extensions.calls.direct.standing import Standing
from mapreduce.extensions.calls.intake import Calls, identify
from mapreduce.extensions.stand_in.fallback_rule import PoolFacts, obstacle
from mapreduce.extensions.stand_in.fallback_workers import FallbackWorkers
from mapreduce.extensions.stand_in.first_call import Rehearsal, lost_globals
from mapreduce.extensions.stand_in.wrapping import PoolRequest
from mapreduce.packing.user_code.state.reach import reach
from mapreduce.packing.user_code.whose_code import is_users_module, names_of
from mapreduce.system import difference_rule as rule
from mapreduce.system.difference_rule import Difference
from mapreduce.system.plain_text import counted
from mapreduce.system.warning_lines import warn

MAX_CHECKED = 256  # functions; beyond that, they are checked again

_repeating_pools = count()


def open_fallback(calls: Calls, request: PoolRequest, rehearsal: Rehearsal, workers: FallbackWorkers) -> bool:
    """Let a pool fall back, after its first look. Return False if the engine or the settings allow none."""
    is_direct_on_ring = calls.packer.stores_globals and not calls._session.engine.is_local
    if not is_direct_on_ring or not rule.has_stand_in():
        return False
    calls._dispatcher.fallback = _Fallback(calls, request, rehearsal, workers)
    return True


class _Fallback:
    """The `mapreduce.extensions.calls.direct.departure.Fallback` of one pool."""

    def __init__(
        self, calls: Calls, request: PoolRequest, rehearsal: Rehearsal, workers: FallbackWorkers
    ) -> None:
        self._calls = ref(calls)
        self._lazy_share = calls._session.lazy_share
        self._request = request
        self._rehearsal = rehearsal
        self._workers = workers
        self._initializers_files = self._changed_files() if request.initializer is not None else {}
        self._opened_at_ns = time.time_ns()
        self._has_finished_calls = False
        self._checked: set[object] = set()

    def anchor(self) -> object:
        return self._workers.anchor()

    def accepts(self, met: Sequence[Difference], standing: Standing) -> bool:
        self._has_finished_calls = standing.has_finished_calls
        why_not = obstacle(met, self._facts(standing), standing)
        if not why_not:
            _announce(met, standing.lost_call_count)
            return True
        for difference in met:
            if difference is met[0]:
                finding = f"{difference.finding} (the pool cannot go on here, since {why_not})"
                rule.report(difference._replace(finding=finding))
            else:
                rule.report(difference)
        return False

    def start(self) -> int:
        self._rehearsal.counters.set_back()
        return self._workers.start()

    def prepared(self, values: Sequence[Any], keywords: Mapping[str, Any]) -> Callable[[], object]:
        is_chunk = values[0] is pickling.run_chunk
        self._check_globals(values[1] if is_chunk else values[0])
        function = repeated_calls.run_chunk if is_chunk else values[0]
        return self._workers.prepared(partial(function, *values[1:], **keywords))

    def run(self, call: Callable[[], object], on_end: OnEnd) -> None:
        self._workers.run(call, on_end)

    def close(self, *, kills: bool) -> None:
        self._workers.close(kills=kills)

    def _facts(self, standing: Standing) -> PoolFacts:
        calls = self._calls()
        assert calls is not None, "its thread asks"
        request = self._request
        has_counted = bool(calls.packer.shared.changed_by_initializers)
        # A file that a worker holds open is its own, or else workers would spoil it under `python` too.
        now = self._changed_files(only_claimed=standing.workers_have_work)
        changed = (path for path, state in self._initializers_files.items() if now.get(path, state) != state)
        return PoolFacts(
            has_workers=self._workers.are_available(),
            edited_module=_edited_module(self._opened_at_ns) if request.marks is None else "",
            has_one_worker=request.workers == 1,
            tells_workers_apart=has_counted or self._rehearsal.names_workers,
            initializer_changed_objects=not self._rehearsal.counters.can_set_back(),
            initializer_wrote_files=bool(self._initializers_files),
            initializers_file=next(changed, ""),
        )

    def _changed_files(self, *, only_claimed: bool = False) -> dict[str, str]:
        return (
            {}
            if self._lazy_share.share is None
            else self._lazy_share.share.changed_files(only_claimed=only_claimed)
        )

    def _check_globals(self, function: object) -> None:
        """Raise `ShareFailed` if it reads what finished calls have left in the globals of other workers."""
        if not self._has_finished_calls or self._request.initializer is not None:
            return
        identity = identify(function)
        if identity in self._checked:
            return
        if lost := lost_globals(self._rehearsal.assigned, reach([function])):
            for difference in lost:
                rule.report(difference)
            raise self._lazy_share.failures.unanswered() or ShareFailed(lost[0].text)
        if len(self._checked) >= MAX_CHECKED:
            self._checked.clear()
        self._checked.add(identity)


def _announce(met: Sequence[Difference], lost_call_count: int) -> None:
    """A reason alone is told once, but every pool that repeats calls says so."""
    reason = rule.reason_to_stay(met)
    start = "a pool runs on this machine from now on"
    if not lost_call_count:
        warn(f"{start}: {reason}", kind=rule.command_for(met))
        return
    repeated = f"up to {counted(lost_call_count, 'begun call')} will run again"
    if earlier_count := next(_repeating_pools):
        repeated += f", besides those of {counted(earlier_count, 'earlier pool')}"
    warn(f"{start}: {repeated}; {reason}")


def _edited_module(since_ns: int) -> str:
    """Return the file of one of the user's modules that has changed or is gone; or ""."""
    for name in filter(is_users_module, list(sys.modules)):
        path = names_of(name).get("__file__")
        if not isinstance(path, str) or not os.path.isabs(path):  # as for a script from standard input
            continue
        try:
            is_edited = os.stat(path).st_ctime_ns >= since_ns
        except OSError as error:
            is_edited = isinstance(error, FileNotFoundError)  # and not a member of an archive
        if is_edited:
            return os.path.basename(path)
    return ""
