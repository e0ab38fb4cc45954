"""A read counts as old only if every submit so far has found the same in its object."""

import multiprocessing
import pickle
from queue import SimpleQueue

import pytest

from mapreduce.extensions.calls.objects import registry as registry_module
from mapreduce.extensions.calls.objects.agents import Agent
from mapreduce.extensions.calls.objects.questions import Request, Trace
from mapreduce.extensions.calls.objects.registry import Registry

CONTEXT = multiprocessing.get_context("spawn")
pytestmark = pytest.mark.slow


def sharing(value) -> Registry:
    registry = Registry(is_local=False, is_direct=True)
    registry.reduction(value)
    assert registry.baselines.add_new(registry.objects)
    return registry


def is_old(registry: Registry, method: str, *args) -> bool:
    (number,) = registry.objects
    traces = SimpleQueue()
    agent = Agent(registry)
    agent.apply(Request(0, 0, number, "", pickle.dumps((method, args, {}))), lambda _, one: traces.put(one))
    agent.stop()
    agent.thread.join()
    return traces.get() is Trace.AS_AT_SUBMIT


def test_a_lookup_is_old_unless_the_script_has_changed_its_key():
    with CONTEXT.Manager() as manager:
        table = manager.dict(a=1, b=2)
        registry = sharing(table)
        registry.baselines.compare()
        table.update(b=3, c=4)
        assert [is_old(registry, "__getitem__", key) for key in "abc"] == [True, False, False]


def test_an_event_that_was_otherwise_at_a_submit_is_news_for_good():
    event = CONTEXT.Event()
    registry = sharing(event)
    assert is_old(registry, "is_set")
    event.set()
    assert not is_old(registry, "is_set")
    registry.baselines.compare()
    event.clear()
    assert not registry.baselines.add_new(registry.objects)
    assert not is_old(registry, "is_set")


def test_an_event_that_a_call_has_set_and_the_script_has_cleared_is_news():
    event = CONTEXT.Event()
    registry = sharing(event)
    assert not is_old(registry, "set")
    event.clear()
    assert not is_old(registry, "is_set")


def test_comparing_ends_when_it_becomes_costly(monkeypatch):
    monkeypatch.setattr(registry_module, "MAX_COMPARED_BYTES", 10)
    registry = sharing(CONTEXT.Event())
    for _ in range(10):
        registry.baselines.compare()
    assert not is_old(registry, "is_set")
