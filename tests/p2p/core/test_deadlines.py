"""Deadlines by key agree with a plain dictionary, and stay small."""

from __future__ import annotations

import random
from math import inf

from p2p.core.deadlines import EXTRA_ENTRIES, Deadlines


def test_deadlines_come_due_in_order_and_in_batches_however_they_were_moved() -> None:
    rng, deadlines, plain = random.Random(1), Deadlines(), dict[str, float]()
    for _ in range(2_000):
        key, at = f"job{rng.randrange(20)}", float(rng.randrange(50))
        match rng.randrange(8):
            case 0:
                assert deadlines.pop(key, None) == plain.pop(key, None)
            case 1:
                due = sorted((time, name) for name, time in plain.items() if time <= at)[:3]
                assert deadlines.pop_due(at, 3) == [name for _, name in due]
                for _, name in due:
                    del plain[name]
            case _:
                deadlines[key] = plain[key] = at
        assert dict(deadlines) == plain
        assert deadlines.earliest() == min(plain.values(), default=inf)


def test_a_deadline_that_is_moved_often_does_not_grow_the_heap() -> None:
    deadlines = Deadlines()
    for at in range(1_000, 0, -1):
        deadlines["job"] = at
    assert len(deadlines._heap) <= EXTRA_ENTRIES + 2
