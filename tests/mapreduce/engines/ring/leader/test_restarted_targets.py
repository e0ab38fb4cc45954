"""A leader's offer says in which life it knows the places: what may be lost there is pushed again."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from mapreduce.engines.protocol.effects import Push
from tests.mapreduce.engines.ring.worker.test_worker import JOB, LEADER, PLACE, a_worker_that_pushes, offer_of


@pytest.mark.parametrize(("life", "is_pushed_again"), [(0, False), (1, True)])
def test_an_output_is_pushed_again_only_to_a_place_in_a_later_life(life: int, is_pushed_again: bool) -> None:
    worker, push = a_worker_that_pushes()
    worker.on_pushed(JOB, push.number, 1.2)
    offer = replace(offer_of(3, 3, PLACE), sessions=(life,))
    effects = worker.receive(offer, LEADER, 2.0) + worker.tick(2.5)
    assert any(isinstance(one, Push) for one in effects) == is_pushed_again
