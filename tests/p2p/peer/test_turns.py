"""What is told of long turns of the loop."""

from __future__ import annotations

from collections.abc import Mapping

from p2p.peer.loop import Turns


class Loop:
    def __init__(self) -> None:
        self.now = 100.0
        self.log: list[str] = []
        self.turns = Turns(self.log.append)
        self.turns.clock = lambda: self.now

    def turn(self, **steps_s: float) -> Mapping[str, int]:
        self.turns.begin()
        for step, took_s in steps_s.items():
            self.now += took_s
            self.turns.did(step)
        self.turns.end()
        self.now += 50.0  # the loop waits
        return self.turns.counters()


def test_the_longest_turn_is_counted_and_its_longest_step_named() -> None:
    loop = Loop()
    loop.turn(Grant=0.1, outputs=0.3)
    assert loop.turn(Grant=0.2) == {
        "longest_turn_ms": 400,
        "longest_turn_outputs_ms": 400,
    }
    assert loop.turn(Grant=0.4, outputs=0.05) == {
        "longest_turn_ms": 450,
        "longest_turn_Grant_ms": 450,
    }
    assert loop.log == []


def test_a_turn_above_half_a_second_is_logged() -> None:
    loop = Loop()
    loop.turn(Grant=0.1, outputs=0.62)
    assert loop.log == ["heard nothing for 0.72 s: outputs took 0.62 s"]


def test_nothing_is_counted_before_a_turn_has_taken_any_time() -> None:
    assert Loop().turns.counters() == {}
