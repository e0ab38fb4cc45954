"""What a window needs to know before it judges a call that has failed or hangs."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from mapreduce.tasks.calls.inner_calls import CallTimeout
from mapreduce.tasks.calls.tries import Tried
from mapreduce.tasks.calls.window import Window, _Call, _State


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


@pytest.mark.parametrize("ready", [[], ["a call that waits for the rate limiter"]])
def test_doubts_are_settled_only_when_no_call_is_left_that_could_be_a_witness(ready):
    window = Mock(_doubted=["a call"], _running={}, _ready=ready, _pausing=[])
    window._start_ready.return_value = window._cancel_overdue.return_value = 1.0
    Window._wait_for(window, Mock(state=_State.DONE))
    assert window._settle_doubts.called is (not ready)
