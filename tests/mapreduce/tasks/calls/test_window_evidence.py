"""What a window needs to know before it offers a call that hangs to the fallback."""

from types import SimpleNamespace

import pytest

from mapreduce.tasks.calls.inner_calls import CallTimeout
from mapreduce.tasks.calls.tries import Tried
from mapreduce.tasks.calls.window import Window, _Call


@pytest.mark.parametrize(
    ("failures", "succeeded_at", "may_fall_back"),
    [(1, 2.0, True), (1, 0.5, False), (0, 2.0, False)],
    ids=["another call has succeeded since", "perhaps an outage", "it has only been refused"],
)
def test_a_hang_may_fall_back_only_after_a_failure_and_a_later_success(failures, succeeded_at, may_fall_back):
    window = SimpleNamespace(
        _caller=None, _fallback=print, _is_resumable=True, _good_from=0.0, _good_until=succeeded_at
    )
    call = _Call(0, Tried(0, failures), snapshot=SimpleNamespace(is_complete=True), first_failed_at=1.0)
    assert Window._known_of(window, call, CallTimeout(), is_overdue=True).has_fallback is may_fall_back
