"""Callbacks need no locks, yet a stuck one does not hold back the others for ever."""

from queue import SimpleQueue
from types import SimpleNamespace

import pytest

from mapreduce.extensions.calls.direct import dispatcher


@pytest.mark.parametrize(("busy_s", "threads"), [(5.0, 1), (600.0, 2)])
def test_a_busy_action_is_overtaken_only_after_a_long_time(monkeypatch, busy_s, threads):
    clock = SimpleNamespace(monotonic=lambda: 0.0)
    monkeypatch.setattr(dispatcher, "time", clock)
    begun = SimpleQueue()
    gate = SimpleQueue()  # it blocks in compiled code, as a slow write does

    def write():
        begun.put(None)
        gate.get()

    queue = dispatcher.Deliveries()
    queue.add(write)
    queue.add(int)
    queue.tend()
    begun.get()
    clock.monotonic = lambda: busy_s
    queue.tend()
    started = len(queue._threads)
    gate.put(None)
    queue.close()
    assert started == threads
