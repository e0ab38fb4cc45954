"""A result leaves its peer only after its files, and never with half a file."""

from __future__ import annotations

from p2p.extensions.shares.peer.gate import Gate


def running(writers: str) -> Gate[str]:
    gate: Gate[str] = Gate()
    for writer in writers:
        gate.begin(writer)
    return gate


def test_a_result_waits_for_a_later_look_and_for_its_harvest() -> None:
    gate = running("ab")
    gate.hold("a", "early", size_bytes=1, is_last=True)
    look = gate.look()
    gate.hold("b", "late", size_bytes=2, is_last=True)
    gate.settle(look, 2)
    gate.stored(1)
    assert gate.release() == []
    gate.stored(2)
    gate.stored(1)
    assert gate.release() == ["early"]
    assert (gate.needs_look, gate.writers(), gate.held_bytes) == (True, {"b"}, 2)


def test_only_a_look_that_began_after_a_loss_ends_the_doubt() -> None:
    gate = running("a")
    gate.lose_worker()
    look = gate.look()
    gate.lose_worker()
    gate.settle(look, 0)
    assert (gate.counts(look), gate.is_in_doubt, gate.needs_look) == (False, True, True)
    gate.settle(gate.look(), 0)
    assert not gate.is_in_doubt


def test_undoing_drops_the_held_results_but_no_death() -> None:
    gate = running("abcd")
    gate.hold("a", "cleared", is_last=True)
    gate.settle(gate.look(), 0)
    gate.hold("b", "held", size_bytes=1, is_last=True)
    gate.hold("c", "death", is_last=True, is_death=True)
    assert (gate.undo(), gate.is_in_doubt, gate.held_bytes) == ({"b", "d"}, True, 0)
    gate.settle(gate.look(), 0)
    assert gate.release() == ["cleared", "death"]


def test_only_deaths_outlive_the_folder() -> None:
    gate = running("abc")
    gate.hold("a", "cleared", is_last=True, is_death=True)
    gate.hold("b", "result", is_last=True)
    gate.settle(gate.look(), 1)
    gate.hold("c", "held", is_last=True, is_death=True)
    assert gate.close() == ["cleared", "held"]


def test_a_cancelled_attempt_releases_nothing() -> None:
    gate = running("a")
    gate.hold("a", "cleared", size_bytes=1, is_last=False)
    gate.settle(gate.look(), 0)
    gate.hold("a", "held", is_last=False)
    gate.cancel("a")
    gate.settle(gate.look(), 0)
    assert (gate.release(), gate.unsettled(), gate.held_bytes) == ([], set(), 0)


def test_a_result_is_deferred_but_a_question_is_not() -> None:
    gate = running("ab")
    gate.hold("a", "result", size_bytes=1, is_last=True)
    gate.hold("b", "question", is_last=False, is_awaited=True)
    gate.settle(gate.look(), 0, frozenset("ab"))
    assert (gate.release(), gate.writers(), gate.needs_look) == (["question"], {"a", "b"}, False)
    look = gate.look()
    gate.cancel("b")
    assert gate.needs_look
    gate.settle(look, 0, frozenset("ab"))
    assert gate.needs_look
    gate.settle(gate.look(), 0)
    assert (gate.release(), gate.held_bytes) == (["result"], 0)


def test_a_folder_was_not_idle_if_an_attempt_ran_during_the_look() -> None:
    gate = running("")
    before = gate.look()
    gate.begin("a")
    during = gate.look()
    gate.hold("a", "result", is_last=True)
    assert list(map(gate.was_idle, (before, during, gate.look()))) == [False, False, True]
