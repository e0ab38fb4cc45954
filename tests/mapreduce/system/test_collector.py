"""A pause of the garbage collector leaves the program's setting as it was."""

import gc
import sys
import weakref

import pytest
import ringreduce as rr

from mapreduce.interfaces.datasets.running import actions
from mapreduce.system import collector
from mapreduce.system.collector import MANY_OBJECTS, no_collections


def test_a_pause_that_begins_as_another_ends_leaves_the_collector_on(monkeypatch: pytest.MonkeyPatch) -> None:
    try:
        with monkeypatch.context() as patches:
            patches.setattr(gc, "isenabled", lambda: False)  # read just before another thread's pause ended
            with no_collections():
                pass
        assert gc.isenabled()
    finally:
        gc.enable()


def test_collect_pauses_the_collector_while_it_decodes_and_not_while_functions_run(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    decode = actions.pairs_of_block
    while_decoding = []
    monkeypatch.setattr(
        actions, "pairs_of_block", lambda *block: while_decoding.append(gc.isenabled()) or decode(*block)
    )
    with rr.session(inline=True):
        assert rr.items([1]).map(lambda _: gc.isenabled()).collect() == [True]
    assert while_decoding == [False]
    assert gc.isenabled()


class Cycle:
    def __init__(self) -> None:
        self.itself = self


@pytest.fixture
def unfrozen():
    """The collector moves no objects if a program has frozen some, as `tests/conftest.py` does."""
    gc.unfreeze()
    yield
    gc.freeze()


@pytest.mark.slow
@pytest.mark.usefixtures("unfrozen")
def test_a_loop_around_collect_frees_the_cycles_of_earlier_rounds() -> None:
    count = 2 * MANY_OBJECTS
    width = sys.getallocatedblocks() // count + 8  # the rows outnumber this process's objects
    with rr.session(inline=True):
        rows = rr.items([0]).flat_map(lambda _: [[0.5] * width] * count)
        model = Cycle()
        first = weakref.ref(model)
        rows.collect()
        del model
        rows.collect()
    assert first() is None


def test_a_loop_around_collect_of_few_rows_searches_no_old_objects(monkeypatch: pytest.MonkeyPatch) -> None:
    with rr.session(inline=True):
        rows = rr.items([0]).flat_map(lambda _: [[0.5]] * 2 * MANY_OBJECTS)
        rows.collect()
        monkeypatch.setattr(collector, "_make_old", lambda: pytest.fail("that would make a search due"))
        assert len(rows.collect()) == 2 * MANY_OBJECTS


def test_a_program_that_has_turned_the_collector_off_gets_no_search(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(collector, "_is_search_due", True)
    monkeypatch.setattr(gc, "collect", lambda: pytest.fail("the program has turned it off"))
    with no_collections(), collector.many_rows():
        pass
