"""How much of what waits a peer does in one turn."""

from __future__ import annotations

from p2p.core.queue import MAX_TURN_S, EffectQueue


def test_long_work_is_cut_into_turns_however_many_messages_each_has() -> None:
    now, done = 100.0, list[int]()

    def work(number: int) -> None:
        nonlocal now
        now += 0.6 * MAX_TURN_S
        done.append(number)

    queue = EffectQueue(lambda *_: None, lambda *_: None, stopwatch=lambda: now)
    for number in range(5):
        queue.add(None, lambda _now, number=number: work(number))
    turns = []
    while queue.is_waiting:
        turn_at = now
        for _message in range(3):
            queue.run(turn_at)
        turns.append(len(done))
    assert turns == [2, 4, 5]
    assert done == [0, 1, 2, 3, 4]
