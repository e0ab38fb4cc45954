"""What a window needs to know before it judges a call that has failed or hangs."""

from unittest.mock import Mock

import pytest

from mapreduce.tasks.calls.window import Window, _State


@pytest.mark.parametrize("ready", [[], ["a call that waits for the rate limiter"]])
def test_doubts_are_settled_only_when_no_call_is_left_that_could_be_a_witness(ready):
    window = Mock(_doubted=["a call"], _running={}, _ready=ready, _pausing=[])
    window._start_ready.return_value = window._cancel_overdue.return_value = 1.0
    Window._wait_for(window, Mock(state=_State.DONE))
    assert window._settle_doubts.called is (not ready)
