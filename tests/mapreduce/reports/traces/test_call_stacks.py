"""A profile sees where a call on an event loop waits."""

import asyncio
from contextlib import closing

from mapreduce.reports.traces import call_stacks
from mapreduce.reports.traces.stack_readers import location_of


async def request():
    await asyncio.sleep(0)


async def label():
    await request()


def test_the_stack_of_a_waiting_coroutine_has_all_that_it_awaits_innermost_first(monkeypatch):
    with closing(label()) as call:
        call.send(None)
        monkeypatch.setattr(call_stacks, "running_calls", {"a try": call})
        frames = call.cr_await.cr_await.cr_frame, call.cr_await.cr_frame, call.cr_frame
        assert call_stacks.call_stacks() == [list(map(location_of, frames))]
