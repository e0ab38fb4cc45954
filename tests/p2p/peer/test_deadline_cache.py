"""When the engine's deadline is searched again."""

from p2p.peer.parts import REUSE_S, DeadlineCache


def after_a_call(cache: DeadlineCache, now: float) -> float:
    cache.note_input(now, is_routine=True)
    return cache.deadline()


def test_a_stream_of_calls_hides_a_new_deadline_only_briefly() -> None:
    cache = DeadlineCache(iter([9.0, 0.001]).__next__)
    assert [after_a_call(cache, now) for now in (0.0, REUSE_S / 2, REUSE_S)] == [9.0, REUSE_S, 0.001]


def test_a_turn_with_another_input_or_without_calls_searches_again() -> None:
    cache = DeadlineCache(iter([9.0, 8.0, 7.0]).__next__)
    after_a_call(cache, 0.0)
    cache.note_input(0.0, is_routine=False)
    assert (after_a_call(cache, 0.0), cache.deadline()) == (8.0, 7.0)


def test_a_deadline_that_is_reached_is_searched_again_only_after_its_tick() -> None:
    cache = DeadlineCache(iter([2.0, 3.0, 9.0]).__next__)
    cache.deadline()
    cache.note_turn(1.0)
    assert cache.deadline() == 3.0
    cache.note_turn(3.0)
    assert [cache.deadline(), cache.deadline()] == [3.0, 9.0]
