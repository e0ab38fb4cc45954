"""The engine's start leaves the garbage collector as the user has set it."""

import gc

import pytest

from mapreduce.extensions.stand_in.wrapping import NEW_CONTAINERS, rare_collections


@pytest.fixture(autouse=True)
def thresholds():
    before = gc.get_threshold()
    gc.set_threshold(700)
    yield
    gc.set_threshold(*before)


def test_blocks_that_overlap_restore_the_thresholds():
    before = gc.get_threshold()
    first, second = rare_collections(), rare_collections()
    first.__enter__()
    second.__enter__()
    assert gc.get_threshold() == (NEW_CONTAINERS, *before[1:])
    first.__exit__(None, None, None)
    second.__exit__(None, None, None)
    assert gc.get_threshold() == before


def test_the_users_own_setting_stays():
    with rare_collections():
        gc.set_threshold(0)
    with rare_collections():
        assert gc.get_threshold()[0] == 0
